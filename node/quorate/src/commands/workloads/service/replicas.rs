//! `quorate service replicas` and `replace-replica`.

use clap::Args;
use quorate_client::Client;
use quorate_operations::admin;

use super::explained_in;
use crate::commands::workloads::volume::jobs::confirm;
use crate::failure::Failure;
use crate::render::{Format, row, show, show_text, table, yes_or_no};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct ServiceName {
    /// Name or ARN of the service
    service: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

#[derive(Args, Debug)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    name: ServiceName,
    /// Index of the replica, as `service replicas` shows it
    index: u32,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Replace the replica even if no other replica is healthy
    #[arg(long)]
    force: bool,
}

pub(super) async fn list(
    args: &ServiceName,
    client: &Client,
    output: Format,
) -> Result<(), Failure> {
    let ServiceName { service, cluster } = args;
    let answer = client
        .request_json(&admin::DescribeReplicas {
            cluster: Some(cluster.clone()),
            service: service.clone(),
        })
        .await;
    show(
        output,
        &answer.map_err(|error| explained_in(error, service, cluster))?,
        |list: &admin::ReplicaList| {
            if !list.is_stateful {
                return "The service is not stateful: its task definition lacks the label quorate.stateful=true.\n".to_owned();
            }
            let row = |it: &admin::Replica| {
                row![
                    it.index,
                    it.status,
                    yes_or_no(it.is_routed),
                    it.machine,
                    it.task,
                    it.task_definition,
                    it.volumes.join(",")
                ]
            };
            table(
                &[
                    "REPLICA",
                    "STATUS",
                    "ROUTED",
                    "MACHINE",
                    "TASK",
                    "DEFINITION",
                    "VOLUMES",
                ],
                list.replicas.iter().map(row),
            )
        },
    )
}

pub(super) async fn replace(
    args: &ReplaceArgs,
    client: &Client,
    output: Format,
) -> Result<(), Failure> {
    let ServiceName { service, cluster } = &args.name;
    let index = args.index;
    if !args.yes {
        confirm(&format!(
            "Replica {index} will start again without its data. Is its machine switched off or drained?"
        ))?;
    }
    let input = admin::ReplaceReplica {
        cluster: Some(cluster.clone()),
        service: service.clone(),
        index,
        force: args.force,
    };
    let answer = client
        .request_json(&input)
        .await
        .map_err(|error| explained_in(error, service, cluster))?;
    let text = format!(
        "Replica {index} will start with empty volumes on a machine that has no other replica.\nTo follow it: quorate service replicas {service}\n"
    );
    show_text(output, &answer, &text)
}
