//! `quorate network`: checks the task network, and lists endpoints.

use std::time::Duration;

use clap::Subcommand;
use quorate_client::Client;
use quorate_responses::{WithJson, admin};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::ClientArgs;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{row, show, show_text, table};
use crate::response::Typed;

/// The timeout of a check. It covers a container's start, 15 seconds for unanswered probes, and the heartbeat that carries the result.
const CHECK_LIMIT: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(250);

/// The subcommands for the task network.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Test the task network with probe containers on every instance. Reports blocked traffic, MTU problems and unenforced security groups. Exits with 1 on a problem
    Check,
    /// List the running tasks with the addresses and ports at which they can be reached
    Endpoints {
        /// List only the tasks of this service
        service: Option<String>,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
}

pub(crate) async fn run(command: NetworkCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        NetworkCommand::Check => {
            let (network, round) = check(&client).await?;
            let problems = problems(&network, round);
            let (text, mut json) = (check_report(&network, &problems), network.json);
            json["problems"] = json!(problems);
            show_text(client_args.output, &json, &text)?;
            match problems.len() {
                0 => Ok(()),
                count => Err(Failure::new(
                    Exit::Failed,
                    format!("problems in the task network: {count}"),
                )
                .next("fix the problems, and run `quorate network check` again")),
            }
        }
        NetworkCommand::Endpoints { service, cluster } => {
            let answer = client
                .call_quorate(
                    "ListEndpoints",
                    json!({"cluster": cluster, "service": service}),
                )
                .await?;
            show(client_args.output, &answer, endpoints_table)
        }
    }
}

/// Starts a check, and waits until every connected instance has reported. Returns the network and the check's round number.
async fn check(client: &Client) -> Result<(WithJson<admin::Network>, u64), Failure> {
    let admin::NetworkCheck { round } = client
        .call_quorate("StartNetworkCheck", json!({}))
        .await?
        .typed()?;
    let deadline = Instant::now() + CHECK_LIMIT;
    loop {
        let network: WithJson<admin::Network> = client
            .call_quorate("DescribeNetwork", json!({}))
            .await?
            .with_json()?;
        let is_awaited = |one: &admin::NetworkInstance| {
            one.subnet.is_some() && one.agent_connected && report_of(one, round).is_none()
        };
        if !network.instances.iter().any(is_awaited) || Instant::now() >= deadline {
            return Ok((network, round));
        }
        sleep(POLL).await;
    }
}

fn report_of(instance: &admin::NetworkInstance, round: u64) -> Option<&admin::NetworkReport> {
    instance.check.as_ref().filter(|check| check.round >= round)
}

fn problems(network: &admin::Network, round: u64) -> Vec<String> {
    let of_instance = |one: &admin::NetworkInstance| {
        let found = if one.subnet.is_none() {
            vec![format!(
                "not on the task network: {}",
                one.problem
                    .as_deref()
                    .unwrap_or("its agent does not support it")
            )]
        } else if !one.agent_connected {
            vec!["not checked: its agent is disconnected; check that the machine is on and reaches the nodes".to_owned()]
        } else if let Some(report) = report_of(one, round) {
            report.problems.clone()
        } else {
            vec!["not checked: its agent did not report".to_owned()]
        };
        found
            .into_iter()
            .map(|problem| format!("{}: {problem}", one.instance_id))
            .collect::<Vec<_>>()
    };
    let of_group = |one: &admin::UnenforcedGroup| {
        format!(
            "{}: not enforced, because {} (tasks: {})",
            one.group_id, one.reason, one.task_count
        )
    };
    network
        .instances
        .iter()
        .flat_map(of_instance)
        .chain(network.unenforced_security_groups.iter().map(of_group))
        .collect()
}

fn check_report(network: &admin::Network, problems: &[String]) -> String {
    let rows = network.instances.iter().map(|it| {
        row![
            it.instance_id,
            it.hostname,
            it.address,
            it.subnet,
            it.free_addresses,
            it.check.as_ref().map(|check| check.peers_probed)
        ]
    });
    let instances = table(
        &[
            "INSTANCE",
            "HOST",
            "ADDRESS",
            "SUBNET",
            "FREE",
            "PEERS PROBED",
        ],
        rows,
    );
    let problems: String = problems
        .iter()
        .map(|problem| escape::lines(problem) + "\n")
        .collect();
    format!(
        "{instances}\n{}",
        if problems.is_empty() {
            "No problems found.\n"
        } else {
            &problems
        }
    )
}

fn endpoints_table(answer: &admin::EndpointList) -> String {
    let endpoints = &answer.endpoints;
    let ports = |one: &admin::Endpoint| {
        one.ports
            .iter()
            .map(|port| format!("{}/{}", port.port, port.protocol))
            .collect::<Vec<_>>()
            .join(",")
    };
    let rows = endpoints.iter().map(|it| {
        row![
            it.task_id,
            it.service_name,
            it.healthy,
            it.address,
            ports(it)
        ]
    });
    table(&["TASK", "SERVICE", "HEALTHY", "ADDRESS", "PORTS"], rows)
}
