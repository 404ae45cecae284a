//! The end of a line at the leader: has each call carried out by itself, all at the same time, and sends the answers back as they come.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;

use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use quorate_proto::peer::{Answers, Calls, SubmitReply, SubmitRequest};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Status, Streaming};

use super::{MESSAGES_AHEAD, WAITING, gather, turn};

/// Takes the calls of another node, and gives the answers to them. `execute` is called as soon as a call is heard; what it gives is done on `runtime`, and
/// given up with the line.
pub(in super::super) fn take<F, A>(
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
    let mut under_way = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            heard = calls.message() => {
                let Ok(Some(Calls { calls, given_up })) = heard else { return };
                for call in calls {
                    let number = call.number;
                    let carrying = execute.clone()(call);
                    let answering = answer(number, carrying, answered.clone());
                    under_way.insert(number, AbortOnDropHandle::new(tokio::spawn(answering)));
                }
                for number in given_up {
                    under_way.remove(&number);
                }
            }
            taken = turn(&messages, &mut waiting) => {
                let Some((room, first)) = taken else { return };
                let answers = gather(first, &mut waiting, |one: &SubmitReply| one.body.len()).await;
                for reply in &answers {
                    under_way.remove(&reply.number);
                }
                room.send(Answers { answers });
            }
        }
    }
}

/// Answers one call. If that panics, its caller gets an unknown outcome at once.
async fn answer(
    number: u64,
    carrying: impl Future<Output = SubmitReply>,
    answered: mpsc::Sender<SubmitReply>,
) {
    let carried = AssertUnwindSafe(carrying).catch_unwind().await;
    let reply = carried.unwrap_or_else(|_| SubmitReply {
        outcome_unknown: true,
        ..SubmitReply::default()
    });
    // It fails once the stream has ended, and then no caller waits.
    let _ = answered.send(SubmitReply { number, ..reply }).await;
}
