//! A command that runs as a given user.

use quorate_client::SessionEvent;
use serde_json::json;

use super::{IDLE, container, docker_cluster, text};

#[tokio::test]
async fn a_command_runs_as_the_given_user_or_not_at_all() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    let app = container("app", IDLE, json!({}));
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "test", "containerDefinitions": [app]}),
    )
    .await;
    let body = json!({"taskDefinition": "test", "enableExecuteCommand": true});
    let tasks = [text(
        &ecs.call("RunTask", body).await["tasks"][0]["taskArn"],
    )];
    ecs.running(&tasks).await;
    for (user, command, succeeds) in [
        ("12:34", "sh -c '[ $(id -u):$(id -g) = 12:34 ]'", true),
        ("absent", "true", false),
    ] {
        let body = json!({"task": tasks[0], "interactive": true, "command": command, "user": user});
        let answer = ecs
            .client()
            .call_quorate("ExecuteCommandAsUser", body)
            .await
            .unwrap();
        let (_input, mut output) = ecs
            .client()
            .open_session(&answer["session"], None)
            .await
            .unwrap();
        let mut events = Vec::new();
        while let Ok(event) = output.next().await {
            events.push(event);
        }
        assert_eq!(
            events.contains(&SessionEvent::Exit(0)),
            succeeds,
            "{events:?}"
        );
    }
}
