//! The admission check, which decides at startup whether this node may vote with its current disk.
//!
//! A node with an empty disk may be new, or may have lost its data: then a second vote in one term, or a forgotten entry, could undo an acknowledged
//! write. The cluster's state has the store id of every node, so a node with an empty disk queries its peers before it votes. It needs enough answers
//! that one of them has seen whatever a majority that included this node could have committed.
//!
//! A disk that is not empty may be an older copy of itself, including its guard file. Only the peers can detect that (`watermarks`). Such a node
//! queries them too, but does not wait: a cluster must restart with a bare majority. Slow peers are queried again until all have answered, and may
//! still refuse the node.
//!
//! A leader's record of what a follower acknowledged is exact, so the leader is queried too, however late it answers.
//!
//! Not detected: data that was lost within about a second of being acknowledged, if the leader of that second is gone as well. Then two nodes have
//! failed, and in a cluster of three no node is left that could know. If that leader's disk returns, it stops and keeps what the others lack
//! (`transport/overruled`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::command::NodeRejection;
use quorate_core::ids::{NodeId, RequestId, StoreId};
use quorate_core::{ArnScope, Command, Item, Rejection, State, StateVersion};
use quorate_proto::peer;
use tokio::time::{Instant, sleep};

use super::Member;
use super::watermarks::{PeerWatermarks, Watermarks};
use crate::leadership::StopReason;
use crate::shared::Shared;
use crate::state_machine::View;
use crate::submit::Submitter;
use crate::transport::{Calls, difference};

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node may take to confirm that it still runs at its old address: less than its duplicate waits for the answer.
const DUPLICATE_CHECK_TIMEOUT: Duration = Duration::from_millis(500);
/// The pause before unresponsive peers are queried again. They may still be starting.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// The timeout for one attempt to record this node in the state.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between attempts to record this node.
const RECORD_AGAIN: Duration = Duration::from_millis(500);

/// Whether the cluster already exists, according to the peers that answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterPresence {
    /// No node that answered is initialized.
    New,
    /// The cluster exists, and its leader will replicate the log to this node.
    Initialized,
}

/// What a starting node reports about itself.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
    /// Its watermarks before any peer could add to its log.
    pub(crate) found: Watermarks,
}

/// A starting node's admission check, with the responses received so far.
pub(crate) struct AdmissionCheck<'a> {
    calls: &'a Calls,
    view: &'a View,
    peer_watermarks: &'a PeerWatermarks,
    found: Watermarks,
    store: StoreId,
    others: Vec<Member>,
    answers: BTreeMap<NodeId, peer::AdmitReply>,
}

impl<'a> AdmissionCheck<'a> {
    /// Starts with no answers.
    pub(crate) fn of(shared: &'a Shared, found: Watermarks, others: Vec<Member>) -> Self {
        Self {
            calls: &shared.submitter.calls,
            view: &shared.view,
            peer_watermarks: &shared.peer_watermarks,
            found,
            store: shared.store_id,
            others,
            answers: BTreeMap::new(),
        }
    }

    /// Fails if an earlier start recorded that this disk has lost data. Used for a disk that is not empty.
    pub(crate) fn check_remembered(&self) -> Result<(), StopReason> {
        let known = self.peer_watermarks.of(NodeId(self.calls.from.node));
        known.map_or(Ok(()), |known| self.check_held(&self.found, &known))
    }

    /// Records on this disk what it lacks, because the node that refused it may be down at the next start.
    async fn remember(&self, held: Option<u64>) {
        if held.is_some() {
            let me = NodeId(self.calls.from.node);
            self.peer_watermarks.record(me, holding(held));
            self.peer_watermarks.keep().await;
        }
    }

    /// Queries concurrently the nodes that have not answered, and returns the new answers. A node with two possible addresses is queried at both.
    pub(crate) async fn once(&mut self) -> Result<Vec<NodeId>, StopReason> {
        let unasked = self
            .others
            .iter()
            .filter(|member| !self.answers.contains_key(&member.node));
        let (calls, store, found) = (self.calls, self.store, self.found);
        let asked = unasked.map(|member| async move {
            let reply = calls.admit(member, store, found, ANSWER_TIMEOUT).await;
            (member, reply)
        });
        let mut answered = Vec::new();
        let mut other_cluster_refusal = None;
        for (member, reply) in join_all(asked).await {
            let node = member.node;
            match reply {
                // A different node now uses this address.
                Ok(reply) if reply.node != node.0 => {}
                // The peer's watermark refers to another cluster's log, so it is not stored.
                Ok(reply) if !reply.admitted && self.is_from_another_store(&reply) => {
                    tracing::warn!(%node, "this peer has the disk of another cluster with the same settings");
                    other_cluster_refusal = Some(reply.why);
                }
                Ok(reply) if reply.removed => return Err(StopReason::Removed(reply.why)),
                Ok(reply) if reply.copy => return Err(StopReason::Copy(reply.why)),
                Ok(reply) if !reply.admitted => {
                    self.remember(reply.followed).await;
                    return Err(StopReason::Refused(reply.why));
                }
                Ok(reply) => {
                    if self.calls.channels.announced_address(node.0).is_none() {
                        let channels = &self.calls.channels;
                        channels.set_address(node.0, &member.peer_address);
                    }
                    self.answers.insert(node, reply);
                    answered.push(node);
                }
                Err(status) => {
                    tracing::debug!(%node, %status, "no answer yet on whether this node may vote");
                }
            }
        }
        // Nodes of two clusters reject each other. A node continues only if a majority of its own cluster admits it.
        let has_majority = 2 * (self.answers.len() + 1) > self.count() + 1;
        match other_cluster_refusal {
            Some(why) if !has_majority => Err(StopReason::Refused(why)),
            _ => Ok(answered),
        }
    }

    /// Whether this node's state records another store for the peer that answered.
    fn is_from_another_store(&self, reply: &peer::AdmitReply) -> bool {
        let state = self.view.state();
        let recorded = state.node(NodeId(reply.node)).and_then(|node| node.store);
        let stores = recorded.zip(reply.store_id.parse::<StoreId>().ok());
        stores.is_some_and(|(recorded, answering)| recorded != answering)
    }

    /// Queries the peers until enough have admitted this node, or any peer rejects it. Used for an empty disk.
    pub(crate) async fn until_enough(&mut self) -> Result<ClusterPresence, StopReason> {
        let needed = answers_needed(self.count());
        let mut is_logged = false;
        loop {
            self.once().await?;
            if self.answers.len() >= needed {
                let is_initialized = self.answers.values().any(|reply| reply.initialized);
                return Ok(if is_initialized {
                    ClusterPresence::Initialized
                } else {
                    ClusterPresence::New
                });
            }
            if !is_logged {
                tracing::info!(
                    answered = self.answers.len(),
                    needed,
                    "the log is empty: waiting for other nodes to confirm that this node may vote"
                );
                is_logged = true;
            }
            sleep(ASK_AGAIN).await;
        }
    }

    /// Checks that this node has the same region and account as the peers that answered. Used for an empty disk.
    pub(crate) fn check_arn_scope(&self, mine: &ArnScope) -> Result<(), StopReason> {
        let why = disagreement(self.calls.from.node, mine, &self.answers);
        why.map_or(Ok(()), |why| Err(StopReason::OtherRealm(why)))
    }

    /// Fails if a leader has seen this node acknowledge more than its current watermarks, `now`. A leader sends nothing to a node
    /// that has lost data, so entries received since the start cannot hide a loss.
    pub(crate) async fn check_followed(&self, now: &Watermarks) -> Result<(), StopReason> {
        let followed = self.answers.values().filter_map(|reply| reply.followed);
        let held = followed.max();
        let checked = self.check_held(now, &holding(held));
        if checked.is_err() {
            self.remember(held).await;
        }
        checked
    }

    fn check_held(&self, now: &Watermarks, known: &peer::Promised) -> Result<(), StopReason> {
        let me = self.calls.from.node;
        now.falls_short_of(known).map_or(Ok(()), |loss| {
            let why = format!("node {me} lacks data that other nodes saw it acknowledge: {loss}");
            Err(StopReason::Refused(why))
        })
    }

    /// The nodes that have answered.
    pub(crate) fn answered(&self) -> impl Iterator<Item = NodeId> {
        self.answers.keys().copied()
    }

    /// Whether every peer has answered.
    pub(crate) fn is_done(&self) -> bool {
        self.answers.len() == self.count()
    }

    /// The number of distinct peers.
    fn count(&self) -> usize {
        let nodes: BTreeSet<NodeId> = self.others.iter().map(|other| other.node).collect();
        nodes.len()
    }
}

/// The watermarks of a log that ends at `index`.
fn holding(index: Option<u64>) -> peer::Promised {
    peer::Promised {
        held: index.map(|index| peer::LogId {
            index,
            ..peer::LogId::default()
        }),
        ..peer::Promised::default()
    }
}

/// How many of the `others` must answer so that they overlap every majority that included this node.
fn answers_needed(others: usize) -> usize {
    let majority = others.div_ceil(2) + 1;
    (others + 2 - majority).min(others)
}

/// Why `me` cannot found or join a cluster with the nodes that answered. An existing cluster defines the region and the account; otherwise the first
/// founder does.
fn disagreement(
    me: u64,
    mine: &ArnScope,
    answers: &BTreeMap<NodeId, peer::AdmitReply>,
) -> Option<String> {
    let begun = answers.values().find(|reply| reply.initialized);
    let first = answers.values().next().filter(|reply| reply.node < me);
    let reference = begun.or(first)?;
    difference(
        (&mine.region, &mine.account),
        (&reference.region, &reference.account),
    )
}

/// Why the candidate must not vote, according to the state and to this node's watermarks for it.
pub(crate) fn objection(
    state: &State,
    witnessed: Option<&peer::Promised>,
    candidate: &Candidate,
) -> Option<String> {
    let Candidate { node, store, found } = candidate;
    let known = state.node(*node).and_then(|record| record.store);
    if let Some(known) = known.filter(|known| known != store) {
        return Some(other_store_message(*node, &known));
    }
    let witnessed = witnessed?;
    if witnessed.store_id != store.to_string() {
        return Some(other_store_message(*node, &witnessed.store_id));
    }
    let loss = found.falls_short_of(witnessed)?;
    Some(format!(
        "node {node} lacks data that this node saw it acknowledge: {loss}"
    ))
}

/// The rejection message for `node`, if it has been removed. A node whose removal is still in progress is not rejected, because
/// it must help to commit that change.
pub(crate) fn removal_reason(state: &State, members: &[Member], node: NodeId) -> Option<String> {
    let record = state.node(node)?;
    let is_member = members.iter().any(|member| member.node == node);
    let is_gone = record.removed_at.is_some() && !is_member;
    is_gone.then(|| NodeRejection::Removed(node).to_string())
}

/// The refusal that a node of a replaced cluster gets, and logs when it stops.
pub(crate) const SUPERSEDED: &str = "this node's cluster was replaced by a recovery or a restore, and must not run beside the new one. Set this data directory \
     aside, and let the machine join the new cluster with a token: quorate token create --role node";

/// The answer to a node of a cluster that this one has replaced.
pub(crate) fn superseded(shared: &Shared, cluster_id: &str) -> Option<peer::AdmitReply> {
    let is_superseded =
        quorate_core::superseded::clusters(&shared.view.state()).any(|id| id == cluster_id);
    is_superseded.then(|| peer::AdmitReply {
        node: shared.address.node,
        removed: true,
        why: SUPERSEDED.to_owned(),
        ..peer::AdmitReply::default()
    })
}

/// Why the candidate is refused at the address that it names: the node runs at another address, and this is a copy of its disk.
pub(crate) async fn duplicate_node(
    shared: &Shared,
    candidate: &Candidate,
    peer_address: &str,
) -> Option<String> {
    let node = candidate.node;
    let refusal = |address: &str| {
        format!("node {node} runs at {address} already, and this is a copy of its disk")
    };
    if node == shared.me.node && candidate.store == shared.store_id {
        return (peer_address != shared.me.peer_address).then(|| refusal(&shared.me.peer_address));
    }
    let known = shared.status().members;
    let mut known = known.into_iter().find(|member| member.node == node)?;
    if let Some(announced_address) = shared.channels.announced_address(node.0) {
        known.peer_address = announced_address;
    }
    if known.peer_address == peer_address || peer_address.is_empty() {
        return None;
    }
    let calls = &shared.submitter.calls;
    let reply = calls.admit(
        &known,
        shared.store_id,
        shared.found,
        DUPLICATE_CHECK_TIMEOUT,
    );
    let reply = reply.await.ok()?;
    (reply.node == node.0 && reply.store_id == candidate.store.to_string())
        .then(|| refusal(&known.peer_address))
}

/// A node at a new address queries its recorded address, where its original may still run. The only node of a cluster has no peer to do that.
pub(crate) async fn check_not_a_clone(shared: &Shared) -> Result<(), StopReason> {
    let node = shared.me.node.0;
    let recorded = shared.raft.with_raft_state(move |state| {
        let membership = state.membership_state.effective().membership();
        membership
            .get_node(&node)
            .map(|member| Member::of(node, member))
    });
    let Some(recorded) = recorded
        .await
        .ok()
        .flatten()
        .filter(|it| it.peer_address != shared.me.peer_address)
    else {
        return Ok(());
    };
    match shared
        .submitter
        .calls
        .admit(&recorded, shared.store_id, shared.found, ANSWER_TIMEOUT)
        .await
    {
        Ok(reply) if reply.copy => Err(StopReason::Copy(reply.why)),
        _ => Ok(()),
    }
}

fn other_store_message(node: NodeId, known: &dyn fmt::Display) -> String {
    format!("node {node} is known with another store, {known}")
}

/// Records this node's addresses, version and store id in the replicated state, unless the record is up to date.
pub(crate) async fn record(
    view: &View,
    submitter: &Submitter,
    me: &Member,
    store: StoreId,
    (version, knows): (&str, StateVersion),
) -> Result<(), StopReason> {
    // Nothing else is proposed under this id, and core does not remember it: the command is idempotent.
    let request = RequestId::from_u128(store.as_u128());
    let command = Command::RecordNode {
        node: me.node,
        store,
        peer_address: me.peer_address.clone(),
        api_address: me.api_address.clone(),
        version: version.to_owned(),
        state_version: knows,
    };
    while !is_recorded(&view.state(), me, store, (version, knows)) {
        let item = Item {
            request,
            command: command.clone(),
            by: None,
        };
        let proposed = submitter
            .submit(vec![item], Instant::now() + RECORD_TIMEOUT)
            .await;
        let outcome = proposed.map(|proposed| proposed.outcomes.into_iter().next());
        match outcome {
            Ok(Some(Err(Rejection::NodeHasOtherStore { node, known }))) => {
                return Err(StopReason::Refused(other_store_message(node, &known)));
            }
            Ok(Some(Err(Rejection::Node(gone @ NodeRejection::Removed(_))))) => {
                return Err(StopReason::Removed(gone.to_string()));
            }
            Ok(Some(Err(Rejection::Outdated(outdated)))) => {
                return Err(StopReason::Outdated(outdated.to_string()));
            }
            Ok(_) => return Ok(()),
            Err(error) => tracing::debug!(%error, "this node is not recorded yet"),
        }
        sleep(RECORD_AGAIN).await;
    }
    Ok(())
}

fn is_recorded(
    state: &State,
    me: &Member,
    store: StoreId,
    (version, knows): (&str, StateVersion),
) -> bool {
    state.node(me.node).is_some_and(|record| {
        record.store == Some(store)
            && record.peer_address == me.peer_address
            && record.api_address == me.api_address
            && record.version == version
            && record.state_version == knows
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_meet_every_majority_that_this_node_was_in() {
        // A majority that includes this node has `majority - 1` peers. Fewer peers than that may stay silent.
        for others in 1..10_usize {
            let majority = others.div_ceil(2) + 1;
            let needed = answers_needed(others);
            assert!(
                others - needed < majority - 1,
                "{others} others, {needed} answers"
            );
            assert!(needed <= others);
        }
        assert_eq!([0, 2, 4].map(answers_needed), [0, 2, 3]);
    }

    #[test]
    fn the_first_founder_defines_the_region_until_the_cluster_is_founded() {
        let reply = |node: u64, region: &str, initialized: bool| {
            let reply = peer::AdmitReply {
                node,
                region: region.to_owned(),
                initialized,
                ..peer::AdmitReply::default()
            };
            (NodeId(node), reply)
        };
        let mine = ArnScope {
            region: "here".to_owned(),
            account: String::new(),
        };
        let is_refused = |me, answers: [_; 2]| {
            let answers = BTreeMap::from(answers);
            disagreement(me, &mine, &answers).is_some()
        };
        let (there, here) = (reply(1, "there", false), reply(3, "here", false));
        assert!(is_refused(2, [there.clone(), here.clone()]));
        assert!(!is_refused(
            2,
            [reply(1, "here", false), reply(3, "there", false)]
        ));
        assert!(!is_refused(1, [reply(2, "there", false), here]));
        assert!(is_refused(
            1,
            [reply(2, "here", false), reply(3, "there", true)]
        ));
        assert!(!is_refused(2, [there, reply(3, "here", true)]));
    }
}
