//! Scores the instances that can run a task. The lowest score wins. The manual's page on scheduling documents the parts and their order.

use std::cmp::Reverse;

use super::problem::{Candidate, Problem};
use super::rules::{Measure, Over, STRATEGIES_MAX, Strategy};
use crate::ids::InstanceId;

/// An instance's score. Scores are compared field by field, in declaration order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Score {
    /// The instance is impaired, or a task of the same revision has just failed to start there.
    pub is_avoided: bool,
    /// The value for each strategy, in order, padded with 0. `spread` counts the group's tasks at the location, `binpack` gives
    /// the resource that would be left, and `random` gives a random draw.
    pub by_strategy: [u64; STRATEGIES_MAX],
    /// Tie-break: tasks of the group on the instance.
    pub same_group: u32,
    /// Then the most memory left.
    pub memory_mib_free_after: Reverse<u64>,
    /// Then the most CPU left.
    pub cpu_units_free_after: Reverse<u64>,
    /// Then the lowest id.
    pub id: InstanceId,
}

/// Scores an instance on which the task fits. For a strategy that spreads over an attribute, `spread` maps the strategy's index
/// to the number of the group's tasks that share the instance's attribute value.
pub(super) fn of(
    problem: &Problem<'_>,
    candidate: &Candidate<'_>,
    spread: impl Fn(usize) -> u64,
) -> Score {
    let need = problem.need;
    let memory_mib_left = candidate.memory_mib_free - need.memory_mib;
    let cpu_units_left = candidate.cpu_units_free - need.cpu_units;
    let mut by_strategy = [0; STRATEGIES_MAX];
    for (place, strategy) in strategies(problem).enumerate() {
        by_strategy[place] = match strategy {
            Strategy::Spread(Over::Instance) => u64::from(candidate.same_group),
            Strategy::Spread(Over::Attribute(_)) => spread(place),
            Strategy::Binpack(Measure::Cpu) => cpu_units_left,
            Strategy::Binpack(Measure::Memory) => memory_mib_left,
            Strategy::Random => {
                random_score(problem.seed, candidate.instance.id, candidate.planned)
            }
        };
    }
    Score {
        is_avoided: need.avoided.contains(&candidate.instance.id),
        by_strategy,
        same_group: candidate.same_group,
        memory_mib_free_after: Reverse(memory_mib_left),
        cpu_units_free_after: Reverse(cpu_units_left),
        id: candidate.instance.id,
    }
}

/// The first [`STRATEGIES_MAX`] strategies. Callers reject longer lists.
pub(super) fn strategies<'a>(
    problem: &Problem<'a>,
) -> impl Iterator<Item = &'a Strategy> + use<'a> {
    problem.rules.strategies.iter().take(STRATEGIES_MAX)
}

/// The `random` strategy's score for an instance on which the plan has placed `planned` tasks. The lowest score wins.
///
/// The score is the sum of `planned + 1` nearly exponential draws, each derived from the seed, the instance id and the draw's
/// number. Every task is therefore equally likely to go to any instance, regardless of earlier placements.
#[must_use]
pub fn random_score(seed: u64, instance: InstanceId, planned: u32) -> u64 {
    let id = instance.as_u128();
    let own = mixed(mixed(seed ^ id as u64) ^ (id >> 64) as u64);
    (0..=u64::from(planned))
        .map(|number| exponential(mixed(own ^ number)))
        .sum()
}

/// Approximates `-log2` of a uniform draw, in units of 2^-32. The integer part is exact, and the fraction is interpolated linearly.
fn exponential(draw: u64) -> u64 {
    let whole = draw.leading_zeros();
    let fraction = draw.checked_shl(whole + 1).unwrap_or(0) >> 32;
    (u64::from(whole) << 32) + (u64::from(u32::MAX) - fraction)
}

/// SplitMix64's output function, in which every input bit affects every output bit.
fn mixed(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lot_is_as_likely_as_any_other() {
        let (mut counts, instances) = ([0_u32; 4], [1_u128, 2, 3, 4 << 64]);
        for seed in 0..1000 {
            let mut planned = [0; 4];
            for _ in 0..10 {
                let of = |place: &usize| {
                    random_score(
                        seed,
                        InstanceId::from_u128(instances[*place]),
                        planned[*place],
                    )
                };
                let place = (0..4).min_by_key(of).expect("there are four");
                planned[place] += 1;
                counts[place] += 1;
            }
        }
        assert!(
            counts.iter().all(|count| (2300..2700).contains(count)),
            "{counts:?}"
        );
    }
}
