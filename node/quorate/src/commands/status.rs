//! `quorate status`: what needs attention, then nodes and clusters.

use serde_json::{Value, json};

use super::{ClientArgs, cluster, node, security};
use crate::failure::{Exit, Failure};
use crate::render::{list, show, table, text};

/// Items that the table shows. JSON has more.
const ITEMS_SHOWN: usize = 50;

/// Nodes come from any node that answers; clusters need a leader.
pub(crate) async fn run(client_args: &ClientArgs, check: bool) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let mut whole = node::nodes(&client).await?;
    if leader(&whole).is_none() {
        show(client_args.output, &whole, node::nodes_table)?;
        let failure = Failure::new(
            Exit::Unreachable,
            "there is no leader: reads and writes wait",
        );
        return Err(failure.next(advice(&whole)));
    }
    whole["clusters"] = cluster::describe_all(&client).await?["clusters"].take();
    // Nodes of the first release lack the operation, and a key may lack the right.
    whole["security"] = security::describe(&client).await.unwrap_or_default();
    let attention = client.call_quorate("DescribeAttention", json!({})).await;
    whole["attention"] = attention.as_ref().ok().cloned().into();
    let first = match &attention {
        Ok(attention) => attention_table(attention),
        Err(error) => format!("What needs attention is not known: {error}\n"),
    };
    show(client_args.output, &whole, |whole| {
        format!(
            "{first}\n{}\n{}{}",
            node::nodes_table(whole),
            cluster::clusters_table(whole),
            security::warnings(&whole["security"], whole)
        )
    })?;
    if !check {
        return Ok(());
    }
    match attention?["total"].as_u64() {
        Some(0) | None => Ok(()),
        Some(total) => Err(Failure::new(
            Exit::Failed,
            format!("items that need attention: {total}"),
        )),
    }
}

fn attention_table(attention: &Value) -> String {
    let total = attention["total"].as_u64().unwrap_or(0);
    if total == 0 {
        return "Nothing needs attention.\n".to_owned();
    }
    let row = |item: &Value| {
        ["/kind", "/cluster", "/name", "/status", "/detail"]
            .map(|pointer| text(item, pointer))
            .to_vec()
    };
    let rows = list(attention, "/items").iter().take(ITEMS_SHOWN).map(row);
    let more = match total.saturating_sub(ITEMS_SHOWN as u64) {
        0 => String::new(),
        more => format!("and {more} more\n"),
    };
    format!(
        "Needs attention:\n{}{more}",
        table(&["KIND", "CLUSTER", "NAME", "STATUS", "DETAIL"], rows)
    )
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
    "start the nodes that are not reachable; more than half of the voters must run. Only if they are permanently lost, stop one that is left and run there: quorate recover --data-dir ITS_DATA_DIR"
}

/// The node that leads, if one does.
pub(crate) fn leader(nodes: &Value) -> Option<&Value> {
    list(nodes, "/nodes")
        .iter()
        .find(|node| node["role"] == "LEADER")
}
