//! Turns the last disk of a cluster that has lost its majority into a new cluster. An inspection that changes nothing comes first.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::ids::NodeId;
use quorate_raft::{
    ConsensusConfig, InspectError, Member, NewClusterError, OfflineStore, inspect, is_quorum,
};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::directory;

/// The timeout for connecting to another member. A running node accepts at once, but a dead machine may never respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of inspecting a stopped node before a recovery.
#[derive(Debug)]
pub struct Inspection {
    /// What this disk holds.
    pub survivor: OfflineStore,
    /// Other members at whose address something answers.
    pub answering: Vec<Member>,
}

/// The result of a successful recovery.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The new cluster.
    pub cluster_id: String,
    /// Where the old files are kept.
    pub kept: PathBuf,
}

/// Why a recovery was refused or failed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The disk cannot be read.
    #[error("could not read the disk of this node")]
    Survey(#[from] InspectError),
    /// A majority of the voters seems to be running.
    #[error(
        "a majority answers: this node, and {answering} more of the {voters} voters. Nothing is lost: start this node again. If a new machine answers at an old address, stop it first, and let it join afterwards"
    )]
    Majority {
        /// How many of the other voters answer.
        answering: usize,
        /// How many voters the cluster has.
        voters: usize,
    },
    /// This node is the cluster's only voter, so it needs no recovery.
    #[error("this node is the only voting member of its cluster: nothing is lost, start it")]
    Alone,
    /// The new files cannot be written.
    #[error("could not write the new cluster's files")]
    Write(#[from] NewClusterError),
    /// The new files cannot be swapped with the old files.
    #[error("could not replace the files in {}", path.display())]
    Exchange {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

/// Reads the stopped node's data in `data_dir`, and probes the other members. No node can start in that directory until the
/// result is dropped.
///
/// # Errors
/// [`RecoverError::Survey`].
pub async fn inspect_node(data_dir: &Path) -> Result<Inspection, RecoverError> {
    let directory = directory::consensus(data_dir);
    let survivor = inspect(ConsensusConfig::new(NodeId(0), Vec::new(), directory)).await?;
    let others = survivor.holds.members.iter();
    let others = others.filter(|member| member.node != survivor.node.node);
    let probes =
        others.map(async |member| is_reachable(&member.peer_address).await.then_some(member));
    let answering = join_all(probes).await.into_iter().flatten();
    Ok(Inspection {
        answering: answering.cloned().collect(),
        survivor,
    })
}

impl Inspection {
    /// Checks that the cluster has really lost its majority. Recovering a live cluster would split it into two clusters.
    ///
    /// # Errors
    /// [`RecoverError::Majority`] or [`RecoverError::Alone`].
    pub fn check(&self) -> Result<(), RecoverError> {
        let answering: Vec<NodeId> = self.answering.iter().map(|member| member.node).collect();
        check_majority_lost(
            &self.survivor.holds.quorums,
            self.survivor.node.node,
            &answering,
        )
    }
}

/// Makes the node the only member of a new cluster. This takes as long as writing its state and reading it back.
///
/// # Errors
/// [`RecoverError`].
pub fn recover(data_dir: &Path, inspection: &Inspection) -> Result<Recovered, RecoverError> {
    inspection.check()?;
    let failed = |source| RecoverError::Exchange {
        path: data_dir.to_owned(),
        source,
    };
    let made = directory::unfinished(data_dir).map_err(failed)?;
    // This disk may lack the last entries. The old cluster has no majority, so the new cluster can keep the old cluster's mode.
    let state = &inspection.survivor.holds.state;
    let commands = quorate_services::lifecycle::restoration::first_commands(
        state,
        state.mode(),
        crate::clock::wall(),
    );
    let cluster_id = inspection
        .survivor
        .force_new_cluster_with(&made, commands)?;
    let kept = directory::exchange(data_dir, &inspection.survivor.cluster_id).map_err(failed)?;
    tracing::warn!(cluster_id, kept = %kept.display(), "this node is now the only member of a new cluster");
    Ok(Recovered { cluster_id, kept })
}

fn check_majority_lost(
    quorums: &[BTreeSet<NodeId>],
    me: NodeId,
    answering: &[NodeId],
) -> Result<(), RecoverError> {
    let voters: BTreeSet<NodeId> = quorums.iter().flatten().copied().collect();
    if voters.iter().eq([&me]) {
        return Err(RecoverError::Alone);
    }
    let is_reachable = |voter: &NodeId| *voter == me || answering.contains(voter);
    if is_quorum(quorums, is_reachable) {
        let there = voters.iter().filter(|voter| is_reachable(voter)).count();
        let answering = there - usize::from(voters.contains(&me));
        return Err(RecoverError::Majority {
            answering,
            voters: voters.len(),
        });
    }
    Ok(())
}

/// Whether anything accepts a connection at a node's address.
pub async fn is_reachable(address: &str) -> bool {
    let connecting = async {
        let found: Vec<SocketAddr> = lookup_host(address).await.ok()?.collect();
        TcpStream::connect(&*found).await.ok()
    };
    matches!(timeout(PROBE_TIMEOUT, connecting).await, Ok(Some(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_voters(voters: &[u64], answering: &[u64]) -> Result<(), RecoverError> {
        changing(&[voters], answering)
    }

    fn changing(quorums: &[&[u64]], answering: &[u64]) -> Result<(), RecoverError> {
        let set = |ids: &&[u64]| ids.iter().copied().map(NodeId).collect();
        let quorums: Vec<BTreeSet<NodeId>> = quorums.iter().map(set).collect();
        let answering: Vec<NodeId> = answering.iter().copied().map(NodeId).collect();
        check_majority_lost(&quorums, NodeId(1), &answering)
    }

    #[test]
    fn a_node_goes_on_alone_only_where_there_is_no_majority() {
        assert!(check_voters(&[1, 2, 3], &[]).is_ok());
        assert!(check_voters(&[1, 2, 3, 4, 5], &[2]).is_ok());
        // A learner does not count towards the majority.
        assert!(check_voters(&[1, 2, 3], &[4]).is_ok());
        assert!(matches!(
            check_voters(&[1, 2, 3], &[3]),
            Err(RecoverError::Majority {
                answering: 1,
                voters: 3
            })
        ));
        assert!(matches!(check_voters(&[1], &[]), Err(RecoverError::Alone)));
        // Node 2 was being removed by force while node 3 was dead. Nodes 1 and 2 are not a majority of both voter sets.
        assert!(changing(&[&[1, 2, 3], &[1, 3]], &[2]).is_ok());
        assert!(changing(&[&[1, 2, 3], &[1, 3]], &[3]).is_err());
        // This node does not count if it was only a learner.
        assert!(check_voters(&[2, 3], &[2]).is_ok());
    }
}
