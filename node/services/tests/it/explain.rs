//! Tests DescribePlacement: its rows, the chosen instance, and the note for a decision that is no longer in the history.

use super::*;

fn zone(api: &mut TestApi, number: u128, zone: &str) {
    api.instance(number, "default");
    api.ok(
        "PutAttributes",
        json!({"attributes": [{
            "name": "ecs.availability-zone", "value": zone, "targetType": "container-instance",
            "targetId": InstanceId::from_u128(number).to_string(),
        }]}),
    );
}

fn with_zones() -> TestApi {
    let mut api = TestApi::new();
    zone(&mut api, 1, "a");
    zone(&mut api, 2, "a");
    zone(&mut api, 3, "b");
    api.register(&web());
    api
}

#[test]
fn a_task_is_explained_by_what_was_so_when_it_was_placed() {
    let mut api = with_zones();
    let run = json!({
        "taskDefinition": "web", "count": 4,
        "placementConstraints": [{"type": "memberOf", "expression": "attribute:bare exists"}],
        "placementStrategy": [{"type": "spread", "field": "attribute:ecs.availability-zone"}, {"type": "random"}],
    });
    let tasks = api.ok("RunTask", run)["tasks"].clone();
    // Later placements do not change the explanation.
    api.ok("RunTask", json!({"taskDefinition": "web", "count": 3}));
    for task in tasks.as_array().unwrap() {
        let response = api
            .own("DescribePlacement", json!({"task": task["taskArn"]}))
            .unwrap();
        assert_eq!(response["decisionKept"], true);
        assert_eq!(response["notes"], json!([]));
        let arn = &task["containerInstanceArn"];
        assert_eq!(&response["containerInstanceArn"], arn);
        assert_eq!(&response["chosen"]["containerInstanceArn"], arn);
        assert_eq!(response["containerInstances"].as_array().unwrap().len(), 3);
        assert_eq!(
            &response["containerInstances"][0]["containerInstanceArn"],
            arn
        );
        let strategies = ["spread(attribute:ecs.availability-zone)", "random"];
        assert_eq!(response["rules"]["strategies"], json!(strategies));
    }
}

#[test]
fn a_decision_that_is_forgotten_is_said_to_be() {
    let mut api = with_zones();
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].clone();
    api.history = History::new(HistoryLimits::default());
    let response = api
        .own("DescribePlacement", json!({"task": task["taskArn"]}))
        .unwrap();
    assert_eq!(response["decisionKept"], false);
    let notes = response["notes"].as_array().unwrap();
    assert!(
        notes[0]
            .as_str()
            .unwrap()
            .contains("no longer in the history"),
        "{response}"
    );
    assert!(
        notes[1].as_str().unwrap().contains("no longer known"),
        "{response}"
    );
    assert_eq!(response["containerInstances"].as_array().unwrap().len(), 3);
}

#[test]
fn a_task_whose_instance_the_caller_named_says_so() {
    let mut api = with_zones();
    let on = InstanceId::from_u128(3).to_string();
    let start = json!({"taskDefinition": "web", "containerInstances": [on]});
    let task = api.ok("StartTask", start)["tasks"][0].clone();
    let response = api
        .own("DescribePlacement", json!({"task": task["taskArn"]}))
        .unwrap();
    assert_eq!(
        response["notes"],
        json!(["The caller named the instance (StartTask)."])
    );
    assert_eq!(
        response["containerInstanceArn"],
        task["containerInstanceArn"]
    );
}

#[test]
fn a_service_says_where_its_next_task_goes_and_what_it_misses() {
    let mut api = with_zones();
    let create = json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 22});
    api.ok("CreateService", create);
    api.wait(0);
    for task in api.state.tasks().cloned().collect::<Vec<_>>() {
        let response = api
            .own("DescribePlacement", json!({"task": task.id.to_string()}))
            .unwrap();
        let arn = api.arn_scope.instance(&task.cluster, task.instance);
        assert_eq!(
            response["chosen"]["containerInstanceArn"],
            json!(arn),
            "{response}"
        );
    }
    let response = api
        .own("DescribePlacement", json!({"service": "web"}))
        .unwrap();
    assert_eq!(response["desiredCount"], 22);
    assert!(
        response["chosen"].is_object() && response["missingCount"] == 0,
        "{response}"
    );
    assert_eq!(response["events"].as_array().unwrap().len(), 1);

    api.ok(
        "UpdateService",
        json!({"service": "web", "desiredCount": 30}),
    );
    api.wait(0);
    let response = api
        .own("DescribePlacement", json!({"service": "web"}))
        .unwrap();
    assert_eq!(response["chosen"], Value::Null);
    assert_eq!(response["missingCount"], 6);
    let rows = response["containerInstances"].as_array().unwrap();
    let is_full = |row: &Value| row["fits"] == false && row["reason"] == "RESOURCE:MEMORY";
    assert!(rows.len() == 3 && rows.iter().all(is_full), "{response}");
    assert!(
        response["blocked"][0]
            .as_str()
            .unwrap()
            .contains("unable to place"),
        "{response}"
    );
}

#[test]
fn what_does_not_exist_is_refused_as_ecs_does() {
    let mut api = with_zones();
    let mut refused = |input: Value| {
        let exception = api.own("DescribePlacement", input).unwrap_err();
        (exception.kind(), exception.message().to_owned())
    };
    let task = "0".repeat(32);
    let not_found = (
        Refused::InvalidParameter,
        "The referenced task was not found.".to_owned(),
    );
    assert_eq!(refused(json!({"task": task})), not_found);
    assert_eq!(
        refused(json!({"service": "web"})).0,
        Refused::ServiceNotFound
    );
    assert_eq!(
        refused(json!({"cluster": "no", "service": "web"})).0,
        Refused::ClusterNotFound
    );
    assert_eq!(refused(json!({})).0, Refused::InvalidParameter);
    assert_eq!(
        refused(json!({"task": task, "service": "web"})).0,
        Refused::InvalidParameter
    );
    assert_eq!(refused(json!({"task": 7})).0, Refused::InvalidParameter);
}
