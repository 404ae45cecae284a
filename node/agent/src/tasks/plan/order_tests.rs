//! Tests container ordering and restarts. Each step uses a newly started agent, which knows only what the runtime lists.

use std::time::Duration;

use quorate_proto::agent as wire;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{Action, Retention, plan};
use crate::runtime::{Exit, Health, HealthStatus, ListedContainer, ListedState};
use crate::tasks::assigned::{self, Assigned};
use crate::tasks::observe::Observed;

fn assignment(digit: &str, containers: &[(&str, Value)]) -> wire::Assignment {
    let containers = containers.iter().map(|(name, options)| wire::Container {
        name: (*name).to_owned(),
        essential: *name == "app",
        options_json: options.to_string(),
        ..Default::default()
    });
    wire::Assignment {
        task_id: digit.repeat(32),
        fencing_index: 1,
        containers: containers.collect(),
        ..Default::default()
    }
}

fn exited(code: i32, ran_s: i64) -> ListedState {
    ListedState::Exited(Exit {
        code: Some(code),
        reason: String::new(),
        never_started: false,
        started_ms: Some(0),
        at_ms: ran_s * 1000,
        last_output: String::new(),
    })
}

fn entry(of: &wire::Assignment, name: &str, state: ListedState) -> ListedContainer {
    let (_, task) = assigned::parse(of.clone(), "mi-1").unwrap();
    ListedContainer {
        tag: task.containers[name].tag.clone(),
        runtime_id: name.to_owned(),
        state,
        health: None,
    }
}

/// The actions, and the task's stop reason, `after_s` seconds after the agent found `listing`.
fn decide(
    task: &wire::Assignment,
    listing: Vec<ListedContainer>,
    after_s: u64,
) -> (Vec<String>, String) {
    let (mut assigned, mut observed) = (Assigned::default(), Observed::new("mi-1".to_owned()));
    let began = Instant::now();
    let now = began + Duration::from_secs(after_s);
    observed.apply_listing(listing, began, 0);
    // The agent lists its containers before a node has responded.
    observed.settle(&mut assigned, began, 0);
    let (id, parsed) = assigned::parse(task.clone(), "mi-1").unwrap();
    assigned.replace(9, vec![(id, parsed)]);
    let touched = observed.settle(&mut assigned, now, 0);
    let keep = Retention {
        wait: Duration::MAX,
        wall_ms: 0,
    };
    let actions = plan(&assigned, &observed, &touched, now, keep)
        .into_iter()
        .map(|action| match action {
            Action::Start(spec) => format!("start {}", spec.tag.key.container),
            Action::Restart(spec) => format!("restart {}", spec.tag.key.container),
            Action::Stop(key) => format!("stop {}", key.container),
            other => format!("{other:?}"),
        });
    (
        actions.collect(),
        observed.summary(&assigned)[&id].reason.clone(),
    )
}

fn waiting_for(condition: &str) -> wire::Assignment {
    let app = json!({"dependsOn": [{"containerName": "init", "condition": condition}]});
    assignment("a", &[("app", app), ("init", json!({"startTimeout": 30}))])
}

#[test]
fn each_condition_holds_a_container_back_until_it_is_met() {
    let cases = [
        ("START", ListedState::Running, true),
        ("COMPLETE", ListedState::Running, false),
        ("COMPLETE", exited(1, 1), true),
        ("SUCCESS", ListedState::Running, false),
        ("SUCCESS", exited(0, 1), true),
        ("HEALTHY", ListedState::Running, false),
    ];
    for (condition, state, starts) in cases {
        let task = waiting_for(condition);
        assert_eq!(decide(&task, Vec::new(), 0).0, ["start init"]);
        let (actions, _) = decide(&task, vec![entry(&task, "init", state)], 0);
        assert_eq!(actions, ["start app"][..usize::from(starts)], "{condition}");
    }
    let task = waiting_for("HEALTHY");
    let mut healthy = entry(&task, "init", ListedState::Running);
    healthy.health = Some(Health::new(HealthStatus::Healthy, b""));
    assert_eq!(decide(&task, vec![healthy], 0).0, ["start app"]);
}

#[test]
fn a_dependency_that_fails_or_times_out_fails_the_task() {
    let task = waiting_for("SUCCESS");
    let (actions, reason) = decide(&task, vec![entry(&task, "init", exited(3, 1))], 0);
    assert!(
        actions.is_empty() && reason.contains("container init exited with code 3"),
        "{reason}"
    );
    let running = || vec![entry(&task, "init", ListedState::Running)];
    assert_eq!(decide(&task, running(), 29), (Vec::new(), String::new()));
    let (actions, reason) = decide(&task, running(), 30);
    assert!(
        actions == ["stop init"] && reason.contains("startTimeout of 30 s"),
        "{reason}"
    );
}

#[test]
fn an_unhealthy_dependency_is_not_waited_for_forever() {
    let app = json!({"dependsOn": [{"containerName": "db", "condition": "HEALTHY"}]});
    let task = assignment("a", &[("app", app), ("db", json!({}))]);
    let after = |status, seconds| {
        let mut db = entry(&task, "db", ListedState::Running);
        db.health = Some(Health::new(status, b""));
        decide(&task, vec![db], seconds).0
    };
    assert!(
        after(HealthStatus::Unhealthy, 179).is_empty()
            && after(HealthStatus::Unknown, 600).is_empty()
    );
    assert_eq!(after(HealthStatus::Unhealthy, 180), ["stop db"]);
}

#[test]
fn containers_stop_in_reverse_order() {
    let task = wire::Assignment {
        stop: true,
        ..waiting_for("START")
    };
    let listing = |app| {
        vec![
            entry(&task, "app", app),
            entry(&task, "init", ListedState::Running),
        ]
    };
    assert_eq!(
        decide(&task, listing(ListedState::Running), 0).0,
        ["stop app"]
    );
    assert_eq!(decide(&task, listing(exited(143, 1)), 0).0, ["stop init"]);
}

#[test]
fn a_container_is_restarted_only_as_its_policy_says() {
    let policy = json!({"restartPolicy": {"ignoredExitCodes": [7], "restartAttemptPeriod": 60}});
    let mut task = assignment("a", &[("app", policy)]);
    let after = |task: &wire::Assignment, state| decide(task, vec![entry(task, "app", state)], 0).0;
    assert_eq!(after(&task, exited(1, 60)), ["restart app"]);
    assert!(after(&task, exited(1, 59)).is_empty() && after(&task, exited(7, 60)).is_empty());
    task.stop = true;
    assert!(after(&task, exited(1, 60)).is_empty());
}

#[test]
fn a_task_waits_until_its_predecessor_has_left_the_sticky_volume() {
    let volume = json!({"volumes": [{"name": "db", "dockerVolumeConfiguration": {"scope": "shared", "labels": {"quorate.sticky": "true"}}}]});
    let [old, new] = ["a", "b"].map(|digit| wire::Assignment {
        options_json: volume.to_string(),
        ..assignment(digit, &[("app", json!({}))])
    });
    assert_eq!(
        decide(&new, vec![entry(&old, "app", ListedState::Running)], 0).0,
        ["stop app"]
    );
    assert_eq!(
        decide(&new, vec![entry(&old, "app", exited(0, 1))], 0).0,
        ["start app"]
    );
}
