//! Unary calls between nodes, other than replication.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::{InstanceId, StoreId};
use quorate_proto::peer;
use quorate_proto::peer::raft_client::RaftClient;
use tonic::{Request, Response, Status};

use super::channel::{ChannelKind, Channels, Wire};
use super::{Address, MESSAGE_BYTES};
use crate::membership::Member;
use crate::membership::watermarks::Watermarks;

/// A client for calls to other nodes. Clones share connections.
#[derive(Clone)]
pub(crate) struct Calls {
    /// This node and its cluster.
    pub(crate) from: Address,
    /// This node's peer address.
    pub(crate) peer_address: String,
    /// The connections to use.
    pub(crate) channels: Arc<Channels>,
}

impl Calls {
    fn client(&self, to: &Member, channel_kind: ChannelKind) -> RaftClient<Wire> {
        let channels = &self.channels;
        RaftClient::new(channels.to_recorded_store(to.node.0, &to.peer_address, channel_kind))
            .max_decoding_message_size(MESSAGE_BYTES)
    }

    fn request<T>(message: T, timeout_after: Duration) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(timeout_after);
        request
    }

    /// Asks the leader for its read index, and tells it this node's vote.
    pub(crate) async fn read_barrier(
        &self,
        to: &Member,
        probe: u64,
        vote: Option<peer::Vote>,
        timeout_after: Duration,
    ) -> Result<peer::ReadBarrierReply, Status> {
        let message = peer::ReadBarrierRequest {
            probe,
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
            node: self.from.node,
            vote,
        };
        self.client(to, ChannelKind::Urgent)
            .read_barrier(Self::request(message, timeout_after))
            .await
            .map(Response::into_inner)
    }

    /// Forwards encoded items for the leader to propose.
    pub(crate) async fn propose(
        &self,
        to: &Member,
        items: Vec<Bytes>,
        timeout_after: Duration,
    ) -> Result<peer::ProposeReply, Status> {
        let message = peer::ProposeRequest {
            items,
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
            deadline_ms: u64::try_from(timeout_after.as_millis()).unwrap_or(u64::MAX),
        };
        self.client(to, ChannelKind::Calls)
            .propose(Self::request(message, timeout_after))
            .await
            .map(Response::into_inner)
    }

    /// Sends the leader the age of each instance's last heartbeat.
    pub(crate) async fn heard(
        &self,
        to: &Member,
        notes: &[(InstanceId, Duration)],
        timeout_after: Duration,
    ) -> Result<(), Status> {
        let note = |(instance, age): &(InstanceId, Duration)| peer::HeardInstance {
            instance_id: instance.to_string(),
            age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX),
        };
        let message = peer::HeardRequest {
            node: self.from.node,
            instances: notes.iter().map(note).collect(),
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
        };
        self.client(to, ChannelKind::Calls)
            .heard(Self::request(message, timeout_after))
            .await
            .map(drop)
    }

    /// Asks whether this node may vote with the disk it has.
    pub(crate) async fn admit(
        &self,
        to: &Member,
        store: StoreId,
        found: Watermarks,
        timeout_after: Duration,
    ) -> Result<peer::AdmitReply, Status> {
        let message = peer::AdmitRequest {
            cluster_id: self.from.cluster.clone(),
            node: self.from.node,
            store_id: store.to_string(),
            vote: found.vote,
            end: found.end,
            peer_address: self.peer_address.clone(),
        };
        self.client(to, ChannelKind::Urgent)
            .admit(Self::request(message, timeout_after))
            .await
            .map(Response::into_inner)
    }

    /// Sends this node's watermarks to a peer.
    pub(crate) async fn peer_watermarks(
        &self,
        to: &Member,
        promised: &peer::Promised,
        timeout_after: Duration,
    ) -> Result<(), Status> {
        let message = peer::WitnessRequest {
            node: self.from.node,
            promised: Some(promised.clone()),
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
        };
        self.client(to, ChannelKind::Calls)
            .witness(Self::request(message, timeout_after))
            .await
            .map(drop)
    }

    /// Requests the digest of a peer's state at `index`.
    pub(crate) async fn digest(
        &self,
        to: &Member,
        index: u64,
        timeout_after: Duration,
    ) -> Result<peer::DigestReply, Status> {
        let message = peer::DigestRequest {
            index,
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
        };
        self.client(to, ChannelKind::Calls)
            .digest(Self::request(message, timeout_after))
            .await
            .map(Response::into_inner)
    }

    /// Requests a peer's disk health and wall-clock time.
    pub(crate) async fn vitals(
        &self,
        to: &Member,
        timeout_after: Duration,
    ) -> Result<peer::VitalsReply, Status> {
        let message = peer::VitalsRequest {
            cluster_id: self.from.cluster.clone(),
            target: to.node.0,
        };
        self.client(to, ChannelKind::Calls)
            .vitals(Self::request(message, timeout_after))
            .await
            .map(Response::into_inner)
    }
}
