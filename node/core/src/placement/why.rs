//! Explains a placement: one row for each instance, and why the best beat the next. It uses the filters and scores of `place` on every instance,
//! which is affordable because only an operator's request runs it.

use std::collections::BTreeMap;

use super::feasible::{self, Refusal};
use super::groups::GroupTasks;
use super::problem::{Candidate, Problem};
use super::rules::{Over, STRATEGIES_MAX, Strategy};
use super::score::{self, Score};
use crate::ids::InstanceId;
use crate::state::Instance;

/// The verdict on each instance, for the first task of a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Why {
    /// A row for every registered instance. Eligible instances come first, best first. The rest follow in order of id.
    pub rows: Vec<Row>,
    /// The chosen instance, if any.
    pub winner: Option<Winner>,
}

/// One instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The container instance.
    pub instance: InstanceId,
    /// The first filter that it failed, or its score.
    pub verdict: Result<Score, Refusal>,
}

/// The instance that is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Winner {
    /// The container instance.
    pub instance: InstanceId,
    /// The criterion by which it beat the runner-up.
    pub by: Advantage,
    /// The runner-up, or `None` if no other instance could run the task.
    pub over: Option<InstanceId>,
}

/// The first part of the scores in which two instances differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advantage {
    /// No other instance was eligible.
    Alone,
    /// The runner-up is impaired, or a task of the same revision has just failed to start there.
    Health,
    /// The strategy at this zero-based index.
    Strategy(usize),
    /// Fewer tasks of the group.
    SameGroup,
    /// More memory left.
    Memory,
    /// More CPU left.
    Cpu,
    /// The lower id.
    Id,
}

/// Where the first task of the problem goes, and why not elsewhere.
#[must_use]
pub fn why(problem: &Problem<'_>) -> Why {
    why_after(problem, &BTreeMap::new())
}

/// Explains the placement of a later task in a plan. The earlier tasks must be in the state. `drawn` gives their number on each
/// instance, which the `random` strategy depends on.
#[must_use]
pub fn why_after(problem: &Problem<'_>, drawn: &BTreeMap<InstanceId, u32>) -> Why {
    let group_tasks = GroupTasks::of(problem);
    let spread_counts = spread_counts(problem);
    let row = |instance: &Instance| {
        let mut candidate = Candidate::new(instance, group_tasks.on(instance.id));
        candidate.planned = drawn.get(&instance.id).copied().unwrap_or(0);
        let at = |place: usize| {
            count_at(
                &problem.rules.strategies[place],
                &spread_counts[place],
                &candidate,
            )
        };
        let verdict =
            feasible::fit(problem, &candidate).map(|_| score::of(problem, &candidate, at));
        Row {
            instance: instance.id,
            verdict,
        }
    };
    let mut rows: Vec<Row> = problem.live().map(row).collect();
    let rank = |row: &Row| {
        let score = row.verdict.as_ref().ok().copied();
        (score.is_none(), score, row.instance)
    };
    rows.sort_by_key(rank);
    let mut fitting = rows.iter().filter_map(|row| row.verdict.as_ref().ok());
    let winner = fitting
        .next()
        .map(|best| Winner::over(best, fitting.next()));
    Why { rows, winner }
}

/// For each strategy that spreads over an attribute, the number of the group's tasks for each attribute value.
type SpreadCounts<'a> = Vec<BTreeMap<&'a str, u64>>;

fn spread_counts<'a>(problem: &Problem<'a>) -> SpreadCounts<'a> {
    let group_tasks = GroupTasks::of(problem);
    let of = |strategy: &'a Strategy| {
        let mut spread_counts = BTreeMap::new();
        if let Strategy::Spread(Over::Attribute(name)) = strategy {
            for instance in problem.live() {
                let value = instance.attribute(name).unwrap_or_default();
                *spread_counts.entry(value).or_default() += u64::from(group_tasks.on(instance.id));
            }
        }
        spread_counts
    };
    score::strategies(problem).map(of).collect()
}

/// The number of the group's tasks on instances that share the candidate's attribute value.
fn count_at(
    strategy: &Strategy,
    spread_counts: &BTreeMap<&str, u64>,
    candidate: &Candidate<'_>,
) -> u64 {
    match strategy {
        Strategy::Spread(Over::Attribute(name)) => {
            let value = candidate.instance.attribute(name).unwrap_or_default();
            spread_counts.get(value).copied().unwrap_or(0)
        }
        Strategy::Spread(Over::Instance) | Strategy::Binpack(_) | Strategy::Random => 0,
    }
}

impl Winner {
    fn over(best: &Score, next: Option<&Score>) -> Self {
        Self {
            instance: best.id,
            by: next.map_or(Advantage::Alone, |next| advantage(best, next)),
            over: next.map(|next| next.id),
        }
    }
}

fn advantage(best: &Score, next: &Score) -> Advantage {
    let differs = |place: &usize| best.by_strategy[*place] != next.by_strategy[*place];
    if best.is_avoided != next.is_avoided {
        Advantage::Health
    } else if let Some(place) = (0..STRATEGIES_MAX).find(differs) {
        Advantage::Strategy(place)
    } else if best.same_group != next.same_group {
        Advantage::SameGroup
    } else if best.memory_mib_free_after != next.memory_mib_free_after {
        Advantage::Memory
    } else if best.cpu_units_free_after != next.cpu_units_free_after {
        Advantage::Cpu
    } else {
        Advantage::Id
    }
}
