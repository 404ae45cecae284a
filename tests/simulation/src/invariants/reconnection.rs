//! I13: every agent reconnects soon after the last fault, and stays connected.

use std::collections::BTreeSet;

use super::convergence::{registrations, unconnected};
use super::{Context, Invariant, Seen};

/// The time allowed to reconnect: the sum of the worst cases of an election, an agent's retry backoff and a registration.
const WITHIN_US: u64 = 15_000_000;

/// Checks that agents are connected once the faults have ended.
#[derive(Default)]
pub(super) struct Reconnection {
    /// The hosts that have already been checked against the deadline.
    checked: BTreeSet<u32>,
}

impl Invariant for Reconnection {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let due_us = context
            .truth
            .healed_us()
            .map(|healed_us| healed_us + WITHIN_US);
        if due_us.is_none_or(|due_us| context.at_us < due_us) {
            return;
        }
        let Some(newest) = context.timeline.newest() else {
            return;
        };
        let missing: Vec<_> = context
            .truth
            .hosts()
            .filter(|host| !self.checked.contains(host))
            .map(|host| (host, unconnected(newest, host)))
            .collect();
        for (host, unconnected) in missing {
            self.checked.insert(host);
            if let Some(text) = unconnected {
                context.broken(
                    None,
                    format!("{text}, {} s after the last fault", WITHIN_US / 1_000_000),
                );
            }
        }
        if let Seen::Step(step) = seen {
            let cut: Vec<_> = context
                .truth
                .hosts()
                .filter(|host| {
                    let was = registrations(&step.before, *host).any(|one| one.connected);
                    was && unconnected(&step.after, *host).is_some()
                })
                .collect();
            for host in cut {
                context.broken(
                    None,
                    format!("the agent of h{host} was disconnected without a fault"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::Command;
    use quorate_core::ids::{InstanceId, SessionId};

    use super::super::tests::harness::Harness;
    use quorate_judge::history::What;

    fn healed() -> Harness {
        let mut harness = Harness::checking("I13 contact");
        harness.event(What::AgentUp { host: 0 });
        harness.event(What::Healed);
        harness
    }

    fn disconnect(harness: &mut Harness) {
        let command = Command::Disconnect {
            instance: InstanceId::from_u128(1),
            session: SessionId::from_u128(1),
        };
        harness
            .apply(command)
            .expect("the session is the instance's");
        harness.publish(1);
    }

    #[test]
    fn an_agent_that_comes_back_in_time_is_accepted() {
        let mut harness = healed();
        disconnect(&mut harness);
        harness.wait_s(4);
        harness.register_instance(1, 2);
        harness.publish(1);
        harness.wait_s(20);
        harness.end();
        harness.assert_holds();
    }

    #[test]
    fn an_agent_that_stays_away_is_found() {
        let mut harness = healed();
        disconnect(&mut harness);
        harness.wait_s(20);
        harness.end();
        harness.assert_violated("h0 is not connected");
    }

    #[test]
    fn an_agent_that_is_cut_off_without_a_fault_is_found() {
        let mut harness = healed();
        harness.wait_s(20);
        disconnect(&mut harness);
        harness.assert_violated("disconnected without a fault");
    }
}
