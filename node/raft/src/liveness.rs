//! Heartbeats of instances: recorded on the node that an agent is connected to, and sent to the leader each second.
//!
//! Heartbeats are neither replicated nor stored. A new leader starts with an empty table, and measures each instance's silence
//! from the start of its leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::Liveness;
use quorate_core::ids::InstanceId;
use tokio::time::Instant;

/// The maximum number of heartbeats buffered between two reports to the leader. It equals the most instances that a node
/// supports. An instance that does not fit is reported with its next heartbeat.
const UNREPORTED_MAX: usize = 100_000;

/// The heartbeats that this node received, and those reported to it as the leader. Clones share the tables.
#[derive(Clone, Default)]
pub(crate) struct Heartbeats(Arc<Mutex<Tables>>);

#[derive(Default)]
struct Tables {
    /// Heartbeats that this node has received but not yet reported to the leader.
    unreported: BTreeMap<InstanceId, Instant>,
    /// Present on the leader only.
    leader_term: Option<LeaderTerm>,
}

/// The last heartbeat of each instance during one leader's term.
struct LeaderTerm {
    term: u64,
    began: Instant,
    last: BTreeMap<InstanceId, Instant>,
}

impl Heartbeats {
    /// Records a heartbeat from an agent that is connected to this node.
    pub(crate) fn note(&self, instance: InstanceId, now: Instant) {
        let mut tables = self.0.lock();
        if tables.unreported.len() < UNREPORTED_MAX || tables.unreported.contains_key(&instance) {
            tables.unreported.insert(instance, now);
        }
    }

    /// The heartbeats since the last call, with their ages.
    pub(crate) fn take_unreported(&self, now: Instant) -> Vec<(InstanceId, Duration)> {
        let unreported = std::mem::take(&mut self.0.lock().unreported);
        unreported
            .into_iter()
            .map(|(instance, at)| (instance, now - at))
            .collect()
    }

    /// Starts an empty heartbeat table for this node as the leader of `term`.
    pub(crate) fn begin(&self, term: u64, now: Instant) {
        self.0.lock().leader_term = Some(LeaderTerm {
            term,
            began: now,
            last: BTreeMap::new(),
        });
    }

    /// Merges a node's report. The later heartbeat wins, in whatever order reports arrive.
    pub(crate) fn record(
        &self,
        reports: impl IntoIterator<Item = (InstanceId, Duration)>,
        now: Instant,
    ) {
        let mut tables = self.0.lock();
        let Some(leader_term) = &mut tables.leader_term else {
            return;
        };
        for (instance, age) in reports {
            let at = now
                .checked_sub(age)
                .unwrap_or(leader_term.began)
                .max(leader_term.began);
            let last = leader_term.last.entry(instance).or_insert(at);
            *last = at.max(*last);
        }
    }

    /// Forgets instances that are not known any more.
    pub(crate) fn retain(&self, is_known: impl Fn(&InstanceId) -> bool) {
        if let Some(leader_term) = &mut self.0.lock().leader_term {
            leader_term.last.retain(|instance, _| is_known(instance));
        }
    }

    /// The liveness known to the leader of `term`. Empty, with no time as leader, on any other node.
    pub(crate) fn heard(&self, term: u64, now: Instant) -> Liveness {
        let tables = self.0.lock();
        let Some(leader_term) = tables
            .leader_term
            .as_ref()
            .filter(|leader_term| leader_term.term == term)
        else {
            return Liveness::default();
        };
        Liveness {
            office_ms: as_ms(now - leader_term.began),
            silent_ms: leader_term
                .last
                .iter()
                .map(|(instance, at)| (*instance, as_ms(now - *at)))
                .collect(),
        }
    }
}

fn as_ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_new_leader_knows_its_time_in_office_and_nothing_else() {
        let heartbeats = Heartbeats::default();
        let (instance, began) = (InstanceId::from_u128(7), Instant::now());
        heartbeats.record([(instance, Duration::ZERO)], began);
        heartbeats.begin(3, began);
        let heard = heartbeats.heard(3, began + 5 * SECOND);
        let nothing_else = BTreeMap::new();
        assert_eq!((heard.office_ms, &heard.silent_ms), (5000, &nothing_else));
        assert_eq!(heard.silence_ms(&instance), 5000);
        assert_eq!(heartbeats.heard(2, began + 5 * SECOND), Liveness::default());
    }

    #[test]
    fn the_latest_heartbeat_wins_in_any_order_of_reports() {
        let heartbeats = Heartbeats::default();
        let (instance, began) = (InstanceId::from_u128(7), Instant::now());
        heartbeats.begin(1, began);
        heartbeats.record([(instance, SECOND)], began + 10 * SECOND);
        heartbeats.record([(instance, 4 * SECOND)], began + 10 * SECOND);
        let silence_ms = |at| {
            heartbeats
                .heard(1, began + at * SECOND)
                .silence_ms(&instance)
        };
        assert_eq!(silence_ms(10), 1000);
        heartbeats.record([(instance, 3600 * SECOND)], began + 10 * SECOND);
        assert_eq!(silence_ms(11), 2000);
        heartbeats.retain(|_| false);
        assert_eq!(silence_ms(11), 11_000);
    }

    #[test]
    fn heartbeats_are_reported_once() {
        let heartbeats = Heartbeats::default();
        let now = Instant::now();
        heartbeats.note(InstanceId::from_u128(7), now);
        assert_eq!(
            heartbeats.take_unreported(now + SECOND),
            [(InstanceId::from_u128(7), SECOND)]
        );
        assert!(heartbeats.take_unreported(now + SECOND).is_empty());
    }
}
