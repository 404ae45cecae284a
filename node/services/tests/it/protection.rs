//! Tests UpdateTaskProtection and GetTaskProtection.

use super::*;

#[test]
fn tasks_of_services_are_protected_and_others_are_not_valid() {
    let mut api = TestApi::with_room();
    api.ok(
        "CreateService",
        json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 1}),
    );
    api.wait(0);
    let member = api.ok("ListTasks", json!({"serviceName": "api"}))["taskArns"][0].clone();
    let alone = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0]["taskArn"].clone();
    let protect =
        json!({"cluster": "default", "tasks": [member, alone, "nope"], "protectionEnabled": true});
    let protected = api.ok("UpdateTaskProtection", protect);
    assert_eq!(protected["protectedTasks"][0]["taskArn"], member);
    assert_eq!(protected["protectedTasks"][0]["protectionEnabled"], true);
    assert_eq!(
        (
            &protected["failures"][0]["reason"],
            &protected["failures"][1]["reason"]
        ),
        (&json!("TASK_NOT_VALID"), &json!("MISSING"))
    );
    let until = protected["protectedTasks"][0]["expirationDate"]
        .as_f64()
        .unwrap();
    assert!((until - api.state.now().as_epoch_seconds() - 7200.0).abs() < 1.0);
    let shown = api.ok("GetTaskProtection", json!({"cluster": "default"}));
    assert_eq!(shown["protectedTasks"].as_array().unwrap().len(), 1);
    // Scaling in must wait until the protection expires.
    api.settle_tasks();
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 0}),
    );
    api.wait(41_000);
    let event = api.ok("DescribeServices", json!({"services": ["api"]}))["services"][0]["events"]
        [0]["message"]
        .clone();
    assert!(event.as_str().unwrap().contains("protection"), "{event}");
    api.ok(
        "UpdateTaskProtection",
        json!({"cluster": "default", "tasks": [member], "protectionEnabled": false}),
    );
    api.wait(0);
    let stopped = api.ok("DescribeTasks", json!({"tasks": [member]}))["tasks"][0].clone();
    assert_eq!(stopped["desiredStatus"], "STOPPED");
    assert_eq!(stopped["stopCode"], "ServiceSchedulerInitiated");
    let eleven = json!({"cluster": "default", "tasks": vec!["x"; 11], "protectionEnabled": true});
    assert_eq!(
        api.refused("UpdateTaskProtection", eleven).0,
        Refused::InvalidParameter
    );
    let long = json!({"cluster": "default", "tasks": [member], "protectionEnabled": true, "expiresInMinutes": 2881});
    assert_eq!(
        api.refused("UpdateTaskProtection", long).0,
        Refused::InvalidParameter
    );
}

#[test]
fn more_tasks_than_a_service_wants_can_not_be_protected() {
    let mut api = TestApi::with_room();
    api.ok(
        "CreateService",
        json!({"serviceName": "api", "taskDefinition": "web", "desiredCount": 2}),
    );
    api.wait(0);
    let members = api.ok("ListTasks", json!({"serviceName": "api"}))["taskArns"].clone();
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 1}),
    );
    let protect = json!({"cluster": "default", "tasks": members, "protectionEnabled": true});
    // The second call restarts the first task's protection.
    for _ in 0..2 {
        let answer = api.ok("UpdateTaskProtection", protect.clone());
        let protected = answer["protectedTasks"].as_array().unwrap();
        assert_eq!(protected.len(), 1, "{answer}");
        assert_eq!(protected[0]["taskArn"], members[0]);
        let failure = &answer["failures"][0];
        assert_eq!(
            (&failure["arn"], &failure["reason"]),
            (&members[1], &json!("DEPLOYMENT_BLOCKED"))
        );
    }
    api.ok(
        "UpdateService",
        json!({"service": "api", "desiredCount": 2}),
    );
    let answer = api.ok("UpdateTaskProtection", protect);
    assert_eq!(answer["failures"], json!([]));
}
