//! `quorate network`: checks the task network, and lists endpoints.

use std::time::Duration;

use clap::Subcommand;
use quorate_client::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::ClientArgs;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{list, rows, show, table, text};

/// Probes that get no answer take 15 seconds and the start of a container, and their result waits for a heartbeat.
const CHECK_LIMIT: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(250);

/// What can be done with the task network.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Start probe containers on every instance, and report blocked hops, MTU problems and security groups that are not enforced. Exits with 1 on a problem
    Check,
    /// List the running tasks with the addresses and ports at which they can be reached
    Endpoints {
        /// Only the tasks of this service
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
            let network = check(&client).await?;
            show(client_args.output, &network, check_report)?;
            match list(&network, "/problems").len() {
                0 => Ok(()),
                count => Err(Failure::new(
                    Exit::Failed,
                    format!("problems in the task network: {count}"),
                )),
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

/// DescribeNetwork's output once every connected instance has reported, with `problems` added.
async fn check(client: &Client) -> Result<Value, Failure> {
    let round = client.call_quorate("StartNetworkCheck", json!({})).await?["round"].as_u64();
    let deadline = Instant::now() + CHECK_LIMIT;
    loop {
        let mut network = client.call_quorate("DescribeNetwork", json!({})).await?;
        let is_awaited = |one: &Value| {
            !one["subnet"].is_null()
                && one["agentConnected"] == true
                && one["check"]["round"].as_u64() < round
        };
        if !list(&network, "/instances").iter().any(is_awaited) || Instant::now() >= deadline {
            network["problems"] = problems(&network, round).into();
            return Ok(network);
        }
        sleep(POLL).await;
    }
}

fn problems(network: &Value, round: Option<u64>) -> Vec<String> {
    let of_instance = |one: &Value| {
        let found = if one["subnet"].is_null() {
            vec![format!(
                "not on the task network: {}",
                one["problem"]
                    .as_str()
                    .unwrap_or("its agent does not support it")
            )]
        } else if one["check"]["round"].as_u64() < round {
            vec!["not checked: its agent did not report".to_owned()]
        } else {
            list(one, "/check/problems")
                .iter()
                .map(|problem| text(problem, ""))
                .collect()
        };
        found
            .into_iter()
            .map(|problem| format!("{}: {problem}", text(one, "/instanceId")))
            .collect::<Vec<_>>()
    };
    let of_group = |one: &Value| {
        format!(
            "{}: not enforced, because {} (tasks: {})",
            text(one, "/groupId"),
            text(one, "/reason"),
            text(one, "/taskCount")
        )
    };
    list(network, "/instances")
        .iter()
        .flat_map(of_instance)
        .chain(
            list(network, "/unenforcedSecurityGroups")
                .iter()
                .map(of_group),
        )
        .collect()
}

fn check_report(network: &Value) -> String {
    let pointers = [
        "/instanceId",
        "/hostname",
        "/address",
        "/subnet",
        "/freeAddresses",
        "/check/peersProbed",
    ];
    let instances = table(
        &[
            "INSTANCE",
            "HOST",
            "ADDRESS",
            "SUBNET",
            "FREE",
            "PEERS PROBED",
        ],
        rows(list(network, "/instances"), &pointers),
    );
    let problems: String = list(network, "/problems")
        .iter()
        .map(|problem| escape::lines(&text(problem, "")) + "\n")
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

fn endpoints_table(answer: &Value) -> String {
    let endpoints = list(answer, "/endpoints");
    let ports = |one: &Value| {
        list(one, "/ports")
            .iter()
            .map(|port| format!("{}/{}", text(port, "/port"), text(port, "/protocol")))
            .collect::<Vec<_>>()
            .join(",")
    };
    let rows = rows(
        endpoints,
        &["/taskId", "/serviceName", "/healthy", "/address"],
    )
    .zip(endpoints)
    .map(|(row, one)| [row, vec![ports(one)]].concat());
    table(&["TASK", "SERVICE", "HEALTHY", "ADDRESS", "PORTS"], rows)
}
