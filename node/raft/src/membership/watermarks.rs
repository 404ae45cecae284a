//! Exchanges watermarks between nodes, to detect a disk that has lost data.
//!
//! A node's watermarks are its last vote and the end of its committed log. Each node sends changed watermarks to its peers about
//! once a second, and the peers store them. If a node restarts from an older but self-consistent copy of its data directory, the
//! first peer that it contacts detects the loss.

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

/// The catalogue key under which the peers' watermarks are stored.
const CATALOGUE_KEY: &str = "witnessed";

/// A disk's watermarks: its vote and the end of its committed log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Watermarks {
    /// The last vote.
    pub(crate) vote: Option<peer::Vote>,
    /// The end of the log.
    pub(crate) end: Option<peer::LogId>,
}

impl Watermarks {
    /// Reads the watermarks of `log`.
    pub(crate) fn on(log: &LogStore) -> Self {
        Self {
            vote: log.promised().vote,
            end: log.end().map(from_log_id),
        }
    }

    /// Includes a snapshot that ends at `last`. A newly received snapshot can briefly be ahead of the log.
    pub(crate) fn with_snapshot(mut self, last: Option<LogId>) -> Self {
        let reach = |id: Option<peer::LogId>| id.map(|id| id.index);
        let last = last.map(from_log_id);
        if reach(last) > reach(self.end) {
            self.end = last;
        }
        self
    }

    /// The data that this disk has lost, compared with the watermarks that a peer `witnessed` earlier.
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

/// The watermarks that this node has received from its peers. Clones share them.
#[derive(Clone)]
pub(crate) struct PeerWatermarks {
    log: LogStore,
    known: Arc<Mutex<Known>>,
}

struct Known {
    nodes: BTreeMap<u64, peer::Promised>,
    /// Whether there are unsaved changes.
    is_new: bool,
}

impl PeerWatermarks {
    /// Loads the watermarks that `log` stores. An unreadable one is dropped: other nodes have it too, and this node soon receives it again.
    pub(crate) fn open(log: LogStore) -> Self {
        let bytes = log.catalogue_get(CATALOGUE_KEY).unwrap_or_default();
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

    /// The last known end of each node's committed log.
    pub(crate) fn held(&self) -> BTreeMap<NodeId, u64> {
        let known = self.known.lock();
        let held = known.nodes.iter().filter_map(|(node, promised)| {
            let held = promised.held?;
            Some((NodeId(*node), held.index))
        });
        held.collect()
    }

    /// The saved watermarks of `node`, which would survive a restart.
    #[cfg(test)]
    pub(crate) fn on_disk(&self, node: NodeId) -> Option<peer::Promised> {
        let bytes = self.log.catalogue_get(CATALOGUE_KEY)?;
        let known = peer::Witnessed::decode(bytes).ok()?;
        known.nodes.get(&node.0).cloned()
    }

    /// Records the watermarks that `node` reported.
    pub(crate) fn record(&self, node: NodeId, promised: peer::Promised) {
        let mut known = self.known.lock();
        if known.nodes.get(&node.0) != Some(&promised) {
            known.nodes.insert(node.0, promised);
            known.is_new = true;
        }
    }

    /// Saves changes about once a second, until dropped. Saving waits for the disk, so it must not share a task with code that
    /// monitors the disk.
    pub(crate) async fn save_periodically(&self) {
        loop {
            tokio::time::sleep(TICK).await;
            self.keep().await;
        }
    }

    /// Writes unsaved changes to disk.
    pub(crate) async fn keep(&self) {
        let bytes: Bytes = {
            let mut known = self.known.lock();
            if !std::mem::take(&mut known.is_new) {
                return;
            }
            let nodes = known.nodes.clone();
            peer::Witnessed { nodes }.encode_to_vec().into()
        };
        // The error can be ignored here, because a disk failure already stops the node.
        let _ = self.log.catalogue_put(CATALOGUE_KEY, Some(bytes)).await;
    }
}

/// Sends this node's watermarks to its peers.
#[derive(Default)]
pub(crate) struct Broadcaster {
    sent: BTreeMap<NodeId, peer::Promised>,
}

impl Broadcaster {
    /// Sends the watermarks to the `members` that lack them and have answered this node's admission check. If a peer received
    /// them before the check, it could not distinguish data that this node had lost at startup from data received since.
    pub(crate) async fn broadcast(
        &mut self,
        promised: peer::Promised,
        members: &[Member],
        may_receive: &BTreeSet<NodeId>,
        calls: &Calls,
        timeout_after: Duration,
    ) {
        let unaware = members.iter().filter(|member| {
            may_receive.contains(&member.node) && self.sent.get(&member.node) != Some(&promised)
        });
        let sent = unaware.map(|member| async {
            let sent = calls
                .peer_watermarks(member, &promised, timeout_after)
                .await;
            sent.is_ok().then_some(member.node)
        });
        let sent = join_all(sent).await.into_iter().flatten();
        self.sent.extend(
            sent.map(|node| (node, promised.clone()))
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
