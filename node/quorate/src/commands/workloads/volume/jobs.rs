//! Starts and watches backups, restores and moves. The leader carries them out, so they go on without this command.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::Request;
use quorate_operations::admin;
use quorate_operations::admin::VolumeJobRequest;
use quorate_operations::admin::{VolumeJob, VolumeList};
use tokio::time::sleep;

use super::Named;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::render::{Format, short, show_text};
use crate::response::Requests;

const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Back up a volume now, together with the other volumes that its tasks mount
    Backup(JobArgs),
    /// Restore a volume and its task's other volumes from a backup, and restart the service. The data is restored into a new copy of each volume, and the old copies are kept
    Restore {
        #[command(flatten)]
        from: FromBackup,
        /// Other volumes to restore from the same backup
        #[arg(value_name = "OTHER")]
        others: Vec<String>,
        /// Instance to restore to [default: the volume's current instance; with --as, any instance]
        #[arg(long)]
        instance: Option<String>,
        /// Restore as a new volume with this name, and leave the original and its service alone
        #[arg(long = "as", value_name = "NEW", conflicts_with = "others")]
        new_name: Option<String>,
        /// Restore only the named volumes, and leave the task's other volumes as they are
        #[arg(long)]
        only: bool,
        #[command(flatten)]
        options: RestoreOptions,
    },
    /// Move a volume and its service to another machine. The task is stopped only while the last changes are copied
    Move {
        #[command(flatten)]
        job: JobArgs,
        /// Id, unique id prefix or ARN of the target instance [default: an instance on which the service fits]
        #[arg(long, value_name = "INSTANCE")]
        to: Option<String>,
        /// Move the volume even if the service also writes to a host directory. That directory is not moved
        #[arg(long)]
        leave_host_data: bool,
    },
    /// Read a backup back, and check every byte
    Verify {
        #[command(flatten)]
        from: FromBackup,
        /// Also read all other backups in the same repository
        #[arg(long)]
        all: bool,
    },
    /// Delete a backup. If the backup contains several volumes, all of them lose that backup. Some deleted data can remain in files that other backups still use
    Forget {
        #[command(flatten)]
        job: JobArgs,
        /// Id of the backup to delete
        #[arg(long, value_name = "ID")]
        backup: String,
    },
    /// Watch a backup, restore or move, or cancel it
    Job {
        /// Id of the job, as `quorate volume backups` shows it
        id: String,
        /// Cancel the job. A `before` command that has already started is not interrupted
        #[arg(long)]
        cancel: bool,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct JobArgs {
    #[command(flatten)]
    pub(super) volume: Named,
    /// Start the job without waiting for it to finish
    #[arg(long)]
    pub(super) detach: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreOptions {
    /// Continue past damaged data, and list the affected files. Their unreadable parts are filled with zeros
    #[arg(long)]
    skip_damaged: bool,
    /// Restore to another machine even if the service also writes to a host directory of its old machine. Backups do not include that directory
    #[arg(long)]
    leave_host_data: bool,
}

impl RestoreOptions {
    pub(super) fn with(&self, request: VolumeJobRequest) -> VolumeJobRequest {
        VolumeJobRequest {
            skip_damaged: self.skip_damaged,
            leave_host_data: self.leave_host_data,
            ..request
        }
    }
}

#[derive(Args, Debug)]
pub(crate) struct FromBackup {
    #[command(flatten)]
    job: JobArgs,
    /// Id of the backup [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
}

pub(super) async fn run(
    client: &Client,
    command: JobCommand,
    output: Format,
) -> Result<(), Failure> {
    let job = match command {
        JobCommand::Backup(job) => {
            start(client, &admin::BackUpVolume(job.volume.job()), job.detach).await?
        }
        JobCommand::Restore {
            from,
            others,
            instance,
            new_name,
            only,
            options,
        } => {
            let volume = &from.job.volume;
            super::backups::refresh(client, &volume.cluster).await;
            let container_instance = target(client, volume, instance).await?;
            let request = VolumeJobRequest {
                backup: from.backup,
                other_names: others,
                new_name,
                only,
                container_instance,
                ..volume.job()
            };
            let restore = admin::RestoreVolume(options.with(request));
            start(client, &restore, from.job.detach).await?
        }
        JobCommand::Move {
            job,
            to,
            leave_host_data,
        } => {
            let request = VolumeJobRequest {
                container_instance: target(client, &job.volume, to).await?,
                leave_host_data,
                ..job.volume.job()
            };
            start(client, &admin::MoveVolume(request), job.detach).await?
        }
        JobCommand::Verify { from, all } => {
            let request = VolumeJobRequest {
                backup: from.backup,
                all_backups: all,
                ..from.job.volume.job()
            };
            start(client, &admin::VerifyVolumeBackup(request), from.job.detach).await?
        }
        JobCommand::Forget { job, backup } => {
            let request = VolumeJobRequest {
                backup: Some(backup),
                ..job.volume.job()
            };
            start(client, &admin::DeleteVolumeBackup(request), job.detach).await?
        }
        JobCommand::Job {
            id,
            cancel,
            cluster,
        } => return watch_or_cancel(client, cluster, id, cancel, output).await,
    };
    show_job(&job, output)
}

async fn watch_or_cancel(
    client: &Client,
    cluster: String,
    id: String,
    cancel: bool,
    output: Format,
) -> Result<(), Failure> {
    let cluster = Some(cluster);
    let id = admin::VolumeJobId {
        cluster: cluster.clone(),
        id,
    };
    if cancel {
        let cancelled = client.request(&admin::CancelVolumeJob(id)).await?;
        let job = wait(client, cluster, cancelled).await?;
        let reason = job.reason.as_deref().unwrap_or_default();
        return show_text(output, &job, &format!("{reason}\n"));
    }
    let job = client.request(&admin::DescribeVolumeJob(id)).await?;
    show_job(&watch(client, cluster, job).await?, output)
}

/// The whole id of the instance that a job's user has named.
pub(super) async fn target(
    client: &Client,
    volume: &Named,
    instance: Option<String>,
) -> Result<Option<String>, Failure> {
    match instance {
        Some(prefix) => IdKind::Instance
            .complete_one(client, &volume.cluster, &prefix)
            .await
            .map(Some),
        None => Ok(None),
    }
}

/// Starts a job. Unless `detach` is set, waits for its end.
pub(super) async fn start<R>(
    client: &Client,
    request: &R,
    detach: bool,
) -> Result<VolumeJob, Failure>
where
    R: Request<Response = VolumeJob> + AsRef<VolumeJobRequest>,
{
    let job = client.request(request).await?;
    if detach {
        return Ok(job);
    }
    watch(client, request.as_ref().cluster.clone(), job).await
}

/// Asks at a terminal, and fails unless the operator agrees.
pub(crate) fn confirm(question: &str) -> Result<(), Failure> {
    let mut answer = String::new();
    if io::stdin().is_terminal() {
        write!(io::stderr(), "{question} [y/N] ")?;
        io::stdin().read_line(&mut answer)?;
    }
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Failed, "nothing was changed").next("to go ahead, add --yes")),
    }
}

pub(crate) fn note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", escape::value(line));
}

pub(super) fn progress(job: &VolumeJob) -> String {
    let read = if job.done_bytes > 0 {
        format!(", {} read", quorate_presentation::bytes(job.done_bytes))
    } else {
        String::new()
    };
    let phase = match job.phase.as_ref().unwrap_or(&job.status).as_str() {
        "LOADING" => "writing the new copy",
        "STOPPING" if job.kind == "RESTORE" => "making sure that no task uses the target volume",
        "STOPPING" => "stopping the tasks",
        "STARTING" => "switching to the new copy",
        "RETURNING" => "switching back to the old copy",
        "PRUNING" => "deleting backup data that is no longer needed",
        other => other,
    };
    let words = format!("{} {}: {phase}", job.kind, job.id);
    words.to_lowercase().replace('_', " ") + &read
}

/// Says how to cancel a job, and waits for its end.
async fn watch(
    client: &Client,
    cluster: Option<String>,
    job: VolumeJob,
) -> Result<VolumeJob, Failure> {
    if job.status == "IN_PROGRESS" {
        note(&format!(
            "Ctrl-C only stops watching. To cancel: quorate volume job {} --cancel",
            job.id
        ));
    }
    wait(client, cluster, job).await
}

async fn wait(
    client: &Client,
    cluster: Option<String>,
    mut job: VolumeJob,
) -> Result<VolumeJob, Failure> {
    let mut last = String::new();
    while job.status == "IN_PROGRESS" {
        if std::mem::replace(&mut last, progress(&job)) != last {
            note(&last);
        }
        sleep(POLL).await;
        match client
            .request(&admin::DescribeVolumeJob(admin::VolumeJobId {
                cluster: cluster.clone(),
                id: job.id.clone(),
            }))
            .await
        {
            Err(error) if error.is_passing() => {}
            other => job = other?,
        }
    }
    Ok(job)
}

/// Describes the job's result, or returns an error if the job failed.
pub(super) fn outcome(job: &VolumeJob) -> Result<String, Failure> {
    let (id, names) = (&job.id, job.volumes.join(", "));
    let [backup, target] =
        [&job.backup, &job.target_instance].map(|it| it.as_deref().unwrap_or_default());
    let outage = job
        .pause_ms
        .map(|ms| ("paused", ms))
        .or(job.stopped_ms.map(|ms| ("stopped", ms)));
    let outage = outage
        .map(|(how, ms)| format!("; tasks were {how} for {:.1} s", ms as f64 / 1000.0))
        .unwrap_or_default();
    Ok(match (job.status.as_str(), job.kind.as_str()) {
        ("FAILED", kind) => {
            return Err(Failure::new(
                Exit::Failed,
                format!(
                    "{} {id} failed: {}{}",
                    kind.to_lowercase(),
                    job.reason.as_deref().unwrap_or_default(),
                    skipped(job)
                ),
            ));
        }
        ("IN_PROGRESS", _) => format!("started; to watch it: quorate volume job {id}"),
        (_, "BACKUP") => format!("backup {id} of {names} is complete{outage}"),
        (_, "MOVE") => format!(
            "moved {names} to {target}{outage}. The old copy stays until `quorate volume delete`"
        ),
        (_, "VERIFY") => format!("backup {backup} of {names} is intact"),
        (_, "DELETE") => format!("deleted backup {backup} of {names}"),
        _ => format!(
            "restored backup {backup} as the current copy of {names}, on {target}{}",
            skipped(job)
        ),
    })
}

/// The lines that name what a restore could not read.
fn skipped(job: &VolumeJob) -> String {
    let paths = String::from_iter(
        job.skipped_paths
            .iter()
            .map(|path| format!("\n  {}", escape::value(path))),
    );
    match job.skipped_count {
        0 => String::new(),
        count if count == job.skipped_paths.len() as u64 => format!(
            "\nThese files have zeros in place of damaged data, or these directories are empty:{paths}"
        ),
        count => {
            format!("\n{count} files and directories lack data. The first of them are:{paths}")
        }
    }
}

pub(super) fn show_job(job: &VolumeJob, output: Format) -> Result<(), Failure> {
    let outcome = outcome(job);
    show_text(
        output,
        job,
        &outcome
            .as_ref()
            .map(|line| format!("{line}\n"))
            .unwrap_or_default(),
    )?;
    outcome.map(drop)
}

/// Moves every volume on these instances to an instance outside the list.
pub(crate) async fn move_all(
    client: &Client,
    cluster: &str,
    instances: &[String],
) -> Result<(), Failure> {
    loop {
        let list: VolumeList = client
            .request(&admin::ListVolumes(admin::VolumeRequest {
                cluster: Some(cluster.to_owned()),
                ..Default::default()
            }))
            .await?;
        let mut all = list.volumes.into_iter().map(|it| it.location);
        let Some(volume) = all.find(|it| {
            instances
                .iter()
                .any(|one| short(one) == short(&it.container_instance_arn))
        }) else {
            return Ok(());
        };
        note(&outcome(
            &start(
                client,
                &admin::MoveVolume(VolumeJobRequest {
                    cluster: Some(cluster.to_owned()),
                    name: volume.name.clone(),
                    excluded_instances: instances.to_vec(),
                    ..Default::default()
                }),
                false,
            )
            .await?,
        )?);
    }
}
