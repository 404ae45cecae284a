//! No task runs with a right that its launcher lacked, by any route.

use proptest::prelude::*;

use super::authorization::document;
use super::schedules::{ECS, ROLE};
use super::*;

/// A revision of `web` with these members of the task and of its container.
fn revision(task: Value, container: Value) -> Value {
    let mut definition = web();
    for (pointer, members) in [("", task), ("/containerDefinitions/0", container)] {
        let object = definition
            .pointer_mut(pointer)
            .and_then(Value::as_object_mut)
            .unwrap();
        object.extend(members.as_object().cloned().unwrap());
    }
    definition
}

impl TestApi {
    pub(super) fn sign_in_as(&mut self, user: &str, access: &str, cluster: Option<&str>) -> Caller {
        self.become_administrator();
        self.own_ok(
            "CreateLimitedUser",
            json!({"userName": user, "access": access, "cluster": cluster}),
        );
        self.sign_in(user);
        self.caller.clone()
    }

    /// The call's denial message, or an empty string if the call is allowed.
    pub(super) fn denial(&mut self, operation: &str, input: Value) -> String {
        let denial = self
            .call(operation, input)
            .err()
            .filter(|it| it.kind() == Refused::AccessDenied);
        denial.map(|it| it.message().to_owned()).unwrap_or_default()
    }

    fn role(&mut self, name: &str, statement: Value) {
        let trust = document(
            json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "ecs-tasks.amazonaws.com"}}),
        );
        self.iam(
            "CreateRole",
            json!({"RoleName": name, "AssumeRolePolicyDocument": trust}),
        );
        self.iam(
            "PutRolePolicy",
            json!({"RoleName": name, "PolicyName": "p", "PolicyDocument": document(statement)}),
        );
    }
}

#[derive(Clone, Debug)]
enum Step {
    /// UpdateService: a revision, a hook, and whether it is forced.
    Update(Option<u8>, Option<&'static str>, bool),
    RollBack,
    Run(u8),
    /// The administrator deploys a revision.
    Deploy(u8),
    /// Pending tasks start or stop, and hook tasks finish.
    Settle,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let hook = prop::sample::select(vec![None, Some("web"), Some("web:1"), Some("web:3")]);
    let step = prop_oneof![
        4 => (prop::option::of(1..=3_u8), hook, any::<bool>()).prop_map(|(revision, hook, force)| Step::Update(revision, hook, force)),
        2 => Just(Step::RollBack),
        1 => (1..=3_u8).prop_map(Step::Run),
        1 => (1..=3_u8).prop_map(Step::Deploy),
        1 => Just(Step::Settle),
    ];
    prop::collection::vec(step, 1..10)
}

/// Revision 1 has host access, revision 2 a secret, and revision 3 nothing. Returns whether a command of the deployer ran at all.
fn play(steps: &[Step]) -> bool {
    let mut api = TestApi::new();
    let id = api.instance(1, "default");
    api.ok(
        "PutAttributes",
        json!({"attributes": [{"name": "quorate.capability.secrets", "targetId": id}]}),
    );
    api.register(&revision(json!({}), json!({"privileged": true})));
    api.register(&revision(
        json!({}),
        json!({"secrets": [{"name": "A", "valueFrom": "db"}]}),
    ));
    api.register(&web());
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web:1", "desiredCount": 1}),
    );
    let (deployer, own) = (
        api.sign_in_as("ci", "deployer", None),
        json!({"containerOverrides": [{"name": "app", "command": ["mine"]}]}),
    );
    let mut has_run = false;
    for step in [&Step::Settle].into_iter().chain(steps) {
        api.caller = deployer.clone();
        let name = |number: &u8| format!("web:{number}");
        let _ = match step {
            Step::Update(number, hook, force) => {
                let hooks = hook.map(|target| json!({"lifecycleHooks": [{"hookTargetArn": format!("{ECS}:task-definition/{target}"), "lifecycleStages": ["PRE_SCALE_UP"], "hookDetails": own}]}));
                api.call("UpdateService", json!({"service": "web", "taskDefinition": number.as_ref().map(name), "deploymentConfiguration": hooks, "forceNewDeployment": force}))
            }
            Step::RollBack => {
                let arn = api.ok("ListServiceDeployments", json!({"service": "web"}))["serviceDeployments"][0]["serviceDeploymentArn"].take();
                api.call(
                    "StopServiceDeployment",
                    json!({"serviceDeploymentArn": arn, "stopType": "ROLLBACK"}),
                )
            }
            Step::Run(number) => api.call(
                "RunTask",
                json!({"taskDefinition": name(number), "overrides": own}),
            ),
            Step::Deploy(number) => {
                api.become_administrator();
                api.call(
                    "UpdateService",
                    json!({"service": "web", "taskDefinition": name(number)}),
                )
            }
            Step::Settle => {
                for _ in 0..3 {
                    api.wait(60_000);
                    let hooks = api
                        .state
                        .tasks()
                        .filter(|task| task.hook_of.is_some() && task.holds_resources());
                    for task in hooks.map(|task| task.id).collect::<Vec<_>>() {
                        api.observe(task, TaskStatus::Stopped, Some(0));
                    }
                    api.settle_tasks();
                }
                Ok(Value::Null)
            }
        };
        api.wait(0);
        for task in api
            .state
            .tasks()
            .filter(|task| task.overrides.text().contains("mine"))
        {
            assert_eq!(task.definition.to_string(), "web:3", "after {step:?}");
            has_run = true;
        }
    }
    has_run
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_deployer_s_command_never_runs_in_a_revision_that_it_may_not_launch(steps in steps()) {
        play(&steps);
    }
}

#[test]
fn a_hook_is_authorized_again_for_its_author_at_each_deployment() {
    let set = Step::Update(Some(3), Some("web"), false);
    assert!(play(&[
        set.clone(),
        Step::RollBack,
        Step::Settle,
        Step::Update(None, None, true)
    ]));
    assert!(play(&[set, Step::Settle, Step::Deploy(1), Step::Deploy(2)]));
}

#[test]
fn registering_a_revision_that_a_schedule_would_run_is_a_launch() {
    let secret = json!({"secrets": [{"name": "A", "valueFrom": "db"}]});
    let only_registers =
        json!({"Effect": "Allow", "Action": "ecs:RegisterTaskDefinition", "Resource": "*"});
    let with_role = r#"{"taskRoleArn": "admin"}"#;
    let cases = [
        (None, json!({}), "web", "{}", ""),
        (None, secret.clone(), "web", "{}", "ssm:GetParameters"),
        (None, secret, "web:1", "{}", ""),
        (None, json!({}), "web", with_role, "iam:PassRole"),
        (Some("other"), json!({}), "web", "{}", "ecs:RunTask"),
        (Some("default"), json!({}), "web", with_role, ""),
    ];
    for (cluster, container, target, input, lacks) in cases {
        let mut api = TestApi::with_timers();
        api.ok("CreateCluster", json!({"clusterName": "other"}));
        let parameters = json!({"TaskDefinitionArn": format!("{ECS}:task-definition/{target}")});
        let target = json!({"Arn": format!("{ECS}:cluster/default"), "RoleArn": ROLE, "Input": input, "EcsParameters": parameters});
        let schedule = json!({"Name": "job", "ScheduleExpression": "rate(1 hour)", "FlexibleTimeWindow": {"Mode": "OFF"}, "Target": target});
        api.call_service("scheduler", "CreateSchedule", schedule)
            .unwrap();
        api.role("admin", only_registers.clone());
        for (kind, name) in [("family", "web"), ("role", "admin")]
            .into_iter()
            .filter(|_| cluster.is_some())
        {
            api.own_ok(
                "AssignOwner",
                json!({"cluster": cluster, "kind": kind, "name": name}),
            );
        }
        match cluster {
            Some(_) => _ = api.sign_in_as("ci", "deployer", cluster),
            None => api.sign_in_with("ci", only_registers.clone()),
        }
        let denial = api.denial("RegisterTaskDefinition", revision(json!({}), container));
        assert!(
            denial.contains(lacks) && denial.is_empty() == lacks.is_empty(),
            "{lacks}: {denial}"
        );
    }
}

#[test]
fn an_object_in_s3_is_authorized_however_it_is_spelled() {
    let mut api = TestApi::with_room();
    api.sign_in_as("ci", "deployer", None);
    for (object, kind) in [
        ("x:::b/prod.env", Refused::AccessDenied),
        ("arn:aws:s3:::b/./prod.env", Refused::InvalidParameter),
    ] {
        let options = json!({"config-file-type": "s3", "config-file-value": object});
        api.register(&revision(
            json!({}),
            json!({"firelensConfiguration": {"type": "fluentbit", "options": options}}),
        ));
        let refusal = api
            .call("RunTask", json!({"taskDefinition": "web"}))
            .unwrap_err();
        assert_eq!(refusal.kind(), kind, "{refusal}");
    }
}

#[test]
fn an_environment_file_needs_the_execution_role_or_else_the_launcher() {
    let mut api = TestApi::with_room();
    let statement = |effect| json!({"Effect": effect, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*"});
    api.role("allows", statement("Allow"));
    api.role("denies", statement("Deny"));
    api.role(
        "silent",
        json!({"Effect": "Allow", "Action": "logs:*", "Resource": "*"}),
    );
    let files = json!([{"type": "s3", "value": "arn:aws:s3:::b/prod.env"}]);
    api.register(&revision(json!({}), json!({"environmentFiles": files})));
    let callers = [api.caller.clone(), api.sign_in_as("ci", "deployer", None)];
    for (role, expected) in [
        ("", [true, false]),
        ("silent", [true, false]),
        ("allows", [true, true]),
        ("denies", [false, false]),
    ] {
        for (definition, containers) in [
            ("web:2", json!([])),
            ("web:1", json!([{"name": "app", "environmentFiles": files}])),
        ] {
            let input = json!({"taskDefinition": definition, "overrides": {"executionRoleArn": role, "containerOverrides": containers}});
            let allowed = callers.clone().map(|caller| {
                api.caller = caller;
                api.denial("RunTask", input.clone()).is_empty()
            });
            assert_eq!(allowed, expected, "{role} {definition}");
        }
    }
}

#[test]
fn a_guest_that_could_reach_the_host_cluster_needs_rights_in_it() {
    let mut api = TestApi::with_room();
    api.ok("CreateCluster", json!({"clusterName": "a"}));
    let awsvpc = || json!({"networkMode": "awsvpc"});
    let efs = json!({"networkMode": "awsvpc", "volumes": [{"name": "v", "efsVolumeConfiguration": {"fileSystemId": "fs-1"}}]});
    let cases = [
        (revision(json!({}), json!({})), "not awsvpc"),
        (revision(efs, json!({"portMappings": []})), "file system"),
        (revision(awsvpc(), json!({})), "no task network"),
        (revision(awsvpc(), json!({"portMappings": []})), ""),
    ];
    api.copy_ids();
    let callers = [
        api.sign_in_as("team", "cluster", Some("a")),
        api.sign_in_as("all", "deployer", None),
    ];
    for (definition, reason) in cases {
        let network = definition
            .get("networkMode")
            .map(|_| json!({"awsvpcConfiguration": {"subnets": ["subnet-1"]}}));
        api.register(&definition);
        let input = json!({"cluster": "a", "taskDefinition": "web", "launchType": "FARGATE", "networkConfiguration": network});
        let [team, all] = callers.clone().map(|caller| {
            api.caller = caller;
            api.denial("RunTask", input.clone())
        });
        assert!(
            team.contains(reason) && team.is_empty() == reason.is_empty() && all.is_empty(),
            "{team} {all}"
        );
    }
}

#[test]
fn a_cluster_with_the_process_runtime_is_host_access() {
    let mut api = TestApi::with_room();
    api.sign_in_as("ci", "deployer", None);
    let run = json!({"taskDefinition": "web"});
    assert_eq!(api.denial("RunTask", run.clone()), "");
    api.apply(Command::RegisterInstance(Box::new(NewInstance {
        attributes: [("quorate.runtime".into(), "process".into())].into(),
        ..quorate_core::samples::instance(2)
    })))
    .unwrap();
    assert!(api.denial("RunTask", run).contains("NoHostAccess"));
}

#[test]
fn what_only_other_clusters_use_is_joined_only_with_a_right_there() {
    let mut api = TestApi::with_room();
    for cluster in ["a", "b"] {
        api.ok("CreateCluster", json!({"clusterName": cluster}));
    }
    api.call_service(
        "servicediscovery",
        "CreateHttpNamespace",
        json!({"Name": "shop"}),
    )
    .unwrap();
    let vpc = api.ec2("CreateVpc", json!({"CidrBlock": "10.1.0.0/16"}))["Vpc"]["VpcId"].take();
    let subnet = api.ec2(
        "CreateSubnet",
        json!({"VpcId": vpc, "CidrBlock": "10.1.0.0/24"}),
    )["Subnet"]["SubnetId"]
        .take();
    let group = api.ec2(
        "CreateSecurityGroup",
        json!({"GroupName": "g", "Description": "g", "VpcId": vpc}),
    )["GroupId"]
        .take();
    api.register(&revision(json!({"networkMode": "awsvpc"}), json!({})));
    let network = json!({"awsvpcConfiguration": {"subnets": [subnet], "securityGroups": [group]}});
    let (admin, team) = (
        api.caller.clone(),
        api.sign_in_as("team", "cluster", Some("a")),
    );
    let joins = [
        (
            "web:1",
            "serviceConnectConfiguration",
            json!({"enabled": true, "namespace": "shop"}),
        ),
        ("web:2", "networkConfiguration", network.clone()),
    ];
    for (definition, member, value) in joins {
        let mut create = |caller: &Caller, cluster: &str, name: &str| {
            api.caller = caller.clone();
            let input = json!({"cluster": cluster, "serviceName": format!("{name}{member}"), "taskDefinition": definition, "desiredCount": 0, member: value});
            api.call("CreateService", input).map(drop).map_err(|error| {
                if error.kind() == Refused::AccessDenied {
                    "denied".to_owned()
                } else {
                    error.to_string()
                }
            })
        };
        assert_eq!(create(&admin, "b", "theirs"), Ok(()));
        assert_eq!(create(&team, "a", "mine"), Err("denied".to_owned()));
        assert_eq!(create(&admin, "a", "first"), Ok(()));
        assert_eq!(create(&team, "a", "mine"), Ok(()));
    }
    api.become_administrator();
    api.ok("CreateCluster", json!({"clusterName": "c"}));
    api.instance(4, "c");
    api.sign_in_as("other", "cluster", Some("c"));
    let run = json!({"cluster": "c", "taskDefinition": "web:2", "networkConfiguration": network});
    assert!(
        api.denial("RunTask", run)
            .contains("only services of other clusters use it")
    );
}
