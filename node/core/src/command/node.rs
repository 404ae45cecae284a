//! Commands for the control plane's own nodes. Raft's membership decides which nodes vote; the leader makes it follow these records (`members`).

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, StoreId};
use crate::state::Invitation;

/// A change of one node's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeChange {
    /// Allows a new node to join.
    Invite {
        /// Its id, which no other node ever had.
        node: NodeId,
        /// The invitation's token hash and expiry.
        invitation: Invitation,
    },
    /// Admits an invited node. This is idempotent for the same disk.
    Join(Joining),
    /// Makes the node a voter, even if the number of voters becomes even.
    Promote {
        /// The node.
        node: NodeId,
    },
    /// Removes the node permanently. Its id is never reused.
    Remove {
        /// The node to remove. It need not have a record yet.
        node: NodeId,
    },
}

/// An invited node's request to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// The node.
    pub node: NodeId,
    /// SHA-256 of the join token that the node presented.
    pub token_hash: [u8; 32],
    /// The disk it will vote with.
    pub store: StoreId,
    /// The `host:port` that other nodes and agents connect to.
    pub peer_address: String,
    /// The `host:port` of the API.
    pub api_address: String,
    /// The node's release version.
    pub version: String,
}

/// Rejections of commands for nodes, with their remedies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeRejection {
    /// The id is already assigned.
    #[error("node id {0} is already assigned; try again")]
    Known(NodeId),
    /// The node has no invitation.
    #[error("node {0} was never invited; run `quorate node join` on an existing node")]
    NotInvited(NodeId),
    /// The token does not match the invitation.
    #[error(
        "the token of node {0} does not match its invitation; copy the whole line that `quorate node join` printed"
    )]
    WrongToken(NodeId),
    /// The invitation has expired.
    #[error(
        "the token of node {0} has expired; run `quorate node join` on an existing node to get a new token"
    )]
    Expired(NodeId),
    /// The node already joined with a different disk.
    #[error(
        "the token of node {0} was used by another machine or disk; run `quorate node join` on an existing node to get a new token"
    )]
    Used(NodeId),
    /// The node was removed.
    #[error(
        "node {0} was removed from the cluster, and its id cannot be reused. To add the machine as a new node, move its data directory aside and run `quorate node join` on an existing node"
    )]
    Removed(NodeId),
}
