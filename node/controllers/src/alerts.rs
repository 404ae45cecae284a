//! Sends an alert when a problem appears in or disappears from the attention list, which `quorate status` shows. Also queues
//! heartbeats for external monitors.
//!
//! Reported problems are stored in the state, so a new leader neither repeats an alert nor misses a resolution. Only the waiting
//! periods restart.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use quorate_core::{Command, IdGenerator};
use quorate_services::Context;
use quorate_services::health::alerts::{self, Alert, ITEMS_MAX};
use quorate_services::notifications::queue::{self, Message};
use quorate_services::notifications::recipients::{ALERTS, HEARTBEAT, Recipient};
use quorate_services::records::{Changes, Record, Resource as _};

use crate::{ClockTrust, Controller, ControllerStep, Observations, Query, Wake};

/// The interval between checks. Each check queries every node and reads every row.
const EVERY_MS: u64 = 10_000;
/// A problem is reported once this many checks have found it.
const SIGHTINGS: u32 = 3;
/// A problem is resolved once it has been absent for this long.
const QUIET_MS: u64 = 25_000;
/// A resolved problem that returns within this time is flapping. It must then be absent for this long to be resolved again.
const FLAPPING_MS: u64 = 15 * 60_000;
/// A reported problem gets a lower severity after it was seen with that severity this often in a row. Its next outage is then reported again.
const MILDER_SIGHTINGS: u32 = 12;
const HEARTBEAT_MS: u64 = 55_000;

/// The controller that sends alerts and heartbeats.
#[derive(Default)]
pub struct Alerts {
    seen: BTreeMap<String, Seen>,
    last_check_ms: Option<u64>,
    heartbeat_ms: Option<u64>,
}

/// The recent observations of one problem.
#[derive(Default)]
struct Seen {
    sightings: u32,
    last_ms: u64,
    /// Whether the problem was reported as resolved.
    has_ended: bool,
    is_flapping: bool,
    /// How many checks have found a higher severity than the reported severity, since that was last updated.
    worse: u32,
    /// How many consecutive checks have found at most the reported severity.
    not_worse: u32,
    /// How many consecutive checks have found a lower severity.
    milder: u32,
}

impl Seen {
    /// Counts one sighting. Returns whether the reported severity is to be replaced.
    fn note_severity(&mut self, change: Ordering) -> bool {
        self.milder = if change.is_lt() { self.milder + 1 } else { 0 };
        self.not_worse = if change.is_le() {
            self.not_worse + 1
        } else {
            0
        };
        // A service in a crash loop is up during some checks, so a single better check does not reset the count.
        self.worse = if self.not_worse >= SIGHTINGS {
            0
        } else {
            self.worse + u32::from(change.is_gt())
        };
        let is_due = self.worse >= SIGHTINGS || self.milder >= MILDER_SIGHTINGS;
        if is_due {
            (self.worse, self.milder) = (0, 0);
        }
        is_due
    }
}

impl Controller for Alerts {
    const NAME: &'static str = "alerts";
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 1000;
    const RUNS_ON_STANDBY: bool = false;

    fn query(&mut self, cx: &Context<'_>, _: u64) -> Query {
        Query {
            attention: cx
                .state
                .table()
                .resources(Recipient::KIND, ALERTS)
                .next()
                .is_some(),
            ..Query::default()
        }
    }

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> ControllerStep {
        let [to, mut monitors] = [ALERTS, HEARTBEAT]
            .map(|prefix| Vec::from_iter(Record::<Recipient>::list(cx.state, prefix)));
        if to.is_empty() && monitors.is_empty() && cx.state.table().count(Alert::KIND) == 0 {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let (now_ms, mut commands) = (observed.uptime_ms, Vec::new());
        // Without recipients, treat the list as empty, so that reported problems are cleared.
        if let Some(items) = observed.attention.or(to.is_empty().then(Vec::new)) {
            let present = items
                .iter()
                .filter(|item| !Alert::is_routine(item))
                .map(Alert::of)
                .map(|alert| (alert.id(), alert))
                .collect();
            commands.extend(self.report(
                &Context {
                    request: mint.request(),
                    ..*cx
                },
                present,
                &to,
                now_ms,
            ));
        }
        // A heartbeat goes through the log, so it shows that the cluster has a quorum.
        monitors.retain(|it| queue::waiting(cx.state, it.id()).is_empty());
        if !monitors.is_empty()
            && self
                .heartbeat_ms
                .is_none_or(|last| now_ms - last >= HEARTBEAT_MS)
        {
            let mut changes = Changes::default();
            queue::add(
                cx,
                &mint.request().to_string(),
                Message::default(),
                &monitors,
                &mut changes,
            );
            commands.push(changes.into_command());
            self.heartbeat_ms = Some(now_ms);
        }
        ControllerStep::periodic(commands, EVERY_MS)
    }
}

impl Alerts {
    fn observe<'a>(&mut self, present: impl Iterator<Item = &'a String>, now_ms: u64) {
        // A long gap means that another node was the leader meanwhile, so the observations are stale.
        if self
            .last_check_ms
            .replace(now_ms)
            .is_some_and(|last| now_ms - last > 6 * EVERY_MS)
        {
            self.seen.clear();
        }
        self.seen
            .retain(|_, seen| now_ms - seen.last_ms < 2 * FLAPPING_MS);
        for id in present {
            let seen = self.seen.entry(id.clone()).or_default();
            let away_ms = now_ms - std::mem::replace(&mut seen.last_ms, now_ms);
            seen.is_flapping = away_ms < FLAPPING_MS && (seen.is_flapping || seen.has_ended);
            seen.sightings = if std::mem::take(&mut seen.has_ended) || away_ms > 6 * EVERY_MS {
                1
            } else {
                seen.sightings + 1
            };
        }
    }

    /// Records the severities of reported problems that have changed, and returns the problems that have become worse.
    fn follow_severities(
        &mut self,
        cx: &Context<'_>,
        present: &BTreeMap<String, Alert>,
        changes: &mut Changes,
    ) -> Vec<Alert> {
        let changed = present.iter().filter_map(|(id, alert)| {
            let reported = Record::<Alert>::get(cx.state, id)?;
            let change = alert.severity.cmp(&reported.data.severity);
            self.seen
                .get_mut(id)?
                .note_severity(change)
                .then_some((reported, alert, change))
        });
        let mut worse = Vec::new();
        for (mut reported, alert, change) in changed.take(ITEMS_MAX / 2) {
            reported.data = alert.clone();
            changes.put(&reported);
            worse.extend(change.is_gt().then_some(reported.data));
        }
        worse
    }

    fn report(
        &mut self,
        cx: &Context<'_>,
        mut present: BTreeMap<String, Alert>,
        to: &[Record<Recipient>],
        now_ms: u64,
    ) -> Option<Command> {
        self.observe(present.keys(), now_ms);
        let (mut changes, mut resolved) = (Changes::default(), Vec::new());
        let mut problems = self.follow_severities(cx, &present, &mut changes);
        for row in cx.state.table().resources(Alert::KIND, "") {
            present.remove(&row.key.id);
            let seen = self.seen.entry(row.key.id.clone()).or_insert(Seen {
                last_ms: now_ms,
                ..Seen::default()
            });
            let is_over = now_ms - seen.last_ms
                >= if seen.is_flapping {
                    FLAPPING_MS
                } else {
                    QUIET_MS
                };
            if is_over
                && resolved.len() < ITEMS_MAX
                && let Some(reported) = Record::<Alert>::of(row)
            {
                seen.has_ended = true;
                changes.delete(&reported);
                resolved.push(reported.data);
            }
        }
        let sightings = |id: &String| self.seen[id].sightings;
        if problems.is_empty()
            && resolved.is_empty()
            && present.keys().all(|id| sightings(id) < SIGHTINGS)
        {
            return (!changes.is_empty()).then(|| changes.into_command());
        }
        // Problems that would be reported at the next check are included in this message.
        let due = present
            .into_iter()
            .filter(|(id, _)| sightings(id) + 1 >= SIGHTINGS)
            .take(ITEMS_MAX - problems.len());
        problems.extend(due.map(|(id, alert)| {
            changes.put(&Record::new(&id, alert.clone()));
            alert
        }));
        problems.sort_by_key(|it| std::cmp::Reverse(it.severity));
        alerts::send(cx, (&problems, &resolved), to, &mut changes);
        Some(changes.into_command())
    }
}
