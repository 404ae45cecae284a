//! Placement through the state's indexes, for the most common rules: no strategy, or a spread over zones, instances or both, with any constraints. It
//! visits instances in the order of preference and stops at the first that fits, so the cost of a task does not grow with the cluster.
//!
//! In each zone, the order is by the number of the group's tasks (a *level*), then by free resources. Instances that the plan has already used are in
//! a separate heap; each of the others is visited once, level by level.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::feasible;
use super::groups::GroupTasks;
use super::problem::{Candidate, Placement, Problem};
use super::rules::{Constraint, Over, Strategy, ZONE};
use super::score::{self, Score};
use crate::ids::InstanceId;
use crate::state::{Free, GroupZone, HostPort, Instance, State, ZoneMap};

/// A level with at most this many instances is sorted. For a larger level, walking the zone's index finds the best instance quickly.
const SMALL_LEVEL: usize = 16;

/// Places as many tasks as fit, up to the problem's count. Returns `None` if this algorithm does not support the rules.
pub(super) fn place(problem: &Problem<'_>) -> Option<Vec<Placement>> {
    // The index does not order instances by whether a task avoids them.
    let by_zone =
        spreads_by_zone(&problem.rules.strategies).filter(|_| problem.need.avoided.is_empty())?;
    let mut zones = Zone::all(problem, by_zone);
    // A task changes scores only in its own zone.
    let best = zones.iter_mut().enumerate();
    let best = best.filter_map(|(place, zone)| Some(Reverse((zone.best(problem)?, place))));
    let mut ranks: BinaryHeap<Reverse<(Score, usize)>> = best.collect();
    let mut placed = Vec::new();
    while placed.len() < problem.count {
        let Some(Reverse((_, place))) = ranks.pop() else {
            break;
        };
        placed.push(zones[place].take(problem));
        let next = zones[place].best(problem);
        ranks.extend(next.map(|score| Reverse((score, place))));
    }
    Some(placed)
}

/// Whether the strategies spread over zones first. Returns `None` if they need more than a zone spread and the default tie-break.
fn spreads_by_zone(strategies: &[Strategy]) -> Option<bool> {
    let is_zone = |strategy: &Strategy| match strategy {
        Strategy::Spread(Over::Attribute(name)) => name == ZONE,
        Strategy::Spread(Over::Instance) | Strategy::Binpack(_) | Strategy::Random => false,
    };
    let host = Strategy::Spread(Over::Instance);
    match strategies {
        [] => Some(false),
        [only] if *only == host => Some(false),
        [only] if is_zone(only) => Some(true),
        [first, second] if is_zone(first) && *second == host => Some(true),
        _ => None,
    }
}

/// One zone, and what the plan has done in it.
struct Zone<'a> {
    by_zone: bool,
    /// Tasks of the group in the zone, the plan's included.
    tasks: u64,
    candidates: Vec<Candidate<'a>>,
    /// Instances on which the plan has put something, the best first.
    touched: BinaryHeap<Reverse<(Score, usize)>>,
    ports_of_first: Option<Vec<HostPort>>,
    untouched: Untouched<'a>,
    /// The best untouched instance on which the task fits, with the ports that the task would get.
    fresh: Option<(Score, Candidate<'a>, Vec<HostPort>)>,
}

impl<'a> Zone<'a> {
    fn all(problem: &Problem<'a>, by_zone: bool) -> Vec<Self> {
        let group_tasks = GroupTasks::of(problem);
        let placement_index = problem.state.placement_index(problem.host());
        let zones = placement_index
            .into_iter()
            .flat_map(|placement_index| placement_index.zones.iter());
        let zones = zones.map(|(zone, free)| {
            let group = group_tasks.in_zone(zone);
            Zone {
                by_zone,
                tasks: group.map_or(0, |group| group.tasks),
                candidates: Vec::new(),
                touched: BinaryHeap::new(),
                ports_of_first: None,
                untouched: Untouched::new(problem, free, group_tasks, group),
                fresh: None,
            }
        });
        zones.collect()
    }

    fn score(&self, problem: &Problem<'_>, candidate: &Candidate<'_>) -> Score {
        score::of(problem, candidate, |_| 0)
    }

    /// The score of the best instance of the zone that takes a task.
    fn best(&mut self, problem: &Problem<'a>) -> Option<Score> {
        self.skip_unfit(problem);
        if self.fresh.is_none() {
            self.fresh = self
                .untouched
                .next(problem)
                .map(|(candidate, ports)| (self.score(problem, &candidate), candidate, ports));
        }
        let touched = self.touched.peek().map(|Reverse((score, _))| *score);
        let fresh = self.fresh.as_ref().map(|(score, ..)| *score);
        let mut best = touched.into_iter().chain(fresh).min()?;
        if self.by_zone {
            best.by_strategy[0] = self.tasks;
        }
        Some(best)
    }

    /// Pops touched instances until the task fits on the best one. A popped instance cannot fit later in the plan either.
    fn skip_unfit(&mut self, problem: &Problem<'_>) {
        while self.ports_of_first.is_none()
            && let Some(Reverse((_, first))) = self.touched.peek()
        {
            match feasible::fit(problem, &self.candidates[*first]) {
                Ok(ports) => self.ports_of_first = Some(ports),
                Err(_) => drop(self.touched.pop()),
            }
        }
    }

    /// Puts a task on the instance that [`Zone::best`] found.
    fn take(&mut self, problem: &Problem<'a>) -> Placement {
        let touched = self.touched.peek().map(|Reverse((score, _))| *score);
        let fresh = self.fresh.as_ref().map(|(score, ..)| *score);
        let is_fresh = fresh.is_some_and(|fresh| touched.is_none_or(|touched| fresh < touched));
        let (place, ports) = if is_fresh {
            let (_, candidate, ports) = self.fresh.take().expect("it was compared above");
            self.candidates.push(candidate);
            (self.candidates.len() - 1, ports)
        } else {
            let Reverse((_, first)) = self.touched.pop().expect("best() saw one");
            (
                first,
                self.ports_of_first.take().expect("settled by best()"),
            )
        };
        let placed = self.candidates[place].take(problem.need, ports);
        self.tasks += 1;
        if feasible::has_room(problem, &self.candidates[place]) {
            let score = self.score(problem, &self.candidates[place]);
            self.touched.push(Reverse((score, place)));
            self.ports_of_first = None;
        }
        placed
    }
}

/// The instances of a zone in the order in which they would be chosen, as the state has them.
struct Untouched<'a> {
    state: &'a State,
    free: &'a ZoneMap,
    group_tasks: GroupTasks<'a>,
    group: Option<&'a GroupZone>,
    /// The walk skips instances with less free memory than this.
    memory_mib: u64,
    is_distinct: bool,
    level: Option<u32>,
    on_level: Box<dyn Iterator<Item = &'a Instance> + 'a>,
}

impl<'a> Untouched<'a> {
    fn new(
        problem: &Problem<'a>,
        free: &'a ZoneMap,
        group_tasks: GroupTasks<'a>,
        group: Option<&'a GroupZone>,
    ) -> Self {
        let rules = problem.rules;
        Self {
            state: problem.state,
            free,
            group_tasks,
            group,
            memory_mib: problem.need.memory_mib,
            is_distinct: rules.constraints.contains(&Constraint::DistinctInstance),
            level: None,
            on_level: Box::new(std::iter::empty()),
        }
    }

    /// The next instance on which the task fits, with the task's ports there.
    fn next(&mut self, problem: &Problem<'a>) -> Option<(Candidate<'a>, Vec<HostPort>)> {
        loop {
            let Some(instance) = self.on_level.next() else {
                self.next_level()?;
                continue;
            };
            let candidate = Candidate::new(instance, self.level.unwrap_or(0));
            if let Ok(ports) = feasible::fit(problem, &candidate) {
                return Some((candidate, ports));
            }
        }
    }

    fn next_level(&mut self) -> Option<()> {
        let taken = self.group.map_or(0, |group| group.takers.len());
        let level = match self.level {
            None if taken < self.free.len() => 0,
            _ if self.is_distinct => return None,
            before => self.level_after(before.unwrap_or(0))?,
        };
        self.level = Some(level);
        self.on_level = match self.small_level(level) {
            Some(few) => Box::new(few.into_iter().map(|(_, instance)| instance)),
            None => self.large_level(level),
        };
        Some(())
    }

    fn level_after(&self, level: u32) -> Option<u32> {
        let first = (level + 1, InstanceId::from_u128(0));
        let mut higher = self.group?.takers.range(first..);
        higher.next().map(|(level, _)| *level)
    }

    /// The level's instances in order, if they are few.
    fn small_level(&self, level: u32) -> Option<Vec<(Free, &'a Instance)>> {
        if level == 0 {
            return None;
        }
        let state = self.state;
        let (low, high) = (InstanceId::from_u128(0), InstanceId::from_u128(u128::MAX));
        let takers = || {
            self.group
                .map(|group| group.takers.range((level, low)..=(level, high)))
        };
        if takers()?.take(SMALL_LEVEL + 1).count() > SMALL_LEVEL {
            return None;
        }
        let some = takers()?.filter_map(|(_, id)| state.instance(id));
        let mut some: Vec<_> = some.map(|one| (one.free(), one)).collect();
        some.sort_unstable_by_key(|(free, _)| *free);
        Some(some)
    }

    /// Finds the level's instances by walking all instances that have enough free memory.
    fn large_level(&self, level: u32) -> Box<dyn Iterator<Item = &'a Instance> + 'a> {
        let (memory_mib, group_tasks) = (self.memory_mib, self.group_tasks);
        let all = self.free.iter();
        let enough = all.take_while(move |(free, _)| free.memory_mib.0 >= memory_mib);
        let on_level = enough.filter(move |(free, _)| group_tasks.on(free.id) == level);
        Box::new(on_level.map(|(_, instance)| instance.as_ref()))
    }
}
