//! Provides the cluster for a run, by opening an existing cluster or starting a temporary one.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::{Cluster, ClusterError, ClusterOptions, Lifetime, Machines};
use crate::experiment::ACTIONS;
use crate::plan::{Plan, Roster};

/// The size of each node's disk. It holds what an experiment writes, and is small enough to create and fill quickly.
const DISK_MIB: u64 = 256;

/// Why a plan cannot be run on a cluster.
#[derive(Debug, thiserror::Error)]
pub enum TestbedError {
    /// The cluster lacks a feature that the faults require.
    #[error("{0}")]
    Unfit(String),
    /// The cluster could not be started or opened.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// The cluster that a plan runs on.
#[derive(Debug)]
pub struct Testbed {
    /// The cluster.
    pub cluster: Cluster,
    /// Whether the cluster was started for this run and should be removed afterwards.
    pub is_own: bool,
}

impl Testbed {
    /// The members of the cluster in `directory`, or `None` if there is no cluster.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub fn roster(directory: &Path) -> Result<Option<Roster>, ClusterError> {
        match Cluster::open(directory) {
            Ok(cluster) => Ok(Some(Roster::of(&cluster))),
            Err(ClusterError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Opens the cluster in `directory`, or starts a cluster with the size and features that the plan needs.
    ///
    /// # Errors
    /// See [`TestbedError`]. A cluster that fails to start is cleaned up.
    pub fn prepare(plan: &Plan, directory: &Path, binary: PathBuf) -> Result<Self, TestbedError> {
        match Cluster::open(directory) {
            Err(ClusterError::Missing { .. }) => Self::start(plan, directory, binary),
            opened => {
                let cluster = opened?;
                fit(plan, &cluster)?;
                Ok(Self {
                    cluster,
                    is_own: false,
                })
            }
        }
    }

    fn start(plan: &Plan, directory: &Path, binary: PathBuf) -> Result<Self, TestbedError> {
        let (needs, size) = (plan.needs(), plan.frame.cluster);
        let is_root = rustix::process::geteuid().is_root();
        if needs.machines && !is_root {
            return Err(TestbedError::Unfit(format!(
                "these faults need root to create a separate machine for each member; run the command with sudo. These actions work without root: {}. See also `quorate-chaos doctor`",
                without_machines().join(", ")
            )));
        }
        let mut options = ClusterOptions::new(binary, directory.to_owned());
        options.nodes = usize::from(size.nodes);
        options.agents = usize::from(size.agents);
        options.lost_after = Duration::from_secs(size.lost_after_s);
        options.lifetime = Lifetime::Detached;
        options.machines = is_root.then(|| Machines {
            zones: usize::from(size.zones),
            disk_mib: needs.disks.then_some(DISK_MIB),
            clocks: needs.clocks,
        });
        Ok(Self {
            cluster: Cluster::launch(&options)?,
            is_own: true,
        })
    }
}

/// The ids of the actions that work on a cluster that uses the loopback interface.
fn without_machines() -> Vec<&'static str> {
    let all = ACTIONS.iter().filter(|action| !action.needs_machines());
    all.map(|action| action.id).collect()
}

/// Checks that an existing cluster has the features that the plan's faults require.
fn fit(plan: &Plan, cluster: &Cluster) -> Result<(), TestbedError> {
    let needs = plan.needs();
    let node = cluster
        .machines()
        .iter()
        .find(|machine| machine.name.starts_with('n'));
    let lacks = [
        (
            needs.machines && node.is_none(),
            "machines of their own",
            "as root",
        ),
        (
            needs.disks && node.is_none_or(|machine| machine.disk.is_none()),
            "disks of their own",
            "with --disks",
        ),
        (
            needs.clocks && node.is_none_or(|machine| machine.clock.is_none()),
            "clocks of their own",
            "with --clocks",
        ),
    ];
    match lacks.iter().find(|(lacks, ..)| *lacks) {
        None => Ok(()),
        Some((_, what, how)) => {
            let at = cluster.directory().display();
            Err(TestbedError::Unfit(format!(
                "the members of the cluster in {at} have no {what}; start the cluster {how}, or remove it with `quorate-chaos cluster down` so that the experiment starts its own"
            )))
        }
    }
}

/// Copies the members' logs to `out/logs`.
///
/// # Errors
/// If a log cannot be copied.
pub(crate) fn keep_logs(cluster: &Cluster, out: &Path) -> std::io::Result<()> {
    let logs = out.join("logs");
    fs::create_dir_all(&logs)?;
    for member in cluster.members() {
        fs::copy(member.log(), logs.join(format!("{}.log", member.name)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_that_work_without_root_are_listed() {
        let all = without_machines();
        for remains in [
            "cp:node-kill",
            "cp:leader-transfer",
            "cp:disk-errors",
            "agent:machine-kill",
            "aws:ecs:stop-task",
        ] {
            assert!(all.contains(&remains), "{remains}: {all:?}");
        }
        for needs_root in ["cp:link", "cp:cpu", "aws:ecs:drain-container-instances"] {
            assert!(!all.contains(&needs_root), "{needs_root}: {all:?}");
        }
    }
}
