//! Carries out a leader's duties: looks at the state while this node leads, asks core what is owed, proposes it.
//!
//! Holds nothing: a duty that is lost with a leader is found again by the next one.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::{Change, Command, Liveness, MassSilence, Policy, reconcile};
use quorate_raft::{ChangeSet, Consensus, Leadership};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::entropy;
use crate::proposals::propose_with;

/// How often duties are looked at when nothing else happens: silence and deadlines are a matter of time, not of changes.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long changes gather after the first: tasks of a service change together, and are looked at together.
const GATHER: Duration = Duration::from_millis(20);
/// Duties proposed in one go; the rest is found again at the next look.
const OWED_MAX: usize = 256;

/// The one who looks.
pub struct Reconciler {
    consensus: Consensus,
    policy: Policy,
}

impl Reconciler {
    /// A reconciler for this node.
    #[must_use]
    pub fn new(consensus: Consensus, policy: Policy) -> Self {
        Self { consensus, policy }
    }

    /// Looks until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let leadership = self.consensus.leadership();
        stop.run_until_cancelled(self.look_on(leadership)).await;
    }

    async fn look_on(&self, mut leadership: watch::Receiver<Leadership>) {
        let mut mint = entropy::mint();
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut changes = self.consensus.changes();
        let mut outage = Outage::default();
        loop {
            let is_tick = tokio::select! {
                _ = ticks.tick() => true,
                () = service_changed(&mut changes) => {
                    sleep(GATHER).await;
                    false
                }
            };
            if leadership.wait_for(|now| now.is_me).await.is_err() {
                return;
            }
            let state = self.consensus.state();
            // Who is silent is asked of every instance: by the clock, and not for each service that changed.
            let now = self.consensus.clock().wall();
            let heard = if is_tick {
                let silence = MassSilence::of(&state, &self.policy, now);
                outage.limit(
                    self.consensus.heard(),
                    silence,
                    &self.policy,
                    Instant::now(),
                )
            } else {
                Liveness::default()
            };
            let mut delta = reconcile(&state, &heard, &self.policy, now, &mut mint);
            delta.truncate(OWED_MAX);
            if delta.is_empty() {
                continue;
            }
            delta.iter().for_each(log_decision);
            propose_with(&self.consensus, delta, &mut mint).await;
        }
    }
}

/// The last time that most instances were silent together. They come back one by one, and the slowest must not be lost as soon as the
/// others have returned. So silence counts from the end of such an outage, as it does from an election.
#[derive(Default)]
struct Outage {
    began: Option<Instant>,
    ended: Option<Instant>,
}

impl Outage {
    fn limit(
        &mut self,
        mut heard: Liveness,
        silence: Option<MassSilence>,
        policy: &Policy,
        now: Instant,
    ) -> Liveness {
        let since_ms = |at: Instant| u64::try_from((now - at).as_millis()).unwrap_or(u64::MAX);
        // Agents that move to another node are all disconnected for a moment.
        let is_long =
            |began| since_ms(began) >= policy.silent_after_ms.min(policy.lost_after_ms / 2);
        match (silence, self.began) {
            (Some(MassSilence { silent, total }), None) => {
                tracing::warn!(
                    silent,
                    total,
                    "most instances are disconnected, so none loses its tasks"
                );
                self.began = Some(now);
            }
            (None, Some(began)) => {
                self.ended = is_long(began).then_some(now).or(self.ended);
                self.began = None;
            }
            (Some(_), Some(_)) | (None, None) => {}
        }
        heard.office_ms = heard.office_ms.min(self.ended.map_or(u64::MAX, since_ms));
        heard
    }
}

/// Until a service changes, or anything may have. Without news there is still the next tick.
async fn service_changed(changes: &mut broadcast::Receiver<Arc<ChangeSet>>) {
    loop {
        match changes.recv().await {
            Ok(set) if set.replaced || set.changes.iter().any(is_of_service) => return,
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

fn is_of_service(change: &Change) -> bool {
    matches!(change, Change::Service(_))
}

/// One line a decision. Steps carry whole tasks; which they are stands in the events of services, and in the state.
fn log_decision(command: &Command) {
    match command {
        Command::StepService(step) => tracing::info!(
            service = %step.key,
            started = step.start.len(),
            stopped = step.stop.len(),
            turns = ?step.turns,
            "service step"
        ),
        Command::PlaceTasks(step) => tracing::info!(
            cluster = %step.cluster,
            placed = step.tasks.len(),
            "waiting tasks"
        ),
        other => tracing::info!(command = ?other, "duty"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_end_of_a_long_outage() {
        let (start, policy, mut outage) = (Instant::now(), Policy::default(), Outage::default());
        let mut office_s = |at_s: u64, is_silent: bool| {
            let heard = Liveness {
                office_ms: 1000 * at_s,
                ..Liveness::default()
            };
            let silence = is_silent.then_some(MassSilence {
                silent: 3,
                total: 3,
            });
            let now = start + Duration::from_secs(at_s);
            outage.limit(heard, silence, &policy, now).office_ms / 1000
        };
        assert_eq!([office_s(100, true), office_s(102, false)], [100, 102]);
        assert_eq!([office_s(200, true), office_s(300, false)], [200, 0]);
        assert_eq!(office_s(330, false), 30);
    }
}
