//! Heartbeats, election timeouts, and the step-down of a leader without a majority (CheckQuorum).
//!
//! openraft has timers for the first two, but ties deadlines to them: a heartbeat must be answered within one interval, and a vote within the
//! shortest election timeout. No values give both fast failover and time for a slow disk or link. So its timers are off, and this module
//! triggers it instead. openraft still decides every vote.

mod timer;
mod timing;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::raft::VoteRequest;
use openraft::{Instant as _, LogIdOptionExt as _, RaftMetrics, ServerState};
use tokio::time::{Instant, sleep_until};

use self::timer::{Action, Observation, Role, Timer};
use crate::entropy;
use crate::membership::quorum::majority_ago;
use crate::state_machine::Raft;
use crate::types::{LogId, NodeId, Types, Vote};

pub use timing::Timing;

/// The nonexistent candidate that a leader votes for in order to step down. No node has this id.
const NO_CANDIDATE: NodeId = 0;

/// Runs the timers of node `me` until Raft ends.
pub(crate) async fn run(raft: &Raft, me: NodeId, timing: Timing) {
    let mut timer = Timer::new(timing, entropy::source(), Instant::now());
    while let Ok(seen) = observe(raft, me).await {
        let (action, next) = timer.step(seen, Instant::now());
        // An error means that Raft has ended, which the next observation finds too.
        let _ = match action {
            Some(Action::Heartbeat) => raft.trigger().heartbeat().await,
            Some(Action::Campaign) => raft.trigger().elect(true).await,
            Some(Action::StepDown) => step_down(raft, seen.vote).await,
            None => Ok(()),
        };
        sleep_until(next).await;
        while_alone(raft).await;
    }
}

/// Waits while this node is the leader and the only member, because no heartbeats are needed then.
async fn while_alone(raft: &Raft) {
    let mut metrics = raft.server_metrics();
    while {
        let now = metrics.borrow_watched();
        now.state == ServerState::Leader && now.membership_config.nodes().count() == 1
    } && metrics.changed().await.is_ok()
    {}
}

async fn observe(raft: &Raft, me: NodeId) -> Result<Observation, Fatal<Types>> {
    let read = raft.with_raft_state(move |state| {
        let is_sole_voter = state.membership_state.effective().voter_ids().eq([me]);
        let last_contact = state.vote_last_modified();
        (
            *state.vote_ref(),
            state.server_state,
            last_contact,
            is_sole_voter,
        )
    });
    let (vote, server_state, last_contact, is_sole_voter) = read.await?;
    let role = match server_state {
        ServerState::Leader => leader(&raft.metrics().borrow_watched(), is_sole_voter),
        ServerState::Follower if is_sole_voter => Role::SoleVoter,
        _ => Role::Follower {
            last_contact: last_contact.and_then(|at| Instant::now().checked_sub(at.elapsed())),
        },
    };
    Ok(Observation { vote, role })
}

fn leader(metrics: &RaftMetrics<Types>, is_sole_voter: bool) -> Role {
    let has_uncommitted = metrics.last_log_index > metrics.local_committed.index();
    let others = metrics.replication.iter().flatten();
    let others = others.filter(|(node, _)| **node != metrics.id);
    let replicated = others
        .filter_map(|(_, matched)| matched.index())
        .fold(0, u64::wrapping_add);
    Role::Leader {
        acknowledged: majority_ago(metrics).and_then(|ago| Instant::now().checked_sub(ago)),
        replicated: (has_uncommitted && !is_sole_voter).then_some(replicated),
    }
}

/// Ends the leadership of `vote`, and with it all heartbeats, replication and snapshots.
///
/// openraft has no call for that, so this node votes for a nonexistent candidate in the next term. That is always safe, and does not disturb a leader
/// that the others elect in that term. If the node's term has advanced meanwhile, Raft refuses the vote.
async fn step_down(raft: &Raft, vote: Vote) -> Result<(), Fatal<Types>> {
    let term = vote.leader_id.term;
    tracing::warn!(
        term,
        "no majority acknowledges heartbeats or entries in time; stepping down as leader"
    );
    let answer = raft.vote(VoteRequest {
        vote: Vote::new(term + 1, NO_CANDIDATE),
        // Claim a log that is at least as long as this leader's, so that the vote is granted.
        last_log_id: Some(LogId::new_term_index(term, u64::MAX)),
        // Overrides this node's own lease.
        leadership_transfer_from: Some(vote),
    });
    match answer.await {
        Err(error) => error.into_fatal().map_or(Ok(()), Err),
        Ok(_) => Ok(()),
    }
}
