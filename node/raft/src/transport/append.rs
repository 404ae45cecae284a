//! The leader's side of a pipelined append stream. Several requests can be in flight, up to a window, and replies arrive in request order.
//!
//! A stream lasts for one openraft replication session. Any error ends the stream. No recovery is needed here, because openraft
//! starts the next session from the follower's last known position.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryFutureExt};
use openraft::alias::LogIdOf;
use openraft::errors::Timeout;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use openraft::{OptionalSend, RPCTypes};
use parking_lot::Mutex;
use quorate_proto::peer::raft_client::RaftClient;
use quorate_proto::peer::{self, append_reply};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use super::{APPEND_BYTES, Address, RpcError, Wire, rpc_error};
use crate::convert::{encode_entry, from_log_id, from_vote, to_log_id, to_vote};
use crate::types::Types;

/// The maximum number of appends in flight. It keeps a follower's disk busy while the leader encodes the next append.
const WINDOW_REQUESTS: usize = 16;
/// The maximum number of bytes in flight, which bounds the leader's memory use for a slow follower.
const WINDOW_BYTES: usize = 8 << 20;
/// A follower that does not reply to an append within this time is treated as unreachable. The timeout allows for a slow disk.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

type Answer = Result<AppendResult<Types>, RpcError>;

/// The highest index that each follower has acknowledged in this leader's term. Clones share the table.
#[derive(Clone, Default)]
pub(super) struct Acknowledged(Arc<Mutex<BTreeMap<u64, Reach>>>);

#[derive(Default)]
struct Reach {
    term: u64,
    index: Option<u64>,
}

impl Acknowledged {
    /// A new term begins with nothing acknowledged.
    fn begin(&self, node: u64, term: u64) {
        let mut nodes = self.0.lock();
        let known = nodes.entry(node).or_default();
        if known.term < term {
            *known = Reach { term, index: None };
        }
    }

    /// Notes that `node` has everything up to `index`. A late reply to a request of an earlier term is ignored.
    pub(super) fn note(&self, node: u64, term: u64, index: Option<u64>) {
        if let Some(known) = self.0.lock().get_mut(&node)
            && known.term == term
        {
            known.index = known.index.max(index);
        }
    }

    /// The highest index that `node` has acknowledged in `term`, if it is at least `index`.
    fn beyond(&self, node: u64, term: u64, index: u64) -> Option<u64> {
        let nodes = self.0.lock();
        let known = nodes.get(&node).filter(|known| known.term == term)?;
        known.index.filter(|had| *had >= index)
    }
}

/// Opens a stream that sends `input` to `to`, and returns the responses in order. A stream of heartbeats has a `heartbeat_timeout`,
/// because openraft sends no further heartbeat until the stream ends. Raft does not count its responses as replication progress.
pub(super) fn pipeline<S>(
    mut client: RaftClient<Wire>,
    heartbeat_timeout: Option<Duration>,
    from: u64,
    to: Address,
    acknowledged: Acknowledged,
    input: S,
) -> BoxStream<'static, Answer>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
{
    let (requests, body) = mpsc::channel(WINDOW_REQUESTS);
    let call = async move {
        client
            .append(ReceiverStream::new(body))
            .await
            .map(Response::into_inner)
    };
    let session = Session {
        is_heartbeat: heartbeat_timeout.is_some(),
        reply_timeout: heartbeat_timeout.unwrap_or(REPLY_TIMEOUT),
        term: 0,
        from,
        to,
        acknowledged,
        input: Some(input),
        parts: VecDeque::new(),
        requests: Some(requests),
        replies: Box::pin(call.try_flatten_stream()),
        in_flight: VecDeque::new(),
        is_initialized: false,
        ended: false,
    };
    Box::pin(stream::unfold(session, |mut session| async move {
        session.next().await.map(|answer| (answer, session))
    }))
}

struct Session<S> {
    is_heartbeat: bool,
    reply_timeout: Duration,
    /// The term of the requests.
    term: u64,
    from: u64,
    to: Address,
    acknowledged: Acknowledged,
    /// The requests that are still to be sent; `None` once it has ended.
    input: Option<S>,
    /// The unsent parts of an append that was split.
    parts: VecDeque<peer::AppendRequest>,
    /// The body of the call; none once it is closed.
    requests: Option<mpsc::Sender<peer::AppendRequest>>,
    replies: BoxStream<'static, Result<peer::AppendReply, Status>>,
    /// Size of each request without a reply, and when it was sent.
    in_flight: VecDeque<(usize, Instant)>,
    /// Whether a request has been queued. The gRPC call starts only then, so that an idle stream does not call a node that is down.
    is_initialized: bool,
    ended: bool,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Session<S> {
    async fn next(&mut self) -> Option<Answer> {
        if self.ended {
            return None;
        }
        loop {
            self.send_parts();
            if self.input.is_none() && self.parts.is_empty() {
                self.requests = None;
                if self.in_flight.is_empty() {
                    return None;
                }
            }
            let wants_more = self.parts.is_empty() && self.requests.is_some() && self.has_room();
            let due = self
                .in_flight
                .front()
                .map(|(_, sent)| *sent + self.reply_timeout);
            tokio::select! {
                biased;
                reply = self.replies.next(), if self.is_initialized => {
                    let answer = self.answer(reply);
                    self.ended = !matches!(answer, Ok(Ok(_)));
                    return Some(answer);
                }
                request = next_of(&mut self.input), if wants_more => match request {
                    Some(request) => {
                        self.term = request.vote.leader_id.term;
                        self.acknowledged.begin(self.to.node, self.term);
                        self.parts = cut(&self.to, request);
                    }
                    None => self.input = None,
                },
                () = until(due), if due.is_some() => {
                    self.ended = true;
                    return Some(Err(self.timeout()));
                }
            }
        }
    }

    fn has_room(&self) -> bool {
        self.in_flight.len() < WINDOW_REQUESTS
            && self.in_flight.iter().map(|(bytes, _)| bytes).sum::<usize>() < WINDOW_BYTES
    }

    fn send_parts(&mut self) {
        while self.has_room() {
            let (Some(requests), Some(mut part)) = (&self.requests, self.parts.pop_front()) else {
                return;
            };
            part.heartbeat = self.is_heartbeat;
            let bytes = part.entries.iter().map(bytes::Bytes::len).sum();
            match requests.try_send(part) {
                Ok(()) => {
                    self.in_flight.push_back((bytes, Instant::now()));
                    self.is_initialized = true;
                }
                // The call has ended. The reply stream returns the error.
                Err(_) => self.requests = None,
            }
        }
    }

    fn answer(&mut self, reply: Option<Result<peer::AppendReply, Status>>) -> Answer {
        let reply = reply
            .unwrap_or_else(|| Err(Status::aborted("the follower ended the append stream")))
            .map_err(|status| rpc_error(&status))?;
        if self.in_flight.pop_front().is_none() {
            return Err(rpc_error(&Status::internal(
                "the follower sent a response without a request",
            )));
        }
        match reply.result {
            Some(append_reply::Result::Matched(matched)) => {
                let index = matched.log_id.map(|id| id.index);
                self.acknowledged.note(self.to.node, self.term, index);
                Ok(Ok(matched.log_id.map(to_log_id)))
            }
            Some(append_reply::Result::Conflict(id)) => {
                if let Some(had) = self.acknowledged.beyond(self.to.node, self.term, id.index) {
                    return Err(self.lost(had, id.index));
                }
                Ok(Err(AppendError::Conflict {
                    log_id: to_log_id(id),
                    hint: None,
                }))
            }
            Some(append_reply::Result::HigherVote(vote)) => {
                Ok(Err(AppendError::HigherVote(to_vote(vote))))
            }
            None => Err(rpc_error(&Status::internal(
                "the follower's response is empty",
            ))),
        }
    }

    /// Reports a follower that has lost acknowledged entries. If openraft saw the conflict, it would assume an internal bug and
    /// stop the leader, although the follower is at fault.
    fn lost(&self, had: u64, lacks: u64) -> RpcError {
        let node = self.to.node;
        tracing::error!(
            node,
            had,
            lacks,
            "a follower lost entries that it had acknowledged, so replication to it has stopped; set its data directory aside and let it join under a new id"
        );
        rpc_error(&Status::failed_precondition(format!(
            "node {node} acknowledged entries up to {had}, and now lacks {lacks}"
        )))
    }

    fn timeout(&self) -> RpcError {
        RpcError::Timeout(Timeout {
            action: RPCTypes::AppendEntries,
            id: self.from,
            target: self.to.node,
            timeout: self.reply_timeout,
        })
    }
}

async fn next_of<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    match input {
        Some(input) => input.next().await,
        None => std::future::pending().await,
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => std::future::pending().await,
    }
}

/// Splits an append into messages of up to [`APPEND_BYTES`]. A larger entry gets its own message.
fn cut(to: &Address, request: AppendEntriesRequest<Types>) -> VecDeque<peer::AppendRequest> {
    let message = |prev: Option<LogIdOf<Types>>| peer::AppendRequest {
        vote: Some(from_vote(request.vote)),
        prev: prev.map(from_log_id),
        committed: request.leader_commit.map(from_log_id),
        entries: Vec::new(),
        cluster_id: to.cluster.clone(),
        target: to.node,
        heartbeat: false,
    };
    let mut parts = VecDeque::new();
    let mut part = message(request.prev_log_id);
    let mut bytes = 0;
    let mut last = request.prev_log_id;
    for entry in &request.entries {
        let encoded = encode_entry(entry);
        if !part.entries.is_empty() && bytes + encoded.len() > APPEND_BYTES {
            parts.push_back(std::mem::replace(&mut part, message(last)));
            bytes = 0;
        }
        bytes += encoded.len();
        part.entries.push(encoded);
        last = Some(entry.log_id);
    }
    parts.push_back(part);
    parts
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::convert::decode_entry;
    use crate::types::{Command, Entry, LogId, Payload, Vote};

    fn entry(index: u64, bytes: usize) -> Entry {
        Entry::new(
            LogId::new_term_index(1, index),
            Payload::Normal(Command(Bytes::from(vec![7; bytes]))),
        )
    }

    #[test]
    fn a_big_append_is_cut_into_parts_that_follow_each_other() {
        let to = Address {
            cluster: "c".to_owned(),
            node: 2,
        };
        let entries: Vec<_> = (5..12)
            .map(|index| entry(index, APPEND_BYTES / 2 - 100))
            .collect();
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(LogId::new_term_index(1, 4)),
            entries: entries.clone(),
            leader_commit: None,
        };
        let parts = cut(&to, request);
        assert_eq!(
            parts
                .iter()
                .map(|part| part.entries.len())
                .collect::<Vec<_>>(),
            [2, 2, 2, 1]
        );
        let mut prev = 4;
        for part in &parts {
            assert_eq!(part.prev.as_ref().unwrap().index, prev);
            prev += part.entries.len() as u64;
        }
        let back: Vec<_> = parts
            .into_iter()
            .flat_map(|part| part.entries)
            .map(|bytes| decode_entry(bytes).unwrap())
            .collect();
        assert_eq!(back, entries);
    }

    #[test]
    fn a_log_that_goes_back_within_a_term_is_noticed() {
        let acknowledged = Acknowledged::default();
        acknowledged.begin(2, 7);
        assert_eq!(acknowledged.beyond(2, 7, 0), None);
        acknowledged.note(2, 7, Some(10));
        acknowledged.note(2, 7, Some(9));
        assert_eq!(acknowledged.beyond(2, 7, 11), None, "it never had that");
        assert_eq!(acknowledged.beyond(2, 7, 10), Some(10));
        assert_eq!(acknowledged.beyond(3, 7, 1), None);
        // In a later term the follower's log may be shorter, because uncommitted entries can be truncated.
        acknowledged.begin(2, 8);
        assert_eq!(acknowledged.beyond(2, 8, 10), None);
        // A stream of the earlier term can still be open.
        acknowledged.begin(2, 7);
        acknowledged.note(2, 7, Some(12));
        assert_eq!(acknowledged.beyond(2, 8, 10), None);
        acknowledged.note(2, 8, Some(10));
        assert_eq!(acknowledged.beyond(2, 7, 10), None);
        assert_eq!(acknowledged.beyond(2, 8, 10), Some(10));
    }

    #[test]
    fn an_append_without_entries_is_still_one_message() {
        let to = Address {
            cluster: "c".to_owned(),
            node: 2,
        };
        let request = AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: vec![],
            leader_commit: None,
        };
        assert_eq!(cut(&to, request).len(), 1);
    }
}
