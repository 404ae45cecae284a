//! What nodes remember of each other's disks. About every second, if it has changed, each node sends the others its last vote and how much of the
//! committed log it holds. They store it beside their own log. A node that restarts on an older copy of its data directory, which is consistent in
//! itself, is therefore detected by the first peer that it contacts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use quorate_core::ids::NodeId;
use quorate_proto::peer;

use super::Member;
use crate::config::TICK;
use crate::convert::from_log_id;
use crate::storage::guard::Loss;
use crate::storage::log_store::LogStore;
use crate::transport::Calls;
use crate::types::LogId;

/// The catalogue's entry for what is remembered.
const CATALOGUED: &str = "witnessed";

/// A disk's watermarks: its vote and the end of its committed log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Watermarks {
    /// The last vote.
    pub(crate) vote: Option<peer::Vote>,
    /// The end of the log.
    pub(crate) end: Option<peer::LogId>,
}

impl Watermarks {
    /// What `log`, just opened, holds.
    pub(crate) fn on(log: &LogStore) -> Self {
        Self {
            vote: log.promised().vote,
            end: log.end().map(from_log_id),
        }
    }

    /// With a snapshot beside the log: for a moment after it came it reaches further.
    pub(crate) fn with_snapshot(mut self, last: Option<LogId>) -> Self {
        let reach = |id: Option<peer::LogId>| id.map(|id| id.index);
        let last = last.map(from_log_id);
        if reach(last) > reach(self.end) {
            self.end = last;
        }
        self
    }

    /// What this disk lacks, if it once held `witnessed`.
    pub(crate) fn falls_short_of(&self, witnessed: &peer::Promised) -> Option<Loss> {
        let age = |vote: peer::Vote| (vote.term, vote.committed);
        if let Some(promised) = witnessed.vote
            && self.vote.is_none_or(|found| age(found) < age(promised))
        {
            return Some(Loss::Vote {
                promised: promised.term,
                found: self.vote.map_or(0, |vote| vote.term),
            });
        }
        let held = witnessed.held?;
        let is_there = self.end.is_some_and(|end| end.index >= held.index);
        (!is_there).then(|| Loss::Tail {
            promised: held.index,
            found: self.end.map(|end| end.index),
        })
    }
}

/// What this node remembers of the others. Clones are the same memory.
#[derive(Clone)]
pub(crate) struct PeerWatermarks {
    log: LogStore,
    known: Arc<Mutex<Known>>,
}

struct Known {
    nodes: BTreeMap<u64, peer::Promised>,
    /// Whether there is more than what is on disk.
    is_new: bool,
}

impl PeerWatermarks {
    /// Loads the watermarks that `log` stores. An unreadable one is dropped: other nodes have it too, and this node soon receives it again.
    pub(crate) fn open(log: LogStore) -> Self {
        let bytes = log.catalogue_get(CATALOGUED).unwrap_or_default();
        let nodes = peer::Witnessed::decode(bytes).unwrap_or_default().nodes;
        let known = Known {
            nodes,
            is_new: false,
        };
        Self {
            log,
            known: Arc::new(Mutex::new(known)),
        }
    }

    /// The watermarks of `node`.
    pub(crate) fn of(&self, node: NodeId) -> Option<peer::Promised> {
        self.known.lock().nodes.get(&node.0).cloned()
    }

    /// Up to where each node was last known to hold the committed log.
    pub(crate) fn held(&self) -> BTreeMap<NodeId, u64> {
        let known = self.known.lock();
        let held = known.nodes.iter().filter_map(|(node, promised)| {
            let held = promised.held?;
            Some((NodeId(*node), held.index))
        });
        held.collect()
    }

    /// What of it would be known after a restart.
    #[cfg(test)]
    pub(crate) fn on_disk(&self, node: NodeId) -> Option<peer::Promised> {
        let bytes = self.log.catalogue_get(CATALOGUED)?;
        let known = peer::Witnessed::decode(bytes).ok()?;
        known.nodes.get(&node.0).cloned()
    }

    /// Takes in what `node` says of itself.
    pub(crate) fn take_in(&self, node: NodeId, promised: peer::Promised) {
        let mut known = self.known.lock();
        if known.nodes.get(&node.0) != Some(&promised) {
            known.nodes.insert(node.0, promised);
            known.is_new = true;
        }
    }

    /// Saves what is new about once a second, until dropped. It waits for the disk, so it must not share a task with anything that watches the disk.
    pub(crate) async fn keep_periodically(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.keep().await;
        }
    }

    /// Puts what is new on disk.
    pub(crate) async fn keep(&self) {
        let bytes: Bytes = {
            let mut known = self.known.lock();
            if !std::mem::take(&mut known.is_new) {
                return;
            }
            let nodes = known.nodes.clone();
            peer::Witnessed { nodes }.encode_to_vec().into()
        };
        // A disk that fails stops the node by itself.
        let _ = self.log.catalogue_put(CATALOGUED, Some(bytes)).await;
    }
}

/// Sends this node's watermarks to its peers.
#[derive(Default)]
pub(crate) struct Broadcaster {
    told: BTreeMap<NodeId, peer::Promised>,
}

impl Broadcaster {
    /// Sends them to those of `members` that have answered this node's admission check and lack them. A peer that got them earlier could no longer
    /// distinguish what this node had lost at its start from what it has received since.
    pub(crate) async fn broadcast(
        &mut self,
        promised: peer::Promised,
        members: &[Member],
        may_receive: &BTreeSet<NodeId>,
        calls: &Calls,
        timeout_after: Duration,
    ) {
        let unaware = members.iter().filter(|member| {
            may_receive.contains(&member.node) && self.told.get(&member.node) != Some(&promised)
        });
        let told = unaware.map(|member| async {
            let told = calls
                .peer_watermarks(member, &promised, timeout_after)
                .await;
            told.is_ok().then_some(member.node)
        });
        let told = join_all(told).await.into_iter().flatten();
        self.told.extend(
            told.map(|node| (node, promised.clone()))
                .collect::<Vec<_>>(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(term: u64, committed: bool) -> Option<peer::Vote> {
        Some(peer::Vote {
            term,
            node: 1,
            committed,
        })
    }

    fn at(term: u64, index: u64) -> Option<peer::LogId> {
        Some(peer::LogId {
            term,
            node: 1,
            index,
        })
    }

    #[test]
    fn a_disk_falls_short_by_an_older_vote_or_a_shorter_log() {
        let witnessed = peer::Promised {
            store_id: String::new(),
            vote: vote(3, true),
            held: at(2, 40),
        };
        let short = |vote, end| Watermarks { vote, end }.falls_short_of(&witnessed);
        assert_eq!(short(vote(3, true), at(2, 40)), None);
        assert_eq!(short(vote(4, false), at(4, 45)), None);
        assert!(matches!(
            short(vote(3, false), at(2, 40)),
            Some(Loss::Vote { promised: 3, .. })
        ));
        assert!(matches!(
            short(None, at(2, 40)),
            Some(Loss::Vote { found: 0, .. })
        ));
        let tail = Loss::Tail {
            promised: 40,
            found: Some(39),
        };
        assert_eq!(short(vote(3, true), at(3, 39)), Some(tail));
        assert!(matches!(
            short(vote(3, true), None),
            Some(Loss::Tail { found: None, .. })
        ));
    }
}
