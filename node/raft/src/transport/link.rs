//! Implements openraft's network traits. A link is the client for one peer and purpose. Links share the connections in [`Channels`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2, alias};
use quorate_proto::peer;
use quorate_proto::peer::raft_client::RaftClient;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::append::{self, Acknowledged};
use super::channel::{ChannelKind, Channels, Wire};
use super::commit_notice::{AwaitedCommits, coalesce_notices};
use super::{Address, MESSAGE_BYTES, RpcError, rpc_error, snapshots};
use crate::convert::{from_log_id, from_vote, to_log_id, to_vote};
use crate::storage::disk::Disk;
use crate::types::{Member, NodeId, SnapshotFile, Types, Vote};

/// The pauses between attempts to reach a node. The last pause repeats, and bounds how long a returning node waits for entries.
const BACKOFF: [Duration; 5] = [
    Duration::from_millis(20),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(200),
    Duration::from_millis(400),
];

/// The factory through which openraft creates links.
#[derive(Clone)]
pub(crate) struct Links {
    /// This node and its cluster.
    from: Address,
    /// The connections to use.
    channels: Arc<Channels>,
    acknowledged: Acknowledged,
    awaited: AwaitedCommits,
    /// The disk from which outgoing snapshots are read.
    disk: Disk,
}

impl Links {
    /// Links from this node over `channels`, for snapshots on `disk`.
    pub(crate) fn new(from: Address, channels: Arc<Channels>, disk: Disk) -> Self {
        Self {
            from,
            channels,
            disk,
            acknowledged: Acknowledged::default(),
            awaited: AwaitedCommits::default(),
        }
    }

    /// The read indexes that followers are waiting for, which the links watch.
    pub(crate) fn awaited(&self) -> AwaitedCommits {
        self.awaited.clone()
    }

    fn link(&self, target: NodeId, member: &Member, channel_kind: ChannelKind) -> Link {
        let to = Address {
            cluster: self.from.cluster.clone(),
            node: target,
        };
        let peer_address = member.peer_address.clone();
        Link {
            from: self.from.node,
            to,
            peer_address,
            channel_kind,
            channels: Arc::clone(&self.channels),
            acknowledged: self.acknowledged.clone(),
            awaited: self.awaited.clone(),
            disk: self.disk.clone(),
        }
    }
}

impl RaftNetworkFactory<Types> for Links {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Link {
        self.link(target, node, ChannelKind::Log)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &Member) -> Link {
        self.link(target, node, ChannelKind::Urgent)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &Member) -> Link {
        self.link(target, node, ChannelKind::Snapshot)
    }
}

/// The client for one peer and purpose.
pub(crate) struct Link {
    from: NodeId,
    to: Address,
    peer_address: String,
    channel_kind: ChannelKind,
    channels: Arc<Channels>,
    acknowledged: Acknowledged,
    awaited: AwaitedCommits,
    disk: Disk,
}

impl Link {
    fn client(&self, channel_kind: ChannelKind) -> RaftClient<Wire> {
        RaftClient::new(self.channels.to_recorded_store(
            self.to.node,
            &self.peer_address,
            channel_kind,
        ))
        .max_decoding_message_size(MESSAGE_BYTES)
    }

    async fn ask_for_vote(
        &self,
        rpc: VoteRequest<Types>,
        pre_vote: bool,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let mut request = Request::new(peer::VoteRequest {
            vote: Some(from_vote(rpc.vote)),
            last: rpc.last_log_id.map(from_log_id),
            pre_vote,
            cluster_id: self.to.cluster.clone(),
            target: self.to.node,
            leader_transfer: rpc.leadership_transfer_from.is_some(),
        });
        request.set_timeout(option.hard_ttl());
        let mut client = self.client(ChannelKind::Urgent);
        let reply = before_deadline(&option, client.vote(request)).await?;
        let last = reply.last.map(to_log_id);
        Ok(VoteResponse::new(
            required(reply.vote)?,
            last,
            reply.granted,
        ))
    }
}

/// Ends a call at openraft's deadline. A request's own timeout does not run while it waits for a connection, so calls to a silent
/// peer would queue up.
async fn before_deadline<T>(
    option: &RPCOption,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, RpcError> {
    timeout(option.hard_ttl(), call)
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("the peer did not answer in time")))
        .map(Response::into_inner)
        .map_err(|status| rpc_error(&status))
}

/// Extracts a response's mandatory vote field.
fn required(vote: Option<peer::Vote>) -> Result<Vote, RpcError> {
    vote.map(to_vote)
        .ok_or_else(|| rpc_error(&Status::internal("the answer lacks the vote")))
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RpcError> {
        let one = stream::iter([rpc]);
        let mut answers = self.stream_append(one, option).await?;
        let mut last = Err(rpc_error(&Status::aborted(
            "the follower's response is empty",
        )));
        while let Some(answer) = answers.next().await {
            last = answer;
        }
        last
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let is_heartbeat = self.channel_kind == ChannelKind::Urgent;
        let answers = append::pipeline(
            self.client(self.channel_kind),
            is_heartbeat.then(|| option.hard_ttl()),
            self.from,
            self.to.clone(),
            self.acknowledged.clone(),
            coalesce_notices(input, self.awaited.at(self.to.node)),
        );
        async move { Ok(answers) }.boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_for_vote(rpc, false, option).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        self.ask_for_vote(rpc, true, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: alias::SnapshotOf<Types, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let last = snapshot.meta.last_log_id.map(|id| id.index);
        let sent = snapshots::send(
            self.client(ChannelKind::Snapshot),
            self.to.clone(),
            self.disk.clone(),
            vote,
            snapshot,
            option.soft_ttl(),
        );
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            reply = sent => {
                let reply = reply.map_err(|status| rpc_error(&status))?;
                let theirs = required(reply.vote)?;
                if theirs == vote {
                    self.acknowledged.note(self.to.node, vote.leader_id.term, last);
                }
                Ok(SnapshotResponse::new(theirs))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RpcError> {
        let mut request = Request::new(peer::TransferLeaderRequest {
            from: Some(from_vote(*req.from_leader())),
            to: *req.to_node_id(),
            last: req.last_log_id().copied().map(from_log_id),
            cluster_id: self.to.cluster.clone(),
            target: self.to.node,
        });
        request.set_timeout(option.hard_ttl());
        let mut client = self.client(ChannelKind::Urgent);
        let reply = before_deadline(&option, client.transfer_leader(request)).await?;
        Ok(match (reply.accepted, reply.vote) {
            (true, _) => Ok(()),
            (false, Some(vote)) => Err(TransferLeaderError::VoteChanged {
                expected: *req.from_leader(),
                actual: to_vote(vote),
            }),
            (false, None) => Err(TransferLeaderError::LogNotFlushed {
                expected: req.last_log_id().copied(),
                actual: reply.last.map(to_log_id),
            }),
        })
    }

    fn backoff(&self) -> Option<Backoff> {
        let longest = *BACKOFF.last().expect("the table has rows");
        Some(Backoff::new(
            BACKOFF.into_iter().chain(std::iter::repeat(longest)),
        ))
    }
}
