//! `quorate volume recover`: says what would be lost, and restores one volume or all volumes whose machines are gone.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_client::Client;
use quorate_operations::admin::{BackedUpVolume, VolumeBackup, VolumeBackupList, VolumeJob};
use quorate_operations::{admin, ecs};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::Named;
use super::backups::refresh;
use super::jobs::{self, RestoreOptions, confirm, note};
use crate::commands::machines::{cluster, instance};
use crate::failure::{Exit, Failure};
use crate::render::{Format, show_text, time};
use crate::response::Requests;

const POLL: Duration = Duration::from_secs(1);
/// The timeout of `until_settled`. It is longer than listing a destination may take.
const WAIT_LIMIT: Duration = Duration::from_mins(11);

#[derive(Args, Debug)]
pub(crate) struct RecoverArgs {
    /// Name of the volume
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// Recover every volume whose machine is gone. Also deregister the instances that have not connected since the control plane was restored
    #[arg(long, conflicts_with_all = ["name", "backup", "instance", "detach"])]
    all: bool,
    /// Name or ARN of the cluster [default: default; with --all, every cluster]
    #[arg(long)]
    cluster: Option<String>,
    /// The id of the backup [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Instance to restore to [default: an instance on which the service fits]
    #[arg(long)]
    instance: Option<String>,
    #[command(flatten)]
    options: RestoreOptions,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Start the recovery without waiting for it to finish
    #[arg(long)]
    detach: bool,
}

/// What one cluster has lost.
struct Loss {
    cluster: String,
    volumes: Vec<BackedUpVolume>,
    /// The ARNs of the instances that have not connected since the restore.
    instances: Vec<String>,
}

pub(super) async fn run(client: &Client, args: RecoverArgs, output: Format) -> Result<(), Failure> {
    let Some(name) = args.name.clone() else {
        return recover_all(client, &args, output).await;
    };
    let named = Named {
        name,
        cluster: args.cluster.unwrap_or_else(|| "default".to_owned()),
    };
    let volume = settled_volumes(client, &named.cluster, named.backups())
        .await?
        .pop()
        .unwrap_or_default();
    note_other_copies(client, &named).await;
    let backup = announce(&volume, args.backup.as_deref())?;
    if volume.needs_recovery || volume.hostname.is_none() {
        note(&format!(
            "Switch off {} first, unless this is a drill: if it still runs, its task takes writes until its agent is back.",
            volume.hostname.as_deref().unwrap_or("the old machine")
        ));
    }
    if !args.yes {
        confirm("Recover from this backup?")?;
    }
    let container_instance = jobs::target(client, &named, args.instance).await?;
    let request = admin::VolumeJobRequest {
        backup: Some(args.backup.unwrap_or_else(|| backup.id.clone())),
        container_instance,
        ..named.job()
    };
    let job = jobs::start(
        client,
        &admin::RecoverVolume(args.options.with(request)),
        args.detach,
    )
    .await?;
    jobs::show_job(&job, output)
}

/// Warns if a connected machine has a copy of the volume. That happens when the old machine has rejoined as a new instance.
async fn note_other_copies(client: &Client, named: &Named) {
    let list = client
        .request(&admin::ListVolumes(admin::VolumeRequest {
            cluster: Some(named.cluster.clone()),
            ..Default::default()
        }))
        .await;
    let Ok(list) = list else {
        return;
    };
    let current = list
        .volumes
        .iter()
        .find(|it| it.location.name == named.name)
        .and_then(|it| it.location.generation);
    for copy in list
        .copies
        .iter()
        .filter(|it| it.status == "OLD" && !it.superseded)
    {
        let at = &copy.location;
        if at.name == named.name && at.generation == current && at.agent_connected {
            note(&format!(
                "The connected machine {} has a copy of {}, which may be newer than any backup. To keep that copy instead, see: quorate volume use --help",
                at.hostname, at.name
            ));
        }
    }
}

/// Polls until a restored control plane knows which machines are gone and which backups exist.
async fn until_settled<T>(
    poll: impl AsyncFn() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + WAIT_LIMIT;
    let mut has_waited = false;
    while Instant::now() < deadline {
        if let Some(found) = poll().await? {
            return Ok(found);
        }
        if !std::mem::replace(&mut has_waited, true) {
            note(
                "Waiting for the restored cluster to find out which machines are gone and which backups exist.",
            );
        }
        sleep(POLL).await;
    }
    Err(Failure::new(
        Exit::Failed,
        "nothing was changed: the cluster is still waiting for a machine or a destination",
    )
    .next("quorate status"))
}

async fn settled_volumes(
    client: &Client,
    cluster: &str,
    request: admin::DescribeVolumeBackups,
) -> Result<Vec<BackedUpVolume>, Failure> {
    refresh(client, cluster).await;
    until_settled(async || {
        let list: VolumeBackupList = client.request(&request).await?;
        Ok((!list.is_awaited).then_some(list.volumes))
    })
    .await
}

/// Chooses the backup, and says what would be lost.
fn announce<'a>(
    volume: &'a BackedUpVolume,
    wanted: Option<&str>,
) -> Result<&'a VolumeBackup, Failure> {
    let name = &volume.name;
    let is_foreign = |it: &&VolumeBackup| it.owner == "OTHER_CLUSTER";
    let backup = match wanted {
        Some(id) => volume.backups.iter().find(|it| it.id.starts_with(id)),
        // The newest backup of this cluster stands in if the volume has no default.
        None => volume
            .default_backup
            .as_ref()
            .or(volume.backups.iter().find(|it| !is_foreign(it))),
    };
    let backup = backup.ok_or_else(|| {
        let which = if wanted.is_some() {
            "no such backup"
        } else {
            "no backup"
        };
        Failure::new(Exit::Failed, format!("there is {which} of {name}"))
            .next(format!("quorate volume backups {name}"))
    })?;
    let names = [std::slice::from_ref(name), &volume.companions]
        .concat()
        .join(", ");
    note(&format!(
        "Backup {} of {names} is from {}, and {} old. What was written since then will be lost.",
        backup.id,
        time(backup.started_at),
        backup.age
    ));
    if let Some(newer) = volume
        .backups
        .first()
        .filter(|it| wanted.is_none() && it.id != backup.id)
    {
        let why = if is_foreign(&newer) {
            "another cluster made it"
        } else {
            "its files are out of reach, or it lacks one of the task's volumes"
        };
        note(&format!(
            "Backup {} is newer, but {why}. See: quorate volume backups {name}",
            newer.id
        ));
    }
    if volume.status == "Backup unreachable" {
        note(&format!("There may be newer backups. {}", volume.detail));
    }
    Ok(backup)
}

async fn loss_of(client: &Client, cluster: String) -> Result<Loss, Failure> {
    let input = admin::ListVolumes(admin::VolumeRequest {
        cluster: Some(cluster.clone()),
        ..Default::default()
    });
    let mut volumes = settled_volumes(
        client,
        &cluster,
        admin::DescribeVolumeBackups {
            cluster: Some(cluster.clone()),
            ..Default::default()
        },
    )
    .await?;
    volumes.retain(|it| it.needs_recovery);
    let unreported = client.request(&input).await?.unreported_instances;
    let all = instance::describe_all(client, &cluster).await?;
    let silent = all
        .container_instances
        .iter()
        .filter(|it| !it.agent_connected)
        .map(|it| it.container_instance_arn.clone());
    let instances = Vec::from_iter(silent.filter(|arn| unreported.contains(arn)));
    if !(volumes.is_empty() && instances.is_empty())
        && all.container_instances.iter().all(|it| !it.agent_connected)
    {
        return Err(Failure::new(Exit::Failed, format!("nothing was changed: the cluster {cluster} has no connected machine"))
            .next(format!("join a machine with the line that `quorate token create --cluster {cluster}` prints, or recover another cluster with --cluster")));
    }
    Ok(Loss {
        cluster,
        volumes,
        instances,
    })
}

/// Recovers volumes one at a time, so that each placement accounts for the earlier volumes. Repeating an interrupted run recovers the rest.
async fn recover_all(client: &Client, args: &RecoverArgs, output: Format) -> Result<(), Failure> {
    let losses = find_losses(client, args).await?;
    let mut planned = Vec::new();
    let mut failed = Vec::new();
    for Loss {
        cluster,
        volumes,
        instances,
    } in &losses
    {
        let mut seen = BTreeSet::new();
        for volume in volumes.iter().filter(|it| {
            it.default_backup
                .as_ref()
                .is_none_or(|backup| seen.insert(&backup.id))
        }) {
            match announce(volume, None) {
                Ok(backup) => planned.push((
                    &volume.name,
                    admin::VolumeJobRequest {
                        cluster: Some(cluster.clone()),
                        name: volume.name.clone(),
                        backup: Some(backup.id.clone()),
                        ..Default::default()
                    },
                )),
                Err(_) => {
                    note(&format!(
                        "{0} has no backup, so its service keeps waiting. For the volume of a stateful service, see docs/reference/stateful.md first. If its machine will never return, run: quorate volume release {0} --cluster {cluster} --force",
                        volume.name
                    ));
                    failed.push(volume.name.as_str());
                }
            }
        }
        if !instances.is_empty() {
            note(&format!(
                "Instances of the cluster {cluster} that have not connected since the restore, and will be deregistered: {}.",
                instances.len()
            ));
        }
    }
    if !args.yes && (!planned.is_empty() || losses.iter().any(|it| !it.instances.is_empty())) {
        confirm("Are the old machines gone, or is this a drill?")?;
    }
    let mut done = Vec::new();
    for (name, input) in planned {
        match recover(client, args.options.with(input)).await {
            Ok(job) => done.push(job),
            Err(why) => {
                note(&format!("{name} was not recovered: {why}"));
                failed.push(name);
            }
        }
    }
    for loss in &losses {
        for arn in &loss.instances {
            client
                .request(&ecs::DeregisterContainerInstance {
                    cluster: loss.cluster.clone(),
                    container_instance: arn.clone(),
                    force: true,
                })
                .await?;
        }
    }
    report(&done, &failed, output)
}

/// What the named cluster has lost, or else what each cluster has lost.
async fn find_losses(client: &Client, args: &RecoverArgs) -> Result<Vec<Loss>, Failure> {
    let clusters = match &args.cluster {
        Some(one) => vec![one.clone()],
        None => cluster::describe_all(client)
            .await?
            .clusters
            .iter()
            .map(|it| it.cluster_name.clone())
            .collect(),
    };
    let mut losses = Vec::new();
    for cluster in clusters {
        losses.push(loss_of(client, cluster).await?);
    }
    Ok(losses)
}

/// Prints the outcome of `--all`, and fails if a volume was not recovered.
fn report(done: &[VolumeJob], failed: &[&str], output: Format) -> Result<(), Failure> {
    if done.is_empty() && failed.is_empty() {
        note(
            "No volume is on a machine that has stopped reporting. If a service waits for a volume, `quorate status` says why.",
        );
    }
    let count: usize = done.iter().map(|it| it.volumes.len()).sum();
    show_text(
        output,
        &json!({"jobs": done, "failed": failed}),
        &format!("Volumes recovered: {count}.\n"),
    )?;
    if failed.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Failed,
        format!("these volumes were not recovered: {}", failed.join(", ")),
    )
    .next("correct the causes above, and run the command again"))
}

async fn recover(client: &Client, request: admin::VolumeJobRequest) -> Result<VolumeJob, Failure> {
    let job = jobs::start(client, &admin::RecoverVolume(request), false).await?;
    jobs::outcome(&job)?.lines().for_each(note);
    Ok(job)
}
