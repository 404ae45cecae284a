//! Tests chaos runs that end early, by `kill -9` or on request.

use std::time::Duration;

use quorate_tests::harness::eventually;

use super::{Ground, SAID};

/// The timeout for the cluster to start and the first fault to begin, on a busy machine.
const BEGIN_LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn what_a_killed_tool_had_done_is_undone_without_it() {
    let ground = Ground::new();
    let file = "cluster: {nodes: 3, agents: 1}\nworkload: {services: 0}\nsteadyState: [{probe: api}]\nactions:\n  \
        pause: {actionId: cp:node-pause, targets: {nodes: n2}, duration: 10m}\n  \
        cut: {actionId: cp:cpu, targets: {nodes: n3}, duration: 10m}\n";
    ground.write("long.yaml", file);
    let mut running = ground.begin("run long.yaml --out run");
    eventually("n2 is paused", BEGIN_LIMIT, || async {
        (ground.condition("n2")? == "paused").then_some(())
    })
    .await;
    eventually("both faults are there", Duration::from_secs(10), || async {
        let left = ground.leftovers();
        let mut left = left.iter();
        left.any(|left| left.starts_with("quorate-chaos-"))
            .then_some(())
    })
    .await;

    running.kill().expect("the tool can be killed");
    running.wait().expect("the tool ends");
    eventually("n2 goes on by itself", Duration::from_secs(10), || async {
        (ground.condition("n2")? == "running").then_some(())
    })
    .await;
    ground.ends(0, "clean");
    assert_eq!(ground.leftovers(), Vec::<String>::new());
    assert!(!ground.directory().exists());
}

#[tokio::test]
async fn a_run_that_is_stopped_ends_in_order_and_is_judged_as_given_up() {
    let ground = Ground::new();
    let file = "cluster: {nodes: 1, agents: 1}\nallowQuorumLoss: true\nworkload: {clients: 2, rate: 10, services: 0}\n\
        steadyState: [{probe: api}]\nactions:\n  pause: {actionId: cp:node-pause, targets: {nodes: n1}, duration: 10m}\n";
    ground.write("long.yaml", file);
    let mut running = ground.begin("run long.yaml --out run");
    eventually("n1 is paused", BEGIN_LIMIT, || async {
        (ground.condition("n1")? == "paused").then_some(())
    })
    .await;

    let said = ground.ends(0, "stop");
    assert!(said.contains("The run has stopped."), "{said}");
    let status = running.wait().expect("the tool ends");
    assert_eq!(status.code(), Some(4), "{}", ground.read(SAID));
    assert_eq!(ground.leftovers(), Vec::<String>::new());
    let said = ground.ends(4, "check run");
    assert!(said.contains("the run was aborted: interrupted"), "{said}");
    ground.ends(2, "stop");
}
