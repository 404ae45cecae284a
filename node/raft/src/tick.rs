//! Background work, about once a second: sends agents' heartbeats to the leader and watermarks to the peers, compacts the log and sets metrics. The
//! leader also raises the state version, or transfers leadership to a healthier node.

use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::config::TICK;
use crate::gauges::{self, PeerGauge};
use crate::membership::leader_health::Checks;
use crate::membership::versions;
use crate::membership::watermarks::Broadcaster;
use crate::shared::Shared;
use crate::status::{self, RaftStatus};
use crate::storage::snapshot::LogUsage;

/// Runs the periodic work until dropped.
pub(crate) async fn run(shared: &Shared) {
    let (mut broadcaster, mut checks) = (Broadcaster::default(), Checks::default());
    let mut lags = PeerGauge::new("quorate_peer_lag_entries");
    let mut newest = Newest {
        index: 0,
        since: Instant::now(),
    };
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = shared.status();
        status::measure(&status);
        lags.measure(&status.lags());
        gauges::measure_unmet_demand(&shared.view.state());
        tokio::join!(
            report_heartbeats(shared),
            report_watermarks(shared, &status, &mut broadcaster),
            versions::raise(shared),
            compact_log(shared, &status, &mut newest),
            checks.check(shared, &status)
        );
    }
}

/// The newest snapshot's index, and when it was first observed.
struct Newest {
    index: u64,
    since: Instant,
}

/// Triggers a snapshot or a purge if the log exceeds its size or age limits. openraft enforces the limit on entry count.
async fn compact_log(shared: &Shared, status: &RaftStatus, newest: &mut Newest) {
    let newest_bytes = shared.snapshots.newest().map_or(0, |kept| kept.file.length);
    let limits = &shared.config.log_limits.beside(newest_bytes);
    if newest.index != status.snapshot_index {
        *newest = Newest {
            index: status.snapshot_index,
            since: Instant::now(),
        };
    }
    let log = LogUsage {
        purged: shared.log.purged().map_or(0, |id| id.index),
        snapshot: newest.index,
        age: newest.since.elapsed(),
        applied: status.applied_index,
        fresh_from: shared.log.within(limits.fresh_bytes),
        kept_from: shared.log.within(limits.kept_bytes),
    };
    // The triggers fail only if Raft has stopped, which is reported elsewhere.
    if let Some(why) = log.snapshot_due(limits) {
        tracing::debug!(why, ?log, "a snapshot is due");
        let _ = shared.raft.trigger().snapshot().await;
    }
    if let Some(upto) = log.purge_due() {
        tracing::debug!(upto, ?log, "the log exceeds its size limit");
        let _ = shared.raft.trigger().purge_log(upto).await;
    }
}

async fn report_watermarks(shared: &Shared, status: &RaftStatus, broadcaster: &mut Broadcaster) {
    let may_receive = shared.admitted_by.lock().clone();
    broadcaster
        .broadcast(
            shared.log.promised(),
            &status.members,
            &may_receive,
            &shared.submitter.calls,
            TICK,
        )
        .await;
}

async fn report_heartbeats(shared: &Shared) {
    let now = shared.leadership.borrow().clone();
    if now.is_me {
        let now = Instant::now();
        shared
            .heartbeats
            .record(shared.heartbeats.take_unreported(now), now);
        let state = shared.view.state();
        shared
            .heartbeats
            .retain(|instance| state.instance(instance).is_some());
    } else if let Some(leader) = &now.leader {
        let reports = shared.heartbeats.take_unreported(Instant::now());
        if reports.is_empty() {
            return;
        }
        // A lost report is repeated with the next heartbeat, and the leader's timeout spans many of them.
        let sent = timeout(TICK, shared.submitter.calls.heard(leader, &reports, TICK)).await;
        if !matches!(sent, Ok(Ok(()))) {
            tracing::debug!(%leader, instances = reports.len(), "the liveness of agents could not be sent to the leader");
        }
    }
}
