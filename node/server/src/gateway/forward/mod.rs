//! Forwards all of a node's writes to the leader over one long-lived gRPC stream.
//!
//! A separate RPC for each call would cost headers, a stream and a dozen wake-ups at each end. Instead, all calls that are
//! waiting when the sender runs are batched into one message. There is no timer, so an idle node sends each call at once.
//! Responses are batched in the same way, and are matched to callers by number.
//!
//! `outbound` is the forwarding node's end, and `inbound` is the leader's end. Neither interprets the calls.

mod inbound;
mod outbound;

use tokio::sync::mpsc;
use tokio::task::yield_now;

pub(super) use self::inbound::serve_stream;
pub(super) use self::outbound::{ForwardOutcome, LeaderStreams};

/// How many calls or responses may wait for the next message. Further senders block.
const WAITING: usize = 1024;
/// How many messages are buffered for the connection: the message being sent, and the next. Anything that arrives meanwhile is
/// batched into a third.
const MESSAGES_AHEAD: usize = 2;
/// A message is full once its bodies reach this size. With one more body of the maximum size, it is still within gRPC's limit.
const MESSAGE_BYTES: usize = 1 << 20;

/// Waits for capacity to send a message, and then for its first item. Cancel-safe. Returns `None` once the stream has ended.
async fn next_ready<'a, M, T>(
    messages: &'a mpsc::Sender<M>,
    waiting: &mut mpsc::Receiver<T>,
) -> Option<(mpsc::Permit<'a, M>, T)> {
    let permit = messages.reserve().await.ok()?;
    Some((permit, waiting.recv().await?))
}

/// Collects `first` and the items queued after it, up to the size of one message. It yields first, so that runnable tasks can
/// queue their items.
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
