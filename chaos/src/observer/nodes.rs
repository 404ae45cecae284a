//! Polls the nodes and records their terms, log indexes and state digests.

use std::time::Duration;

use quorate_client::Client;
use quorate_core::ids::NodeId;
use quorate_judge::history::{NodeSaid, Recorder, What};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::{Cluster, ClusterError, Role};

/// The poll interval. Each poll makes every node traverse its state to compute the digest.
const EVERY: Duration = Duration::from_millis(1000);
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a future that calls `ListNodes` on each node in turn until `stopped` is set. Each response has the status of all
/// reachable nodes.
pub(super) fn ask(
    cluster: &Cluster,
    recorder: Recorder,
    mut stopped: watch::Receiver<bool>,
) -> Result<impl Future<Output = ()> + use<>, ClusterError> {
    let nodes = cluster
        .members()
        .iter()
        .filter(|one| one.role == Role::Node);
    let clients = nodes.map(|node| cluster.client(&[&node.name], TIMEOUT));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    Ok(async move {
        for client in clients.iter().cycle() {
            let is_last = *stopped.borrow();
            let asked_us = u64::try_from(recorder.elapsed().as_micros()).unwrap_or(u64::MAX);
            // A failed poll records nothing.
            if let Ok(answer) = client.call_quorate("ListNodes", json!({})).await {
                let nodes = answer["nodes"].as_array().into_iter().flatten();
                for status in nodes.filter_map(|node| parse_status(node, asked_us)) {
                    recorder.note(What::NodeSaid(status));
                }
            }
            if is_last {
                return;
            }
            tokio::select! {
                () = sleep(EVERY) => {}
                _ = stopped.wait_for(|stopped| *stopped) => {}
            }
        }
    })
}

fn parse_status(node: &Value, asked_us: u64) -> Option<NodeSaid> {
    let number = |member: &str| node[member].as_u64();
    Some(NodeSaid {
        node: NodeId(number("nodeId")?),
        asked_us,
        // The start time in milliseconds identifies the incarnation.
        incarnation: (node["startedAt"].as_f64()? * 1000.0) as u64,
        term: number("term")?,
        is_leader: node["role"] == "LEADER",
        last_index: number("lastIndex")?,
        applied_index: number("appliedIndex")?,
        digest: node["digest"]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_nodes_have_a_status() {
        let node = json!({
            "nodeId": 2, "reachable": true, "role": "LEADER", "term": 3, "lastIndex": 9, "appliedIndex": 8, "startedAt": 1.5, "digest": "ab",
        });
        let status = parse_status(&node, 7).unwrap();
        assert_eq!(
            (status.node, status.incarnation, status.is_leader),
            (NodeId(2), 1500, true)
        );
        assert_eq!(
            parse_status(&json!({ "nodeId": 2, "reachable": false }), 7),
            None
        );
    }
}
