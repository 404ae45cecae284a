//! The stored record of a control plane node, and its invitation.

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, StoreId};
use crate::time::Millis;
use crate::version::StateVersion;

/// A node's record. It stays after the node has left, so that no id is reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its id.
    pub node: NodeId,
    /// The id of the disk that the node votes with. `None` until the node has joined.
    pub store: Option<StoreId>,
    /// The `host:port` that other nodes and agents connect to.
    pub peer_address: String,
    /// The `host:port` of the API.
    pub api_address: String,
    /// The node's release version.
    pub version: String,
    /// The newest state version that the node supports.
    #[serde(default)]
    pub state_version: StateVersion,
    /// When the record was created.
    pub recorded_at: Millis,
    /// The node's invitation. A founding node has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<Invitation>,
    /// Whether the node should vote even if that makes the number of voters even.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub votes_anyway: bool,
    /// When its permanent removal was decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Millis>,
}

impl NodeRecord {
    /// Creates a record with only the node's id.
    pub(crate) fn new(node: NodeId, now: Millis) -> Self {
        Self {
            node,
            store: None,
            peer_address: String::new(),
            api_address: String::new(),
            version: String::new(),
            state_version: StateVersion::default(),
            recorded_at: now,
            invitation: None,
            votes_anyway: false,
            removed_at: None,
        }
    }
}

/// A single-use permission for one new node to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The cluster that it is valid for: a restore may have created another one since.
    pub cluster_id: String,
    /// SHA-256 of the join token.
    pub token_hash: [u8; 32],
    /// When the invitation expires.
    pub expires_at: Millis,
    /// The node to remove once the new node can vote.
    pub replaces: Option<NodeId>,
    /// The ARN of the principal that invited it.
    pub by: String,
}
