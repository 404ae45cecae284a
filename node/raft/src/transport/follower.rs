//! The follower's side of an append stream: entries, or a single heartbeat.

use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use quorate_proto::peer;
use quorate_proto::peer::append_reply::Result as Replied;
use tokio::time::{Instant, timeout};
use tonic::{Status, Streaming};

use super::Address;
use super::overruled::overruled;
use super::service::required;
use crate::convert::{decode_entry, from_log_id, from_vote, to_log_id};
use crate::shared::Shared;
use crate::types::Types;

/// How long a heartbeat waits for Raft's own answer. Raft gives it at once unless it waits for the disk.
const HEARTBEAT_DISK_WAIT: Duration = Duration::from_millis(10);

type Reply = Result<peer::AppendReply, Status>;

/// One reply for each request, in their order.
pub(super) fn replies(
    shared: Arc<Shared>,
    mut incoming: Streaming<peer::AppendRequest>,
) -> BoxStream<'static, Reply> {
    let replies = async move {
        match incoming.next().await {
            Some(Ok(first)) if first.heartbeat && first.entries.is_empty() => {
                stream::iter([heartbeat(&shared, first).await]).boxed()
            }
            first => appends(shared, stream::iter(first).chain(incoming).boxed()),
        }
    };
    stream::once(replies).flatten().boxed()
}

/// Answers a heartbeat without waiting for the disk, if possible.
///
/// openraft's answer waits behind a truncation or the installation of a snapshot, which would cost the leader its lease. The leader
/// only needs to know that this node still follows it. The vote on disk proves that, because no later vote has been granted.
///
/// On a persistently slow disk, the answer waits for all earlier entries, because a majority that cannot commit must not keep its leader.
async fn heartbeat(shared: &Shared, request: peer::AppendRequest) -> Reply {
    let request = take(request, shared).await?;
    let (vote, prev) = (request.vote, request.prev_log_id);
    let mut pending = pin!(shared.raft.append_entries(request));
    let answer = match timeout(HEARTBEAT_DISK_WAIT, &mut pending).await {
        Ok(answer) => answer,
        Err(_) => {
            let is_following = shared.log.promised().vote == Some(from_vote(vote));
            let holds_prev = shared.log.end().max(shared.log.purged()) >= prev;
            if is_following && holds_prev && !shared.has_slow_disk() {
                return Ok(reply_of(Ok(prev)));
            }
            pending.await
        }
    };
    if shared.has_slow_disk() {
        shared.log.flush_entries().await?;
    }
    reply(answer)
}

/// Passes appends to Raft until a request is invalid. That request's error is sent after the last reply.
fn appends(
    shared: Arc<Shared>,
    incoming: BoxStream<'static, Result<peer::AppendRequest, Status>>,
) -> BoxStream<'static, Reply> {
    let broken: Broken = Arc::default();
    let requests = requests(incoming, Arc::clone(&shared), Arc::clone(&broken));
    let replies = shared.raft.stream_append(requests).map(reply);
    let ending = stream::once(async move { broken.lock().take() })
        .filter_map(|broken| async { broken.map(Err) });
    replies.chain(ending).boxed()
}

type Broken = Arc<Mutex<Option<Status>>>;

fn requests(
    incoming: BoxStream<'static, Result<peer::AppendRequest, Status>>,
    shared: Arc<Shared>,
    broken: Broken,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + 'static {
    stream::unfold(
        (incoming, shared, broken),
        |(mut incoming, shared, broken)| async move {
            let taken = match incoming.next().await? {
                Ok(request) => take(request, &shared).await,
                Err(status) => Err(status),
            };
            match taken {
                Ok(request) => Some((request, (incoming, shared, broken))),
                Err(status) => {
                    *broken.lock() = Some(status);
                    None
                }
            }
        },
    )
}

/// Decodes and validates an append. Stops this node if the leader's log conflicts with committed entries.
async fn take(
    request: peer::AppendRequest,
    shared: &Shared,
) -> Result<AppendEntriesRequest<Types>, Status> {
    let request = append_of(request, &shared.address)?;
    let Some(reason) = overruled(&shared.log, &request).await else {
        *shared.last_leader_contact.lock() = Instant::now();
        return Ok(request);
    };
    let why = reason.to_string();
    tracing::error!(%why, "this node stops");
    shared.stopped.send_replace(Some(reason));
    Err(Status::failed_precondition(why))
}

fn append_of(
    request: peer::AppendRequest,
    address: &Address,
) -> Result<AppendEntriesRequest<Types>, Status> {
    address.check(&request.cluster_id, request.target)?;
    let entries = request
        .entries
        .into_iter()
        .map(decode_entry)
        .collect::<Result<Vec<_>, _>>();
    Ok(AppendEntriesRequest {
        vote: required(request.vote)?,
        prev_log_id: request.prev.map(to_log_id),
        entries: entries.map_err(|error| Status::invalid_argument(error.to_string()))?,
        leader_commit: request.committed.map(to_log_id),
    })
}

fn reply_of(result: AppendResult<Types>) -> peer::AppendReply {
    let result = match result {
        Ok(matched) => Replied::Matched(peer::Matched {
            log_id: matched.map(from_log_id),
        }),
        Err(AppendError::Conflict { log_id, .. }) => Replied::Conflict(from_log_id(log_id)),
        Err(AppendError::HigherVote(vote)) => Replied::HigherVote(from_vote(vote)),
    };
    peer::AppendReply {
        result: Some(result),
    }
}

fn reply(answer: Result<AppendResult<Types>, impl Display>) -> Reply {
    answer
        .map(reply_of)
        .map_err(|fatal| Status::unavailable(fatal.to_string()))
}
