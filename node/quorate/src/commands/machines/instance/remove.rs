//! `quorate instance remove`: drains and deregisters instances, connected or not. Repeating an interrupted run completes it.

use clap::Args;
use quorate_client::Client;
use quorate_operations::admin::{VolumeList, VolumeLocation};
use quorate_operations::{admin, ecs};

use super::{DrainArgs, InstancesArgs, describe, empty, instances_table, refused, set_status};
use crate::commands::workloads::volume::jobs::{move_all, note};
use crate::failure::{Exit, Failure};
use crate::render::{Format, short, show_text};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    pub(super) which: InstancesArgs,
    /// Move sticky volumes to other instances before the removal
    #[arg(long)]
    move_volumes: bool,
    /// Do not wait for tasks to move, and remove an instance even if it has the current copy of a sticky volume. No volume is deleted
    #[arg(long)]
    force: bool,
    /// Seconds to wait for tasks to move
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_S)]
    timeout: u64,
}

const TIMEOUT_S: u64 = 600;

pub(super) async fn run(client: &Client, args: RemoveArgs, output: Format) -> Result<(), Failure> {
    remove(client, &args).await?;
    let answer = describe(client, &args.which).await?;
    let next = "A removed machine stops its services and load balancers as soon as it reaches a node. Its volumes stay on its disk.\n\
                A machine that joined with a token needs a new token to return. An agent without a token registers again, as a new instance.\n\
                If the machine still runs, erase its keys and its state there: quorate leave --erase-only\n";
    show_text(output, &answer, &(instances_table(&answer) + next))
}

/// Drains and deregisters one instance, as `quorate instance remove` does with these flags.
pub(crate) async fn remove_one(
    client: &Client,
    cluster: &str,
    id: &str,
    move_volumes: bool,
    force: bool,
) -> Result<(), Failure> {
    let args = RemoveArgs {
        which: InstancesArgs {
            instances: vec![id.to_owned()],
            cluster: cluster.to_owned(),
        },
        move_volumes,
        force,
        timeout: TIMEOUT_S,
    };
    remove(client, &args).await
}

async fn remove(client: &Client, args: &RemoveArgs) -> Result<(), Failure> {
    let which = &args.which;
    let found = describe(client, which).await?;
    refused(&found).map_or(Ok(()), Err)?;
    let mut registered = Vec::from_iter(
        found
            .container_instances
            .iter()
            .filter(|it| it.status != "INACTIVE"),
    );
    registered.sort_by_key(|it| &it.container_instance_arn);
    registered.dedup_by_key(|it| &it.container_instance_arn);
    let alive = Vec::from_iter(
        registered
            .iter()
            .filter(|it| it.agent_connected)
            .map(|it| it.container_instance_arn.clone()),
    );
    if args.move_volumes {
        Box::pin(move_all(client, &which.cluster, &alive)).await?;
    }
    if !args.force && !registered.is_empty() {
        check_no_volumes(client, which, &alive).await?;
        check_no_local_data(client, which).await?;
        // A disconnected agent may return meanwhile, and must get no new task.
        set_status(client, which, "DRAINING").await?;
        wait_until_empty(
            client,
            InstancesArgs {
                instances: alive.clone(),
                cluster: which.cluster.clone(),
            },
            args.timeout,
        )
        .await?;
        check_no_volumes(client, which, &alive).await?;
    }
    for instance in registered {
        let input = ecs::DeregisterContainerInstance {
            cluster: which.cluster.clone(),
            container_instance: instance.container_instance_arn.clone(),
            force: true,
        };
        client.request(&input).await?;
    }
    if args.force
        && let Ok(list) = volumes_on(client, which).await
    {
        for volume in list {
            note(&format!(
                "The current copy of the sticky volume {0} is on a removed machine. Its tasks wait until you run `quorate volume use {0}` or `quorate volume recover {0}`.",
                volume.name
            ));
        }
    }
    Ok(())
}

/// Refuses to remove an instance whose data a service or a job would silently lose.
async fn check_no_local_data(client: &Client, which: &InstancesArgs) -> Result<(), Failure> {
    let list: VolumeList = client
        .request(&admin::ListVolumes(admin::VolumeRequest {
            cluster: Some(which.cluster.clone()),
            ..Default::default()
        }))
        .await?;
    let mut holders = list.instances_with_local_data.iter().map(|arn| short(arn));
    match holders.find(|holder| which.instances.iter().any(|it| short(it) == *holder)) {
        Some(holder) => Err(Failure::new(Exit::Failed, format!("nothing was removed: a service or a job has its data in a host path or a shared Docker volume of {holder}"))
            .next("copy the data to the machine that will run the task next, and add --force. Without the copy, the task starts there with an empty directory")),
        None => Ok(()),
    }
}

/// The sticky volumes whose current copies are on the instances.
async fn volumes_on(
    client: &Client,
    which: &InstancesArgs,
) -> Result<Vec<VolumeLocation>, Failure> {
    let list: VolumeList = client
        .request(&admin::ListVolumes(admin::VolumeRequest {
            cluster: Some(which.cluster.clone()),
            ..Default::default()
        }))
        .await?;
    let is_named = |volume: &VolumeLocation| {
        which
            .instances
            .iter()
            .any(|it| short(it) == short(&volume.container_instance_arn))
    };
    Ok(list
        .volumes
        .into_iter()
        .map(|it| it.location)
        .filter(is_named)
        .collect())
}

async fn check_no_volumes(
    client: &Client,
    which: &InstancesArgs,
    alive: &[String],
) -> Result<(), Failure> {
    if let Some(volume) = volumes_on(client, which).await?.first() {
        let holder = short(&volume.container_instance_arn);
        let name = &volume.name;
        let keep = match alive.contains(&volume.container_instance_arn) {
            true => "add --move-volumes".to_owned(),
            false => format!(
                "restore its backup on another machine with `quorate volume recover {name}`. For a stateful service, use `quorate service replace-replica`. If the machine has joined again, keep its data with `quorate volume use {name}` instead"
            ),
        };
        let what = format!(
            "nothing was removed: {holder} has the current copy of the sticky volume {name}"
        );
        return Err(Failure::new(Exit::Failed, what).next(format!(
            "{keep}. If the volume is no longer needed, run `quorate volume release {name}`"
        )));
    }
    Ok(())
}

async fn wait_until_empty(
    client: &Client,
    which: InstancesArgs,
    timeout: u64,
) -> Result<(), Failure> {
    if which.instances.is_empty() {
        return Ok(());
    }

    note(
        "Draining. Waiting until services have moved to other instances, and other tasks have ended.",
    );
    let emptied = empty(
        client,
        &DrainArgs {
            which,
            move_volumes: false,
            wait: true,
            timeout,
        },
    )
    .await;
    emptied.map(drop).inspect_err(|_| note("Nothing was removed, and the instances stay drained. To remove them with their tasks, add --force."))
}
