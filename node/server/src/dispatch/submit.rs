//! Submits agents' commands to the leader, one item at a time, with retries until a timeout.

use std::time::Duration;

use quorate_core::{Command, Item, Outcome};
use quorate_raft::{Consensus, ProposeError, Proposed};
use tokio::time::{Instant, sleep};

use crate::entropy;

/// The pause before a retry when the leader is overloaded. There are many agents, and their commands are not urgent.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(200);

/// A command's outcome, and the index of its log entry.
pub(super) struct Settled {
    pub(super) index: u64,
    pub(super) outcome: Outcome,
}

/// Wraps the command with a new request id.
pub(super) fn item(command: Command) -> Item {
    Item {
        request: entropy::mint().request(),
        command,
        by: None,
    }
}

/// Submits `item`, and retries until `deadline`. Every attempt has the same request id, so retries are idempotent.
pub(super) async fn submit(
    consensus: &Consensus,
    item: Item,
    deadline: Instant,
) -> Result<Settled, ProposeError> {
    loop {
        match consensus.submit(vec![item.clone()], deadline).await {
            Ok(Proposed {
                index,
                mut outcomes,
            }) => {
                let outcome = outcomes.pop().expect("one outcome for one item");
                return Ok(Settled { index, outcome });
            }
            Err(ProposeError::Overloaded) if Instant::now() + OVERLOAD_PAUSE < deadline => {
                sleep(OVERLOAD_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
}
