//! Tests that a plan, the check of a history and a soak round are reproducible. Also tests that a fault with no proven effect
//! fails the run.

use serde_json::Value;

use super::Ground;

/// An experiment that limits a newly started process while it is still growing.
const ROOM: &str = "
workload: {clients: 12, rate: 300, services: 0}
steadyState: [{probe: api}, {probe: members}]
actions:
  room: {actionId: cp:memory, targets: {nodes: n3}, parameters: {growthPercent: 1}, duration: 5s}
recoverWithin: 30s
";

/// An experiment with delay, loss and limited bandwidth on one link. Each effect is verified separately.
const LINE: &str = "
workload: {clients: 6, rate: 60, services: 0}
steadyState: [{probe: api}, {probe: members}]
actions:
  line: {actionId: cp:link, targets: {nodes: n2}, parameters: {latency: 20ms, lossPercent: 10, rateKbit: 30}, duration: 3s}
recoverWithin: 30s
";

/// An experiment whose fault has no task to kill.
const NOTHING: &str = "
cluster: {nodes: 1, agents: 1}
workload: {clients: 0, services: 0}
steadyState: [{probe: api}, {probe: members}]
actions:
  nothing: {actionId: agent:task-kill, targets: {agents: a1}}
";

/// An experiment that passes its first round, and fails from the first fault of its second round.
const ROUNDS: &str = r#"
cluster: {nodes: 1, agents: 1}
allowQuorumLoss: true
workload: {clients: 2, rate: 20, services: 0}
steadyState:
  - {probe: api}
  - {probe: command, run: "! grep -qs fault_began soak/2/history.jsonl"}
random: {count: 1, within: 1s}
actions:
  pause: {actionId: cp:node-pause, targets: {nodes: n1}, duration: 500ms}
recoverWithin: 5s
"#;

#[test]
fn a_plan_is_run_again_on_a_cluster_that_stays_and_judged_again() {
    let ground = Ground::new();
    ground.write("room.yaml", ROOM);
    ground.write("line.yaml", LINE);
    ground.ends(0, "cluster up --nodes 3 --agents 1");
    let said = ground.ends(0, "run room.yaml --out room");
    assert!(said.contains("memory limit hits"), "{said}");
    let said = ground.ends(0, "run line.yaml --seed 3 --out first");
    for proof in ["packets delayed", "packets lost", "rate limit hits"] {
        assert!(said.contains(proof), "{proof}: {said}");
    }
    ground.ends(0, "replay first/plan.json --out second");
    let plans = ["first", "second"].map(|run| ground.read(&format!("{run}/plan.json")));
    assert_eq!(plans[0], plans[1]);
    let judged = ground.ends(0, "check second");
    assert!(judged.contains("All invariants held."), "{judged}");
    let said = ground.ends(0, "stop");
    assert!(said.contains("No experiment is running"), "{said}");

    ground.ends(0, "cluster pause nodes");
    let said = ground.ends(3, "cluster kill leader");
    assert!(said.contains("no node reports a leader"), "{said}");
    ground.ends(0, "cluster down");
    assert_eq!(ground.leftovers(), Vec::<String>::new());
}

#[test]
fn a_fault_that_does_nothing_fails_the_run() {
    let ground = Ground::new();
    ground.write("nothing.yaml", NOTHING);
    for words in ["run nothing.yaml --out run", "check run"] {
        let said = ground.ends(5, words);
        assert!(said.contains("a1: 0 processes killed"), "{said}");
    }
    assert_eq!(ground.leftovers(), Vec::<String>::new());
}

#[test]
fn a_soak_goes_on_until_something_is_wrong_and_says_how_to_repeat_it() {
    let ground = Ground::new();
    ground.write("rounds.yaml", ROUNDS);
    let said = ground.ends(
        1,
        "soak --hours 1 --round 2 --intensity 1 --experiment rounds.yaml --out soak",
    );
    for expected in [
        "seed 1: passed",
        "seed 2: FAILED",
        "To repeat the round: quorate-chaos soak --hours 0.001 --round 2 --intensity 1 --seed 2 --experiment rounds.yaml",
    ] {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    let is_kept = |file: &str| ground.path().join("soak").join(file).exists();
    assert!(is_kept("1/verdict.json") && !is_kept("1/history.jsonl"));
    assert!(is_kept("2/history.jsonl") && is_kept("2/report.html"));
    let tally: Value = serde_json::from_str(&ground.read("soak/soak.json")).expect("JSON");
    assert_eq!(tally["rounds"], 2, "{tally}");
    assert_eq!(tally["faults"]["pause"], 2, "{tally}");
    assert_eq!(ground.leftovers(), Vec::<String>::new());
}
