//! Rolls and UpdateContainerAgent with real hooks, and the debug bundle.

use std::fs;
use std::process::Stdio;

use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::{Aws, Operator, run};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_stops_at_a_failed_hook_and_resumes_across_a_leader_kill() {
    let folder = tempfile::tempdir().unwrap();
    let (directory, settings) = (folder.path().display(), folder.path().join("agent.toml"));
    let patch = format!(
        "cd {directory}; echo run >>runs; [ -e repaired ] || {{ echo disk full; exit 7; }}; until [ -e go ]; do sleep 0.1; done"
    );
    fs::write(
        &settings,
        format!("hooks = {{ patch = '{patch}', update = 'true' }}"),
    )
    .unwrap();
    let mut cluster = TestCluster::start(|options| {
        options.agent_arguments = vec![format!("--config={}", settings.display())];
    })
    .await;
    let (operator, ecs) = (Operator::of(&cluster), cluster.any());
    let statuses = async || {
        Vec::from_iter(
            ecs.instances()
                .await
                .iter()
                .map(|one| one["status"].as_str().unwrap().to_owned()),
        )
    };
    let runs = || {
        fs::read_to_string(folder.path().join("runs"))
            .unwrap_or_default()
            .lines()
            .count()
    };

    let (code, _, error) = operator.run(&["instance", "roll", "--hook", "reboot; id"]);
    assert!(
        code == 1 && error.contains("have no hook reboot; id"),
        "{error}"
    );
    let (code, printed, error) = operator.run(&["instance", "roll", "--hook", "patch"]);
    assert!(
        code == 1 && error.contains("exited with 7") && printed.contains("| disk full"),
        "{printed}{error}"
    );
    assert_eq!(
        (
            statuses()
                .await
                .iter()
                .filter(|one| *one == "DRAINING")
                .count(),
            runs()
        ),
        (1, 1)
    );
    assert!(
        operator
            .ok(&["events", "--type", "fleet"])
            .contains("ROLL_FAILED")
    );

    fs::write(folder.path().join("repaired"), "").unwrap();
    let watcher = operator
        .command(&["instance", "roll", "--resume"])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("the hook runs again", TASK_LIMIT, || async {
        (runs() == 2).then_some(())
    })
    .await;
    let leader = cluster.the_leader().await;
    cluster.kill(&leader).unwrap();
    ["a1", "a2"]
        .iter()
        .for_each(|agent| cluster.restart(agent).unwrap());
    fs::write(folder.path().join("go"), "").unwrap();
    let watched = watcher.wait_with_output().unwrap();
    assert!(
        watched.status.success() && watched.stdout.ends_with(b"COMPLETED: 2 of 2 done\n"),
        "{watched:?}"
    );
    assert_eq!(
        (statuses().await, runs()),
        (vec!["ACTIVE".to_owned(); 2], 3)
    );

    let (aws, instance) = (
        Aws::at(&cluster, &cluster.the_leader().await),
        ecs.instances().await.remove(0),
    );
    let updating = aws.ecs(&[
        "update-container-agent",
        "--container-instance",
        instance["containerInstanceArn"].as_str().unwrap(),
    ]);
    assert_eq!(
        updating["containerInstance"]["agentUpdateStatus"],
        "PENDING"
    );
    eventually("the update is reported", TASK_LIMIT, || async {
        (ecs.instances().await[0]["agentUpdateStatus"] == "UPDATED").then_some(())
    })
    .await;
    assert!(
        operator
            .ok(&["upgrade", "plan"])
            .contains("All agents run the nodes' version")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_debug_bundle_has_the_state_and_no_secret() {
    let cluster = TestCluster::start(|options| (options.nodes, options.agents) = (1, 1)).await;
    let container = json!({"name": "main", "image": "none", "memory": 8, "command": ["echo", "hunter2"], "environment": [{"name": "PASSWORD", "value": "hunter2"}]});
    let ecs = cluster.any();
    ecs.call(
        "RegisterTaskDefinition",
        json!({"family": "job", "containerDefinitions": [container]}),
    )
    .await;
    ecs.call("RunTask", json!({"taskDefinition": "job", "overrides": {"containerOverrides": [{"name": "main", "environment": container["environment"]}]}})).await;
    let file = cluster
        .directory()
        .join("bundle.tar.gz")
        .display()
        .to_string();
    let _ = Operator::of(&cluster).ok(&["debug", "bundle", &file]);
    let content = run("tar", &["-xzOf", &file]);
    for expected in [
        "PASSWORD",
        "containerInstanceArn",
        "\"check\": \"cgroups\"",
        "stateVersion",
    ] {
        assert!(content.contains(expected), "{expected}");
    }
    assert!(!content.contains("hunter2") && !content.contains(&cluster.identity().key_pair.secret));
}
