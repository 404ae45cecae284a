//! Tests for parsing valid and invalid experiment files.

use std::time::Duration;

use super::*;
use crate::inject::{Amount, Direction};

/// The validation errors for a file with these actions.
fn problems(actions: &str) -> String {
    let text = format!("name: trial\nactions:\n{actions}");
    read("trial.yaml", &text).unwrap_err().to_string()
}

#[test]
fn a_file_says_what_is_done_to_whom_and_when() {
    let text = r#"
name: leader-loss
seed: 42
cluster: {nodes: 3, agents: 4}
steadyState:
  - {probe: api, within: 250ms, tolerate: 5s}
  - {probe: command, run: "true"}
actions:
  cut:
    actionId: cp:partition
    targets: {a: leader, b: followers}
    parameters: {direction: out}
    at: 10s
    duration: 8s
  kill:
    actionId: cp:node-kill
    targets: {nodes: "COUNT(1)"}
    startAfter: [cut]
    parameters: {restartAfter: 1s..3s}
recoverWithin: 45s
"#;
    let experiment = read("x.yaml", text).unwrap();
    assert_eq!(
        (experiment.seed, experiment.frame.recover_within),
        (Some(42), Duration::from_secs(45))
    );
    assert_eq!(
        experiment.frame.steady_state[0].tolerate,
        Some(Duration::from_secs(5))
    );
    let cut = &experiment.actions["cut"];
    assert_eq!(
        (&cut.to.pool, &cut.from.pool),
        (&Pool::Leader, &Pool::Followers)
    );
    assert_eq!(
        cut.fault,
        Fault::Partition {
            direction: Direction::Out
        }
    );
    let kill = &experiment.actions["kill"];
    assert_eq!(
        (kill.to.amount, kill.duration.max),
        (Amount::Count(1), Duration::from_secs(3))
    );
    assert_eq!(kill.start_after, ["cut"]);
}

#[test]
fn a_template_of_aws_is_an_experiment() {
    let text = r#"{
  "description": "Stop a quarter of the tasks, then slow down the rest",
  "targets": {
    "some": {"resourceType": "aws:ecs:task", "resourceTags": {}, "selectionMode": "PERCENT(25)"}
  },
  "actions": {
    "stop": {"actionId": "aws:ecs:stop-task", "targets": {"Tasks": "some"}},
    "slow": {
      "actionId": "aws:ecs:task-network-latency",
      "parameters": {"duration": "PT30S", "delayMilliseconds": "100"},
      "targets": {"Tasks": "some"},
      "startAfter": ["stop"]
    }
  },
  "stopConditions": [{"source": "none"}],
  "roleArn": "arn:aws:iam::111122223333:role/fis",
  "tags": {}
}"#;
    let experiment = read("template.json", text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(experiment.name, "template");
    assert_eq!(
        experiment.actions["stop"].fault,
        Fault::StopTasks {
            amount: Amount::Percent(25)
        }
    );
    let slow = &experiment.actions["slow"];
    assert_eq!(
        (slow.duration, &slow.to.pool),
        (Span::exactly(Duration::from_secs(30)), &Pool::Agents)
    );
}

#[test]
fn a_template_is_read_as_it_is_sent_and_as_it_is_printed() {
    let rest = r#""targets": {"some": {"resourceType": "aws:ecs:task", "resourceArns": [], "filters": [], "parameters": {}, "selectionMode": "ALL"}},
      "actions": {"stop": {"actionId": "aws:ecs:stop-task", "parameters": {}, "targets": {"Tasks": "some"}, "startAfter": []}},
      "stopConditions": [{"source": "none"}], "roleArn": "arn:aws:iam::111122223333:role/fis", "tags": {},
      "experimentOptions": {"accountTargeting": "single-account", "emptyTargetResolutionMode": "fail"},
      "experimentReportConfiguration": {"outputs": {}, "preExperimentDuration": "PT20M"}"#;
    let sent = format!(r#"{{"clientToken": "5f1c", {rest}}}"#);
    let printed = format!(
        r#"{{"experimentTemplate": {{"id": "EXT7", "arn": "arn:aws:fis:us-east-1:111122223333:experiment-template/EXT7",
      "creationTime": "2026-01-07T13:45:13+00:00", "lastUpdateTime": 1767793513.9, "targetAccountConfigurationsCount": 0, {rest}}}}}"#
    );
    let [sent, printed] = [sent, printed]
        .map(|text| read("x.json", &text).unwrap_or_else(|problems| panic!("{problems}")));
    assert_eq!(sent.actions["stop"].fault, printed.actions["stop"].fault);
    let wrong = r#"{"experimentTemplate": {"actions": {"stop": {"actionId": "aws:ecs:stop"}}}}"#;
    let message = read("x.json", wrong).unwrap_err().to_string();
    assert!(
        message.contains("there is no action aws:ecs:stop;"),
        "{message}"
    );
}

#[test]
fn unsupported_template_filters_are_rejected() {
    let text = r#"name: trial
targets:
  some:
    resourceType: aws:ecs:task
    resourceTags: {app: web}
    filters: []
    selectionMode: ALL
stopConditions:
  - {source: "aws:cloudwatch:alarm", value: "arn:aws:cloudwatch:us-east-1:1:alarm:slow"}
actions:
  kill:
    actionId: aws:ecs:task-kill-process
    targets: {Tasks: some}
    parameters:
      processName: nginx
      signal: SIGKILL
  drain:
    actionId: aws:ecs:drain-container-instances
    targets: {Clusters: COUNT(2)}
    parameters: {drainagePercentage: 50}
"#;
    let message = read("trial.yaml", text).unwrap_err().to_string();
    for expected in [
        "trial.yaml:5: some: resourceTags selects",
        "trial.yaml:9: stopConditions: aws:cloudwatch:alarm is not supported",
        "trial.yaml:15: processName: nginx is not supported",
        "drainagePercentage conflicts with the amount in the targets",
    ] {
        assert!(message.contains(expected), "{message}\nnot: {expected}");
    }
    assert_eq!(message.lines().count(), 4, "{message}");
}

#[test]
fn a_part_of_the_instances_is_drained() {
    let text = "actions:\n  a: {actionId: aws:ecs:drain-container-instances, targets: {Clusters: ALL}, parameters: {drainagePercentage: 50}}";
    let drain = &read("trial.yaml", text).unwrap().actions["a"];
    assert_eq!(
        (&drain.to.pool, drain.to.amount),
        (&Pool::Agents, Amount::Percent(50))
    );
}

#[test]
fn every_mistake_is_named_with_its_line_and_what_helps() {
    let wrong = [
        (
            "  a:\n    actionId: cp:node-kil\n    targets: {nodes: leader}",
            "trial.yaml:4: there is no action cp:node-kil; did you mean cp:node-kill?",
        ),
        (
            "  a:\n    actionId: cp:node-kill",
            "cp:node-kill needs targets",
        ),
        (
            "  a: {actionId: cp:node-kill, targets: {nodes: leeder}}",
            "trial.yaml:3: nodes: leeder is not a valid target; did you mean leader?",
        ),
        (
            "  a: {actionId: cp:node-kill, targets: {nodes: leader}, at: 10}",
            "10 has no unit; write 10s",
        ),
        (
            "  a: {actionId: cp:node-pause, targets: {nodes: leader}, duration: soon}",
            "soon is not a valid duration",
        ),
        (
            "  a: {actionId: cp:link, targets: {nodes: leader}, parameters: {latancy: 5ms}}",
            "has no parameter latancy; did you mean latency?",
        ),
        (
            "  a: {actionId: cp:link, targets: {nodes: leader}}",
            "the action would have no effect",
        ),
        (
            "  a: {actionId: cp:link, targets: {nodes: leader, from: followers}, parameters: {rateKbit: 500}}",
            "rateKbit applies to all outgoing traffic",
        ),
        (
            "  a: {actionId: cp:memory, targets: {nodes: leader}, parameters: {mib: 60}}",
            "cp:memory has no parameter mib; choose from: growthPercent, duration",
        ),
        (
            "  a: {actionId: cp:cpu, targets: {nodes: leader}, parameters: {percent: 400}}",
            "400 is not an integer from 1 to 100",
        ),
        (
            "  a: {actionId: cp:node-kill, targets: {nodes: leader}, startAfter: b}",
            "there is no action b",
        ),
        (
            "  a: {actionId: aws:fis:wait, startAfter: b}\n  b: {actionId: aws:fis:wait, startAfter: a}",
            "there is a cycle among a, b",
        ),
        (
            "  a: {actionId: cp:node-kill, target: {nodes: leader}}",
            "unknown field",
        ),
        ("  a: [1, 2", "trial.yaml:"),
    ];
    for (actions, expected) in wrong {
        let message = problems(actions);
        assert!(
            message.contains(expected),
            "{actions}\nsaid: {message}\nnot:  {expected}"
        );
    }
}

#[test]
fn all_mistakes_are_told_at_once() {
    let message = problems(
        "  a: {actionId: nothing}\n  b: {actionId: cp:node-kill, targets: {nodes: leader}, at: x1}",
    );
    let lines: Vec<&str> = message.lines().collect();
    assert!(
        lines[0].starts_with("trial.yaml:3: ") && lines[1].starts_with("trial.yaml:4: "),
        "{message}"
    );
}

#[test]
fn a_file_that_can_draw_nothing_is_refused() {
    for (count, weight, expected) in [
        (0, 1, "trial.yaml:1: random: a count of 0"),
        (3, 0, "trial.yaml:1: random: every action has weight 0"),
    ] {
        let text = format!(
            "random: {{count: {count}, within: 9s}}\nactions:\n  a: {{actionId: cp:node-kill, targets: {{nodes: leader}}, weight: {weight}}}"
        );
        let message = read("trial.yaml", &text).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn mistakes_outside_of_the_actions_have_their_line_too() {
    let text = "name: trial\ncluster: {nodes: 12}\ncheck:\n  - I6 twins\n  - I6 twin\nactions:\n  a: {actionId: aws:fis:wait}";
    let message = read("trial.yaml", text).unwrap_err().to_string();
    let lines: Vec<&str> = message.lines().collect();
    assert!(
        lines[0].starts_with("trial.yaml:2: cluster: 1 to 9 nodes"),
        "{message}"
    );
    assert!(
        lines[1].starts_with("trial.yaml:5: check: there is no invariant \"I6 twin\""),
        "{message}"
    );
}
