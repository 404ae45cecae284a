//! Proposes the commands that controllers decide on.

use std::time::Duration;

use quorate_core::{Command, IdGenerator, Item};
use quorate_raft::{Consensus, ProposeError};
use tokio::time::Instant;

/// How long a controller waits for a proposal before it decides again.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The target size of one proposal. The hard limit is about three times as much.
const PROPOSAL_BYTES: usize = 256 << 10;

/// Proposes commands in order, with request ids from `mint`. Returns whether all were applied; the caller decides again otherwise.
pub(crate) async fn propose_with(
    consensus: &Consensus,
    commands: Vec<Command>,
    mint: &mut IdGenerator,
) -> bool {
    let mut is_applied = true;
    for items in proposals(commands, mint) {
        match consensus
            .propose_internal(items, Instant::now() + PROPOSE_TIMEOUT)
            .await
        {
            Ok(proposed) => {
                for rejection in proposed
                    .outcomes
                    .iter()
                    .filter_map(|outcome| outcome.as_ref().err())
                {
                    tracing::info!(%rejection, "a controller's command was rejected, and will be decided again");
                    is_applied = false;
                }
            }
            // The controller will produce these commands again, on this leader or the next.
            Err(
                ProposeError::NotLeader { .. } | ProposeError::Timeout | ProposeError::Overloaded,
            ) => return false,
            Err(error) => {
                tracing::warn!(%error, "a controller's commands could not be proposed");
                return false;
            }
        }
    }
    is_applied
}

/// Splits commands into proposals by size, in order. If a proposal is lost, the later proposals are stale: they are rejected, and
/// the controller decides again.
fn proposals(delta: Vec<Command>, mint: &mut IdGenerator) -> Vec<Vec<Item>> {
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
