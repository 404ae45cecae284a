//! The launch backoff of a service whose tasks fail to start or do not stay healthy.
//!
//! ECS documents only that the delay grows to 27 minutes. Quorate counts consecutive failures in rounds, where a round is the
//! desired count. The delay starts at ten seconds and doubles with each round. A task that stays healthy, or a new deployment,
//! resets it.

use crate::state::{Deployment, State};
use crate::time::Millis;

/// The first delay.
const FIRST_MS: u64 = 10_000;
/// The longest delay: ECS's 27 minutes.
const LONGEST_MS: u64 = 27 * 60 * 1000;
/// The longest delay for a task that behaves as under Docker Compose: Docker's minute.
const PROFILE_LONGEST_MS: u64 = 60_000;
/// From this round on, a service event is emitted.
const REPORTED_ROUND: u64 = 3;

/// How many rounds of `desired` tasks have failed in a row.
fn rounds(deployment: &Deployment, desired: u64) -> u64 {
    deployment.failed_in_row.div_ceil(desired.max(1))
}

/// The delay after `rounds` failed rounds: 0, 10 s, 20 s, 40 s ... 27 min.
fn backoff_ms(rounds: u64) -> u64 {
    match rounds {
        0 => 0,
        _ => quorate_resources::backoff::Backoff::new(FIRST_MS, LONGEST_MS).pause_ms(rounds - 1),
    }
}

/// When the deployment may start tasks again, if it has failed.
pub(super) fn may_start_at(state: &State, deployment: &Deployment, desired: u64) -> Option<Millis> {
    let mut backoff_ms = backoff_ms(rounds(deployment, desired));
    if state
        .definition(&deployment.definition)
        .is_some_and(|it| it.features().profile.is_some())
    {
        backoff_ms = backoff_ms.min(PROFILE_LONGEST_MS);
    }
    deployment.failed_at.map(|at| at.plus_ms(backoff_ms))
}

/// Whether the deployment has failed often enough to warrant a service event.
pub(super) fn is_impaired(deployment: &Deployment, desired: u64) -> bool {
    rounds(deployment, desired) >= REPORTED_ROUND
}

#[cfg(test)]
mod tests {
    use super::backoff_ms;

    #[test]
    fn gaps_double_up_to_27_minutes() {
        let seconds: Vec<u64> = (0..11).map(|rounds| backoff_ms(rounds) / 1000).collect();
        let steps = [0, 10, 20, 40, 80, 160, 320, 640, 1280, 1620, 1620];
        assert_eq!(seconds, steps);
        assert_eq!(backoff_ms(u64::MAX), 1_620_000);
    }
}
