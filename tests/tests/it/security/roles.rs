//! Task roles and execution roles, with boto3 as the task.

use quorate_tests::tools::{client, tool};
use serde_json::json;

use super::{Site, text};

#[tokio::test]
async fn an_sdk_finds_the_task_role_and_the_execution_role_decides_on_secrets() {
    let site = Site::start(1, 1).await;
    let (ecs, _) = (site.ecs(), site.operator.python("task_role.py", &[]));
    let variables = [
        ("AWS_ENDPOINT_URL", &*site.variables["AWS_ENDPOINT_URL_ECS"]),
        ("AWS_CA_BUNDLE", &site.variables["AWS_CA_BUNDLE"]),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let register = async |task_role: &str, secret: &str| {
        let container = json!({
            "name": "main", "image": "app", "memory": 256, "command": [tool("QUORATE_PYTHON", "python3"), client("task_role.py"), "call"],
            "environment": variables.map(|(name, value)| json!({"name": name, "value": value})), "secrets": [{"name": "DB", "valueFrom": secret}],
        });
        let arn = |role: &str| format!("arn:aws:iam::000000000000:role/{role}");
        let definition = json!({"family": "job", "taskRoleArn": arn(task_role), "executionRoleArn": arn("execution"), "containerDefinitions": [container]});
        ecs.call("RegisterTaskDefinition", definition).await
    };
    register("app", "db").await;
    let task = ecs.stopped(&ecs.run("job", 1).await).await.remove(0);
    assert_eq!(
        task["containers"][0]["exitCode"],
        0,
        "{}",
        site.operator
            .ok(&["task", "describe", &text(&task["taskArn"])])
    );

    register("app", "other").await;
    let reason = text(&ecs.stopped(&ecs.run("job", 1).await).await[0]["stoppedReason"]);
    assert!(
        reason.contains("assumed-role/execution")
            && reason.contains("secretsmanager:GetSecretValue"),
        "{reason}"
    );

    register("missing", "db").await;
    let (kind, message) = ecs
        .refused("RunTask", json!({"taskDefinition": "job"}))
        .await;
    assert!(
        kind == "ClientException" && message.contains("ECS was unable to assume the role"),
        "{message}"
    );
}
