//! One task exhausts a resource of its machine, and another task goes on.

use serde_json::json;

use super::{IDLE, container, docker_cluster, exec, running, stopped, text, words};

#[tokio::test]
async fn a_task_that_forks_without_end_leaves_processes_for_others() {
    let cluster =
        docker_cluster(|options| options.agent_arguments = words(&["--task-processes", "50"]))
            .await;
    let ecs = cluster.any();
    let calm = json!({"containerDefinitions": [container("app", IDLE, json!({}))]});
    let calm = running(&ecs, calm).await;
    // The inner shell exits at its first failed fork. The outer one then counts without forking.
    let script = "sh -c 'while :; do sleep 60 & done'; set -- /proc/[0-9]*; exit $#";
    let greedy = json!({"containerDefinitions": [container("app", script, json!({}))]});
    let greedy = stopped(&ecs, greedy).await;
    assert_eq!(greedy["containers"][0]["exitCode"], 49, "{greedy}");
    let script = "for n in $(seq 30); do sleep 1 & done; wait; echo forked";
    assert_eq!(exec(&calm, "app", script), "forked");
}

/// The limit of all tasks belongs to the machine, so this test runs alone.
#[tokio::test]
async fn a_task_that_takes_all_memory_in_small_processes_is_evicted() {
    let meminfo = std::fs::read_to_string("/proc/meminfo").expect("Linux has this file");
    let total_kib = meminfo.split_whitespace().nth(1).map(str::parse::<u64>);
    let total_mib = total_kib.expect("a first line").expect("a number") >> 10;
    let reserve = (total_mib - 600).to_string();
    let cluster =
        docker_cluster(|options| options.agent_arguments = words(&["--reserved-memory", &reserve]))
            .await;
    let ecs = cluster.any();
    let hold = |mib| format!("dd if=/dev/zero bs={mib}M count=1 | sleep 600 &");
    let definition = |script: &str, reserved_mib: u64| {
        let memory = json!({"memory": null, "memoryReservation": reserved_mib});
        json!({"containerDefinitions": [container("app", script, memory)]})
    };
    let calm = running(&ecs, definition(&format!("{} {IDLE}", hold(300)), 350)).await;
    let script = format!("while :; do {} sleep 0.2; done", hold(6));
    let greedy = stopped(&ecs, definition(&script, 32)).await;
    let reason = text(&greedy["stoppedReason"]);
    assert!(
        reason.starts_with("EvictionError") && reason.contains("had reserved 32 MiB"),
        "{greedy}"
    );
    assert_eq!(exec(&calm, "app", "pidof dd | wc -w"), "1");
}
