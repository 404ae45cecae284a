//! `quorate status`: what needs attention, then nodes and clusters.

use quorate_operations::admin;
use serde::Serialize;

use crate::commands::ClientArgs;
use crate::commands::identity::security;
use crate::commands::machines::cluster;
use crate::commands::nodes::node;
use crate::failure::{Exit, Failure};
use crate::render::{row, show_text, table};
use crate::response::Requests;

/// The most attention items that the table shows. JSON output has more.
const ITEMS_SHOWN: usize = 50;

/// What `--output json` prints.
#[derive(Serialize)]
struct Report<'a, C, S, A> {
    #[serde(flatten)]
    nodes: &'a serde_json::Value,
    clusters: C,
    security: Option<S>,
    attention: Option<A>,
}

/// Prints the status. Any reachable node can list the nodes, but listing clusters needs a leader.
pub(crate) async fn run(client_args: &ClientArgs, check: bool) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let nodes = node::nodes(&client).await?;
    if nodes.leader().is_none() {
        show_text(client_args.output, &nodes, &node::nodes_table(&nodes))?;
        let failure = Failure::new(
            Exit::Unreachable,
            "there is no leader: reads and writes wait",
        );
        return Err(failure.next(advice(&nodes)));
    }
    let clusters = cluster::describe_all(&client).await?.value.clusters;
    // A key may lack the right.
    let security = security::describe(&client).await.ok();
    let attention = client.request_json(&admin::DescribeAttention).await;
    let first = match &attention {
        Ok(attention) => attention_table(attention),
        Err(error) => format!("What needs attention is not known: {error}\n"),
    };
    let warnings = security::warnings(
        security
            .as_deref()
            .filter(|_| !crate::dev::defaults::is_dev(&client)),
        &nodes,
    );
    let hints = attention
        .iter()
        .filter(|_| !crate::dev::defaults::is_dev(&client))
        .flat_map(|it| &it.hints);
    let queues = attention
        .iter()
        .flat_map(|it| &it.queues)
        .map(|it| &it.detail);
    let hints = String::from_iter(
        queues
            .chain(hints)
            .map(|line| format!("{}\n", crate::escape::value(line))),
    );
    let text = format!(
        "{first}{hints}\n{}\n{}{warnings}",
        node::nodes_table(&nodes),
        cluster::clusters_table(&clusters)
    );
    let report = Report {
        nodes: &nodes.json,
        clusters,
        security,
        attention: attention.as_ref().ok(),
    };
    show_text(client_args.output, &report, &text)?;
    if !check {
        return Ok(());
    }
    match attention?.total {
        0 => Ok(()),
        total => Err(Failure::new(
            Exit::Failed,
            format!("items that need attention: {total}"),
        )),
    }
}

fn attention_table(attention: &admin::Attention) -> String {
    let total = attention.total;
    if total == 0 {
        return "Nothing needs attention.\n".to_owned();
    }
    let row = |item: &admin::AttentionItem| {
        row![
            item.severity,
            item.kind,
            item.cluster,
            item.name,
            item.status,
            item.detail
        ]
    };
    let grouped = attention.grouped();
    let rows = grouped.iter().take(ITEMS_SHOWN).map(row);
    let more = match rows.len() < total {
        true => {
            format!("There are {total} items. To list them one by one: quorate status -o json\n")
        }
        false => String::new(),
    };
    format!(
        "Needs attention:\n{}{more}",
        table(
            &["SEVERITY", "KIND", "CLUSTER", "NAME", "STATUS", "DETAIL"],
            rows
        )
    )
}

/// What to do about a cluster without a leader.
fn advice(nodes: &admin::NodeList) -> &'static str {
    let voters = || nodes.nodes.iter().filter(|node| node.votes);
    let reachable = voters().filter(|node| node.reachable).count();
    if 2 * reachable > voters().count() {
        return "a majority is reachable, so an election should end within seconds. If not, run `quorate doctor` on each node: its disk or links \
                may need a longer `election` setting";
    }
    "start the nodes that are not reachable; more than half of the voters must run. If the nodes have new addresses, follow \"Renumber all nodes\" in the runbook. Only if they are permanently lost, stop one that is left and run there: quorate recover --data-dir ITS_DATA_DIR"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn many_warnings_of_one_kind_share_a_row() {
        let failed = json!({"severity": "error", "kind": "service", "name": "web", "status": "Deployment failed"});
        let volumes = (0..18).map(|it| json!({"severity": "warning", "kind": "volume", "name": format!("data{it}"), "status": "No backup"}));
        let items = Vec::from_iter([failed].into_iter().chain(volumes));
        let text = attention_table(&crate::response::example(
            json!({"items": items, "total": 19}),
        ));
        let lines = Vec::from_iter(text.lines());
        assert!(
            lines.len() == 5
                && lines[2].contains("web")
                && lines[3].contains("(18 items)")
                && lines[3].contains("data17"),
            "{text}"
        );
    }
}
