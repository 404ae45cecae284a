//! Secrets on their way from `quorate secret` into a container.

use std::fs::{self, File};

use quorate_chaos::cluster::Runtime;
use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::eventually;
use quorate_tests::tools::{Operator, run};
use serde_json::json;

use super::{IDLE, container, docker_cluster, exec, inspect, running, stopped, text};

fn set(operator: &Operator, name: &str, value: &str) -> String {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(file.path(), value).expect("a file can be written");
    let output = operator
        .command(&["secret", "set", name])
        .stdin(File::open(file.path()).expect("it is there"))
        .output();
    let output = output.expect("quorate runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[tokio::test]
async fn secrets_arrive_as_variables_and_files_and_a_missing_one_is_named() {
    let cluster = docker_cluster(|_| {}).await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    set(&operator, "db", "{\"password\": \"old\"}\n");
    let arn = set(&operator, "db", "{\"password\": \"new\"}\n");
    assert!(operator.ok(&["secret", "ls"]).contains(&arn));
    let secrets = json!([
        {"name": "NOW", "valueFrom": format!("{arn}:password::")},
        {"name": "BEFORE", "valueFrom": format!("{arn}:password:AWSPREVIOUS:")},
        {"name": "/run/secrets/db", "valueFrom": arn},
    ]);
    let definition = json!({"containerDefinitions": [container("app", IDLE, json!({"secrets": secrets, "user": "1000"}))]});
    let task = running(&ecs, definition.clone()).await;
    assert_eq!(
        exec(&task, "app", "echo $NOW $BEFORE; cat /run/secrets/db"),
        "new old\n{\"password\": \"new\"}"
    );
    assert_eq!(exec(&task, "app", "stat -f -c %T /run/secrets/db"), "tmpfs");

    let source = text(&inspect(&task, "app")["Mounts"][0]["Source"]);
    ecs.stop(&[text(&task["taskArn"])]).await;
    eventually("the file is removed", TASK_LIMIT, || async {
        fs::metadata(&source).err()
    })
    .await;

    assert_eq!(operator.ok(&["secret", "rm", "db"]), "deleted db\n");
    assert!(!operator.ok(&["secret", "ls"]).contains(&arn));
    let task = stopped(&ecs, definition).await;
    let reason = text(&task["stoppedReason"]);
    assert!(
        reason.starts_with("ResourceInitializationError") && reason.contains(&arn),
        "{reason}"
    );
    assert_eq!(task["stopCode"], "TaskFailedToStart");
    assert_eq!(set(&operator, "db", "again"), arn);
}

#[tokio::test]
async fn a_secret_that_a_container_prints_is_not_kept() {
    let cluster = docker_cluster(|_| {}).await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    set(&operator, "db", "first-value");
    let secrets = json!({"secrets": [{"name": "DB", "valueFrom": "db"}]});
    let script = "trap 'echo login $DB failed; exit 1' TERM; while :; do sleep 1 & wait $!; done";
    let definition = json!({"containerDefinitions": [container("app", script, secrets)]});
    for (is_rotated, expected) in [(false, "login **** failed"), (true, "not kept")] {
        let task = text(&running(&ecs, definition.clone()).await["taskArn"]);
        if is_rotated {
            set(&operator, "db", "second-value");
        }
        ecs.stop(std::slice::from_ref(&task)).await;
        let described = operator.ok(&["task", "describe", &task]);
        assert!(
            described.contains(expected) && !described.contains("first-value"),
            "{described}"
        );
    }
    let mut shared = definition["containerDefinitions"][0].clone();
    shared["secrets"][0]["name"] = json!("/db");
    let reader = container(
        "reader",
        IDLE,
        json!({"volumesFrom": [{"sourceContainer": "app"}]}),
    );
    let refused = ecs
        .refused(
            "RegisterTaskDefinition",
            json!({"family": "test", "containerDefinitions": [shared, reader]}),
        )
        .await;
    assert!(refused.1.contains("secret files"), "{refused:?}");
}

#[tokio::test]
async fn only_the_logs_of_a_process_hold_a_secret_that_it_printed() {
    let cluster = docker_cluster(|options| options.runtime = Runtime::Process).await;
    let operator = Operator::of(&cluster);
    set(&operator, "db", "the-value");
    let check = json!({"command": ["CMD-SHELL", "echo $DB; touch checked"], "interval": 5});
    let members = json!({"secrets": [{"name": "DB", "valueFrom": "db"}], "healthCheck": check});
    let script = "until [ -e checked ]; do sleep 1; done; sleep 1; echo login $DB failed; exit 1";
    let task = stopped(
        &cluster.any(),
        json!({"containerDefinitions": [container("app", script, members)]}),
    )
    .await;
    let described = operator.ok(&["task", "describe", &text(&task["taskArn"])]);
    assert!(described.contains("login **** failed"), "{described}");
    let holders = run(
        "grep",
        &["-rl", "the-value", &cluster.directory().to_string_lossy()],
    );
    assert!(
        holders
            .lines()
            .all(|path| path.ends_with("/stdout")
                || path.contains("/logs/") && path.ends_with(".seg")),
        "{holders}"
    );
}
