//! Detects a leader that lacks committed entries. That happens only if a disk lost acknowledged data undetected and its node then voted for such a
//! leader. openraft assumes that committed entries are equal everywhere: it would accept the leader's entries and continue with another state. So a
//! node that still has the missing entries stops, and keeps them.

use openraft::raft::AppendEntriesRequest;

use crate::leadership::StopReason;
use crate::storage::log_store::LogStore;
use crate::types::{LogId, Types};

/// Returns a reason to stop if `request` conflicts with an entry that this node knows to be committed.
pub(super) async fn overruled(
    log: &LogStore,
    request: &AppendEntriesRequest<Types>,
) -> Option<StopReason> {
    let (committed, term) = log.settled();
    let (committed, leader) = (committed?, request.vote.leader_id);
    // A former leader may still have uncommitted entries of its own.
    if leader.term < term {
        return None;
    }
    let theirs = shared_end(request, committed.index)?;
    let ours = if theirs.index == committed.index {
        Some(committed)
    } else {
        log.id_at(theirs.index).await
    };
    ours.filter(|ours| *ours != theirs).map(|_| {
        let (index, node) = (theirs.index, leader.voted_for);
        StopReason::Overruled(format!(
            "the leader, node {node}, has an entry {index} that differs from the committed entry on this node"
        ))
    })
}

/// The last log id in `request` whose index is committed here. Logs that match at this entry also match at all earlier entries.
fn shared_end(request: &AppendEntriesRequest<Types>, committed: u64) -> Option<LogId> {
    let entries = request.entries.iter().map(|entry| entry.log_id);
    let named = request.prev_log_id.into_iter().chain(entries);
    named.take_while(|id| id.index <= committed).last()
}
