//! Commands for the control plane's own nodes. Raft's membership decides which nodes vote; the leader makes it follow these records (`members`).

use serde::{Deserialize, Serialize};

use crate::ids::{NodeId, StoreId};
use crate::state::Invitation;

/// A change of one node's record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeChange {
    /// A node may come that was never there.
    Invite {
        /// Its id, which no other node ever had.
        node: NodeId,
        /// On which terms.
        invitation: Invitation,
    },
    /// An invited node comes. Coming twice with the same disk is coming once.
    Join(Joining),
    /// It is to vote also where that makes the number of voters even.
    Promote {
        /// Which.
        node: NodeId,
    },
    /// It leaves, and never comes back under its id.
    Remove {
        /// Which; one that never made itself known may leave too.
        node: NodeId,
    },
}

/// A node that comes by an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// Which.
    pub node: NodeId,
    /// SHA-256 of what it showed.
    pub token_hash: [u8; 32],
    /// The disk it will vote with.
    pub store: StoreId,
    /// host:port for nodes and agents.
    pub peer_address: String,
    /// host:port for people.
    pub api_address: String,
    /// Version of its program.
    pub version: String,
}

/// Rejections of commands for nodes, with their remedies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NodeRejection {
    /// The id was given before.
    #[error("node id {0} has been given before; try again")]
    Known(NodeId),
    /// It has no invitation.
    #[error("node {0} was never invited; run at a member: quorate node join")]
    NotInvited(NodeId),
    /// What it showed is not what it was given.
    #[error(
        "the token of node {0} is not the one it was given; copy the whole line that quorate node join printed"
    )]
    WrongToken(NodeId),
    /// It comes too late.
    #[error("the token of node {0} has expired; make a new one at a member: quorate node join")]
    Expired(NodeId),
    /// It came before, with another disk.
    #[error(
        "the token of node {0} was used by another machine or disk; make a new one at a member: quorate node join"
    )]
    Used(NodeId),
    /// It left.
    #[error(
        "node {0} was removed from the cluster, and its id is not given again. Set its data directory aside; to come back as a new node, run at \
         a member: quorate node join"
    )]
    Removed(NodeId),
}
