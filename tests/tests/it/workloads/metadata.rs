//! The task metadata endpoint and task protection, from inside containers.

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use serde_json::{Value, json};

use super::{IDLE, container, docker_cluster, exec, running, settled};

fn get(task: &Value, path: &str) -> Option<Value> {
    serde_json::from_str(&exec(
        task,
        "app",
        &format!("wget -qO- $ECS_CONTAINER_METADATA_URI_V4{path}; true"),
    ))
    .ok()
}

#[tokio::test]
async fn metadata_is_served_in_every_network_mode_and_after_an_agent_restart() {
    let mut cluster = docker_cluster(|_| {}).await;
    let mut tasks = Vec::new();
    for mode in ["bridge", "host", "awsvpc", "none"] {
        let definition = json!({"networkMode": mode, "containerDefinitions": [container("app", IDLE, json!({}))]});
        let task = running(&cluster.any(), definition).await;
        assert!(!exec(&task, "app", "echo $ECS_CONTAINER_METADATA_URI_V4").contains("169.254."));
        assert_eq!(
            get(&task, "").expect(mode)["DockerId"],
            task["containers"][0]["runtimeId"]
        );
        tasks.push(task);
    }
    cluster.restart("a1").expect("the agent starts again");
    for task in &tasks {
        let answer = eventually("the endpoint answers again", TASK_LIMIT, || async {
            get(task, "/task")
        })
        .await;
        assert_eq!(
            (&answer["TaskARN"], &answer["Family"]),
            (&task["taskArn"], &json!("test"))
        );
    }
    let (task, id) = (
        &tasks[0],
        super::text(&tasks[0]["containers"][0]["runtimeId"]),
    );
    assert!(get(task, "/stats").expect("stats")["memory_stats"]["usage"].is_u64());
    assert!(get(task, "/task/stats").expect("stats")[&id]["cpu_stats"].is_object());
    let tags = json!({"resourceArn": task["taskArn"], "tags": [{"key": "team", "value": "a"}]});
    cluster.any().call("TagResource", tags).await;
    assert_eq!(
        get(task, "/taskWithTags").expect("tags")["TaskTags"],
        json!({"team": "a"})
    );
    assert_eq!(get(task, "0/task"), None, "a guessed id opens nothing");
}

#[tokio::test]
async fn a_task_protects_itself_from_scale_in() {
    let cluster = docker_cluster(|_| {}).await;
    let ecs = cluster.any();
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "test", "containerDefinitions": [container("app", IDLE, json!({}))]}),
    )
    .await;
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "test", "desiredCount": 1}),
    )
    .await;
    let task = settled(&ecs, "web").await;
    let url = exec(&task, "app", "echo $ECS_AGENT_URI/task-protection/v1/state");
    let body = r#"{"ProtectionEnabled": true, "ExpiresInMinutes": 5}"#;
    // The wget of busybox cannot PUT.
    let answer = quorate_tests::tools::run(
        "curl",
        &["-sS", "--noproxy", "*", "-X", "PUT", "-d", body, &url],
    );
    assert!(answer.contains(r#""ProtectionEnabled":true"#), "{answer}");
    assert!(
        exec(&task, "app", &format!("wget -qO- {url}")).contains(r#""ProtectionEnabled":true"#)
    );
    let protection = ecs
        .call(
            "GetTaskProtection",
            json!({"cluster": "default", "tasks": [task["taskArn"]]}),
        )
        .await;
    assert_eq!(protection["protectedTasks"][0]["protectionEnabled"], true);
}
