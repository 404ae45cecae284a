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

/// A node that is there takes a connection at once; a machine that is not may never say so.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What there is to be saved, and who else is there.
#[derive(Debug)]
pub struct Outlook {
    /// What this disk holds.
    pub survivor: OfflineStore,
    /// Other members at whose address something answers.
    pub answering: Vec<Member>,
}

/// What came of it.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The new cluster.
    pub cluster_id: String,
    /// Where the old files are kept.
    pub kept: PathBuf,
}

/// Why a node does not go on alone. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The disk cannot be read.
    #[error("read the disk of this node")]
    Survey(#[from] InspectError),
    /// A majority may well be there.
    #[error(
        "a majority answers: this node, and {answering} more of the {voters} voters. Nothing is lost: start this node again. If a new machine answers at an old address, stop it first, and let it join afterwards"
    )]
    Majority {
        /// How many of the others.
        answering: usize,
        /// How many vote.
        voters: usize,
    },
    /// It is a cluster of one.
    #[error("this node is the only voting member of its cluster: nothing is lost, start it")]
    Alone,
    /// The new files cannot be written.
    #[error("write the new cluster")]
    Write(#[from] NewClusterError),
    /// They cannot be put in place.
    #[error("exchange the files in {}", path.display())]
    Exchange {
        /// The data directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
}

/// Looks at what the node of `data_dir` left, and who of the others answers. No node can start there as long as the answer lives.
///
/// # Errors
/// [`RecoverError::Survey`].
pub async fn look(data_dir: &Path) -> Result<Outlook, RecoverError> {
    let directory = directory::consensus(data_dir);
    let survivor = inspect(ConsensusConfig::new(NodeId(0), Vec::new(), directory)).await?;
    let others = survivor.holds.members.iter();
    let others = others.filter(|member| member.node != survivor.node.node);
    let knocked = others.map(async |member| is_there(&member.peer_address).await.then_some(member));
    let answering = join_all(knocked).await.into_iter().flatten();
    Ok(Outlook {
        answering: answering.cloned().collect(),
        survivor,
    })
}

impl Outlook {
    /// Why the node must not go on alone, if there is a reason: two clusters would be made of one that lives.
    ///
    /// # Errors
    /// That reason.
    pub fn check(&self) -> Result<(), RecoverError> {
        let answering: Vec<NodeId> = self.answering.iter().map(|member| member.node).collect();
        judge(
            &self.survivor.holds.quorums,
            self.survivor.node.node,
            &answering,
        )
    }
}

/// Lets the node go on alone. Takes as long as writing its state and reading it back.
///
/// # Errors
/// [`RecoverError`].
pub fn recover(data_dir: &Path, outlook: &Outlook) -> Result<Recovered, RecoverError> {
    outlook.check()?;
    let failed = |source| RecoverError::Exchange {
        path: data_dir.to_owned(),
        source,
    };
    let made = directory::unfinished(data_dir).map_err(failed)?;
    // This disk may lack the last entries. The old cluster has no majority, so the new cluster may act as far as the old one could.
    let state = &outlook.survivor.holds.state;
    let commands =
        quorate_api::restoration::first_commands(state, state.mode(), crate::clock::wall());
    let cluster_id = outlook.survivor.force_new_cluster_with(&made, commands)?;
    let kept = directory::exchange(data_dir, &outlook.survivor.cluster_id).map_err(failed)?;
    tracing::warn!(cluster_id, kept = %kept.display(), "this node is now the only member of a new cluster");
    Ok(Recovered { cluster_id, kept })
}

fn judge(
    quorums: &[BTreeSet<NodeId>],
    me: NodeId,
    answering: &[NodeId],
) -> Result<(), RecoverError> {
    let voters: BTreeSet<NodeId> = quorums.iter().flatten().copied().collect();
    if voters.iter().eq([&me]) {
        return Err(RecoverError::Alone);
    }
    let is_there = |voter: &NodeId| *voter == me || answering.contains(voter);
    if is_quorum(quorums, is_there) {
        let there = voters.iter().filter(|voter| is_there(voter)).count();
        let answering = there - usize::from(voters.contains(&me));
        return Err(RecoverError::Majority {
            answering,
            voters: voters.len(),
        });
    }
    Ok(())
}

/// Whether anything accepts a connection at a node's address.
pub async fn is_there(address: &str) -> bool {
    let knocking = async {
        let found: Vec<SocketAddr> = lookup_host(address).await.ok()?.collect();
        TcpStream::connect(&*found).await.ok()
    };
    matches!(timeout(PROBE_TIMEOUT, knocking).await, Ok(Some(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(voters: &[u64], answering: &[u64]) -> Result<(), RecoverError> {
        changing(&[voters], answering)
    }

    fn changing(quorums: &[&[u64]], answering: &[u64]) -> Result<(), RecoverError> {
        let set = |ids: &&[u64]| ids.iter().copied().map(NodeId).collect();
        let quorums: Vec<BTreeSet<NodeId>> = quorums.iter().map(set).collect();
        let answering: Vec<NodeId> = answering.iter().copied().map(NodeId).collect();
        judge(&quorums, NodeId(1), &answering)
    }

    #[test]
    fn a_node_goes_on_alone_only_where_there_is_no_majority() {
        assert!(judged(&[1, 2, 3], &[]).is_ok());
        assert!(judged(&[1, 2, 3, 4, 5], &[2]).is_ok());
        // A learner that answers is no vote.
        assert!(judged(&[1, 2, 3], &[4]).is_ok());
        assert!(matches!(
            judged(&[1, 2, 3], &[3]),
            Err(RecoverError::Majority {
                answering: 1,
                voters: 3
            })
        ));
        assert!(matches!(judged(&[1], &[]), Err(RecoverError::Alone)));
        // Node 2 was to be removed by force while 3 was dead: the two that are left have no majority of them both.
        assert!(changing(&[&[1, 2, 3], &[1, 3]], &[2]).is_ok());
        assert!(changing(&[&[1, 2, 3], &[1, 3]], &[3]).is_err());
        // Nor is this node, where it only learned.
        assert!(judged(&[2, 3], &[2]).is_ok());
    }
}
