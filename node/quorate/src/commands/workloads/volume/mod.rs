//! `quorate volume`: the copies of sticky volumes, and which of them tasks use.

pub(crate) mod backups;
pub(crate) mod jobs;
mod recover;

use clap::{Args, Subcommand};
use quorate_client::Client;
use quorate_operations::admin;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::id_prefix::IdKind;
use crate::render::{row, short, show, table, time, yes_or_no};
use crate::response::Requests;

/// The subcommands for sticky volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List every copy of every sticky volume, with its machine, size and last use
    Ls {
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Let the next task start on any instance, with an empty volume. The data is neither moved nor deleted
    Release {
        /// Name of the volume
        name: String,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
        #[command(flatten)]
        force: Force,
    },
    /// Switch a volume to one of its other copies. The next task starts on that copy's instance, with that copy's data
    Use {
        #[command(flatten)]
        copy: CopyArgs,
        #[command(flatten)]
        force: Force,
    },
    /// Delete an old copy of a volume from a machine. The current copy, which tasks use, cannot be deleted
    Delete(CopyArgs),
    /// Restore a volume on another machine after its machine is lost. Data written since the backup is lost
    Recover(recover::RecoverArgs),
    #[command(flatten)]
    Job(jobs::JobCommand),
    #[command(flatten)]
    Backups(backups::BackupCommand),
}

#[derive(Args, Debug)]
pub(crate) struct Force {
    /// Proceed even if a task may still be using the current copy on an unreachable machine. Both copies then receive writes
    /// until that machine's agent reconnects
    #[arg(long)]
    force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// Name of the volume
    name: String,
    /// Id, unique id prefix or ARN of the instance that has the copy
    #[arg(long)]
    instance: String,
    /// Generation number of the copy, as `quorate volume ls` shows it. Needed if the instance has several copies
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    /// Name of the volume
    name: String,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
}

impl Named {
    /// A request for a job on this volume.
    fn job(&self) -> admin::VolumeJobRequest {
        admin::VolumeJobRequest {
            cluster: Some(self.cluster.clone()),
            name: self.name.clone(),
            ..Default::default()
        }
    }

    fn backups(&self) -> admin::DescribeVolumeBackups {
        admin::DescribeVolumeBackups {
            cluster: Some(self.cluster.clone()),
            name: Some(self.name.clone()),
        }
    }
}

impl CopyArgs {
    async fn to_request(
        &self,
        client: &Client,
        force: bool,
    ) -> Result<admin::VolumeRequest, Failure> {
        let instance = IdKind::Instance
            .complete_one(client, &self.cluster, &self.instance)
            .await?;
        Ok(admin::VolumeRequest {
            cluster: Some(self.cluster.clone()),
            name: self.name.clone(),
            container_instance: instance,
            generation: self.generation,
            force,
        })
    }
}

pub(crate) async fn run(command: VolumeCommand, client_args: &ClientArgs) -> Result<(), Failure> {
    let client = client_args.access.client()?;
    let instance = |answer: &admin::VolumeHolder| {
        short(answer.container_instance_arn.as_deref().unwrap_or_default()).to_owned()
    };
    match command {
        VolumeCommand::Recover(args) => {
            Box::pin(recover::run(&client, args, client_args.output)).await
        }
        VolumeCommand::Job(command) => {
            Box::pin(jobs::run(&client, command, client_args.output)).await
        }
        VolumeCommand::Backups(command) => {
            Box::pin(backups::run(&client, command, client_args.output)).await
        }
        VolumeCommand::Ls { cluster } => {
            let answer = client
                .request_json(&admin::ListVolumes(admin::VolumeRequest {
                    cluster: Some(cluster.clone()),
                    ..Default::default()
                }))
                .await?;
            show(client_args.output, &answer, copies_table)
        }
        VolumeCommand::Release {
            name,
            cluster,
            force: Force { force },
        } => {
            let input = admin::ReleaseVolume(admin::VolumeRequest {
                cluster: Some(cluster.clone()),
                name: name.clone(),
                force,
                ..Default::default()
            });
            let answer = client.request_json(&input).await?;
            show(client_args.output, &answer, |answer| {
                format!(
                    "released {name}; the next task starts with an empty volume, and the old data stays on {}\n{}",
                    instance(answer),
                    consequence(force)
                )
            })
        }
        VolumeCommand::Use {
            copy,
            force: Force { force },
        } => {
            let request = admin::UseVolumeCopy(copy.to_request(&client, force).await?);
            let answer = client.request_json(&request).await?;
            show(client_args.output, &answer, |answer| {
                format!(
                    "the next task of {} starts with the copy on {}\n{}",
                    copy.name,
                    instance(answer),
                    consequence(force)
                )
            })
        }
        VolumeCommand::Delete(copy) => {
            let request = admin::DeleteVolumeCopy(copy.to_request(&client, false).await?);
            let answer = client.request_json(&request).await?;
            show(client_args.output, &answer, |answer| {
                deletion_report(answer, &copy.name, &instance(answer))
            })
        }
    }
}

fn deletion_report(answer: &admin::VolumeHolder, name: &str, instance: &str) -> String {
    match (
        answer.instance_status.as_deref(),
        answer.agent_connected == Some(true),
    ) {
        (Some("INACTIVE"), _) => format!(
            "{instance} is deregistered, so only the record of its copy of {name} was removed\n"
        ),
        (_, true) => format!("{instance} is deleting its copy of {name}\n"),
        (_, false) => format!("{instance} will delete its copy of {name} when its agent is back\n"),
    }
}

fn consequence(force: bool) -> &'static str {
    match force {
        true => {
            "warning: a task that still runs with the old copy is stopped only when its agent is back. What it writes until then stays in the old copy\n"
        }
        false => "",
    }
}

/// Renders a row for each copy.
fn copies_table(answer: &admin::VolumeList) -> String {
    let row = |copy: &admin::VolumeCopy| {
        let at = &copy.location;
        let volumes = answer
            .volumes
            .iter()
            .filter(|admin::Volume { location, .. }| {
                location.name == at.name
                    && location.container_instance_arn == at.container_instance_arn
                    && location.generation == at.generation
            });
        let tasks: Vec<&str> = volumes
            .flat_map(|one| &one.task_arns)
            .map(|arn| short(arn))
            .collect();
        row![
            at.name,
            at.generation,
            match (copy.status.as_str(), copy.superseded, copy.newer) {
                ("CURRENT", true, _) => "SUPERSEDED",
                ("OLD", false, true) => "NEWER",
                (status, ..) => status,
            },
            short(&at.container_instance_arn),
            at.hostname,
            at.instance_status,
            yes_or_no(at.agent_connected),
            copy.docker_volume,
            copy.size_bytes.map(quorate_presentation::bytes),
            time(copy.last_used_at),
            tasks.join(",")
        ]
    };
    let heads = [
        "VOLUME",
        "GENERATION",
        "COPY",
        "INSTANCE",
        "HOST",
        "STATUS",
        "CONNECTED",
        "DOCKER VOLUME",
        "SIZE",
        "LAST USED",
        "TASKS",
    ];
    table(&heads, answer.copies.iter().map(row))
}
