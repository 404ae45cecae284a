//! Services under an EXTERNAL controller: CreateTaskSet, UpdateTaskSet, DeleteTaskSet, DescribeTaskSets,
//! UpdateServicePrimaryTaskSet, and what CreateService, UpdateService and DeleteService make of them.

use super::*;

fn with(mut input: Value, more: Value) -> Value {
    let more = more.as_object().unwrap().clone();
    input.as_object_mut().unwrap().extend(more);
    input
}

fn service(more: Value) -> Value {
    let controller = json!({"type": "EXTERNAL"});
    with(
        json!({"serviceName": "api", "desiredCount": 3, "deploymentController": controller}),
        more,
    )
}

fn named(more: Value) -> Value {
    with(json!({"cluster": "default", "service": "api"}), more)
}

/// A service without task sets.
fn bare() -> TestApi {
    let mut api = TestApi::with_room();
    api.ok("CreateService", service(json!({})));
    api
}

fn create(api: &mut TestApi, more: Value) -> Value {
    let input = with(named(json!({"taskDefinition": "web"})), more);
    api.ok("CreateTaskSet", input)["taskSet"].clone()
}

fn described(api: &mut TestApi) -> Value {
    api.ok("DescribeServices", json!({"services": ["api"]}))["services"][0].clone()
}

fn settle(api: &mut TestApi) {
    api.wait(0);
    api.settle_tasks();
    api.wait(41_000);
}

fn invalid(api: &mut TestApi, operation: &str, input: Value) -> String {
    let (kind, text) = api.refused(operation, input);
    assert_eq!(kind, Refused::InvalidParameter, "{text}");
    text
}

#[test]
fn a_task_set_is_shown_as_ecs_shows_it() {
    let mut api = bare();
    let more = json!({
        "scale": {"value": 33.4, "unit": "PERCENT"}, "externalId": "v1", "launchType": "EC2", "platformVersion": "LATEST",
        "tags": [{"key": "team", "value": "a"}], "loadBalancers": [],
    });
    let made = create(&mut api, more);
    let id = made["id"].as_str().unwrap().to_owned();
    assert_eq!(
        made["taskSetArn"],
        format!("arn:aws:ecs:us-east-1:000000000000:task-set/default/api/{id}")
    );
    let expected = json!({
        "status": "ACTIVE", "computedDesiredCount": 2, "pendingCount": 0, "runningCount": 0, "launchType": "EC2",
        "externalId": "v1", "platformVersion": "LATEST", "stabilityStatus": "STABILIZING", "loadBalancers": [],
        "serviceRegistries": [], "scale": {"value": 33.4, "unit": "PERCENT"},
        "taskDefinition": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:1",
        "tags": [{"key": "team", "value": "a"}],
    });
    for (member, value) in expected.as_object().unwrap() {
        assert_eq!(&made[member], value, "{member}");
    }
    settle(&mut api);
    let tasks = api.ok("ListTasks", json!({"startedBy": id}));
    assert_eq!(tasks["taskArns"].as_array().unwrap().len(), 2);
    let shown = api.ok("DescribeTasks", json!({"tasks": tasks["taskArns"]}));
    assert_eq!(shown["tasks"][0]["launchType"], "EC2");
    let whole = described(&mut api);
    let set = &whole["taskSets"][0];
    assert_eq!(
        (&set["runningCount"], &set["stabilityStatus"], &set["tags"]),
        (&json!(2), &json!("STEADY_STATE"), &json!([]))
    );
    assert_eq!(
        (&whole["deployments"], &whole["runningCount"]),
        (&json!([]), &json!(2))
    );
    assert_eq!(whole.get("currentServiceRevisions"), None);
    let event = whole["events"][0]["message"].as_str().unwrap();
    assert_eq!(
        event,
        format!("(service api, taskSet {id}) has reached a steady state.")
    );
}

#[test]
fn the_parameters_of_the_primary_task_set_are_the_services() {
    let mut api = bare();
    let before = described(&mut api);
    assert_eq!(
        (before.get("taskDefinition"), &before["launchType"]),
        (None, &json!("EXTERNAL"))
    );
    let fargate = json!({"cluster": "default", "capacityProviders": ["FARGATE"], "defaultCapacityProviderStrategy": []});
    api.ok("PutClusterCapacityProviders", fargate);
    let blue = create(&mut api, json!({"launchType": "EC2"}));
    api.register(&web());
    let green = create(&mut api, json!({"launchType": "FARGATE"}));
    let mut promote = |set: &Value| {
        let input = named(json!({"primaryTaskSet": set["taskSetArn"]}));
        let answer = api.ok("UpdateServicePrimaryTaskSet", input);
        assert_eq!(answer["taskSet"]["status"], "PRIMARY");
        described(&mut api)
    };
    let first = promote(&blue);
    assert!(first["taskDefinition"].as_str().unwrap().ends_with("web:1"));
    assert_eq!(first["launchType"], "EC2");
    let second = promote(&green);
    assert!(
        second["taskDefinition"]
            .as_str()
            .unwrap()
            .ends_with("web:2")
    );
    let statuses: Vec<&Value> = second["taskSets"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| &s["status"])
        .collect();
    assert_eq!(statuses, ["PRIMARY", "ACTIVE"]);
    let ec2 = api.ok("ListServices", json!({"launchType": "FARGATE"}));
    assert_eq!(ec2["serviceArns"].as_array().unwrap().len(), 1);
}

#[test]
fn a_task_set_is_scaled_and_deleted_as_ecs_does() {
    let mut api = bare();
    let (old, new) = (
        create(&mut api, json!({})),
        create(&mut api, json!({"scale": {"value": 50.0}})),
    );
    settle(&mut api);
    api.ok(
        "UpdateServicePrimaryTaskSet",
        named(json!({"primaryTaskSet": new["id"]})),
    );
    // Clients leave a zero out.
    let mut scale = |percent: Value| {
        let input = named(json!({"taskSet": old["id"], "scale": percent}));
        api.call("UpdateTaskSet", input)
    };
    let more = scale(json!({"value": 34.0, "unit": "PERCENT"})).unwrap();
    assert_eq!(more["taskSet"]["computedDesiredCount"], 2);
    assert_eq!(more["taskSet"]["stabilityStatus"], "STABILIZING");
    let text = scale(json!({"value": 100.5})).unwrap_err();
    assert!(text.message().contains("between 0 and 100"), "{text}");
    let text = invalid(
        &mut api,
        "DeleteTaskSet",
        named(json!({"taskSet": new["id"]})),
    );
    assert_eq!(text, "Primary TaskSet cannot be deleted");
    let none = named(json!({"taskSet": old["id"], "scale": {"unit": "PERCENT"}}));
    assert_eq!(
        api.ok("UpdateTaskSet", none)["taskSet"]["scale"]["value"],
        0.0
    );
    // Terraform deletes at any scale, without force.
    api.ok(
        "UpdateTaskSet",
        named(json!({"taskSet": old["id"], "scale": {"value": 34.0}})),
    );
    let gone = api.ok("DeleteTaskSet", named(json!({"taskSet": old["id"]})));
    assert_eq!(gone["taskSet"]["status"], "DRAINING");
    let text = invalid(
        &mut api,
        "UpdateTaskSet",
        named(json!({"taskSet": old["id"], "scale": {"value": 1.0}})),
    );
    assert_eq!(text, "The task set is DRAINING.");
    settle(&mut api);
    api.wait(0);
    let (kind, _) = api.refused("DeleteTaskSet", named(json!({"taskSet": old["id"]})));
    assert_eq!(kind, Refused::TaskSetNotFound);
    let whole = described(&mut api);
    assert_eq!(
        (
            whole["taskSets"].as_array().unwrap().len(),
            &whole["runningCount"]
        ),
        (1, &json!(2))
    );
}

#[test]
fn creating_twice_with_a_token_is_one_task_set_and_five_are_enough() {
    let mut api = bare();
    let token = || json!({"clientToken": "t", "scale": {"value": 0.0}});
    let first = create(&mut api, token());
    assert_eq!(create(&mut api, token())["id"], first["id"]);
    let other = named(json!({"taskDefinition": "web", "clientToken": "t"}));
    let text = invalid(&mut api, "CreateTaskSet", other);
    assert_eq!(text, "Creation of task set was not idempotent.");
    for _ in 0..4 {
        create(&mut api, json!({"scale": {"value": 0.0}}));
    }
    let (kind, text) = api.refused("CreateTaskSet", named(json!({"taskDefinition": "web"})));
    assert_eq!(kind, Refused::LimitExceeded);
    assert!(
        text.starts_with("5 deployments exist on the service."),
        "{text}"
    );
}

#[test]
fn a_token_outlives_its_task_set() {
    let mut api = bare();
    let token = || json!({"clientToken": "t", "scale": {"value": 0.0}, "externalId": "blue"});
    let first = create(&mut api, token());
    let gone = named(json!({"taskSet": first["id"]}));
    let last = api.ok("DeleteTaskSet", gone)["taskSet"].take();
    settle(&mut api);
    let left = api.ok("DescribeTaskSets", named(json!({})));
    assert_eq!(left["taskSets"], json!([]));
    assert_eq!(create(&mut api, token()), last);
    let other = named(json!({"taskDefinition": "web", "clientToken": "t"}));
    let text = invalid(&mut api, "CreateTaskSet", other);
    assert_eq!(text, "Creation of task set was not idempotent.");
}

#[test]
fn task_sets_are_described_by_id_and_arn_or_all_of_them() {
    let mut api = bare();
    let made = create(&mut api, json!({"tags": [{"key": "team", "value": "a"}]}));
    let sets = json!([made["id"], made["taskSetArn"], "ecs-svc/7"]);
    let found = api.ok(
        "DescribeTaskSets",
        named(json!({"taskSets": sets, "include": ["TAGS"]})),
    );
    assert_eq!(found["taskSets"].as_array().unwrap().len(), 2);
    assert_eq!(found["taskSets"][1]["tags"][0]["key"], "team");
    let arn = "arn:aws:ecs:us-east-1:000000000000:task-set/default/api/ecs-svc/7";
    assert_eq!(
        found["failures"],
        json!([{"arn": arn, "reason": "MISSING"}])
    );
    let plain = api.ok("DescribeTaskSets", named(json!({"taskSets": [made["id"]]})));
    assert_eq!(plain["taskSets"][0]["tags"], json!([]));
    let text = invalid(
        &mut api,
        "DescribeTaskSets",
        named(json!({"taskSets": ["nope"]})),
    );
    assert_eq!(text, "Task Set Identifier is invalid");
    let all = api.ok("DescribeTaskSets", named(json!({})));
    assert_eq!(all["taskSets"], plain["taskSets"]);
}

#[test]
fn what_is_not_there_or_can_not_work_is_refused_by_name() {
    let mut api = bare();
    api.ok(
        "CreateService",
        json!({"serviceName": "ecs", "taskDefinition": "web", "desiredCount": 1}),
    );
    let mut refused = |more: Value| {
        let input = with(named(json!({"taskDefinition": "web"})), more);
        api.refused("CreateTaskSet", input)
    };
    let (kind, text) = refused(json!({"service": "ecs"}));
    assert_eq!(kind, Refused::InvalidParameter);
    assert_eq!(
        text,
        "Amazon ECS only supports task set management on services configured to use external deployment controllers."
    );
    assert_eq!(
        refused(json!({"service": "nope"})).0,
        Refused::ServiceNotFound
    );
    assert_eq!(
        refused(json!({"cluster": "nope"})).0,
        Refused::ClusterNotFound
    );
    assert_eq!(
        refused(json!({"taskDefinition": "nope"})).0,
        Refused::Client
    );
    assert_eq!(
        refused(json!({"taskDefinition": ""})).0,
        Refused::InvalidParameter
    );
    for token in ["x".repeat(37), "with space".to_owned()] {
        let (kind, _) = refused(json!({ "clientToken": token }));
        assert_eq!(kind, Refused::InvalidParameter);
    }
    let balancers = json!({"loadBalancers": [{"loadBalancerName": "classic", "containerName": "app", "containerPort": 80}]});
    for more in [balancers, json!({"platformVersion": "1.3.0"})] {
        let (kind, text) = refused(more);
        assert_eq!(kind, Refused::UnsupportedFeature, "{text}");
    }
    let strategy = json!({"capacityProviderStrategy": [{"capacityProvider": "x"}]});
    assert_eq!(refused(strategy).0, Refused::InvalidParameter);
    let registries = json!({"serviceRegistries": [{"registryArn": "x"}]});
    assert_eq!(refused(registries).0, Refused::InvalidParameter);
    let set = json!({"primaryTaskSet": "ecs-svc/7"});
    let (kind, text) = api.refused("UpdateServicePrimaryTaskSet", named(set));
    assert_eq!(kind, Refused::TaskSetNotFound);
    assert_eq!(text, "The specified task set does not exist.");
}

#[test]
fn a_service_of_task_sets_is_made_and_updated_without_what_belongs_to_them() {
    let mut api = TestApi::with_room();
    let vpc = json!({"awsvpcConfiguration": {"subnets": ["x"]}});
    let wrong = [
        (
            json!({"taskDefinition": "web"}),
            "TaskDefinition must be blank",
        ),
        (
            json!({"loadBalancers": [{"targetGroupArn": "x"}]}),
            "LoadBalancers must be empty or null.",
        ),
        (
            json!({"networkConfiguration": vpc}),
            "NetworkConfiguration must be null.",
        ),
        (
            json!({"schedulingStrategy": "DAEMON", "desiredCount": null}),
            "The DAEMON scheduling strategy",
        ),
        (
            json!({"deploymentConfiguration": {"deploymentCircuitBreaker": {"enable": true, "rollback": false}}}),
            "DeploymentCircuitBreaker",
        ),
    ];
    for (more, text) in wrong {
        let message = invalid(&mut api, "CreateService", service(more));
        assert!(message.starts_with(text), "{message}");
    }
    api.ok(
        "CreateService",
        service(json!({"launchType": "EC2", "loadBalancers": []})),
    );
    assert_eq!(described(&mut api)["launchType"], "EC2");
    create(&mut api, json!({}));
    for more in [
        json!({"taskDefinition": "web"}),
        json!({"networkConfiguration": vpc}),
        json!({"forceNewDeployment": true}),
    ] {
        let text = invalid(
            &mut api,
            "UpdateService",
            with(json!({"service": "api"}), more),
        );
        assert!(
            text.contains("on services with an EXTERNAL deployment controller."),
            "{text}"
        );
    }
    let other = json!({"service": "api", "deploymentController": {"type": "ECS"}});
    assert_eq!(
        api.refused("UpdateService", other).0,
        Refused::UnsupportedFeature
    );
    let update = json!({
        "service": "api", "desiredCount": 4, "healthCheckGracePeriodSeconds": 5, "enableExecuteCommand": false,
        "propagateTags": "SERVICE", "enableECSManagedTags": true, "placementStrategy": [{"type": "random"}],
        "deploymentConfiguration": {"minimumHealthyPercent": 50}, "loadBalancers": [], "taskDefinition": "",
    });
    let updated = api.ok("UpdateService", update)["service"].clone();
    assert_eq!(updated["taskSets"][0]["computedDesiredCount"], 4);
    assert_eq!(updated["healthCheckGracePeriodSeconds"], 5);
}

#[test]
fn a_service_with_task_sets_is_deleted_when_they_are_gone_or_by_force() {
    let mut api = bare();
    let set = create(&mut api, json!({}));
    settle(&mut api);
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 0}),
    );
    let text = invalid(&mut api, "DeleteService", json!({"service": "api"}));
    assert_eq!(
        text,
        "The service cannot be stopped while deployments are active."
    );
    api.ok("DeleteTaskSet", named(json!({"taskSet": set["id"]})));
    settle(&mut api);
    api.wait(0);
    let deleted = api.ok("DeleteService", json!({"service": "api"}));
    assert_eq!(deleted["service"]["status"], "DRAINING");
    api.wait(0);
    let (kind, _) = api.refused("CreateTaskSet", named(json!({"taskDefinition": "web"})));
    assert_eq!(kind, Refused::ServiceNotActive);
    let (kind, _) = api.refused(
        "DescribeTaskSets",
        named(json!({"taskSets": ["ecs-svc/7"]})),
    );
    assert_eq!(kind, Refused::ServiceNotActive);
    api.ok("CreateService", service(json!({})));
    create(&mut api, json!({}));
    settle(&mut api);
    api.ok("DeleteService", json!({"service": "api", "force": true}));
    api.wait(0);
    api.settle_tasks();
    api.wait(0);
    assert_eq!(described(&mut api)["status"], "INACTIVE");
}
