//! `quorate network`: configures and checks the task network, and lists endpoints.

use std::time::Duration;

use clap::{Args, Subcommand};
use ipnet::Ipv4Net;
use quorate_client::Client;
use quorate_operations::{WithJson, admin};
use quorate_resources::sites::WIREGUARD_PORT;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::commands::ClientArgs;
use crate::commands::workloads::volume::jobs::{confirm, note};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::render::{Format, row, show, show_text, table};
use crate::response::Requests;

/// The timeout of a check. It covers a container's start, 15 seconds for unanswered probes, and the heartbeat that carries the result.
const CHECK_LIMIT: Duration = Duration::from_secs(45);
const POLL: Duration = Duration::from_millis(250);
pub(crate) const ENCRYPT_COMMAND: &str = "quorate network configure --encrypt";

/// The subcommands for the task network.
#[derive(Debug, Subcommand)]
pub(crate) enum NetworkCommand {
    /// Test the task network with probe containers on every instance. Reports blocked traffic, MTU problems and unenforced security groups. Exits with 1 on a problem
    Check,
    /// Change the encryption of the task network, the nodes' public addresses, or the outside ranges that are allowed. Without flags, shows the settings
    Configure(ConfigureArgs),
    /// Create VPCs, subnets or security groups under given ids, such as the ids that a pipeline uses on AWS
    Create(CreateArgs),
    /// List the running tasks with the addresses and ports at which they can be reached
    Endpoints {
        /// List only the tasks of this service
        service: Option<String>,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ConfigureArgs {
    /// Encrypt the traffic between machines with WireGuard
    #[arg(long)]
    encrypt: bool,
    /// Send the traffic between machines in clear text, with VXLAN
    #[arg(long, conflicts_with = "encrypt")]
    no_encrypt: bool,
    /// Address at which agents of other sites reach the peer port of a node, such as hq.example.com:443 (repeatable). Replaces the earlier addresses
    #[arg(long = "public-address", value_name = "HOST:PORT")]
    public_addresses: Vec<String>,
    /// Remove all public addresses
    #[arg(long, conflicts_with = "public_addresses")]
    no_public_address: bool,
    /// Address range outside the cluster, such as that of your own proxy, that may connect to the dynamic host ports of load balancers' targets (repeatable). Replaces the earlier ranges
    #[arg(long = "outside-proxy", value_name = "CIDR")]
    outside_proxies: Vec<Ipv4Net>,
    /// Remove all ranges of outside proxies
    #[arg(long, conflicts_with = "outside_proxies")]
    no_outside_proxy: bool,
    /// In a restore drill, an address range outside the cluster that tasks may connect to (repeatable). Replaces the earlier ranges
    #[arg(long, value_name = "CIDR")]
    drill_allow: Vec<Ipv4Net>,
    /// In a restore drill, let tasks connect to no outside address
    #[arg(long, conflicts_with = "drill_allow")]
    no_drill_allow: bool,
    /// Do not ask before traffic is interrupted
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// Ids that start with vpc-, subnet- or sg-. Subnets and groups are created in the VPC that precedes them in the list
    #[arg(value_name = "ID", required = true)]
    ids: Vec<String>,
    /// VPC of the subnets and groups [default: the default VPC]
    #[arg(long, value_name = "ID")]
    vpc: Option<String>,
    /// Address range of the first id, which must be a VPC or a subnet [default: 10.0.0.0/16 for a VPC, and a free range for a subnet]
    #[arg(long, value_name = "CIDR")]
    cidr: Option<Ipv4Net>,
}

async fn create(client: &Client, args: CreateArgs, output: Format) -> Result<(), Failure> {
    let CreateArgs {
        ids,
        mut vpc,
        mut cidr,
    } = args;
    for id in ids {
        let parent = vpc.take().filter(|_| !id.starts_with("vpc-"));
        let input = admin::CreateNetworkResource {
            id: id.clone(),
            vpc_id: parent.clone(),
            cidr_block: cidr.take().as_ref().map(ToString::to_string),
        };
        let created = client.request_json(&input).await?;
        let vpc = vpc.insert(created.vpc_id.clone());
        let text = match created.cidr_block {
            _ if created.existed => format!("{id} exists already.\n"),
            Some(range) if *vpc == id => format!("Created {id} with the range {range}.\n"),
            Some(range) => format!("Created {id} in {vpc}, with the range {range}.\n"),
            None => format!(
                "Created {id} in {vpc}. It admits nothing until you add rules, such as: aws ec2 authorize-security-group-ingress --group-id {id} --protocol tcp --port 80 --cidr 0.0.0.0/0\n"
            ),
        };
        show_text(output, &created, &text)?;
    }
    Ok(())
}

async fn configure(client: &Client, args: ConfigureArgs, output: Format) -> Result<(), Failure> {
    let network = client.request(&admin::DescribeNetwork).await?;
    let encrypted = (args.encrypt || args.no_encrypt).then_some(args.encrypt);
    let addresses = (args.no_public_address || !args.public_addresses.is_empty())
        .then_some(args.public_addresses);
    if encrypted.is_some_and(|it| it != network.settings.encrypted) {
        interruption(&network, args.encrypt)
            .iter()
            .for_each(|line| note(line));
        if !args.yes {
            confirm("Change the task network?")?;
        }
    }
    let proxies =
        (args.no_outside_proxy || !args.outside_proxies.is_empty()).then_some(args.outside_proxies);
    let destinations =
        (args.no_drill_allow || !args.drill_allow.is_empty()).then_some(args.drill_allow);
    let change = admin::ConfigureNetwork {
        encrypted,
        public_addresses: addresses,
        outside_proxies: proxies,
        drill_destinations: destinations,
    };
    let settings = if change == admin::ConfigureNetwork::default() {
        WithJson {
            json: json!(network.settings),
            value: network.settings,
        }
    } else {
        client.request_json(&change).await?
    };
    show(output, &settings, |it| {
        let network = if it.encrypted {
            "encrypted with WireGuard"
        } else {
            "not encrypted"
        };
        let listed = |items: &[String]| match items {
            [] => "none".to_owned(),
            items => escape::value(&items.join(", ")),
        };
        let mut text = format!(
            "Task network: {network}\nPublic addresses: {}\nOutside proxies: {}\n",
            listed(&it.public_addresses),
            listed(&it.outside_proxies)
        );
        if !it.drill_destinations.is_empty() {
            text += &format!(
                "Outside ranges that the drill may reach: {}\n",
                listed(&it.drill_destinations)
            );
        }
        text
    })
}

/// Says what a change of the encryption interrupts.
fn interruption(network: &admin::Network, encrypts: bool) -> Vec<String> {
    let mut lines = vec!["Traffic between tasks on different machines stops for a few seconds, and open connections may break. Tasks keep running.".to_owned()];
    lines.push(if encrypts {
        format!("The machines must reach each other on UDP port {WIREGUARD_PORT}. Load balancers and DNS will use addresses of the task network for bridge and host tasks.")
    } else {
        "That traffic will be in clear text. Sites that cannot reach each other directly will lose their connection.".to_owned()
    });
    for one in &network.instances {
        let name = format!("{} ({})", one.hostname, one.instance_id);
        if encrypts && (one.subnet.is_none() || !one.has_wireguard) {
            lines.push(format!("{name} has no WireGuard, has an outdated agent, or is not on the task network. Its tasks will be cut off from other machines, load balancers and DNS."));
        } else if !one.agent_connected {
            lines.push(format!("{name} is disconnected. It keeps the old setting, and is cut off from the other machines, until its agent connects again."));
        }
    }
    lines
}

pub(crate) async fn run(command: NetworkCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    match command {
        NetworkCommand::Configure(args) => configure(&client, args, client_args.output).await,
        NetworkCommand::Create(args) => create(&client, args, client_args.output).await,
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
                .request_json(&admin::ListEndpoints {
                    cluster: Some(cluster.clone()),
                    service: service.clone(),
                })
                .await?;
            show(client_args.output, &answer, endpoints_table)
        }
    }
}

/// Starts a check, and waits until every connected instance has reported. Returns the network and the check's round number.
async fn check(client: &Client) -> Result<(WithJson<admin::Network>, u64), Failure> {
    let admin::NetworkCheck { round } = client.request(&admin::StartNetworkCheck).await?;
    let deadline = Instant::now() + CHECK_LIMIT;
    loop {
        let network = client.request_json(&admin::DescribeNetwork).await?;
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
            it.check.as_ref().map(|check| check.peers_probed),
            it.site,
            it.public_endpoint
                .as_ref()
                .filter(|_| network.settings.encrypted)
                .map(|endpoint| format!("{endpoint}{}", if it.is_relay { " (relay)" } else { "" }))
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
            "SITE",
            "PUBLIC ENDPOINT",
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
