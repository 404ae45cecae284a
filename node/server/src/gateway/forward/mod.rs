//! One stream for all calls that a node forwards to the leader, for as long as both run. Sent alone, a call costs headers, a stream and a dozen
//! wake-ups at each end. Here all calls that are waiting when the sender runs travel as one message, without a timer: singly when idle, many at once
//! under load. Responses return in the same way as they complete, and are matched to callers by number.
//!
//! `outbound` is the end of the node that was called, `inbound` that of the leader. What a call means is known to neither.

mod inbound;
mod outbound;

use tokio::sync::mpsc;
use tokio::task::yield_now;

pub(super) use self::inbound::take;
pub(super) use self::outbound::{Lines, Passed};

/// Calls, or responses, that wait for the next message. Further senders block.
const WAITING: usize = 1024;
/// Messages between a stream and its connection: the one being sent, and the next. Whatever arrives meanwhile is batched into the one after them.
const MESSAGES_AHEAD: usize = 2;
/// Bodies of so many bytes make a message full: with one more of the greatest size it is still what gRPC takes.
const MESSAGE_BYTES: usize = 1 << 20;

/// Waits for something to send, and for room to send it. Nothing is taken before both are there; `None` once the stream is over.
async fn turn<'a, M, T>(
    messages: &'a mpsc::Sender<M>,
    waiting: &mut mpsc::Receiver<T>,
) -> Option<(mpsc::Permit<'a, M>, T)> {
    let room = messages.reserve().await.ok()?;
    Some((room, waiting.recv().await?))
}

/// `first` and the requests queued after it, up to the size of one message. It yields first, so that runnable tasks can add theirs.
async fn gather<T>(first: T, waiting: &mut mpsc::Receiver<T>, bytes: fn(&T) -> usize) -> Vec<T> {
    yield_now().await;
    let mut total = bytes(&first);
    let mut gathered = vec![first];
    while total < MESSAGE_BYTES
        && let Ok(next) = waiting.try_recv()
    {
        total += bytes(&next);
        gathered.push(next);
    }
    gathered
}
