//! One stream for all calls that a node passes on to a leader, for as long as both are there. Sent by itself, a call costs headers, a stream of its
//! own, and a dozen wake-ups at either end. Here whatever waits when its sender turns travels as one message, without any timer: alone when it is
//! quiet, many at once under load. Answers come back in the same way, each as soon as it is there, and find their callers by number.
//!
//! `outbound` is the end of the node that was called, `inbound` that of the leader. What a call means is known to neither.

mod inbound;
mod outbound;

use tokio::sync::mpsc;
use tokio::task::yield_now;

pub(super) use self::inbound::take;
pub(super) use self::outbound::{Lines, Passed};

/// Calls, or answers, that wait for the next message. Whoever finds no room waits with what he has.
const WAITING: usize = 1024;
/// Messages between a line and its connection: one that is being taken, and the next. What comes meanwhile goes into the one behind them, together.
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

/// `first`, and what waits behind it, as far as one message carries it. Whoever is about to have something is let go first: it travels along.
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
