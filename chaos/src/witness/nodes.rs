//! Asks nodes how they are: terms, places in the log, digests.

use std::time::Duration;

use quorate_client::Client;
use quorate_core::ids::NodeId;
use quorate_judge::history::{NodeSaid, Recorder, What};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::{Cluster, ClusterError, Role};

/// A digest costs a node a walk over its state.
const EVERY: Duration = Duration::from_millis(1000);
const PATIENCE: Duration = Duration::from_secs(3);

/// Asks one node after the other about all of them, until it is stopped.
pub(super) fn ask(
    cluster: &Cluster,
    recorder: Recorder,
    mut stopped: watch::Receiver<bool>,
) -> Result<impl Future<Output = ()> + use<>, ClusterError> {
    let nodes = cluster
        .members()
        .iter()
        .filter(|one| one.role == Role::Node);
    let clients = nodes.map(|node| cluster.client(&[&node.name], PATIENCE));
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    Ok(async move {
        for client in clients.iter().cycle() {
            let is_last = *stopped.borrow();
            let asked_us = u64::try_from(recorder.elapsed().as_micros()).unwrap_or(u64::MAX);
            // Who does not answer is silent in the history, too.
            if let Ok(answer) = client.call_quorate("ListNodes", json!({})).await {
                let nodes = answer["nodes"].as_array().into_iter().flatten();
                for said in nodes.filter_map(|node| said(node, asked_us)) {
                    recorder.note(What::NodeSaid(said));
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

fn said(node: &Value, asked_us: u64) -> Option<NodeSaid> {
    let number = |member: &str| node[member].as_u64();
    Some(NodeSaid {
        node: NodeId(number("nodeId")?),
        asked_us,
        // The moment at which it started, in milliseconds.
        life: (node["startedAt"].as_f64()? * 1000.0) as u64,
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
    fn a_node_that_answers_is_quoted_and_one_that_does_not_is_left_out() {
        let node = json!({
            "nodeId": 2, "reachable": true, "role": "LEADER", "term": 3, "lastIndex": 9, "appliedIndex": 8, "startedAt": 1.5, "digest": "ab",
        });
        let said = said(&node, 7).unwrap();
        assert_eq!(
            (said.node, said.life, said.is_leader),
            (NodeId(2), 1500, true)
        );
        assert_eq!(
            super::said(&json!({ "nodeId": 2, "reachable": false }), 7),
            None
        );
    }
}
