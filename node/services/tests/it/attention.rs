//! Tests the attention list, and the operations on unresponsive instances.

use super::*;

impl TestApi {
    /// Each item as `KIND STATUS`.
    pub(super) fn attention(&mut self) -> Vec<String> {
        let listed = self.own_ok("DescribeAttention", json!({}));
        let line = |item: &Value| {
            format!(
                "{} {}",
                item["kind"].as_str().unwrap(),
                item["status"].as_str().unwrap()
            )
        };
        listed["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(line)
            .collect()
    }

    fn service_status(&mut self) -> Value {
        self.own_ok("ListServiceSummaries", json!({}))["services"][0]["health"]["status"].take()
    }

    fn crash_tasks(&mut self) {
        let live = self.state.tasks().filter(|task| task.holds_resources());
        for task in live.map(|task| task.id).collect::<Vec<_>>() {
            self.observe(task, TaskStatus::Stopped, Some(3));
        }
    }

    fn disconnect(&mut self, number: u128) {
        let (instance, session) = (InstanceId::from_u128(number), session(number));
        self.apply(Command::Disconnect { instance, session })
            .unwrap();
    }

    fn settle(&mut self) {
        self.wait(0);
        self.settle_tasks();
        self.wait(41_000);
    }
}

/// Three instances, and a service that has just been created.
fn with_service(count: u64) -> TestApi {
    let mut api = TestApi::with_room();
    api.instance(2, "default");
    api.instance(3, "default");
    api.ok(
        "CreateService",
        json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": count}),
    );
    api
}

#[test]
fn the_worst_fact_names_a_services_status() {
    let mut api = with_service(1);
    api.wait(0);
    assert_eq!(api.service_status(), "Deploying");
    api.skip_ms(2 * 60_000);
    assert_eq!(api.attention(), ["service Degraded"]);
    api.skip_ms(29 * 60_000);
    assert_eq!(api.attention(), ["service Stuck"]);
    api.settle();
    assert_eq!(
        (api.service_status(), api.attention()),
        ("Healthy".into(), vec![])
    );
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 99}),
    );
    assert_eq!(api.attention(), ["service Degraded"]);
    for _ in 0..4 {
        api.settle();
    }
    assert_eq!(api.attention(), ["service Blocked"]);
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 0}),
    );
    api.settle();
    assert_eq!(api.service_status(), "Idle");
}

#[test]
fn a_service_is_listed_while_its_only_task_is_replaced() {
    let mut api = with_service(1);
    api.settle();
    let task = api.state.tasks().next().unwrap().id;
    api.ok("StopTask", json!({"task": task.to_string()}));
    api.settle_tasks();
    api.wait(0);
    assert_eq!(api.attention(), ["service Degraded"]);
    api.settle_tasks();
    assert_eq!(api.attention(), [""; 0]);
}

#[test]
fn a_crash_loop_is_listed_with_its_cause_however_long_each_task_lives() {
    let mut api = with_service(1);
    api.wait(0);
    api.crash_tasks();
    let detail = api.own_ok("DescribeAttention", json!({}))["items"][0]["detail"].to_string();
    assert!(
        detail.contains("0 of 1 running") && detail.contains("app: exit code 3"),
        "{detail}"
    );

    let mut api = with_service(1);
    for _ in 0..3 {
        api.settle();
        assert_eq!(api.attention(), [""; 0]);
        api.crash_tasks();
    }
    api.settle();
    assert_eq!(api.attention(), ["service Failing"]);
    api.wait(150_000);
    api.skip_ms(0);
    assert_eq!(api.attention(), [""; 0]);
}

#[test]
fn silent_instances_are_listed_until_an_operator_gives_them_up() {
    let mut api = with_service(3);
    api.settle();
    let give_up = |api: &mut TestApi, number| {
        api.own(
            "GiveUpContainerInstance",
            json!({"containerInstance": InstanceId::from_u128(number).to_string()}),
        )
    };
    assert!(
        give_up(&mut api, 1)
            .unwrap_err()
            .message()
            .contains("is connected")
    );
    api.disconnect(1);
    assert_eq!(api.attention(), ["instance Disconnected"]);
    api.disconnect(2);
    assert_eq!(api.attention()[0], "fleet Silent");
    for number in [1, 2] {
        give_up(&mut api, number).unwrap();
    }
    api.settle();
    assert_eq!(api.attention(), ["instance Disconnected"; 2]);
    assert_eq!(api.state.live_task_count(&InstanceId::from_u128(3)), 3);
}

#[test]
fn a_caller_sees_only_what_it_may_describe() {
    let mut api = with_service(1);
    api.wait(0);
    api.crash_tasks();
    api.disconnect(3);
    assert_eq!(
        api.attention(),
        ["service Failing", "instance Disconnected"]
    );
    api.sign_in_with("ada", json!([{"Effect": "Allow", "Action": ["ecs:ListClusters", "ecs:DescribeServices"], "Resource": "*"}]));
    assert_eq!(api.attention(), ["service Failing"]);
}
