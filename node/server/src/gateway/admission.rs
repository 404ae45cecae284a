//! Backpressure for forwarded calls. Each node admits writes up to its own limit, and all of them reach the leader. The leader refuses those above
//! its limit on arrival, and the forwarding node returns the error to its caller.
//!
//! This node's own callers have limits of their own, at the listener.

use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::peer::SubmitRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::WRITES;

/// Concurrent calls: all the writes that two other nodes admit.
const CALLS: usize = 2 * WRITES;
/// The total size of the forwarded calls' bodies. It is half of the limit for this node's own callers.
const BYTES: usize = 64 << 20;

/// Limits the number and total size of forwarded calls. Clones share the limit.
#[derive(Clone)]
pub(super) struct AdmissionLimit {
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// The permits that one call holds. Dropping them frees the capacity.
pub(super) type Share = [OwnedSemaphorePermit; 2];

impl Default for AdmissionLimit {
    fn default() -> Self {
        Self {
            calls: Arc::new(Semaphore::new(CALLS)),
            bytes: Arc::new(Semaphore::new(BYTES)),
        }
    }
}

impl AdmissionLimit {
    /// Admits a call if there is capacity. The body is copied, because it is a slice of a larger message and would keep that
    /// whole message in memory.
    pub(super) fn admit(&self, call: SubmitRequest) -> Option<(SubmitRequest, Share)> {
        let size = u32::try_from(call.body.len()).ok()?;
        let share = [
            Arc::clone(&self.calls).try_acquire_owned().ok()?,
            Arc::clone(&self.bytes).try_acquire_many_owned(size).ok()?,
        ];
        let body = Bytes::copy_from_slice(&call.body);
        Some((SubmitRequest { body, ..call }, share))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn call(body: Bytes) -> SubmitRequest {
        SubmitRequest {
            body,
            ..SubmitRequest::default()
        }
    }

    #[test]
    fn bodies_are_let_in_until_there_is_no_room_for_more() {
        let admission = AdmissionLimit::default();
        let largest = call(Bytes::from(vec![b' '; MIB]));
        let admitted: Vec<_> = (0..CALLS)
            .map_while(|_| admission.admit(largest.clone()))
            .collect();
        assert_eq!(admitted.len(), BYTES / MIB);
        let small = call(Bytes::from_static(b"{}"));
        assert!(admission.admit(small.clone()).is_none());
        drop(admitted);
        assert!(admission.admit(small).is_some());
    }

    #[test]
    fn a_small_body_does_not_keep_the_message_that_it_came_in() {
        let message = Bytes::from(vec![b' '; MIB]);
        let admitted = AdmissionLimit::default().admit(call(message.slice(..2)));
        assert!(admitted.is_some_and(|(call, _)| call.body.len() == 2 && message.is_unique()));
    }
}
