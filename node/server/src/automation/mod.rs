//! Leader-only loop that fires schedules, matches events against rules, and calls API destinations.
//!
//! It holds nothing that a new leader needs: timers, runs and the cursor of events are replicated.

pub(crate) mod calls;
mod events;

use std::time::Duration;

use quorate_api::automation;
use quorate_raft::Consensus;
use tokio::time::{Instant, sleep};

use self::calls::Calls;
use self::events::EventFollower;
use crate::clock_trust::{ClockCheck, Trust};
use crate::entropy;
use crate::executor::Executor;
use crate::proposals::propose_all;
use crate::security::AuditRecord;

const POLL: Duration = Duration::from_millis(200);

pub(crate) async fn run(consensus: Consensus, executor: Executor) {
    let (mut leadership, mut clock, mut events, mut calls) = (
        consensus.leadership(),
        ClockCheck::default(),
        EventFollower::default(),
        Calls::default(),
    );
    while let Ok(term) = leadership
        .wait_for(|now| now.is_me)
        .await
        .map(|now| now.term)
    {
        let trust = clock.check(term, consensus.machine_clock().wall(), Instant::now());
        let mut has_progressed = false;
        if trust != Trust::Jumped {
            has_progressed = events.follow(&consensus, &executor).await;
            has_progressed |= act(&consensus, &executor, trust, &mut calls).await;
        }
        if !has_progressed {
            sleep(POLL).await;
        }
    }
}

/// Returns whether something was decided and committed.
async fn act(consensus: &Consensus, executor: &Executor, trust: Trust, calls: &mut Calls) -> bool {
    let state = consensus.state();
    if !automation::has_work(&state, consensus.machine_clock().wall()) {
        return false;
    }
    let decisions = executor.with_context(&state, |cx| {
        automation::reconcile(cx, trust == Trust::Full, &mut entropy::mint())
    });
    drop(state);
    let is_committed =
        !decisions.commands.is_empty() && propose_all(consensus, decisions.commands).await;
    // Otherwise a call whose attempt was recorded is made when that attempt expires.
    if is_committed {
        decisions
            .attempts
            .iter()
            .for_each(|attempt| audit(executor, attempt));
        decisions
            .calls
            .into_iter()
            .for_each(|call| calls.start(consensus, call));
    }
    is_committed
}

fn audit(executor: &Executor, attempt: &automation::Attempt) {
    if let Some(security) = executor.security() {
        security.audit.record(AuditRecord {
            principal: Some(&attempt.role),
            action: attempt.action,
            resources: attempt.resources.iter().map(String::as_str).collect(),
            reason: attempt.denial.as_deref(),
            ..AuditRecord::default()
        });
    }
}
