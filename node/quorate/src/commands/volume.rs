//! `quorate volume`: which instance holds each sticky volume, and lifting that tie.

use clap::Subcommand;
use serde_json::{Value, json};

use super::Asking;
use crate::failure::Failure;
use crate::render::{list, short, show, table, text, time};

/// What can be done with sticky volumes.
#[derive(Debug, Subcommand)]
pub(crate) enum VolumeCommand {
    /// List the sticky volumes and the instances that hold them
    Ls {
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
    /// Let the next task start on any instance, with an empty volume if need be. The data is neither moved nor deleted
    Release {
        /// Name of the volume
        name: String,
        /// Name or ARN of the cluster
        #[arg(long, default_value = "default")]
        cluster: String,
    },
}

pub(crate) async fn run(command: VolumeCommand, asking: &Asking) -> Result<(), Failure> {
    let client = asking.access.client()?;
    match command {
        VolumeCommand::Ls { cluster } => {
            let answer = client
                .call_quorate("ListVolumes", json!({ "cluster": cluster }))
                .await?;
            show(asking.output, &answer, volumes_table)
        }
        VolumeCommand::Release { name, cluster } => {
            let answer = client
                .call_quorate("ReleaseVolume", json!({"cluster": cluster, "name": name}))
                .await?;
            let instance = text(&answer, "/containerInstanceArn");
            show(asking.output, &answer, |_| {
                format!("released {name}; its data stays on {}\n", short(&instance))
            })
        }
    }
}

fn volumes_table(answer: &Value) -> String {
    let row = |volume: &Value| {
        let tasks = list(volume, "/taskArns")
            .iter()
            .filter_map(Value::as_str)
            .map(short);
        vec![
            text(volume, "/name"),
            short(&text(volume, "/containerInstanceArn")).to_owned(),
            text(volume, "/hostname"),
            text(volume, "/instanceStatus"),
            text(volume, "/agentConnected"),
            time(&volume["tiedAt"]),
            tasks.collect::<Vec<_>>().join(","),
        ]
    };
    let heads = [
        "VOLUME",
        "INSTANCE",
        "HOST",
        "STATUS",
        "CONNECTED",
        "SINCE",
        "TASKS",
    ];
    table(&heads, list(answer, "/volumes").iter().map(row))
}
