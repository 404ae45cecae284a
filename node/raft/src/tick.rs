//! Background work, about once a second: the node tells the leader who was heard, and the others what its disk holds, keeps
//! its log within bounds, sets metrics, and as the leader takes the cluster to a new version, or gives way to a node that is fitter.

use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use crate::config::TICK;
use crate::gauges::{self, OfPeers};
use crate::membership::leader_health::Checks;
use crate::membership::versions;
use crate::membership::watermarks::Telling;
use crate::shared::Shared;
use crate::status::{self, Status};
use crate::storage::snapshot::LogSight;

/// Goes on until dropped.
pub(crate) async fn pulse(shared: &Shared) {
    let (mut telling, mut checks) = (Telling::default(), Checks::default());
    let mut lags = OfPeers::new("quorate_peer_lag_entries");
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
        gauges::measure_want(&shared.view.state());
        tokio::join!(
            tell_heard(shared),
            tell_promised(shared, &status, &mut telling),
            versions::raise(shared),
            tend_log(shared, &status, &mut newest),
            checks.check(shared, &status)
        );
    }
}

/// The newest snapshot, and since when it is that.
struct Newest {
    index: u64,
    since: Instant,
}

/// Begins a snapshot, or gives up old entries, where the log takes too much. Entries alone are counted by openraft.
async fn tend_log(shared: &Shared, status: &Status, newest: &mut Newest) {
    let newest_bytes = shared.snapshots.newest().map_or(0, |kept| kept.file.length);
    let limits = &shared.config.log_limits.beside(newest_bytes);
    if newest.index != status.snapshot_index {
        *newest = Newest {
            index: status.snapshot_index,
            since: Instant::now(),
        };
    }
    let log = LogSight {
        purged: shared.log.purged().map_or(0, |id| id.index),
        snapshot: newest.index,
        age: newest.since.elapsed(),
        applied: status.applied_index,
        fresh_from: shared.log.within(limits.fresh_bytes),
        kept_from: shared.log.within(limits.kept_bytes),
    };
    // Where Raft is over, so is this node, and others say why.
    if let Some(why) = log.snapshot_due(limits) {
        tracing::debug!(why, ?log, "a snapshot is due");
        let _ = shared.raft.trigger().snapshot().await;
    }
    if let Some(upto) = log.purge_due() {
        tracing::debug!(upto, ?log, "the log takes too much");
        let _ = shared.raft.trigger().purge_log(upto).await;
    }
}

async fn tell_promised(shared: &Shared, status: &Status, telling: &mut Telling) {
    let may_hear = shared.admitted_by.lock().clone();
    telling
        .broadcast(
            shared.log.promised(),
            &status.members,
            &may_hear,
            &shared.submitter.calls,
            TICK,
        )
        .await;
}

async fn tell_heard(shared: &Shared) {
    let now = shared.leadership.borrow().clone();
    if now.is_me {
        let now = Instant::now();
        shared
            .contacts
            .take_in(shared.contacts.take_notes(now), now);
        let state = shared.view.state();
        shared
            .contacts
            .retain(|instance| state.instance(instance).is_some());
    } else if let Some(leader) = &now.leader {
        let notes = shared.contacts.take_notes(Instant::now());
        if notes.is_empty() {
            return;
        }
        // Lost notes come again with the next sign of life; the leader's patience is many of these.
        let told = timeout(TICK, shared.submitter.calls.heard(leader, &notes, TICK)).await;
        if !matches!(told, Ok(Ok(()))) {
            tracing::debug!(%leader, instances = notes.len(), "the leader was not told who was heard");
        }
    }
}
