//! Starts and watches backups, restores and moves. The leader carries them out, so they go on without this command.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_responses::admin::{VolumeBackupList, VolumeJob, VolumeList};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Named, size};
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::id_prefix::Kind;
use crate::render::{Format, short, show_text, time};
use crate::response::Typed as _;

const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Back up a volume now, with those that its tasks also mount
    Backup(JobArgs),
    /// Restore a backup as a new generation, and restart the service with it. The old copy stays
    Restore {
        #[command(flatten)]
        from: FromBackup,
        /// Further volumes of the same backup
        #[arg(value_name = "OTHER")]
        others: Vec<String>,
        /// Where to put it [default: where the volume is; with --as, any instance]
        #[arg(long)]
        instance: Option<String>,
        /// Restore as a new volume with this name, and leave the original and its service alone
        #[arg(long = "as", value_name = "NEW", conflicts_with = "others")]
        new_name: Option<String>,
    },
    /// Give up the volume's machine, and restore a backup on another. Later writes are lost
    Recover {
        #[command(flatten)]
        from: FromBackup,
        /// Where to put it [default: an instance on which its service fits]
        #[arg(long)]
        instance: Option<String>,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Move a volume and its service to another machine. The task stops only for the last changes
    Move {
        #[command(flatten)]
        job: JobArgs,
        /// Id, unique id prefix or ARN [default: an instance on which its service fits]
        #[arg(long, value_name = "INSTANCE")]
        to: Option<String>,
    },
    /// Read a backup back, and check every byte
    Verify(FromBackup),
    /// Delete a backup. Its unused data is removed too, though some can stay
    Forget {
        #[command(flatten)]
        job: JobArgs,
        /// Its id
        #[arg(long, value_name = "ID")]
        backup: String,
    },
    /// Watch a backup, restore or move, or cancel it
    Job {
        /// As `quorate volume backups` shows it
        id: String,
        /// Cancel it. A `before` command that has begun runs to its end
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
    volume: Named,
    /// Do not wait
    #[arg(long)]
    detach: bool,
}

#[derive(Args, Debug)]
pub(crate) struct FromBackup {
    #[command(flatten)]
    job: JobArgs,
    /// Its id [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
}

pub(super) async fn run(
    client: &Client,
    command: JobCommand,
    output: Format,
) -> Result<(), Failure> {
    let (operation, mut input, instance, JobArgs { volume, detach }) = match command {
        JobCommand::Backup(job) => ("BackUpVolume", json!({}), None, job),
        JobCommand::Restore {
            from,
            others,
            instance,
            new_name,
        } => (
            "RestoreVolume",
            json!({"backup": from.backup, "otherNames": others, "newName": new_name}),
            instance,
            from.job,
        ),
        JobCommand::Recover {
            from,
            instance,
            yes,
        } => (
            "RecoverVolume",
            json!({"backup": confirmed_backup(client, &from, yes).await?}),
            instance,
            from.job,
        ),
        JobCommand::Move { job, to } => ("MoveVolume", json!({}), to, job),
        JobCommand::Verify(from) => (
            "VerifyVolumeBackup",
            json!({"backup": from.backup}),
            None,
            from.job,
        ),
        JobCommand::Forget { job, backup } => {
            ("DeleteVolumeBackup", json!({"backup": backup}), None, job)
        }
        JobCommand::Job {
            id,
            cancel,
            cluster,
        } => {
            let job = watch(
                client,
                if cancel {
                    "CancelVolumeJob"
                } else {
                    "DescribeVolumeJob"
                },
                json!({"cluster": cluster, "id": id}),
            )
            .await?;
            return if cancel {
                show_text(
                    output,
                    &job,
                    &format!("{}\n", job.reason.as_deref().unwrap_or_default()),
                )
            } else {
                show_job(&job, output)
            };
        }
    };
    if let Some(instance) = instance {
        input["containerInstance"] = Kind::Instance
            .complete_one(client, &volume.cluster, &instance)
            .await?
            .into();
    }
    let job = match detach {
        true => client
            .call_quorate(operation, volume.with(input))
            .await?
            .typed()?,
        false => watch(client, operation, volume.with(input)).await?,
    };
    show_job(&job, output)
}

/// Says what would be lost, and returns the backup's id if the operator agrees.
async fn confirmed_backup(
    client: &Client,
    from: &FromBackup,
    is_confirmed: bool,
) -> Result<String, Failure> {
    let name = &from.job.volume.name;
    let mut list: VolumeBackupList = client
        .call_quorate("DescribeVolumeBackups", from.job.volume.with(json!({})))
        .await?
        .typed()?;
    let volume = list.volumes.pop().unwrap_or_default();
    let backup = volume.backups.iter().find(|it| {
        it.id
            .starts_with(from.backup.as_deref().unwrap_or_default())
    });
    let backup = backup.ok_or_else(|| {
        Failure::new(Exit::Failed, format!("there is no such backup of {name}"))
            .next(format!("quorate volume backups {name}"))
    })?;
    let names = [volume.name.clone()]
        .into_iter()
        .chain(volume.companions)
        .collect::<Vec<_>>()
        .join(", ");
    note(&format!(
        "Backup {} of {names} is from {}, and {} old. What was written since then will be lost.",
        backup.id,
        time(backup.started_at),
        backup.age
    ));
    note(&format!(
        "Switch off {} first: if it still runs, its task takes writes until its agent is back.",
        volume.hostname.as_deref().unwrap_or("the old machine")
    ));
    let mut answer = String::new();
    if !is_confirmed && io::stdin().is_terminal() {
        write!(io::stderr(), "Recover from this backup? [y/N] ")?;
        io::stdin().read_line(&mut answer)?;
    }
    if !is_confirmed && !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Err(
            Failure::new(Exit::Failed, "nothing was changed").next("to go ahead, add --yes")
        );
    }
    Ok(from.backup.clone().unwrap_or_else(|| backup.id.clone()))
}

fn note(line: &str) {
    let _ = writeln!(io::stderr(), "{}", escape::value(line));
}

pub(super) fn progress(job: &VolumeJob) -> String {
    let read = if job.done_bytes > 0 {
        format!(", {} read", size(job.done_bytes))
    } else {
        String::new()
    };
    let words = format!(
        "{} {}: {}",
        job.kind,
        job.id,
        job.phase.as_ref().unwrap_or(&job.status)
    );
    words.to_lowercase().replace('_', " ") + &read
}

/// Calls an operation that returns a job, and waits for its end.
async fn watch(client: &Client, operation: &str, input: Value) -> Result<VolumeJob, Failure> {
    let (cluster, mut last) = (input["cluster"].clone(), String::new());
    let mut job: VolumeJob = client.call_quorate(operation, input).await?.typed()?;
    if job.status == "IN_PROGRESS" && operation != "CancelVolumeJob" {
        note(&format!(
            "Ctrl-C only stops watching. To cancel: quorate volume job {} --cancel",
            job.id
        ));
    }
    while job.status == "IN_PROGRESS" {
        if std::mem::replace(&mut last, progress(&job)) != last {
            note(&last);
        }
        sleep(POLL).await;
        match client
            .call_quorate(
                "DescribeVolumeJob",
                json!({"cluster": cluster, "id": job.id}),
            )
            .await
        {
            Err(error) if error.is_passing() => {}
            other => job = other?.typed()?,
        }
    }
    Ok(job)
}

/// What the job has done.
fn outcome(job: &VolumeJob) -> Result<String, Failure> {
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
                    "{} {id} failed: {}",
                    kind.to_lowercase(),
                    job.reason.as_deref().unwrap_or_default()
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
        _ => format!("restored backup {backup} as the current copy of {names}, on {target}"),
    })
}

fn show_job(job: &VolumeJob, output: Format) -> Result<(), Failure> {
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

/// Moves every volume off these instances, and onto none of them.
pub(crate) async fn move_all(
    client: &Client,
    cluster: &str,
    instances: &[String],
) -> Result<(), Failure> {
    loop {
        let list: VolumeList = client
            .call_quorate("ListVolumes", json!({"cluster": cluster}))
            .await?
            .typed()?;
        let mut all = list.volumes.into_iter().map(|it| it.location);
        let Some(volume) = all.find(|it| {
            instances
                .iter()
                .any(|one| short(one) == short(&it.container_instance_arn))
        }) else {
            return Ok(());
        };
        note(&outcome(
            &watch(
                client,
                "MoveVolume",
                json!({"cluster": cluster, "name": volume.name, "excludedInstances": instances}),
            )
            .await?,
        )?);
    }
}
