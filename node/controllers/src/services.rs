//! Runs core's reconciliation: services, waiting tasks, silent instances and expiry.

use quorate_core::{Command, IdGenerator, Liveness, MassSilence, Policy, reconcile};
use quorate_services::Context;

use crate::{ClockTrust, Controller, Observations, Query, Step, Wake};

/// The interval between periodic passes. Heartbeats and deadlines expire without any state change.
const TICK_MS: u64 = 500;
/// The maximum number of commands in one pass. The next pass handles the rest.
const COMMANDS_MAX: usize = 256;

/// The controller that reconciles ECS services and tasks.
#[derive(Default)]
pub struct Services {
    next_tick_ms: u64,
    outage: Outage,
}

impl Controller for Services {
    const NAME: &'static str = "services";
    /// This controller uses only the state's time and the monotonic clock, so wall-clock jumps do not matter.
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    /// A service's tasks tend to change together, so changes are batched briefly.
    const GATHER_MS: u64 = 20;

    /// Checking for silence visits every instance, so it is not done for each change.
    fn query(&mut self, _: &Context<'_>, uptime_ms: u64) -> Query {
        let is_tick = uptime_ms >= self.next_tick_ms;
        if is_tick {
            self.next_tick_ms = uptime_ms + TICK_MS;
        }
        Query {
            liveness: is_tick,
            ..Query::default()
        }
    }

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        mint: &mut IdGenerator,
    ) -> Step {
        let liveness = observed.liveness.map(|liveness| {
            let silence = MassSilence::of(cx.state, cx.policy, cx.now);
            self.outage
                .limit(liveness, silence, cx.policy, observed.uptime_ms)
        });
        let mut commands = reconcile(
            cx.state,
            &liveness.unwrap_or_default(),
            cx.policy,
            cx.now,
            mint,
        );
        commands.truncate(COMMANDS_MAX);
        commands.iter().for_each(log_decision);
        Step {
            wake: Wake::Services,
            ..Step::periodic(
                commands,
                self.next_tick_ms.saturating_sub(observed.uptime_ms),
            )
        }
    }
}

/// The latest period in which most instances were disconnected. Instances reconnect one by one, and the slowest must not be
/// declared lost as soon as the others return. So heartbeat timeouts restart at the end of such an outage, as they do after an
/// election.
#[derive(Default)]
struct Outage {
    /// The start of the current outage. This field and `ended` are uptimes in milliseconds.
    began: Option<u64>,
    ended: Option<u64>,
}

impl Outage {
    fn limit(
        &mut self,
        mut liveness: Liveness,
        silence: Option<MassSilence>,
        policy: &Policy,
        now: u64,
    ) -> Liveness {
        let since_ms = |at: u64| now - at;
        // Ignore short outages: agents that move to another node are all disconnected briefly.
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
        liveness.office_ms = liveness
            .office_ms
            .min(self.ended.map_or(u64::MAX, since_ms));
        liveness
    }
}

/// Logs a command. Tasks are large, so only their counts are logged. The service's events name the tasks.
fn log_decision(command: &Command) {
    match command {
        Command::StepService(step) => tracing::info!(
            service = %step.key,
            started = step.start.len(),
            stopped = step.stop.len(),
            turns = ?step.turns,
            "reconciling a service"
        ),
        Command::PlaceTasks(step) => tracing::info!(
            cluster = %step.cluster,
            placed = step.tasks.len(),
            "placing waiting tasks"
        ),
        other => tracing::info!(command = ?other, "reconciliation"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_end_of_a_long_outage() {
        let (policy, mut outage) = (Policy::default(), Outage::default());
        let mut leading_s = |at_s: u64, is_silent: bool| {
            let heard = Liveness {
                office_ms: 1000 * at_s,
                ..Liveness::default()
            };
            let silence = is_silent.then_some(MassSilence {
                silent: 3,
                total: 3,
            });
            outage.limit(heard, silence, &policy, 1000 * at_s).office_ms / 1000
        };
        assert_eq!([leading_s(100, true), leading_s(102, false)], [100, 102]);
        assert_eq!([leading_s(200, true), leading_s(300, false)], [200, 0]);
        assert_eq!(leading_s(330, false), 30);
    }
}
