//! gRPC between nodes. `channel` builds connections, `link` is openraft's client for one peer, `append` its pipelined stream, `snapshots` the
//! file transfer, `service` the server side with `follower` for appends, and `forwarder` sends proposals to the leader. `greeting` checks protocol
//! versions, `store_check` the target's disk, and `arn_scope` the region and account.

mod append;
mod arn_scope;
mod calls;
mod channel;
mod commit_notice;
mod follower;
pub(crate) mod forwarder;
mod greeting;
mod link;
mod overruled;
mod service;
mod snapshots;
mod store_check;

use tonic::{Code, Status};

pub(crate) use arn_scope::difference;
pub use arn_scope::{arn_scope_mismatch, put_arn_scope};
pub(crate) use calls::Calls;
pub use channel::{CONNECTION_WINDOW, Connect, STREAM_WINDOW, Wire, connect_tcp};
pub(crate) use channel::{ChannelKind, Channels};
pub(crate) use commit_notice::AwaitedCommits;
pub(crate) use greeting::Greeting;
pub use greeting::{Handshake, WireVersions};
pub(crate) use link::Links;
pub use service::RaftService;
pub use store_check::HEADER as TARGET_HEADER;
pub(crate) use store_check::RecordedStores;

use crate::types::{NodeId, Types};

/// The maximum size of the entries in one append message. Larger appends are split, so that no message blocks the connection for long.
const APPEND_BYTES: usize = 1 << 20;
/// gRPC's message limit: an append may also hold one entry of the greatest size, and framing.
pub(crate) const MESSAGE_BYTES: usize = 4 * APPEND_BYTES;

/// The cluster id and node id that identify the sender or target of a call.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    /// The cluster's id.
    pub(crate) cluster: String,
    /// The node.
    pub(crate) node: NodeId,
}

/// The metadata that marks an error of [`Address::check`].
const MISDIRECTED: &str = "quorate-misdirected";

/// Whether a call failed because it reached a node of another cluster. A protocol version mismatch has the same status code.
pub(crate) fn is_of_another_cluster(refused: &Status) -> bool {
    refused.metadata().contains_key(MISDIRECTED)
}

impl Address {
    /// Rejects a call that is meant for another cluster or node. That can happen when a network address is reused.
    fn check(&self, cluster: &str, node: NodeId) -> Result<(), Status> {
        if cluster == self.cluster && node == self.node {
            return Ok(());
        }
        let Self {
            cluster: own,
            node: me,
        } = self;
        let mut refusal = Status::failed_precondition(format!(
            "meant for node {node} of cluster {cluster}; this is node {me} of cluster {own}"
        ));
        refusal.metadata_mut().insert(
            MISDIRECTED,
            tonic::metadata::MetadataValue::from_static("true"),
        );
        Err(refusal)
    }
}

type RpcError = openraft::errors::RPCError<Types>;

/// Converts a gRPC error for openraft, which backs off after `Unreachable` and retries at once after `Network`.
fn rpc_error(status: &Status) -> RpcError {
    let text = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::Unavailable
        | Code::FailedPrecondition
        | Code::Unimplemented
        | Code::Unauthenticated => {
            RpcError::Unreachable(openraft::errors::Unreachable::from_string(text))
        }
        _ => RpcError::Network(openraft::errors::NetworkError::from_string(text)),
    }
}
