//! Keeps Raft messages out until this node may vote.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tonic::Status;

/// Blocks incoming Raft messages until this node has passed its admission check. Clones share the gate.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<AtomicBool>);

impl Gate {
    /// Accepts Raft messages from now on.
    pub(crate) fn open(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Returns `Unavailable` while the gate is closed. The peer then retries.
    pub(crate) fn check(&self) -> Result<(), Status> {
        if self.0.load(Ordering::Acquire) {
            Ok(())
        } else {
            Err(Status::unavailable("this node has not been admitted yet"))
        }
    }
}
