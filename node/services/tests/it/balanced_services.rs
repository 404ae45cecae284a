//! Services behind load balancers: what is checked, and how traffic shifts change listeners.

use quorate_core::balancing::{ProxyRole, ProxyStatus};
use quorate_core::command::{ProxyAssignment, ProxyReport, TargetVerdict};

use super::*;

struct Shop {
    api: TestApi,
    groups: [Value; 2],
    listeners: [Value; 2],
}

impl Shop {
    fn open(configuration: &Value) -> Self {
        let mut api = TestApi::with_room();
        api.ok("PutAttributes", json!({"attributes": [{"name": "quorate.address", "value": "192.0.2.1", "targetId": InstanceId::from_u128(1).to_string()}]}));
        let groups = ["blue", "green"].map(|name| api.target_group(name));
        let listeners = [80, 81].map(|port| api.listener(port, &groups[0]));
        let (instance, session) = (InstanceId::from_u128(1), session(1));
        api.apply(Command::AssignProxy(ProxyAssignment {
            instance,
            session,
            role: ProxyRole::Checker,
            ports: BTreeSet::new(),
            is_lost: false,
        }))
        .unwrap();
        let advanced = json!({"alternateTargetGroupArn": groups[1], "productionListenerRule": listeners[0], "testListenerRule": listeners[1]});
        let balancers = json!([{"targetGroupArn": groups[0], "containerName": "app", "containerPort": 80, "advancedConfiguration": advanced}]);
        api.ok("CreateService", json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 1, "loadBalancers": balancers, "deploymentConfiguration": configuration}));
        let mut shop = Self {
            api,
            groups,
            listeners,
        };
        shop.run(6);
        shop
    }

    /// Lets tasks start and stop, and the proxy report, for some rounds.
    fn run(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.api.wait(1);
            self.api.settle_tasks();
            let verdicts = self.api.state.tasks().flat_map(|task| {
                task.target_healths().map(|(group, _)| TargetVerdict {
                    owner: task.id.to_string(),
                    group: group.to_owned(),
                    failure: None,
                })
            });
            let status = ProxyStatus {
                drained_through: self.api.state.applied_index(),
                ..ProxyStatus::default()
            };
            let report = ProxyReport {
                instance: InstanceId::from_u128(1),
                session: session(1),
                status,
                is_idle: false,
                verdicts: verdicts.collect(),
            };
            self.api
                .apply(Command::ReportProxy(Box::new(report)))
                .unwrap();
        }
    }

    /// Starts a deployment, and returns its ARN.
    fn deploy(&mut self) -> Value {
        let arn = self.api.ok(
            "UpdateService",
            json!({"service": "web", "forceNewDeployment": true}),
        )["service"]["currentServiceDeployment"]
            .take();
        self.run(8);
        arn
    }

    fn describe(&mut self, arn: &Value) -> Value {
        self.api.ok(
            "DescribeServiceDeployments",
            json!({"serviceDeploymentArns": [arn]}),
        )["serviceDeployments"][0]
            .take()
    }

    /// The second group's weight in production and in test, and the number of targets in each group.
    fn traffic(&mut self) -> ([u64; 2], [usize; 2]) {
        let weights = self.listeners.each_ref().map(|arn| {
            let listener = self.api.elb("DescribeListeners", json!({"ListenerArns": [arn]}));
            listener["Listeners"][0]["DefaultActions"][0]["ForwardConfig"]["TargetGroups"][1]["Weight"].as_u64().unwrap_or(0)
        });
        let count = |arn| {
            self.api.elb("DescribeTargetHealth", json!({"TargetGroupArn": arn}))["TargetHealthDescriptions"].as_array().unwrap().len()
        };
        (weights, self.groups.each_ref().map(count))
    }
}

#[test]
fn a_linear_deployment_pauses_before_each_shift_and_the_next_goes_back_to_the_first_group() {
    let hooks =
        json!([{"targetType": "PAUSE", "lifecycleStages": ["PRE_PRODUCTION_TRAFFIC_SHIFT"]}]);
    let mut shop = Shop::open(
        &json!({"strategy": "LINEAR", "linearConfiguration": {"stepPercent": 40, "stepBakeTimeInMinutes": 0}, "bakeTimeInMinutes": 0, "lifecycleHooks": hooks}),
    );
    assert_eq!(shop.traffic(), ([0, 0], [1, 0]));
    let arn = shop.deploy();
    for (round, percent) in [0, 40, 80].into_iter().enumerate() {
        assert_eq!(shop.traffic(), ([percent, 100], [1, 1]));
        let shown = shop.describe(&arn);
        assert_eq!(
            shown["targetServiceRevision"]["requestedProductionTrafficWeight"],
            percent as f64
        );
        shop.api.ok("ContinueServiceDeployment", json!({"serviceDeploymentArn": arn, "hookId": shown["lifecycleHookDetails"][round]["hookId"], "action": "CONTINUE"}));
        shop.run(6);
    }
    assert_eq!(
        (shop.traffic(), shop.describe(&arn)["status"].take()),
        (([100, 100], [0, 1]), json!("SUCCESSFUL"))
    );
    shop.deploy();
    assert_eq!(shop.traffic(), ([100, 0], [1, 1]));
}

#[test]
fn a_rollback_or_a_newer_deployment_gives_blue_its_traffic_back_in_one_step() {
    let mut shop = Shop::open(
        &json!({"strategy": "CANARY", "canaryConfiguration": {"canaryPercent": 12.5, "canaryBakeTimeInMinutes": 60}}),
    );
    shop.deploy();
    assert_eq!(shop.traffic(), ([125, 100], [1, 1]));
    shop.api.ok(
        "UpdateService",
        json!({"service": "web", "forceNewDeployment": true}),
    );
    assert_eq!(shop.traffic().0, [0, 0]);
    let arn = shop.deploy();
    assert_eq!(shop.traffic(), ([125, 100], [1, 1]));
    shop.api.ok(
        "StopServiceDeployment",
        json!({"serviceDeploymentArn": arn, "stopType": "ABORT"}),
    );
    shop.api.wait(1);
    assert_eq!(shop.traffic().0, [0, 0]);
    shop.run(4);
    assert_eq!(
        (shop.traffic().1, shop.describe(&arn)["status"].take()),
        ([1, 0], json!("ROLLBACK_SUCCESSFUL"))
    );
}

#[test]
fn a_hook_s_task_decides_by_its_exit_code() {
    let mut shop = Shop::open(&json!({}));
    let details = json!({"containerOverrides": [{"name": "app", "command": ["migrate"]}]});
    let hooks = json!([{"hookTargetArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web", "hookDetails": details, "lifecycleStages": ["PRE_SCALE_UP"]}]);
    shop.api.ok(
        "UpdateService",
        json!({"service": "web", "deploymentConfiguration": {"lifecycleHooks": hooks}}),
    );
    for (code, status) in [(1, "ROLLBACK_SUCCESSFUL"), (0, "SUCCESSFUL")] {
        let arn = shop.deploy();
        let task = shop
            .api
            .state
            .tasks()
            .find(|task| task.hook_of.is_some() && task.holds_resources())
            .unwrap()
            .clone();
        assert!(task.overrides.text().contains("migrate") && task.targets.is_empty());
        assert_eq!(
            shop.describe(&arn)["lifecycleHookDetails"][0]["status"],
            "IN_PROGRESS"
        );
        shop.api.observe(task.id, TaskStatus::Stopped, Some(code));
        shop.run(6);
        assert_eq!(shop.describe(&arn)["status"], status);
    }
}

#[test]
fn a_stopped_task_is_deactivating_until_the_proxy_confirms() {
    let mut shop = Shop::open(&json!({}));
    let task = shop.api.ok("ListTasks", json!({}))["taskArns"][0].take();
    assert_eq!(
        shop.api.ok("StopTask", json!({"task": task}))["task"]["lastStatus"],
        "DEACTIVATING"
    );
    shop.api.wait(400_000);
    let health = shop.api.elb(
        "DescribeTargetHealth",
        json!({"TargetGroupArn": shop.groups[0]}),
    );
    assert_eq!(
        health["TargetHealthDescriptions"][0]["TargetHealth"]["State"],
        "draining"
    );
    shop.run(2);
    assert_eq!(
        shop.api.ok("DescribeTasks", json!({"tasks": [task]}))["tasks"][0]["lastStatus"],
        "STOPPED"
    );
}

#[test]
fn load_balancers_that_cannot_work_get_aws_s_errors() {
    let Shop {
        mut api, groups, ..
    } = Shop::open(&json!({}));
    let item = |group: &Value, name: &str, port: u16| json!({"loadBalancers": [{"targetGroupArn": group, "containerName": name, "containerPort": port}]});
    let mut shifting = item(&groups[0], "app", 80);
    shifting["deploymentConfiguration"] = json!({"strategy": "BLUE_GREEN"});
    let hook = |hook: Value| json!({"deploymentConfiguration": {"lifecycleHooks": [hook]}});
    let cases = [
        (item(&json!("x"), "app", 80), "does not exist"),
        (
            item(&groups[1], "app", 80),
            "does not have an associated load balancer",
        ),
        (
            item(&groups[0], "db", 80),
            "The container db does not exist",
        ),
        (
            item(&groups[0], "app", 81),
            "did not have a container port 81",
        ),
        (shifting, "advancedConfiguration"),
        (
            hook(json!({"targetType": "PAUSE", "lifecycleStages": ["TEST_TRAFFIC_SHIFT"]})),
            "needs the strategy",
        ),
        (
            hook(
                json!({"hookTargetArn": "arn:aws:lambda:us-east-1:1:function:f", "lifecycleStages": ["PRE_SCALE_UP"]}),
            ),
            "neither a PAUSE nor",
        ),
        (
            json!({"deploymentConfiguration": {"strategy": "LINEAR", "linearConfiguration": {"stepPercent": 0}}}),
            "between 3 and 100",
        ),
        (
            json!({"serviceConnectConfiguration": {"enabled": true}}),
            "needs a namespace",
        ),
    ];
    for (mut input, expected) in cases {
        (
            input["serviceName"],
            input["taskDefinition"],
            input["desiredCount"],
        ) = ("other".into(), "web".into(), 1.into());
        let (_, message) = api.refused("CreateService", input);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_hook_that_is_added_during_the_bake_leaves_green_running() {
    let mut shop = Shop::open(&json!({"strategy": "BLUE_GREEN"}));
    shop.deploy();
    assert_eq!(shop.traffic(), ([100, 100], [1, 1]));
    let hooks = json!([{"targetType": "PAUSE", "lifecycleStages": ["PRE_SCALE_UP"]}]);
    shop.api.ok("UpdateService", json!({"service": "web", "deploymentConfiguration": {"strategy": "BLUE_GREEN", "lifecycleHooks": hooks}}));
    shop.run(4);
    assert_eq!(shop.traffic(), ([100, 100], [1, 1]));
}

#[test]
fn a_shift_whose_listener_is_deleted_rolls_back_at_its_next_step() {
    let mut shop = Shop::open(&json!({"strategy": "BLUE_GREEN"}));
    let arn = shop.deploy();
    shop.api
        .elb("DeleteListener", json!({"ListenerArn": shop.listeners[0]}));
    shop.api.wait(15 * 60_000);
    shop.run(4);
    assert_eq!(shop.describe(&arn)["status"], "ROLLBACK_SUCCESSFUL");
}

#[test]
fn a_protected_task_of_the_blue_before_gets_no_traffic_again() {
    let mut shop = Shop::open(&json!({"strategy": "BLUE_GREEN", "bakeTimeInMinutes": 0}));
    let tasks = shop.api.ok("ListTasks", json!({}))["taskArns"].take();
    let protect = |is_on| json!({"cluster": "default", "tasks": tasks, "protectionEnabled": is_on});
    shop.api.ok("UpdateTaskProtection", protect(true));
    shop.deploy();
    shop.deploy();
    assert_eq!(shop.traffic(), ([100, 100], [2, 1]));
    shop.api.ok("UpdateTaskProtection", protect(false));
    shop.run(12);
    assert_eq!(shop.traffic(), ([0, 0], [1, 0]));
}

#[test]
fn a_rolling_update_cannot_move_to_the_group_without_traffic() {
    let mut shop = Shop::open(&json!({"strategy": "BLUE_GREEN", "bakeTimeInMinutes": 0}));
    shop.deploy();
    let update = |group: &Value| json!({"service": "web", "deploymentConfiguration": {"strategy": "ROLLING"}, "loadBalancers": [{"targetGroupArn": group, "containerName": "app", "containerPort": 80}]});
    let (_, message) = shop.api.refused("UpdateService", update(&shop.groups[0]));
    assert!(message.contains("has had no traffic"), "{message}");
    shop.api.ok("UpdateService", update(&shop.groups[1]));
}

#[test]
fn request_tracking_reads_both_target_groups_and_needs_groups_that_exist() {
    let Shop {
        mut api, groups, ..
    } = Shop::open(&json!({"strategy": "BLUE_GREEN"}));
    let balancer = api.elb("DescribeLoadBalancers", json!({}))["LoadBalancers"][0].take();
    let after = |arn: &Value, kind| {
        let (_, id) = arn.as_str().unwrap().split_once(kind).unwrap();
        id.to_owned()
    };
    let balancer = after(&balancer["LoadBalancerArn"], ":loadbalancer/");
    let target = json!({"ServiceNamespace": "ecs", "ResourceId": "service/default/web", "ScalableDimension": "ecs:service:DesiredCount"});
    let mut call = |operation, mut input: Value| {
        let members = target.as_object().unwrap().clone();
        input.as_object_mut().unwrap().extend(members);
        api.call_service("application-autoscaling", operation, input)
    };
    let policy = |group: &str| {
        let metric = json!({"PredefinedMetricType": "ALBRequestCountPerTarget", "ResourceLabel": format!("{balancer}/targetgroup/{group}")});
        json!({"PolicyName": "p", "PolicyType": "TargetTrackingScaling",
            "TargetTrackingScalingPolicyConfiguration": {"TargetValue": 1, "PredefinedMetricSpecification": metric}})
    };
    let bounds = json!({"MinCapacity": 1, "MaxCapacity": 2});
    call("RegisterScalableTarget", bounds).unwrap();
    let refused = call("PutScalingPolicy", policy("gone/1")).unwrap_err();
    assert!(refused.message().ends_with("target group gone/1"));
    let groups = groups.map(|arn| after(&arn, ":targetgroup/"));
    call("PutScalingPolicy", policy(&groups[0])).unwrap();
    let now = Millis(1_790_000_000_000);
    let ranges = quorate_controllers::autoscaling::Evaluation::of(&api.state, now, now)
        .unwrap()
        .ranges();
    for group in &groups {
        assert!(ranges.iter().any(|range| range.key.contains(group)));
    }
}
