//! Makes Raft's membership match the state's node records, on the leader, one step at a time. `quorate_core::members` derives the next step from the
//! current state, so a new leader finishes a change that its predecessor began.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, MembershipError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant as _, RaftMetrics};
use quorate_core::command::NodeChange;
use quorate_core::ids::{NodeId, RequestId};
use quorate_core::members::{self, Members, MembershipStep};
use quorate_core::{Command, Item, State};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::entropy;
use crate::node::Consensus;
use crate::shared::Shared;
use crate::types::{self, Membership, Payload, StoredMembership, Types};

/// How often the leader compares the membership with the node records. The interval is short because operators wait for the change.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A step that gets no majority within this is abandoned and decided again. An entry that it left in the log takes effect if it is ever committed.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// A member that has not responded for this long counts as unreachable. This is long enough for several elections.
const SILENT_AFTER: Duration = Duration::from_millis(1500);
/// How many entries a member may lag and still count as caught up. A busy cluster commits this many in a moment.
const CLOSE: u64 = 500;

type WriteError = RaftError<Types, ClientWriteError<Types>>;

impl Consensus {
    /// Blocks all other membership changes. An operator's change holds the lock from [`Self::roll_call`] until it is applied. Two
    /// changes that are validated independently could leave an even number of voters, or too few reachable voters.
    pub async fn lock_membership(&self) -> MutexGuard<'_, ()> {
        self.shared.changing_membership.lock().await
    }

    /// The members and their reachability, which is meaningful only on the leader. Members that appear reachable are probed:
    /// judged by heartbeats alone, a node that has just died would count toward a majority.
    pub async fn roll_call(&self) -> Members {
        let shared = &self.shared;
        let seen = shared.members().reachable;
        let others = shared.status().members.into_iter();
        let others = others.filter(|one| one.node != shared.me.node && seen.contains(&one.node));
        let asked = others.map(async |member| {
            let answer = shared.submitter.calls.vitals(&member, SILENT_AFTER).await;
            answer.is_err().then_some(member.node)
        });
        let silent = join_all(asked).await;
        let mut members = shared.members();
        for node in silent.iter().flatten() {
            members.reachable.remove(node);
            members.caught_up.remove(node);
        }
        members
    }
}

impl Shared {
    /// Waits until no change of voters is in progress, and keeps this node from beginning another. A joint configuration needs a majority of the
    /// old voters too, which may be impossible without this node.
    pub(crate) async fn finish_membership_change(&self) -> MutexGuard<'_, ()> {
        let mut metrics = self.raft.metrics();
        loop {
            let guard = self.changing_membership.lock().await;
            // The replacement of a sole voter takes two changes, and both nodes vote between them.
            let is_leaving = members::is_leaving(&self.view.state(), &self.members(), self.me.node);
            if !is_leaving && !is_joint(&metrics.borrow_watched()) {
                return guard;
            }
            // If this node leads, it needs the lock for the next step.
            drop(guard);
            if metrics.changed().await.is_err() {
                return self.changing_membership.lock().await;
            }
        }
    }

    fn members(&self) -> Members {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let is_me = |node: u64| node == self.me.node.0;
        let answers = |node: u64| {
            let acknowledged = metrics.heartbeat.as_ref().and_then(|all| *all.get(&node)?);
            acknowledged.is_some_and(|at| at.elapsed() < SILENT_AFTER)
        };
        let end = metrics.last_log_index.unwrap_or_default();
        let is_close = |node: u64| {
            let matched = metrics.replication.as_ref();
            let matched = matched.and_then(|all| all.get(&node).copied().flatten());
            matched.is_some_and(|id| id.index() + CLOSE >= end)
        };
        let all = || membership.nodes().map(|(node, _)| *node);
        let reachable = all().filter(|node| is_me(*node) || answers(*node));
        let caught_up = all().filter(|node| is_me(*node) || answers(*node) && is_close(*node));
        Members {
            cluster_id: self.address.cluster.clone(),
            leader: self.me.node,
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.non_write_voter_ids().map(NodeId).collect(),
            reachable: reachable.map(NodeId).collect(),
            caught_up: caught_up.map(NodeId).collect(),
        }
    }

    /// Changes the membership, provided that `seen` is still the latest membership entry.
    async fn change_membership(
        &self,
        seen: Option<types::LogId>,
        change: ChangeMembers<u64, types::Member>,
    ) -> Result<(), WriteError> {
        // A node that no longer votes is no longer a member.
        let changed = self
            .raft
            .change_membership_if(change, false, [is_latest(seen)]);
        changed.await.map(drop)
    }

    /// Changes the voters through a joint configuration, provided that `seen` is still the latest membership.
    ///
    /// openraft would add or remove a single voter in one step. That is safe only if every leader commits an entry of its own term
    /// before it changes the voters, and the openraft of earlier releases does not enforce that.
    async fn change_voters(
        &self,
        seen: &StoredMembership,
        voters: BTreeSet<u64>,
    ) -> Result<(), WriteError> {
        let old = seen.membership();
        let nodes = old.nodes().map(|(node, member)| (*node, member.clone()));
        let sets = vec![old.voter_ids().collect(), voters.clone()];
        let joint =
            Membership::new(sets, nodes.collect::<BTreeMap<_, _>>()).map_err(|unknown| {
                RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    MembershipError::from(unknown).into(),
                ))
            })?;
        let appended =
            self.raft
                .append_membership(joint, Payload::Blank, [is_latest(*seen.log_id())]);
        let joint_id = appended.await?.log_id;
        self.change_membership(Some(joint_id), ChangeMembers::ReplaceAllVoters(voters))
            .await
    }
}

fn is_latest(seen: Option<types::LogId>) -> Precondition<Types> {
    Precondition::LastMembershipLogId {
        last_membership_log_id: seen,
    }
}

/// Whether a joint configuration is in effect, or the entry that ends it is not known to be committed.
fn is_joint(metrics: &RaftMetrics<Types>) -> bool {
    [
        &metrics.membership_config,
        &metrics.committed_membership_config,
    ]
    .iter()
    .any(|stored| stored.membership().get_joint_config().len() > 1)
}

/// Reconciles the membership with the node records whenever this node leads. Runs until dropped.
pub(crate) async fn follow_records(shared: &Shared) {
    let mut ticks = interval(CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if !shared.leadership.borrow().is_me {
            continue;
        }
        let _only_change = shared.changing_membership.lock().await;
        match timeout(STEP_TIMEOUT, step(shared)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "checking the membership again"),
            Err(_) => tracing::warn!(
                "a membership change has no quorum; it completes when enough members answer"
            ),
        }
    }
}

async fn step(shared: &Shared) -> Result<(), WriteError> {
    let stored = shared
        .raft
        .metrics()
        .borrow_watched()
        .membership_config
        .clone();
    let (seen, membership) = (*stored.log_id(), stored.membership());
    let change = |change| shared.change_membership(seen, change);
    if membership.get_joint_config().len() > 1 {
        tracing::info!("resuming an unfinished membership change");
        return change(ChangeMembers::AddVoterIds(BTreeSet::new())).await;
    }
    let state = shared.view.state();
    let moved = moved(&state, membership);
    if !moved.is_empty() {
        tracing::info!(?moved, "the addresses of members have changed");
        return change(ChangeMembers::SetNodes(moved)).await;
    }
    if members::next(&state, &shared.members()).is_none() {
        return Ok(());
    }
    // An operator's change that has timed out, or that an earlier leader took, may be in the log and not yet in the state.
    let end = shared.raft.metrics().borrow_watched().last_log_index;
    let wait = shared.raft.wait(None);
    if wait
        .applied_index_at_least(end, "membership")
        .await
        .is_err()
    {
        return Ok(());
    }
    let state = shared.view.state();
    let Some(step) = members::next(&state, &shared.members()) else {
        return Ok(());
    };
    tracing::info!(?step, "changing the membership");
    let ids = |nodes: BTreeSet<NodeId>| nodes.into_iter().map(|node| node.0).collect();
    match step {
        MembershipStep::HandOver(successors) => {
            shared.hand_over(|node| successors.contains(&node)).await;
            Ok(())
        }
        MembershipStep::Vote(voters) => shared.change_voters(&stored, ids(voters)).await,
        MembershipStep::Drop(nodes) => change(ChangeMembers::RemoveNodes(ids(nodes))).await,
        MembershipStep::Learn(node) => {
            let addresses = state.node(node).map(addresses_of).unwrap_or_default();
            change(ChangeMembers::AddNodes(BTreeMap::from([(
                node.0, addresses,
            )])))
            .await
        }
        MembershipStep::Retire(node) => {
            retire(shared, node).await;
            Ok(())
        }
    }
}

/// The members whose node records have different addresses than Raft's membership.
fn moved(state: &State, membership: &Membership) -> BTreeMap<u64, types::Member> {
    let now = membership.nodes().filter_map(|(node, member)| {
        let record = state.node(NodeId(*node))?;
        let addresses = addresses_of(record);
        (record.store.is_some() && addresses != *member).then_some((*node, addresses))
    });
    now.collect()
}

fn addresses_of(record: &quorate_core::state::NodeRecord) -> types::Member {
    types::Member {
        peer_address: record.peer_address.clone(),
        api_address: record.api_address.clone(),
    }
}

/// Records that a node was replaced. A failure is retried in the next pass.
async fn retire(shared: &Shared, node: NodeId) {
    let item = Item {
        request: RequestId::from_u128(entropy::number()),
        command: Command::ChangeNode(Box::new(NodeChange::Remove { node })),
        by: None,
    };
    let deadline = Instant::now() + STEP_TIMEOUT;
    if let Err(error) = shared.submitter.submit(vec![item], deadline).await {
        tracing::debug!(%error, %node, "the replacement of a node is not recorded yet");
    }
}
