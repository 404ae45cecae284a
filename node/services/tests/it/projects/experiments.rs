//! Experiments on a project's service. The controller is new in each pass, as after an election.

use quorate_controllers::experiments::Experiments;
use quorate_controllers::rolls::Rolls;
use quorate_proto::agent::{FaultOrder, FaultReport};
use quorate_services::fis::injections;

use super::*;
use crate::authorization::document;

const ALARM: &str = "arn:aws:cloudwatch:us-east-1:000000000000:alarm:errors";

fn action(id: &str) -> Value {
    json!({"actionId": id, "parameters": {"duration": "PT1M"}, "targets": {"Tasks": "one"}})
}

/// A template that pauses one task and then stops it.
fn template() -> Value {
    json!({
        "clientToken": "t", "description": "test", "roleArn": "arn:aws:iam::000000000000:role/fis", "stopConditions": [{"source": "none"}],
        "targets": {"one": {"resourceType": "aws:ecs:task", "selectionMode": "PERCENT(70)", "parameters": {"cluster": "default", "service": "shop-web"},
            "filters": [{"path": "Containers.Name", "values": ["web"]}]}},
        "actions": {"first": action("aws:quorate:task-pause"), "then": {"actionId": "aws:ecs:stop-task", "targets": {"Tasks": "one"}, "startAfter": ["first"]}},
    })
}

impl Site {
    fn with_role() -> Self {
        let mut site = Self::new();
        site.apply(&up("/shop", &[with(plain("web"), "replicas", 2.into())]));
        site.add_role()
    }

    /// A site whose instance has the hook `patch`, and a standalone task that no drain stops.
    fn with_hook() -> Self {
        let mut api = TestApi::new();
        let mut new = quorate_core::samples::instance(1);
        new.attributes
            .insert("quorate.hook.patch".into(), "".into());
        api.apply(Command::RegisterInstance(Box::new(new))).unwrap();
        api.register(&web());
        api.ok("RunTask", json!({"taskDefinition": "web"}));
        let holds_jobs = true;
        Self { api, holds_jobs }.add_role()
    }

    fn add_role(mut self) -> Self {
        let trust = document(
            json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "fis.amazonaws.com"}}),
        );
        self.api.iam(
            "CreateRole",
            json!({"RoleName": "fis", "AssumeRolePolicyDocument": trust}),
        );
        self.allow(&["ecs:*", "ssm:SendCommand"]);
        self
    }

    fn allow(&mut self, actions: &[&str]) {
        let policy = document(json!({"Effect": "Allow", "Action": actions, "Resource": "*"}));
        self.api.iam(
            "PutRolePolicy",
            json!({"RoleName": "fis", "PolicyName": "p", "PolicyDocument": policy}),
        );
    }

    fn start(&mut self, template: Value) -> Result<Value, Exception> {
        let token = json!(self.api.state.applied_index().to_string());
        let made = self.api.call_service(
            "fis",
            "CreateExperimentTemplate",
            with(template, "clientToken", token.clone()),
        )?;
        let input =
            json!({"clientToken": token, "experimentTemplateId": made["experimentTemplate"]["id"]});
        let first = self
            .api
            .call_service("fis", "StartExperiment", input.clone())?;
        assert_eq!(
            first,
            self.api.call_service("fis", "StartExperiment", input)?
        );
        Ok(first["experiment"]["id"].clone())
    }

    /// Runs the controller until it is idle. Returns the status of the experiment and of each action, and the experiment's reason.
    fn advance(&mut self, id: &Value) -> String {
        loop {
            let cx = Context {
                caller: &Caller::default(),
                ..self.api.context(find("fis", "GetExperiment").unwrap())
            };
            let Some(command) = Experiments
                .reconcile(&cx, Observations::default(), &mut IdGenerator::new([0; 32]))
                .commands
                .pop()
            else {
                break;
            };
            self.api.apply(command.clone()).unwrap();
            assert!(
                self.api.apply(command).is_err(),
                "a deposed leader's command must be rejected"
            );
        }
        let found = self
            .api
            .call_service("fis", "GetExperiment", json!({"id": id}))
            .unwrap()["experiment"]
            .take();
        let actions = Vec::from_iter(
            found["actions"]
                .as_object()
                .unwrap()
                .values()
                .map(|it| text(&it["state"]["status"])),
        );
        format!(
            "{} ({}) {}",
            text(&found["state"]["status"]),
            actions.join(" "),
            text(&found["state"]["reason"])
        )
    }

    /// Reports the start of each ordered fault, or its end with `effect`. Returns the orders.
    fn heartbeat(&mut self, effect: Option<u64>) -> Vec<FaultOrder> {
        let exchange = |reports: &[FaultReport]| {
            injections::exchange(&self.api.state, InstanceId::from_u128(1), reports)
        };
        let report = |it: FaultOrder| FaultReport {
            id: it.id,
            is_ended: effect.is_some(),
            effect: effect.unwrap_or(0),
            error: String::new(),
        };
        let (orders, command) = exchange(&Vec::from_iter(exchange(&[]).0.into_iter().map(report)));
        command
            .into_iter()
            .for_each(|it| drop(self.api.apply(it).unwrap()));
        orders
    }

    /// The ARNs that ListExperimentResolvedTargets returns.
    fn resolved(&mut self, id: &Value) -> Vec<Value> {
        let listed = self
            .api
            .call_service(
                "fis",
                "ListExperimentResolvedTargets",
                json!({"experimentId": id}),
            )
            .unwrap();
        items(&listed["resolvedTargets"])
            .iter()
            .map(|it| it["targetInformation"]["arn"].clone())
            .collect()
    }

    /// Starts a roll that fails, because no task leaves the instance in time.
    fn fail_roll(&mut self) {
        self.api.own_ok(
            "StartInstanceRoll",
            json!({"hook": "patch", "timeoutSeconds": 100}),
        );
        for _ in 0..2 {
            let cx = self.api.context(find("ecs", "RunTask").unwrap());
            let step =
                Rolls.reconcile(&cx, Observations::default(), &mut IdGenerator::new([0; 32]));
            for command in step.commands {
                self.api.apply(command).unwrap();
            }
            self.api.skip_ms(101_000);
        }
        let described = self.api.own_ok("DescribeInstanceRoll", json!({}));
        assert_eq!(described["roll"]["status"], "FAILED");
    }

    fn is_all_active(&self) -> bool {
        self.api.state.instances().all(|it| it.takes_tasks())
    }
}

#[test]
fn actions_run_in_order_and_report_their_effects() {
    let mut site = Site::with_role();
    let id = site.start(template()).unwrap();
    assert!(
        site.advance(&id)
            .starts_with("running (initiating pending)")
    );
    assert_eq!(site.heartbeat(None).len(), 1);
    assert!(site.advance(&id).starts_with("running (running pending)"));
    site.heartbeat(Some(60_000));
    assert!(site.advance(&id).starts_with("running (completed running)"));
    assert!(
        site.start(with(
            template(),
            "targets",
            json!({"one": with(template()["targets"]["one"].take(), "selectionMode", "ALL".into())})
        ))
        .unwrap_err()
        .message()
        .contains("1 of its 2 tasks work")
    );
    (0..4).for_each(|_| site.round());
    assert!(
        site.advance(&id)
            .starts_with("completed (completed completed)")
    );
    let events = site
        .api
        .ok("DescribeServices", json!({"services": ["shop-web"]}))
        .to_string();
    assert!(
        events.contains("Milliseconds paused: 60000.") && events.contains("Tasks stopped: 1."),
        "{events}"
    );
}

#[test]
fn an_action_fails_without_an_effect_a_report_or_a_permission() {
    let mut site = Site::with_role();
    for (effect, expected) in [
        (Some(0), "had no effect"),
        (None, "not reported in time"),
        (Some(1), "ecs:StopTask"),
    ] {
        site.allow(&["*"]);
        let id = site.start(template()).unwrap();
        site.advance(&id);
        site.allow(&["ecs:DescribeTasks"]);
        site.heartbeat(effect);
        site.api.skip_ms(600_000);
        let outcome = site.advance(&id);
        assert!(
            outcome.starts_with("failed") && outcome.contains(expected),
            "{outcome}"
        );
        assert_eq!(site.heartbeat(None), []);
    }
    assert!(site.api.state.tasks().all(|it| it.stop_code.is_none()));
}

#[test]
fn a_user_an_alarm_the_lever_and_a_restore_end_faults_and_drains() {
    let file = with(
        with_drain(template()),
        "stopConditions",
        json!([{"source": "aws:cloudwatch:alarm", "value": ALARM}]),
    );
    for cause in ["user", "alarm", "lever", "restore"] {
        let mut site = Site::with_role();
        let alarm = json!({"AlarmName": "errors", "Namespace": "App", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold"});
        site.api
            .call_service("cloudwatch", "PutMetricAlarm", alarm)
            .unwrap();
        let id = site.start(file.clone()).unwrap();
        site.advance(&id);
        let is_active = |site: &Site| site.api.state.instances().all(|it| it.takes_tasks());
        assert!(!is_active(&site));
        let mut call = |service, operation, input| {
            drop(site.api.call_service(service, operation, input).unwrap());
        };
        match cause {
            "user" => call("fis", "StopExperiment", json!({"id": id})),
            "alarm" => call(
                "cloudwatch",
                "SetAlarmState",
                json!({"AlarmName": "errors", "StateValue": "ALARM", "StateReason": "test"}),
            ),
            "lever" => call(
                "fis",
                "UpdateSafetyLeverState",
                json!({"id": "default", "state": {"status": "engaged", "reason": "test"}}),
            ),
            _ => {
                let state = &site.api.state;
                for command in restoration::first_commands(state, state.mode(), state.now()) {
                    site.api.apply(command).unwrap();
                }
            }
        }
        site.advance(&id);
        assert!(site.heartbeat(Some(0)).iter().all(|it| it.is_cancelled) && is_active(&site));
        let outcome = site.advance(&id);
        assert!(
            outcome.starts_with("stopped (stopped stopped") && outcome.contains(cause),
            "{outcome}"
        );
        if cause == "lever" {
            let id = site.start(file.clone()).unwrap();
            assert!(site.advance(&id).starts_with("cancelled"));
        }
    }
}

#[test]
fn bad_experiments_are_refused_before_anything_is_injected() {
    let mut site = Site::with_role();
    for (path, value, expected) in [
        (
            "/actions/first/actionId",
            json!("aws:ec2:stop-instances"),
            "no action aws:ec2:stop-instances",
        ),
        (
            "/actions/first/parameters",
            json!({"duration": "60"}),
            "ISO 8601",
        ),
        (
            "/actions/first/parameters",
            json!({"duraton": "PT1M"}),
            "no parameter duraton",
        ),
        (
            "/actions/first/targets",
            json!({"Tasks": "two"}),
            "exactly the key Tasks",
        ),
        (
            "/roleArn",
            json!("arn:aws:iam::000000000000:role/team/fis"),
            "does not exist",
        ),
        ("/actions/then/startAfter", json!(["then"]), "cycle"),
        (
            "/actions/first",
            action("aws:ecs:task-network-latency"),
            "without netem",
        ),
        (
            "/targets/one/filters/0/values",
            json!(["other"]),
            "matches nothing. Its filters exclude",
        ),
        (
            "/targets/one/selectionMode",
            json!("PERCENT(49)"),
            "matches nothing. PERCENT(49) of",
        ),
        (
            "/stopConditions/0",
            json!({"source": "aws:cloudwatch:alarm", "value": ALARM}),
            "errors does not exist",
        ),
    ] {
        let mut file = template();
        *file.pointer_mut(path).unwrap() = value;
        let error = site.start(file).unwrap_err();
        assert!(error.message().contains(expected), "{path}: {error}");
    }
    site.allow(&["ecs:*"]);
    assert!(
        site.start(template())
            .unwrap_err()
            .message()
            .contains("ssm:SendCommand")
    );
    assert_eq!(
        site.api
            .call_service("fis", "ListExperiments", json!({}))
            .unwrap(),
        json!({"experiments": []})
    );
}

#[test]
fn changing_a_template_needs_the_right_to_pass_its_role() {
    let mut site = Site::with_role();
    let made = site
        .api
        .call_service("fis", "CreateExperimentTemplate", template())
        .unwrap();
    site.api.sign_in_with(
        "tester",
        json!({"Effect": "Allow", "Action": "fis:*", "Resource": "*"}),
    );
    let update = json!({"id": made["experimentTemplate"]["id"], "targets": template()["targets"]});
    for (operation, input) in [
        ("CreateExperimentTemplate", template()),
        ("UpdateExperimentTemplate", update),
    ] {
        assert!(
            site.api
                .call_service("fis", operation, input)
                .unwrap_err()
                .message()
                .contains("iam:PassRole")
        );
    }
}

fn with_drain(mut file: Value) -> Value {
    file["targets"]["all"] = json!({"resourceType": "aws:ecs:cluster", "selectionMode": "ALL", "resourceArns": ["arn:aws:ecs:us-east-1:000000000000:cluster/default"]});
    file["actions"]["more"] = json!({"actionId": "aws:ecs:drain-container-instances", "parameters": {"duration": "PT1H", "drainagePercentage": "50"}, "targets": {"Clusters": "all"}});
    file
}

#[test]
fn an_operators_drain_outlasts_the_experiment() {
    let mut site = Site::with_role();
    let id = site.start(only_drain()).unwrap();
    site.advance(&id);
    site.api.ok(
        "UpdateContainerInstancesState",
        json!({"containerInstances": [InstanceId::from_u128(1).to_string()], "status": "DRAINING"}),
    );
    site.api.skip_ms(3_600_000);
    assert!(site.advance(&id).contains("Instances drained: 1."));
    assert!(site.api.state.instances().all(|it| !it.takes_tasks()));
}

/// A template whose only action is a drain of one hour.
fn only_drain() -> Value {
    let mut file = with_drain(template());
    let drain = file["actions"]["more"].take();
    with(file, "actions", json!({"more": drain}))
}

#[test]
fn a_drain_fails_unless_a_task_leaves() {
    for (has_room, expected) in [(false, "failed (failed)"), (true, "completed (completed)")] {
        let mut site = Site::with_role();
        let id = site.start(only_drain()).unwrap();
        site.advance(&id);
        if has_room {
            join(&mut site.api, 2);
            (0..20).for_each(|_| site.round());
        }
        site.api.skip_ms(3_600_000);
        let outcome = site.advance(&id);
        assert!(outcome.starts_with(expected), "{outcome}");
        assert_eq!(outcome.contains("had no effect"), !has_room);
        assert!(site.is_all_active());
    }
}

#[test]
fn a_drain_ends_beside_a_roll_that_failed_earlier() {
    let mut site = Site::with_hook();
    site.fail_roll();
    site.api.ok(
        "UpdateContainerInstancesState",
        json!({"containerInstances": [InstanceId::from_u128(1).to_string()], "status": "ACTIVE"}),
    );
    let id = site.start(only_drain()).unwrap();
    site.advance(&id);
    assert!(!site.is_all_active());
    site.api.skip_ms(3_600_000);
    site.advance(&id);
    assert!(site.is_all_active());
}

#[test]
fn an_instance_stays_drained_if_a_roll_fails_on_it_during_the_drain() {
    let mut site = Site::with_hook();
    let id = site.start(only_drain()).unwrap();
    site.advance(&id);
    site.fail_roll();
    site.api.skip_ms(3_600_000);
    assert!(site.advance(&id).contains("Instances drained: 1."));
    assert!(!site.is_all_active());
}

#[test]
fn an_unmatched_arn_is_refused_unless_empty_targets_are_skipped() {
    let mut site = Site::with_role();
    let known = "arn:aws:ecs:us-east-1:000000000000:cluster/default";
    let unknown = "arn:aws:ecs:us-east-1:000000000000:cluster/typo";
    let mut file = only_drain();
    file["targets"]["all"]["resourceArns"] = json!([known, unknown]);
    let missing = site.start(file.clone()).unwrap_err();
    assert!(missing.message().contains(unknown), "{missing}");
    let options = json!({"emptyTargetResolutionMode": "skip"});
    let id = site
        .start(with(file.clone(), "experimentOptions", options))
        .unwrap();
    assert_eq!(site.resolved(&id), [json!(known)]);
    site.allow(&["ecs:UpdateContainerInstancesState"]);
    let hidden = site.start(file).unwrap_err();
    assert_eq!(hidden.message(), missing.message().replace(unknown, known));
}

#[test]
fn a_stop_condition_needs_the_alarms_region_and_account() {
    let mut site = Site::with_role();
    let alarm = json!({"AlarmName": "errors", "Namespace": "App", "MetricName": "m", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1, "Threshold": 1, "ComparisonOperator": "GreaterThanThreshold"});
    site.api
        .call_service("cloudwatch", "PutMetricAlarm", alarm)
        .unwrap();
    let guarded = |arn: &str| {
        with(
            template(),
            "stopConditions",
            json!([{"source": "aws:cloudwatch:alarm", "value": arn}]),
        )
    };
    for arn in [
        ALARM.replace("us-east-1", "eu-west-1"),
        ALARM.replace("000000000000", "123456789012"),
    ] {
        let error = site.start(guarded(&arn)).unwrap_err();
        assert!(error.message().contains(&arn), "{error}");
    }
    site.start(guarded(ALARM)).unwrap();
}

#[test]
fn a_preview_lists_its_targets_and_injects_nothing() {
    let mut site = Site::with_role();
    let made = site
        .api
        .call_service("fis", "CreateExperimentTemplate", with_drain(template()))
        .unwrap();
    let input = json!({"clientToken": "t", "experimentTemplateId": made["experimentTemplate"]["id"], "experimentOptions": {"actionsMode": "skip-all"}});
    let started = site
        .api
        .call_service("fis", "StartExperiment", input)
        .unwrap();
    let id = &started["experiment"]["id"];
    assert!(
        site.advance(id)
            .starts_with("completed (skipped skipped skipped)")
    );
    assert_eq!(site.resolved(id).len(), 2, "one cluster and one task");
    assert_eq!(site.heartbeat(None), []);
    assert!(site.is_all_active());
    assert!(site.api.state.tasks().all(|it| it.stop_code.is_none()));
}

#[test]
fn a_filter_selects_the_tasks_of_a_zone() {
    let mut site = Site::with_role();
    let zone = json!({"name": "ecs.availability-zone", "value": "rack-7", "targetId": InstanceId::from_u128(1)});
    site.api.ok("PutAttributes", json!({"attributes": [zone]}));
    let in_zone = |name: &str| {
        let mut file = template();
        file["targets"]["one"]["selectionMode"] = "ALL".into();
        file["targets"]["one"]["filters"] = json!([{"path": "AvailabilityZone", "values": [name]}]);
        file
    };
    let error = site.start(in_zone("rack-8")).unwrap_err();
    assert!(error.message().contains("Its filters exclude"), "{error}");
    let id = site.start(in_zone("rack-7")).unwrap();
    assert_eq!(site.resolved(&id).len(), 2);
}

#[test]
fn status_lists_an_experiment_while_it_runs() {
    let mut site = Site::with_role();
    let id = site.start(template()).unwrap();
    let listed = site.api.own_ok("DescribeAttention", json!({})).to_string();
    assert!(
        listed.contains(text(&id)) && listed.contains("injects faults into the service shop-web"),
        "{listed}"
    );
    site.api
        .call_service("fis", "StopExperiment", json!({"id": id}))
        .unwrap();
    assert!(site.advance(&id).starts_with("stopped"));
    let listed = site.api.own_ok("DescribeAttention", json!({})).to_string();
    assert!(!listed.contains(text(&id)), "{listed}");
}

#[test]
fn no_preset_key_may_start_an_experiment() {
    let mut site = Site::with_role();
    let made = site
        .api
        .call_service("fis", "CreateExperimentTemplate", template())
        .unwrap();
    let input =
        json!({"clientToken": "t", "experimentTemplateId": made["experimentTemplate"]["id"]});
    for (user, access, cluster) in [
        ("a", "deployer", None),
        ("b", "read-only", None),
        ("c", "deployer", Some("default")),
        ("d", "read-only", Some("default")),
        ("e", "cluster", Some("default")),
    ] {
        site.api.sign_in_as(user, access, cluster);
        let error = site
            .api
            .call_service("fis", "StartExperiment", input.clone())
            .unwrap_err();
        assert!(
            error.message().contains("fis:StartExperiment"),
            "{access}: {error}"
        );
    }
}
