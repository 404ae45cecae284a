//! A member of the control plane, as it made itself known.

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, StoreId};
use crate::time::Millis;
use crate::version::StateVersion;

/// A node's record. It stays after the node has left, so that no id is reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its id.
    pub node: NodeId,
    /// The disk it votes with; none until it has come.
    pub store: Option<StoreId>,
    /// host:port for nodes and agents.
    pub peer_address: String,
    /// host:port for people.
    pub api_address: String,
    /// Version of its program.
    pub version: String,
    /// The newest version of the state that its program knows.
    #[serde(default)]
    pub state_version: StateVersion,
    /// When it was heard of first.
    pub recorded_at: Millis,
    /// What it came by, unless it was there from the beginning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<Invitation>,
    /// Whether it is to vote also where that makes the number of voters even.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub votes_anyway: bool,
    /// When its permanent removal was decided.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed_at: Option<Millis>,
}

impl NodeRecord {
    /// Of a node of which nothing is known but its id.
    pub(crate) fn new(node: NodeId, now: Millis) -> Self {
        Self {
            node,
            store: None,
            peer_address: String::new(),
            api_address: String::new(),
            version: String::new(),
            state_version: StateVersion::FIRST,
            recorded_at: now,
            invitation: None,
            votes_anyway: false,
            removed_at: None,
        }
    }
}

/// What lets one new node in, once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// The cluster that it is valid for: a restore may have created another one since.
    pub cluster_id: String,
    /// SHA-256 of what the node has to show.
    pub token_hash: [u8; 32],
    /// Until when it may come.
    pub expires_at: Millis,
    /// The node that leaves when this one can vote.
    pub replaces: Option<NodeId>,
    /// ARN of who invited it.
    pub by: String,
}
