//! `quorate status`: the whole at a glance: nodes, clusters, and whether there is a leader.

use serde_json::Value;

use super::{Asking, cluster, node, security};
use crate::failure::{Exit, Failure};
use crate::render::{list, show};

/// Nodes come from any node that answers; clusters need a leader.
pub(crate) async fn run(asking: &Asking) -> Result<(), Failure> {
    let client = asking.access.client()?;
    let mut whole = node::nodes(&client).await?;
    if leader(&whole).is_none() {
        show(asking.output, &whole, node::nodes_table)?;
        let failure = Failure::new(
            Exit::Unreachable,
            "there is no leader: reads and writes wait",
        );
        return Err(failure.next(advice(&whole)));
    }
    whole["clusters"] = cluster::describe_all(&client).await?["clusters"].take();
    // Nodes of the first release lack the operation, and a key may lack the right.
    whole["security"] = security::describe(&client).await.unwrap_or_default();
    show(asking.output, &whole, |whole| {
        format!(
            "{}\n{}{}",
            node::nodes_table(whole),
            cluster::clusters_table(whole),
            security::warnings(&whole["security"], whole)
        )
    })
}

/// What to do about a cluster without a leader.
fn advice(nodes: &Value) -> &'static str {
    let voters = || {
        list(nodes, "/nodes")
            .iter()
            .filter(|node| node["votes"] != false)
    };
    let reachable = voters().filter(|node| node["reachable"] == true).count();
    if 2 * reachable > voters().count() {
        return "a majority is reachable, so an election should end within seconds. If not, run `quorate doctor` on each node: its disk or links \
                may need a longer `election` setting";
    }
    "start the nodes that are not reachable; more than half of those that vote must run. Only if they are lost for good, stop one that is left and run \
     there: quorate recover --data-dir ITS_DATA_DIR"
}

/// The node that leads, if one does.
pub(crate) fn leader(nodes: &Value) -> Option<&Value> {
    list(nodes, "/nodes")
        .iter()
        .find(|node| node["role"] == "LEADER")
}
