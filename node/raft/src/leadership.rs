//! The current leader, as openraft sees it, in a value that others can watch.

use std::sync::Arc;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::liveness::Heartbeats;
use crate::membership::Member;
use crate::storage::log_store::StoreError;
use crate::types::Types;

/// The leader, as this node knows it. A partitioned node may still consider itself the leader, so a read that must not be stale uses a barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term; there is at most one leader in each.
    pub term: u64,
    /// The term's leader, once known.
    pub leader: Option<Member>,
    /// Whether this node is the leader.
    pub is_me: bool,
}

/// Why consensus has stopped on this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// [`super::Consensus::shutdown`] was called.
    #[error("consensus was shut down")]
    Shutdown,
    /// The disk failed, or the log holds what this program cannot apply.
    #[error("consensus failed: {0}")]
    Failed(String),
    /// The cluster has recorded another disk, or more data, for this node. Voting could undo writes that the node acknowledged.
    #[error(
        "{0}. It must not vote, because its disk may lack data that it acknowledged. Restore the old data directory, or remove the node from the cluster and let the machine join under a new id, with an empty data directory: quorate node replace ID"
    )]
    Refused(String),
    /// This disk is a copy, and the original node runs elsewhere.
    #[error(
        "{0}. That node is unaffected. Give this machine an empty data directory and let it join as a new node: quorate node join"
    )]
    Copy(String),
    /// The other founding nodes have another region or account.
    #[error("this node's settings do not match the other nodes: {0}")]
    OtherRealm(String),
    /// The leader lacks what this node knows to be committed.
    #[error(
        "{0}: a node that voted for it has lost its data, so acknowledged writes may now exist only here. Keep this data directory. To keep those writes, stop all nodes and run quorate recover on it. To discard them, let this machine join under a new id with an empty directory: quorate node replace ID"
    )]
    Overruled(String),
    /// The node was removed from its cluster.
    #[error("{0}")]
    Removed(String),
    /// The cluster's state version is too new for this program.
    #[error("{0}: start this node with the program that the other nodes run")]
    Outdated(String),
    /// This node's state has diverged from the majority's.
    #[error(
        "{0}: its disk, its memory or its program is damaged. Move its data directory aside and let this machine join the cluster again \
         under a new id"
    )]
    WrongState(String),
}

/// Becomes `Some` when the disk failed.
type DiskFailure = watch::Receiver<Option<Arc<StoreError>>>;
type Metrics = WatchReceiverOf<Types, RaftMetrics<Types>>;

/// Publishes openraft's leader changes to `leadership` and `contacts`, and any failure to `stopped`. Runs until Raft stops or
/// `stop` is cancelled.
pub(crate) async fn follow(
    mut metrics: Metrics,
    mut disk: DiskFailure,
    leadership: watch::Sender<Leadership>,
    heartbeats: Heartbeats,
    stopped: watch::Sender<Option<StopReason>>,
    stop: CancellationToken,
) {
    loop {
        let (now, running) = {
            let metrics = metrics.borrow_watched();
            (leadership_of(&metrics), metrics.running_state.clone())
        };
        let failed = disk.borrow().as_ref().map(ToString::to_string);
        if let Some(why) = failed.or_else(|| running.err().map(|fatal| fatal.to_string())) {
            report_end(&stopped, &why);
            return;
        }
        publish(&leadership, &heartbeats, now);
        tokio::select! {
            () = stop.cancelled() => {
                step_down(&leadership);
                return;
            }
            changed = metrics.changed() => if changed.is_err() {
                // openraft's core has ended without a reason, which means that it panicked. The node must not appear healthy without it.
                report_end(&stopped, "Raft stopped unexpectedly; see this node's log");
                return;
            },
            Ok(()) = disk.changed() => {}
        }
    }
}

fn leadership_of(metrics: &RaftMetrics<Types>) -> Leadership {
    let members = metrics.membership_config.membership();
    let leader = metrics
        .current_leader
        .and_then(|id| members.get_node(&id).map(|member| Member::of(id, member)));
    Leadership {
        term: metrics.current_term,
        leader,
        is_me: metrics.state == ServerState::Leader,
    }
}

fn publish(leadership: &watch::Sender<Leadership>, heartbeats: &Heartbeats, now: Leadership) {
    leadership.send_if_modified(|known| {
        if *known == now {
            return false;
        }
        if now.is_me && !(known.is_me && known.term == now.term) {
            heartbeats.begin(now.term, Instant::now());
        }
        if now.leader != known.leader {
            metrics::counter!("quorate_leader_changes_total").increment(1);
            let leader = now.leader.as_ref().map(|leader| leader.node.0);
            tracing::info!(
                term = now.term,
                leader,
                is_me = now.is_me,
                "leadership changed"
            );
        }
        *known = now;
        true
    });
}

/// A node that is shutting down no longer reports itself as the leader, because it would execute nothing.
fn step_down(leadership: &watch::Sender<Leadership>) {
    leadership.send_if_modified(|known| {
        let has_led = std::mem::take(&mut known.is_me);
        if has_led {
            known.leader = None;
        }
        has_led
    });
}

/// Records why consensus stops, unless a reason is already recorded. Returns whether `reason` was recorded.
pub(crate) fn stop_for(stopped: &watch::Sender<Option<StopReason>>, reason: StopReason) -> bool {
    stopped.send_if_modified(|first| first.is_none() && first.replace(reason).is_none())
}

fn report_end(stopped: &watch::Sender<Option<StopReason>>, why: &str) {
    if stop_for(stopped, StopReason::Failed(why.to_owned())) {
        tracing::error!(%why, "consensus stopped");
    }
}

/// Waits until there is a leader, and either its identity or `is_me` differs from `known`.
pub(crate) async fn other_leader(leadership: &mut watch::Receiver<Leadership>, known: &Leadership) {
    let is_other = |now: &Leadership| {
        now.leader.is_some() && (now.leader != known.leader || now.is_me != known.is_me)
    };
    if leadership.wait_for(is_other).await.is_err() {
        std::future::pending::<()>().await;
    }
}
