//! Tests for generating and validating plans.

use std::collections::BTreeSet;

use super::*;
use crate::experiment::{Experiment, Problem, Size, read};
use crate::inject::Amount;

fn experiment(text: &str) -> Experiment {
    read("trial.yaml", text).unwrap_or_else(|problems| panic!("{problems}"))
}

fn drawn(text: &str, seed: u64) -> Result<Plan, Vec<Problem>> {
    draw(&experiment(text), seed, &Roster::of_size(Size::default()))
}

/// The errors from generating a plan with these actions.
fn refused(actions: &str) -> String {
    let problems = drawn(&format!("actions:\n{actions}"), 1).unwrap_err();
    problems
        .iter()
        .map(|problem| format!("{}: {}\n", problem.line, problem.what))
        .collect()
}

#[test]
fn the_same_seed_draws_the_same_plan() {
    let text = "random: {count: 10, within: 100s}\nactions:\n  a: {actionId: cp:node-kill, targets: {nodes: random}, duration: 1s..9s}\n  b: {actionId: agent:pause, targets: {agents: PERCENT(50)}}";
    let plans: Vec<Plan> = (1..=20).map(|seed| drawn(text, seed).unwrap()).collect();
    assert_eq!(plans[4], drawn(text, 5).unwrap());
    let different: BTreeSet<String> = plans
        .iter()
        .map(|plan| format!("{:?}", plan.steps))
        .collect();
    assert_eq!(different.len(), plans.len());
    let written = serde_json::to_string(&plans[0]).unwrap();
    assert_eq!(serde_json::from_str::<Plan>(&written).unwrap(), plans[0]);
}

#[test]
fn actions_wait_for_each_other_and_repeat() {
    let plan = drawn(
        "actions:\n  a: {actionId: cp:node-pause, targets: {nodes: each}, duration: 2s, repeat: 5, every: 10s}\n  b: {actionId: agent:kill, targets: {agents: a1}, startAfter: a, at: 1s}",
        3,
    )
    .unwrap();
    let times: Vec<u64> = plan.steps.iter().map(|step| step.at_ms).collect();
    assert_eq!(times, [0, 10_000, 20_000, 30_000, 40_000, 43_000]);
    let turns: BTreeSet<String> = plan.steps[..5]
        .iter()
        .map(|step| step.to.to_string())
        .collect();
    assert_eq!(turns.len(), 5, "each node has its turn: {turns:?}");
}

#[test]
fn a_majority_is_taken_away_only_if_the_file_says_so() {
    let three = "  cut: {actionId: cp:node-kill, targets: {nodes: COUNT(3)}}";
    assert!(
        refused(three).contains("2: cut at 0.0 s: 3 of 5 nodes would be unavailable"),
        "{}",
        refused(three)
    );
    drawn(&format!("allowQuorumLoss: true\nactions:\n{three}"), 1).unwrap();
    // The faults hit two named nodes and the leader, which may be a third node.
    let overlap = "  a: {actionId: cp:power-cut, targets: {nodes: \"n1, n2\"}, duration: 9s}\n  b: {actionId: cp:node-pause, targets: {nodes: leader}, at: 5s}";
    assert!(
        refused(overlap).contains("3: b at 5.0 s"),
        "{}",
        refused(overlap)
    );
    for worse in [
        "cp:memory, targets: {nodes: COUNT(3)}",
        "cp:link, targets: {nodes: nodes}, parameters: {lossPercent: 50}",
        "cp:link, targets: {nodes: nodes}, parameters: {latency: 2s}",
        "cp:link, targets: {nodes: nodes}, parameters: {latency: 60ms, jitter: 40ms}",
        "cp:link, targets: {nodes: nodes}, parameters: {rateKbit: 8}",
        "cp:cpu, targets: {nodes: nodes}, parameters: {percent: 1}",
    ] {
        let message = refused(&format!("  a: {{actionId: {worse}}}"));
        assert!(
            message.contains("of 5 nodes would be unavailable"),
            "{worse}: {message}"
        );
    }
    // Three partitioned nodes out of five still form a majority. Only the other two are unavailable.
    drawn(
        "actions:\n  cut: {actionId: cp:partition, targets: {nodes: COUNT(3)}}",
        1,
    )
    .unwrap();
    // A moderately slow node still counts towards the quorum.
    for slow in [
        "cp:link, targets: {nodes: nodes}, parameters: {latency: 20ms, rateKbit: 5000}",
        "cp:cpu, targets: {nodes: nodes}",
    ] {
        drawn(&format!("actions:\n  slow: {{actionId: {slow}}}"), 1).unwrap();
    }
}

#[test]
fn a_plan_that_does_nothing_is_refused() {
    let text = "random: {count: 3, within: 60s}\nactions:\n  a: {actionId: cp:node-kill, targets: {nodes: COUNT(3)}}";
    let problems = drawn(text, 1).unwrap_err();
    assert!(
        problems[0].what.contains("no action can be chosen"),
        "{problems:?}"
    );
    drawn(&format!("allowQuorumLoss: true\n{text}"), 1).unwrap();
}

#[test]
fn targets_that_match_nothing_are_refused() {
    for (target, hint) in [
        ("{nodes: n9}", "there is no n9; there are 5 nodes"),
        ("{nodes: COUNT(7)}", "7 of 5 members"),
        ("{zone: zone-x}", "match nothing"),
        ("{nodes: COUNT(5) of followers}", "5 of 4 followers"),
    ] {
        let message = refused(&format!("  a: {{actionId: cp:cpu, targets: {target}}}"));
        assert!(message.contains(hint), "{target}: {message}");
    }
}

#[test]
fn node_faults_target_only_nodes() {
    for id in ["cp:power-cut", "cp:clock", "cp:disk-full"] {
        let message = refused(&format!("  a: {{actionId: {id}, targets: {{nodes: all}}}}"));
        assert!(
            message.starts_with("2: a: only nodes") && message.contains("{nodes: COUNT(1)}"),
            "{message}"
        );
        let zone = format!("actions:\n  a: {{actionId: {id}, targets: {{zone: zone-a}}}}");
        assert_eq!(drawn(&zone, 1).unwrap().steps[0].to.to_string(), "n1 n4");
    }
}

#[test]
fn tasks_are_counted_and_agents_are_named() {
    let stop = |targets: &str| {
        let text = format!(
            "actions:\n  a: {{actionId: aws:ecs:stop-task, targets: {{agents: {targets}}}}}"
        );
        let step = drawn(&text, 1).unwrap().steps.remove(0);
        (step.fault, step.to.to_string())
    };
    let amount = |amount| Fault::StopTasks { amount };
    assert_eq!(
        stop("COUNT(10)"),
        (
            amount(Amount::Count(10)),
            "a1 a2 a3 a4 a5 a6 a7 a8".to_owned()
        )
    );
    assert_eq!(stop("a1"), (amount(Amount::All), "a1".to_owned()));
}

#[test]
fn followers_are_resolved_at_run_time() {
    let all = Roster::of_size(Size::default()).all();
    let plan = drawn(
        "actions:\n  a: {actionId: cp:partition, targets: {nodes: COUNT(2) of followers}}",
        7,
    )
    .unwrap();
    for leader in ["n1", "n3"] {
        let aim = plan.steps[0].aim(Some(leader), &all, &[]);
        assert_eq!((aim.members.len(), aim.peers.len()), (2, 11));
        assert!(
            !aim.members
                .iter()
                .any(|name| name == leader || aim.peers.contains(name)),
            "{aim:?}"
        );
    }
    let busy = plan.steps[0].aim(Some("n1"), &all, &["n2".to_owned(), "n3".to_owned()]);
    assert_eq!(
        busy.members
            .iter()
            .map(String::as_str)
            .collect::<BTreeSet<_>>(),
        BTreeSet::from(["n4", "n5"])
    );
}

#[test]
fn a_plan_from_elsewhere_has_to_fit_the_members_that_are_there() {
    let size = |nodes, agents| {
        Roster::of_size(Size {
            nodes,
            agents,
            ..Size::default()
        })
    };
    let plan = |actions: &str| drawn(&format!("actions:\n{actions}"), 1).unwrap();
    let two = plan("  cut: {actionId: cp:node-kill, targets: {nodes: \"n1, n2\"}}");
    two.must_fit(&size(5, 8)).unwrap();
    let message = two.must_fit(&size(3, 8)).unwrap_err();
    assert!(
        message.contains("2 of 3 nodes would be unavailable"),
        "{message}"
    );
    let mut allowed = two;
    allowed.frame.allow_quorum_loss = true;
    allowed.must_fit(&size(3, 8)).unwrap();
    allowed.steps.clear();
    assert!(allowed.must_fit(&size(3, 8)).is_err(), "it does nothing");
    for target in ["{agents: a7}", "{nodes: COUNT(1) of followers}"] {
        let plan = plan(&format!(
            "  a: {{actionId: cp:link, targets: {target}, parameters: {{latency: 20ms}}}}"
        ));
        let message = plan.must_fit(&size(3, 4)).unwrap_err();
        assert!(message.starts_with("a: there is no "), "{message}");
    }
}
