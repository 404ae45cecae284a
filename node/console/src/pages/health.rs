//! Decides whether a service, an instance or the control plane needs attention.

use quorate_presentation::{list, short, text};
use serde_json::Value;

use crate::ui::format::{amount, counted, duration, number};
use crate::ui::widgets::Tone;

/// A deployment that takes longer is pointed out.
const STUCK_AFTER_S: f64 = 1800.0;

#[derive(Debug)]
pub(crate) struct Health {
    /// One or two words, for a badge.
    pub(crate) status: &'static str,
    /// Empty if the status says it all.
    pub(crate) detail: String,
}

impl Health {
    fn new(status: &'static str, detail: impl Into<String>) -> Self {
        Self {
            status,
            detail: detail.into(),
        }
    }

    pub(crate) fn needs_attention(&self) -> bool {
        Tone::of(self.status) <= Tone::Warn && self.status != "Draining"
    }
}

/// Of a row of ListServiceSummaries.
pub(crate) fn service(summary: &Value, now_s: f64) -> Health {
    let [desired, running, pending, failed] = [
        "/desiredCount",
        "/runningCount",
        "/pendingCount",
        "/failedTasks",
    ]
    .map(|pointer| number(summary, pointer));
    let (rollout, blocked) = (text(summary, "/rolloutState"), text(summary, "/blocked/0"));
    let (is_deploying, age_s) = (
        rollout == "IN_PROGRESS",
        now_s - number(summary, "/deployedAt"),
    );
    let is_unfinished = is_deploying || running < desired;
    let counts = format!(
        "{} of {} running.",
        amount(running),
        counted(desired, "task")
    );
    match text(summary, "/status").as_str() {
        "DRAINING" => Health::new("Draining", ""),
        "INACTIVE" => Health::new("Deleted", ""),
        _ if rollout == "FAILED" => {
            Health::new("Deployment failed", text(summary, "/rolloutStateReason"))
        }
        _ if is_unfinished && failed > 0.0 => Health::new(
            "Failing",
            format!(
                "{} of {} failed in a row.",
                counted(failed, "task"),
                short(&text(summary, "/taskDefinition"))
            ),
        ),
        _ if is_unfinished && !blocked.is_empty() => Health::new("Blocked", blocked),
        _ if summary["isPaused"] == true => {
            Health::new("Paused", "The deployment waits for someone to continue it.")
        }
        _ if is_deploying && age_s > STUCK_AFTER_S => Health::new(
            "Stuck",
            format!("The deployment began {} ago.", duration(age_s)),
        ),
        _ if is_deploying => Health::new("Deploying", ""),
        _ if running + pending < desired => Health::new("Degraded", counts),
        _ if running != desired => Health::new("Scaling", ""),
        _ if desired == 0.0 => Health::new("Idle", ""),
        _ => Health::new("Healthy", ""),
    }
}

/// Of a row of ListInstanceSummaries.
pub(crate) fn instance(summary: &Value) -> Health {
    match summary["runtimeError"].as_str() {
        _ if summary["status"] == "INACTIVE" => Health::new("Deregistered", ""),
        _ if summary["agentConnected"] == false => {
            Health::new("Disconnected", "Its agent is not connected to any node.")
        }
        Some(error) => Health::new("Runtime down", error),
        None if summary["status"] == "DRAINING" => Health::new("Draining", ""),
        None => Health::new("Active", ""),
    }
}

/// Of a response of ListNodes.
pub(crate) fn control_plane(response: &Value) -> Health {
    let nodes = list(response, "/nodes");
    let voters = || nodes.iter().filter(|node| node["votes"] == true);
    let (all, up) = (
        voters().count(),
        voters().filter(|node| node["reachable"] == true).count(),
    );
    let issues: Vec<String> = nodes
        .iter()
        .filter_map(|node| Some(format!("Node {}: {}.", node["nodeId"], node_issue(node)?)))
        .collect();
    if 2 * up <= all {
        Health::new(
            "Failed",
            format!(
                "Quorum is lost: {up} of {all} voting nodes answer. Running tasks go on, but nothing can be read or changed."
            ),
        )
    } else if nodes.iter().all(|node| node["role"] != "LEADER") {
        Health::new(
            "Degraded",
            "There is no leader. The nodes are electing one.",
        )
    } else if !issues.is_empty() {
        Health::new("Degraded", issues.join(" "))
    } else {
        Health::new("Healthy", "")
    }
}

pub(crate) fn node_issue(node: &Value) -> Option<String> {
    let backup = Some(text(node, "/backup/error"))
        .filter(|error| !error.is_empty())
        .map(|error| format!("its backup failed: {error}"));
    let unreachable = (node["reachable"] == false).then(|| "it does not answer".to_owned());
    let issues: Vec<String> = unreachable
        .into_iter()
        .chain(list(node, "/ailments").iter().map(|one| text(one, "")))
        .chain(backup)
        .collect();
    (!issues.is_empty()).then(|| issues.join("; "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_worst_fact_names_a_services_health() {
        for (changes, expected) in [
            (json!({}), "Healthy"),
            (json!({"failedTasks": 2, "blocked": ["old"]}), "Healthy"),
            (json!({"desiredCount": 0, "runningCount": 0}), "Idle"),
            (json!({"runningCount": 1, "pendingCount": 1}), "Scaling"),
            (json!({"runningCount": 1}), "Degraded"),
            (
                json!({"runningCount": 1, "blocked": ["no room"]}),
                "Blocked",
            ),
            (json!({"rolloutState": "IN_PROGRESS"}), "Deploying"),
            (
                json!({"rolloutState": "IN_PROGRESS", "deployedAt": 0}),
                "Stuck",
            ),
            (
                json!({"rolloutState": "IN_PROGRESS", "deployedAt": 0, "isPaused": true}),
                "Paused",
            ),
            (
                json!({"rolloutState": "IN_PROGRESS", "failedTasks": 1}),
                "Failing",
            ),
            (json!({"rolloutState": "FAILED"}), "Deployment failed"),
        ] {
            let mut summary = json!({"status": "ACTIVE", "desiredCount": 2, "runningCount": 2, "rolloutState": "COMPLETED", "deployedAt": 1990});
            changes
                .as_object()
                .into_iter()
                .flatten()
                .for_each(|(name, value)| summary[name] = value.clone());
            assert_eq!(service(&summary, 2000.0).status, expected, "{changes}");
        }
    }

    #[test]
    fn learners_do_not_count_for_quorum() {
        let node = |votes, reachable, role| json!({"nodeId": 1, "votes": votes, "reachable": reachable, "role": role});
        let status = |nodes: &[Value]| control_plane(&json!({"nodes": nodes})).status;
        let (leader, up, down) = (
            node(true, true, "LEADER"),
            node(true, true, "FOLLOWER"),
            node(true, false, ""),
        );
        assert_eq!(status(&[leader.clone(), up.clone(), up.clone()]), "Healthy");
        assert_eq!(status(&[leader.clone(), up, down.clone()]), "Degraded");
        assert_eq!(
            status(&[leader, node(false, true, "LEARNER"), down.clone(), down]),
            "Failed"
        );
    }
}
