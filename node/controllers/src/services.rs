//! Runs core's reconciliation: services, waiting tasks, silent instances and expiry.

use std::collections::BTreeMap;

use quorate_core::ids::InstanceId;
use quorate_core::{Command, IdGenerator, Liveness, MassSilence, Policy, reconcile};
use quorate_services::Context;

use crate::{ClockTrust, Controller, ControllerStep, Observations, Query, Wake};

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
    ) -> ControllerStep {
        let liveness = observed.liveness.map(|liveness| {
            let silences = MassSilence::all(cx.state, cx.policy, cx.now);
            self.outage
                .limit(liveness, &silences, cx.policy, observed.uptime_ms)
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
        ControllerStep {
            wake: Wake::Services,
            ..ControllerStep::periodic(
                commands,
                self.next_tick_ms.saturating_sub(observed.uptime_ms),
            )
        }
    }
}

/// The periods in which most instances of a cluster were disconnected. Instances reconnect one by one, and the slowest must not be
/// declared lost as soon as the others return. So the heartbeat timeouts of those instances restart at the end of such an outage,
/// as they do after an election.
#[derive(Default)]
struct Outage {
    /// When each instance's current outage began. All times are uptimes in milliseconds.
    began: BTreeMap<InstanceId, u64>,
    ended: BTreeMap<InstanceId, u64>,
}

impl Outage {
    fn limit(
        &mut self,
        mut liveness: Liveness,
        silences: &[MassSilence],
        policy: &Policy,
        now: u64,
    ) -> Liveness {
        let mut began = BTreeMap::new();
        for MassSilence {
            cluster,
            silent,
            total,
        } in silences
        {
            if silent.iter().all(|id| !self.began.contains_key(id)) {
                tracing::warn!(%cluster, silent = silent.len(), total, "most instances are disconnected, so none loses its tasks");
            }
            began.extend(
                silent
                    .iter()
                    .map(|id| (*id, self.began.remove(id).unwrap_or(now))),
            );
        }
        // Ignore short outages: agents that move to another node are all disconnected briefly.
        let long_ms = policy.silent_after_ms.min(policy.lost_after_ms / 2);
        let over = std::mem::replace(&mut self.began, began).into_iter();
        self.ended.extend(
            over.filter(|(_, at)| now - at >= long_ms)
                .map(|(id, _)| (id, now)),
        );
        self.ended.retain(|_, at| now - *at < policy.lost_after_ms);
        for (id, at) in &self.ended {
            liveness
                .silent_ms
                .insert(*id, liveness.silence_ms(id).min(now - at));
        }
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
        let [own, other] = [1, 2].map(InstanceId::from_u128);
        let mut silence_s = |at_s: u64, is_silent: bool| {
            let heard = Liveness {
                office_ms: 1000 * at_s,
                ..Liveness::default()
            };
            let silence = is_silent.then(|| MassSilence {
                cluster: quorate_core::ids::ClusterName::default_cluster(),
                silent: [own].into(),
                total: 1,
            });
            let limited = outage.limit(heard, silence.as_slice(), &policy, 1000 * at_s);
            assert_eq!(limited.silence_ms(&other), 1000 * at_s);
            limited.silence_ms(&own) / 1000
        };
        assert_eq!([silence_s(100, true), silence_s(102, false)], [100, 102]);
        assert_eq!([silence_s(200, true), silence_s(300, false)], [200, 0]);
        assert_eq!(silence_s(330, false), 30);
    }
}
