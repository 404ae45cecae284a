//! Property tests of the service scheduler on a fleet with random faults. An independent checker counts the tasks. A failure
//! prints a minimal sequence of actions.

use proptest::collection::vec;
use proptest::prelude::*;

use super::forecasts::planned_change;
use super::{Action, Fleet, action};

/// Memory per instance that may be too little for all services together.
const SCARCE_MIB: u64 = 800;
/// Memory per instance that is enough for all services.
const ENOUGH_MIB: u64 = 2400;

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn decisions_keep_the_bounds_and_come_to_an_end(actions in vec(action(), 1..40)) {
        let mut fleet = Fleet::new(SCARCE_MIB);
        for action in &actions {
            fleet.go(action)?;
        }
    }

    #[test]
    fn when_faults_end_services_come_to_rest(actions in vec(action(), 1..25)) {
        let mut fleet = Fleet::new(ENOUGH_MIB);
        for action in &actions {
            fleet.go(action)?;
        }
        fleet.recover();
        // Wait out the longest launch backoff.
        fleet.go(&Action::Wait { ms: 27 * 60 * 1000 })?;
        for _ in 0..20 {
            fleet.go(&Action::AllWell)?;
            fleet.go(&Action::Wait { ms: 45_000 })?;
        }
        fleet.is_at_rest()?;
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_forecast_matches_what_happens(actions in vec(action(), 0..25), planned_change in planned_change()) {
        let mut fleet = Fleet::new(SCARCE_MIB);
        for action in &actions {
            fleet.go(action)?;
        }
        fleet.check_forecast(&planned_change)?;
    }
}
