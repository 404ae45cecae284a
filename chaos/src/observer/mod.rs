//! Read-only background tasks that observe a cluster during a run. They record node statuses, leader changes, member starts and
//! exits, and container events in the history.

mod hosts;
mod incarnations;
mod logs;
mod nodes;

use std::path::PathBuf;

use quorate_core::ids::NodeId;
use quorate_judge::history::Recorder;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, ClusterError, Role};

use hosts::Host;
use logs::Log;

/// A handle to the running observer tasks.
pub struct Observers {
    stop: watch::Sender<bool>,
    tasks: JoinSet<()>,
}

/// Starts the tasks that observe `cluster` and write to `recorder`.
///
/// # Errors
/// If an API client cannot be created for a node's address.
pub fn start(cluster: &Cluster, recorder: &Recorder) -> Result<Observers, ClusterError> {
    let (stop, stopped) = watch::channel(false);
    let (mut logs, mut hosts) = (Vec::new(), Vec::new());
    for member in cluster.members() {
        let number = member.name[1..].parse::<u32>().unwrap_or_default();
        match member.role {
            Role::Node => logs.push(Log::new(NodeId(number.into()), member.log().to_owned())),
            Role::Agent => {
                let home: PathBuf = member.data_dir(cluster.directory());
                hosts.push(Host::new(number, home));
            }
        }
    }
    let mut tasks = JoinSet::new();
    tasks.spawn(nodes::ask(cluster, recorder.clone(), stopped.clone())?);
    tasks.spawn(logs::follow(logs, recorder.clone(), stopped.clone()));
    let directory = cluster.directory().to_owned();
    tasks.spawn(incarnations::watch_all(
        directory,
        recorder.clone(),
        stopped.clone(),
    ));
    tasks.spawn(hosts::watch_all(hosts, recorder.clone(), stopped));
    Ok(Observers { stop, tasks })
}

impl Observers {
    /// Stops the observers and waits for their final poll.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        }
    }
}
