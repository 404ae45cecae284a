//! Applies changes to the records of control plane nodes: invitation, join, promotion and permanent removal. A record binds a
//! node to the single disk that it votes with.

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use crate::command::{Change, Joining, NodeChange, NodeRejection, Rejection, Reply};
use crate::ids::NodeId;
use crate::migrate::ReplayRule;
use crate::state::{Invitation, NodeRecord};
use crate::version::{Outdated, Raise};

impl Applier<'_> {
    pub(super) fn record_node(&mut self, new: NodeRecord) -> Result<Reply, Rejection> {
        let (node, needs) = (new.node, self.state.version);
        let known = self.node_or_new(node);
        if known.removed_at.is_some() {
            return Err(NodeRejection::Removed(node).into());
        }
        match known.store {
            Some(other) if new.store != Some(other) => {
                return Err(Rejection::NodeHasOtherStore { node, known: other });
            }
            // An invited node must first join with its token.
            None if known.invitation.is_some() => {
                return Err(NodeRejection::NotInvited(node).into());
            }
            Some(_) | None => {}
        }
        if new.state_version < needs {
            let knows = new.state_version;
            return Err(Outdated { node, knows, needs }.into());
        }
        self.put_node(NodeRecord {
            recorded_at: known.recorded_at,
            invitation: known.invitation,
            votes_anyway: known.votes_anyway,
            ..new
        });
        Ok(Reply::Done)
    }

    /// Raises the state version if all members support the new version. The version never decreases, so a repeat changes nothing.
    pub(super) fn raise_version(&mut self, raise: &Raise) -> Result<Reply, Rejection> {
        let needs = raise.to;
        for node in raise.members.iter().copied() {
            let record = self.state.node(node);
            let knows = record.map(|it| it.state_version).unwrap_or_default();
            if knows < needs && !is_seeded(Bug::RaisedTooEarly) {
                return Err(Outdated { node, knows, needs }.into());
            }
        }
        if let Some(marker) = crate::migrate::begin(self.state, needs) {
            self.state.table.transact(&marker)?;
        }
        let was_resilient = self.state.follows(ReplayRule::Resilience);
        self.state.version = self.state.version.max(needs);
        if self.state.follows(ReplayRule::Resilience) && !was_resilient {
            self.distrust_unreachable_volumes();
        }
        Ok(Reply::Done)
    }

    pub(super) fn change_node(&mut self, change: &NodeChange) -> Result<Reply, Rejection> {
        let record = match change {
            NodeChange::Invite { node, invitation } => self.invited(*node, invitation)?,
            NodeChange::Join(joining) => self.joined(joining)?,
            NodeChange::Promote { node } => {
                let mut record = self.node_or_new(*node);
                if record.removed_at.is_some() {
                    return Err(NodeRejection::Removed(*node).into());
                }
                record.votes_anyway = true;
                record
            }
            NodeChange::Remove { node } => {
                let mut record = self.node_or_new(*node);
                record.removed_at = record.removed_at.or(Some(self.now));
                record
            }
        };
        let node = record.node;
        self.put_node(record);
        Ok(Reply::Node(node))
    }

    fn invited(&self, node: NodeId, invitation: &Invitation) -> Result<NodeRecord, NodeRejection> {
        if self.state.node(node).is_some() {
            return Err(NodeRejection::Known(node));
        }
        if let Some(old) = invitation.replaces {
            let is_gone = |record: &NodeRecord| record.removed_at.is_some();
            if self.state.node(old).is_some_and(is_gone) {
                return Err(NodeRejection::Removed(old));
            }
        }
        Ok(NodeRecord {
            invitation: Some(invitation.clone()),
            ..self.node_or_new(node)
        })
    }

    fn joined(&self, joining: &Joining) -> Result<NodeRecord, NodeRejection> {
        let node = joining.node;
        let record = self.node_or_new(node);
        let Some(invitation) = &record.invitation else {
            return Err(NodeRejection::NotInvited(node));
        };
        if record.removed_at.is_some() {
            return Err(NodeRejection::Removed(node));
        }
        if invitation.token_hash != joining.token_hash {
            return Err(NodeRejection::WrongToken(node));
        }
        match record.store {
            Some(known) if known != joining.store => return Err(NodeRejection::Used(node)),
            None if invitation.expires_at < self.now => return Err(NodeRejection::Expired(node)),
            Some(_) | None => {}
        }
        Ok(NodeRecord {
            store: Some(joining.store),
            peer_address: joining.peer_address.clone(),
            api_address: joining.api_address.clone(),
            version: joining.version.clone(),
            ..record
        })
    }

    fn node_or_new(&self, node: NodeId) -> NodeRecord {
        let known = self.state.node(node).cloned();
        known.unwrap_or_else(|| NodeRecord::new(node, self.now))
    }

    fn put_node(&mut self, record: NodeRecord) {
        self.touch(Change::Node(record.node));
        self.state.put_node(record);
    }
}
