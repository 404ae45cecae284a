//! Proposes the commands that the leader's own loops decide on.

use std::time::Duration;

use quorate_core::{Command, Item, Mint};
use quorate_raft::Consensus;
use tokio::time::Instant;

use crate::entropy;

/// How long a loop waits for a proposal before it decides again.
pub(crate) const PROPOSE_PATIENCE: Duration = Duration::from_secs(5);
/// The target size of one proposal. The hard limit is about three times as much.
const PROPOSAL_BYTES: usize = 256 << 10;

/// Proposes commands in order. Returns whether all were applied; the caller decides again otherwise.
pub(crate) async fn propose_all(consensus: &Consensus, commands: Vec<Command>) -> bool {
    let mut is_applied = true;
    for items in proposals(commands, &mut entropy::mint()) {
        match consensus
            .propose_owed(items, Instant::now() + PROPOSE_PATIENCE)
            .await
        {
            Ok(proposed) => is_applied &= proposed.outcomes.iter().all(Result::is_ok),
            Err(_) => return false,
        }
    }
    is_applied
}

/// Splits commands into proposals by size, in order. If one is lost, those after it are stale: they are rejected and decided again.
pub(crate) fn proposals(delta: Vec<Command>, mint: &mut Mint) -> Vec<Vec<Item>> {
    let (mut all, mut bytes) = (Vec::new(), PROPOSAL_BYTES);
    for command in delta {
        let item = Item {
            request: mint.request(),
            command,
            by: None,
        };
        let size = item.encode().len();
        if bytes + size > PROPOSAL_BYTES {
            all.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(last) = all.last_mut() {
            last.push(item);
        }
    }
    all
}
