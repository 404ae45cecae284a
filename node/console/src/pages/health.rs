//! How a service, an instance or the control plane is doing. The API decides it for the first two.

use quorate_presentation::{list, text};
use serde_json::{Value, json};

use crate::api::quorate;
use crate::context::Context;

#[derive(Debug)]
pub(crate) struct Health {
    /// One or two words, for a badge.
    pub(crate) status: String,
    /// What is wrong; empty if nothing is.
    pub(crate) detail: String,
}

impl Health {
    fn new(status: &str, detail: impl Into<String>) -> Self {
        Self {
            status: status.to_owned(),
            detail: detail.into(),
        }
    }

    pub(crate) fn needs_attention(&self) -> bool {
        !self.detail.is_empty()
    }
}

pub(crate) async fn service(cx: &Context, service: &Value) -> Health {
    match text(service, "/status").as_str() {
        "INACTIVE" => Health::new("Deleted", ""),
        _ => {
            of_summary(
                cx,
                "ListServiceSummaries",
                "/services",
                &text(service, "/serviceName"),
            )
            .await
        }
    }
}

pub(crate) async fn instance(cx: &Context, instance: &Value) -> Health {
    let arn = text(instance, "/containerInstanceArn");
    match text(instance, "/status").as_str() {
        "INACTIVE" => Health::new("Deregistered", ""),
        _ => {
            of_summary(
                cx,
                "ListInstanceSummaries",
                "/instances",
                quorate_presentation::short(&arn),
            )
            .await
        }
    }
}

/// Empty for a user who may describe the resource but not list it.
async fn of_summary(cx: &Context, operation: &'static str, pointer: &str, name: &str) -> Health {
    let response = cx
        .read(quorate(
            operation,
            json!({"cluster": cx.cluster, "name": name}),
        ))
        .await;
    let response = response.unwrap_or_default();
    let part = |member| text(&response, &format!("{pointer}/0/health/{member}"));
    Health::new(&part("status"), part("detail"))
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
    use super::*;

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
