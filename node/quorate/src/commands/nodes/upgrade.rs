//! `quorate upgrade`: shows the versions of nodes and agents, and the order in which to restart them.

use clap::Subcommand;
use quorate_operations::admin;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{row, show, table};
use crate::response::Requests;

/// The subcommands for upgrades.
#[derive(Debug, Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the versions of nodes and agents, the order in which to restart the nodes, and which nodes block a newer state
    /// format. Changes nothing
    Plan,
}

pub(crate) async fn run(command: UpgradeCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    match command {
        UpgradeCommand::Plan => {
            let plan = client_args
                .access
                .client()?
                .request_json(&admin::DescribeUpgrade)
                .await?;
            show(client_args.output, &plan, |plan: &admin::UpgradePlan| {
                format!(
                    "{}\n{}{}",
                    nodes_table(plan),
                    explanation(plan),
                    agents(plan)
                )
            })
        }
    }
}

fn nodes_table(plan: &admin::UpgradePlan) -> String {
    let restart = &plan.restart;
    let row = |node: &admin::NodeVersion| {
        let id = &node.node_id;
        let turn = restart.iter().position(|next| next == id);

        row![
            id,
            node.version,
            node.knows_state_version,
            if node.is_leader { "yes" } else { "no" },
            if node.reachable { "yes" } else { "no" },
            turn.map_or_else(String::new, |turn| (turn + 1).to_string()),
        ]
    };
    let heads = [
        "NODE",
        "VERSION",
        "KNOWS STATE",
        "LEADS",
        "REACHABLE",
        "RESTART",
    ];
    table(&heads, plan.nodes.iter().map(row))
}

/// Renders the agents' versions. The version is the last column, because scripts treat every line that ends in a number as a node.
fn agents(plan: &admin::UpgradePlan) -> String {
    let versions = &plan.agents;
    if versions.is_empty() {
        return String::new();
    }
    let is_current =
        |agents: &admin::AgentVersion| plan.nodes.iter().all(|node| node.version == agents.version);
    let next = match versions.iter().all(is_current) {
        true => "All agents run the nodes' version. In an upgrade, they come after the nodes:",
        false => "Once all nodes run the new version, upgrade the agents that do not:",
    };
    format!(
        "\n{}\n{next} install the package, or run their update hook with `aws ecs update-container-agent` or `quorate instance roll --hook update`.\n",
        table(
            &[
                "INSTANCES",
                "CONNECTED",
                "WITH UPDATE HOOK",
                "AGENT VERSION"
            ],
            versions.iter().map(|it| row![
                it.count,
                it.connected_count,
                it.with_update_hook_count,
                it.version
            ])
        )
    )
}

/// Explains the table, and the next step.
fn explanation(plan: &admin::UpgradePlan) -> String {
    let (now, possible) = (plan.state_version, plan.possible_state_version);
    let held_back_by = &plan.held_back_by;
    let state = if now == possible {
        format!("The cluster's state has version {now}, the newest that any node knows.")
    } else if held_back_by.is_empty() {
        format!("The cluster's state goes from version {now} to {possible} within seconds.")
    } else {
        format!(
            "The cluster's state has version {now}, and gets version {possible} when {} a program that knows it. Until then each node can go back \
             to the program it ran before.",
            run_of(held_back_by)
        )
    };
    let down = plan.nodes.iter();
    let down: Vec<u64> = down
        .filter(|node| !node.reachable)
        .map(|node| node.node_id)
        .collect();
    let next = if !down.is_empty() {
        format!(
            "First bring back {}. Do not stop any other node until then.",
            names(&down)
        )
    } else if plan.is_under_way {
        "Restart the remaining nodes with the newest version, one at a time in this order."
            .to_owned()
    } else {
        "All nodes run the same version. To upgrade, restart them with the new version, one at a time in this order.".to_owned()
    };
    format!(
        "{state}\n{next} After each, wait until its /readyz returns ok. A leader that gets SIGTERM transfers its leadership first.\n"
    )
}

fn run_of(nodes: &[u64]) -> String {
    format!(
        "{} {}",
        names(nodes),
        if nodes.len() == 1 { "runs" } else { "run" }
    )
}

fn names(nodes: &[u64]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    match ids.split_last() {
        Some((last, [])) => format!("node {last}"),
        Some((last, others)) => format!("nodes {} and {last}", others.join(", ")),
        None => "no node".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response::example;
    use serde_json::json;

    fn node(id: u64, knows: u64) -> serde_json::Value {
        json!({"nodeId": id, "version": format!("0.{knows}.0"), "knowsStateVersion": knows, "isLeader": id == 1, "reachable": true})
    }

    #[test]
    fn a_plan_names_the_next_node_and_those_that_hold_the_version_back() {
        let mut plan = json!({
            "stateVersion": 1, "possibleStateVersion": 2, "heldBackBy": [1, 3], "isUnderWay": true, "restart": [3, 1],
            "nodes": [node(1, 1), node(2, 2), node(3, 1)],
        });
        let expected = "\
NODE  VERSION  KNOWS STATE  LEADS  REACHABLE  RESTART
1     0.1.0    1            yes    yes        2
2     0.2.0    2            no     yes        -
3     0.1.0    1            no     yes        1
";
        assert_eq!(nodes_table(&example(plan.clone())), expected);
        let words = explanation(&example(plan.clone()));
        assert!(
            words.contains("gets version 2 when nodes 1 and 3 run a program that knows it"),
            "{words}"
        );
        assert!(words.contains("Restart the remaining nodes"), "{words}");
        plan["nodes"][2]["reachable"] = json!(false);
        assert!(explanation(&example(plan.clone())).contains("First bring back node 3."));
    }

    #[test]
    fn a_cluster_of_one_program_can_be_upgraded() {
        let plan = json!({"stateVersion": 1, "possibleStateVersion": 1, "heldBackBy": [], "isUnderWay": false, "restart": [2, 1],
            "nodes": [node(1, 1), node(2, 1)]});
        let words = explanation(&example(plan));
        assert!(words.starts_with("The cluster's state has version 1, the newest that any node knows.\nAll nodes run the same version."), "{words}");
    }
}
