//! The leader's end of a forwarding stream. It executes the calls concurrently, and sends each response as soon as it is ready.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use quorate_proto::peer::{Answers, Calls, SubmitReply, SubmitRequest};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

use super::{MESSAGES_AHEAD, WAITING, gather, next_ready};

/// Serves the calls that another node forwards, and returns the stream of responses. `execute` is called as soon as a call
/// arrives. Its future runs on `runtime`, and is aborted when the stream ends.
pub(in super::super) fn serve_stream<F, A>(
    runtime: &Handle,
    calls: Streaming<Calls>,
    execute: F,
) -> BoxStream<'static, Result<Answers, Status>>
where
    F: FnOnce(SubmitRequest) -> A + Clone + Send + 'static,
    A: Future<Output = SubmitReply> + Send + 'static,
{
    let (messages, body) = mpsc::channel(MESSAGES_AHEAD);
    let serving = AbortOnDropHandle::new(runtime.spawn(serve(calls, messages, execute)));
    stream::unfold((body, serving), |(mut body, serving)| async move {
        let answers = body.recv().await?;
        Some((Ok(answers), (body, serving)))
    })
    .boxed()
}

/// Serves until the other node disconnects. Calls in flight are then abandoned.
async fn serve<F, A>(mut calls: Streaming<Calls>, messages: mpsc::Sender<Answers>, execute: F)
where
    F: FnOnce(SubmitRequest) -> A + Clone + Send + 'static,
    A: Future<Output = SubmitReply> + Send + 'static,
{
    let (answered, mut waiting) = mpsc::channel(WAITING);
    let mut in_flight = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            received = calls.message() => {
                let Ok(Some(Calls { calls, given_up })) = received else { return };
                for call in calls {
                    let number = call.number;
                    let execution = execute.clone()(call);
                    let answering = answer(number, execution, answered.clone());
                    in_flight.insert(number, AbortOnDropHandle::new(tokio::spawn(answering)));
                }
                for number in given_up {
                    in_flight.remove(&number);
                }
            }
            taken = next_ready(&messages, &mut waiting) => {
                let Some((permit, first)) = taken else { return };
                let answers = gather(first, &mut waiting, |one: &SubmitReply| one.body.len()).await;
                for reply in &answers {
                    in_flight.remove(&reply.number);
                }
                permit.send(Answers { answers });
            }
        }
    }
}

/// Answers one call. If that panics, its caller gets an unknown outcome at once.
async fn answer(
    number: u64,
    execution: impl Future<Output = SubmitReply>,
    answered: mpsc::Sender<SubmitReply>,
) {
    let carried = AssertUnwindSafe(execution).catch_unwind().await;
    let reply = carried.unwrap_or_else(|_| SubmitReply {
        outcome_unknown: true,
        ..SubmitReply::default()
    });
    // Sending fails only after the stream has ended, when no caller waits any more.
    let _ = answered.send(SubmitReply { number, ..reply }).await;
}
