//! The health of a service, an instance or the control plane. The API reports the health of services and instances. The control
//! plane's health is computed here.

use quorate_operations::{admin, ecs};
use quorate_presentation::short;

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

pub(crate) async fn service(cx: &Context, service: &ecs::Service) -> Health {
    if service.status == "INACTIVE" {
        return Health::new("Deleted", "");
    }
    let mut found: admin::ServiceSummaryList = cx
        .read(admin::ListServiceSummaries(summary_of(
            cx,
            &service.service_name,
        )))
        .await
        .unwrap_or_default();
    let health = found.services.pop().unwrap_or_default().health;
    Health::new(&health.status, health.detail)
}

pub(crate) async fn instance(cx: &Context, instance: &ecs::ContainerInstance) -> Health {
    if instance.status == "INACTIVE" {
        return Health::new("Deregistered", "");
    }
    let mut found: admin::InstanceSummaryList = cx
        .read(admin::ListInstanceSummaries(summary_of(
            cx,
            short(&instance.container_instance_arn),
        )))
        .await
        .unwrap_or_default();
    let health = found.instances.pop().unwrap_or_default().health;
    Health::new(&health.status, health.detail)
}

/// The request for one resource's summary. Its response is taken as empty for a user who may describe the resource but not list it.
fn summary_of(cx: &Context, name: &str) -> admin::SummaryRequest {
    admin::SummaryRequest {
        cluster: Some(cx.cluster.clone()),
        name: Some(name.to_owned()),
    }
}

pub(crate) fn control_plane(response: &admin::NodeList) -> Health {
    let nodes = &response.nodes;
    let voters = || nodes.iter().filter(|node| node.votes);
    let (all, up) = (
        voters().count(),
        voters().filter(|node| node.reachable).count(),
    );
    let issues: Vec<String> = nodes
        .iter()
        .filter_map(|node| Some(format!("Node {}: {}.", node.node_id, node_issue(node)?)))
        .collect();
    if 2 * up <= all {
        Health::new(
            "Failed",
            format!(
                "Quorum is lost: {up} of {all} voting nodes answer. Running tasks go on, but nothing can be read or changed."
            ),
        )
    } else if response.leader().is_none() {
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

pub(crate) fn node_issue(node: &admin::Node) -> Option<String> {
    let backup = node
        .backup
        .as_ref()
        .map(|backup| &backup.error)
        .filter(|error| !error.is_empty())
        .map(|error| format!("its backup failed: {error}"));
    let unreachable = (!node.reachable).then(|| "it does not answer".to_owned());
    let issues: Vec<String> = unreachable
        .into_iter()
        .chain(node.ailments.iter().flatten().cloned())
        .chain(backup)
        .collect();
    (!issues.is_empty()).then(|| issues.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn learners_do_not_count_for_quorum() {
        let node = |votes, reachable, role| json!({"nodeId": 1, "votes": votes, "reachable": reachable, "role": role});
        let status = |nodes: &[serde_json::Value]| {
            control_plane(&quorate_operations::read(json!({"nodes": nodes})).unwrap()).status
        };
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
