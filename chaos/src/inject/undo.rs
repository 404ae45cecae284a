//! The steps that undo faults. Each step is idempotent and self-contained, so any process can execute it from the journal.

use std::fs;
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{limits, network, tasks};
use crate::cluster::{Cluster, ClusterError, end_mentioning, failed_to};

/// One step in undoing a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Undo {
    /// Starts a member if it is down.
    Start {
        /// The member's name.
        member: String,
    },
    /// Restarts a member. A node exits after a disk error, but it may not have exited yet.
    Restart {
        /// The member's name.
        member: String,
    },
    /// Resumes a member if it is paused.
    Resume {
        /// The member's name.
        member: String,
    },
    /// Mounts a member's disk and starts the member.
    RestorePower {
        /// The member's name.
        member: String,
    },
    /// Removes a fault's iptables rules from a member's machine.
    Unfilter {
        /// The member's name.
        member: String,
        /// The prefix of the fault's iptables chains.
        chain: String,
    },
    /// Removes traffic shaping from a member's machine.
    Unshape {
        /// The member's name.
        member: String,
    },
    /// Resets a member's wall clock offset to zero.
    SetClock {
        /// The member's name.
        member: String,
    },
    /// Removes a file from a member's disk.
    Remove {
        /// The member's name.
        member: String,
        /// The file's path in the member's mount namespace.
        path: PathBuf,
    },
    /// Kills the helper processes that have a file among their arguments, and removes the file.
    End {
        /// The helper's output file.
        #[serde(rename = "toldOf")]
        helper_file: PathBuf,
    },
    /// Lifts a cgroup's limits and removes the cgroup.
    Free {
        /// The cgroup.
        group: limits::Group,
    },
    /// Sets drained instances back to ACTIVE.
    Activate {
        /// The names of the instances' agents.
        agents: Vec<String>,
    },
}

impl Undo {
    /// Executes the step.
    ///
    /// # Errors
    /// See [`ClusterError`]. A failed step must be retried.
    pub fn carry_out(&self, cluster: &mut Cluster) -> Result<(), ClusterError> {
        match self {
            Self::Start { member } if cluster.member(member)?.is_alive() => Ok(()),
            Self::Start { member } => cluster.start(member),
            Self::Restart { member } => cluster.restart(member),
            Self::Resume { member } if cluster.member(member)?.condition() == "paused" => {
                cluster.resume(member)
            }
            Self::Resume { .. } => Ok(()),
            Self::RestorePower { member } => cluster.restore_power(member),
            Self::Unfilter { member, chain } => network::unfilter(cluster.machine(member)?, chain)
                .map_err(failed_to(format!("remove the iptables rules on {member}"))),
            Self::Unshape { member } => network::unshape(cluster.machine(member)?)
                .map_err(failed_to(format!("remove the traffic shaping on {member}"))),
            Self::SetClock { member } => {
                let clock = cluster.machine(member)?.clock.clone();
                clock
                    .map_or(Ok(()), |clock| fs::write(clock, "+0"))
                    .map_err(failed_to(format!("set the clock of {member}")))
            }
            Self::Remove { member, path } => {
                match fs::remove_file(cluster.machine(member)?.path(path)) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        Err(failed_to(format!("remove {} of {member}", path.display()))(
                            error,
                        ))
                    }
                    _ => Ok(()),
                }
            }
            Self::End { helper_file } => {
                end_mentioning(helper_file);
                // The file has already been read. A long run would accumulate thousands of these files, but a single leftover is harmless.
                let _ = fs::remove_file(helper_file);
                Ok(())
            }
            Self::Free { group } => {
                group.free();
                Ok(())
            }
            Self::Activate { agents } => tasks::set_state(cluster, agents, "ACTIVE").map(drop),
        }
    }

    /// Whether the step is needed even if the cluster is about to be removed.
    #[must_use]
    pub fn outlives_the_cluster(&self) -> bool {
        matches!(self, Self::End { .. } | Self::Free { .. })
    }
}
