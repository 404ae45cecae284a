//! Property tests of rebalancing from random initial placements. Rebalancing must terminate when no move helps, stay within the
//! service's bounds, and match its forecast. The checker counts tasks directly, independently of the placement engine.

use proptest::prelude::*;
use quorate_core::Policy;
use quorate_core::forecast::What;

use super::{MACHINES_MAX, ServiceSetup, Simulation, machine, wanted};

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_row_of_moves_ends_where_none_is_worth_it(
        machines in proptest::collection::vec(machine(), 1..MACHINES_MAX),
        wanted in wanted(),
    ) {
        let mut simulation = Simulation::new(&machines, &[wanted], Policy::default());
        let planned = simulation.forecast_moves();
        let moves = simulation.settle()?;
        // Each task moves at most once per level.
        prop_assert!(moves.len() <= 2 * simulation.tasks_of(0).len(), "{} moves", moves.len());
        simulation.is_as_good_as_can_be(0)?;
        let done = moves.iter().flat_map(|one| [(What::Start, one.to), (What::Stop, one.from)]);
        prop_assert_eq!(planned, done.collect::<Vec<_>>());
        prop_assert_eq!(simulation.forecast_moves(), []);
    }

    #[test]
    fn with_room_everywhere_zones_and_instances_differ_by_one_at_most(
        zones in proptest::collection::vec(0_u8..3, 1..MACHINES_MAX),
        mut wanted in wanted(),
    ) {
        let machines: Vec<_> = zones.into_iter().map(|zone| (zone, zone, 100)).collect();
        wanted.strategies = Vec::new();
        let mut simulation = Simulation::new(&machines, &[wanted], Policy::default());
        simulation.settle()?;
        simulation.is_even(0)?;
    }

    #[test]
    fn services_share_the_budget_and_the_room(
        machines in proptest::collection::vec(machine(), 1..MACHINES_MAX),
        all in proptest::collection::vec(wanted(), 2..5),
        moves_per_minute in 1_u64..4,
    ) {
        let policy = Policy { moves_per_minute, ..Policy::default() };
        let mut simulation = Simulation::new(&machines, &all, policy);
        let moves = simulation.settle()?;
        let budget = usize::try_from(moves_per_minute).unwrap();
        for window in moves.windows(budget + 1) {
            prop_assert!(window[budget].at.since_ms(window[0].at) >= 60_000, "{:?}", window);
        }
        for service in 0..all.len() {
            simulation.has_not_too_many(service)?;
        }
    }

    #[test]
    fn who_does_not_rebalance_moves_nothing(
        machines in proptest::collection::vec(machine(), 1..MACHINES_MAX),
        wanted in wanted(),
        which in 0_u8..4,
    ) {
        let mut still = ServiceSetup { strategies: Vec::new(), ..wanted };
        let mut policy = Policy::default();
        match which {
            0 => still.rebalances = false,
            1 => still.maximum_percent = 100,
            2 => still.strategies = vec![("binpack", "memory"), ("spread", "host")],
            _ => policy.moves_per_minute = 0,
        }
        let mut simulation = Simulation::new(&machines, &[still], policy);
        prop_assert_eq!(simulation.settle()?.len(), 0);
        prop_assert_eq!(simulation.forecast_moves(), []);
    }
}
