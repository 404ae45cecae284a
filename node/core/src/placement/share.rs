//! Distributes tasks among capacity providers: how many each gets, and where they go.

use super::{Order, Pool, Problem, Refused, place};
use crate::apply;
use crate::command::NewTask;
use crate::documents::StrategyItem;
use crate::ids::ProviderName;
use crate::mint::IdGenerator;

/// Distributes `count` new tasks among a strategy's providers, which already have the task counts in `have`.
///
/// Bases are filled first. Each further task goes to the provider that would then have the fewest tasks relative to its weight.
/// Ties go to the first provider in the list. Each provider therefore gets at least its share, rounded down, and any multiple of
/// the total weight is distributed exactly.
///
/// A single provider gets all tasks even with a weight of 0, which is the weight when a caller omits it.
#[must_use]
pub fn share(strategy: &[StrategyItem], have: &[usize], count: usize) -> Vec<usize> {
    let weight = |place: usize| match strategy {
        [_] => 1,
        _ => strategy[place].weight,
    };
    let mut gets = vec![0; strategy.len()];
    for _ in 0..count {
        let has = |place: usize| (have.get(place).copied().unwrap_or(0) + gets[place]) as u64;
        let places = 0..strategy.len();
        let based = places
            .clone()
            .find(|place| has(*place) < strategy[*place].base);
        let beyond = |place: &usize| has(*place).saturating_sub(strategy[*place].base) + 1;
        let weighed = places.filter(|place| weight(*place) > 0);
        // a / b < c / d, without dividing.
        let least = || {
            weighed.min_by(|a, b| {
                let (x, y) = (u128::from(beyond(a)), u128::from(beyond(b)));
                let (w, v) = (weight(*a), weight(*b));
                (x * u128::from(v)).cmp(&(y * u128::from(w)))
            })
        };
        let Some(next) = based.or_else(least) else {
            break;
        };
        gets[next] += 1;
    }
    gets
}

/// A request to place tasks by a capacity provider strategy.
#[derive(Clone, Copy, Debug)]
pub struct ProviderRequest<'a> {
    /// The placement problem, not yet restricted to a provider.
    pub problem: Problem<'a>,
    /// The tasks' parameters, without a provider.
    pub order: Order<'a>,
    /// The providers and their weights.
    pub strategy: &'a [StrategyItem],
    /// The number of tasks that each provider already has.
    pub have: &'a [usize],
    /// The most tasks to place now. A full provider's tasks do not count, so that it blocks no other.
    pub most: usize,
}

/// The result of placing a [`ProviderRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProviderPlacement {
    /// Tasks that found room.
    pub tasks: Vec<NewTask>,
    /// The number of unplaced tasks for each provider that lacks capacity.
    pub short: Vec<(ProviderName, usize)>,
    /// Why instances took no more, provider by provider.
    pub refused: Vec<Refused>,
}

impl ProviderRequest<'_> {
    /// Places each provider's share on its instances, accounting for the shares placed before it.
    #[must_use]
    pub fn place(&self, mint: &mut IdGenerator) -> ProviderPlacement {
        let mut view = self.problem.state.clone();
        let mut shared = ProviderPlacement::default();
        let counts = share(self.strategy, self.have, self.problem.count);
        let parts = self.strategy.iter().zip(counts);
        for (item, gets) in parts {
            let count = gets.min(self.most - shared.tasks.len());
            if count == 0 {
                continue;
            }
            let provider = &item.provider;
            let Some(pool) = Pool::of(&view, provider) else {
                shared.short.push((provider.clone(), gets));
                continue;
            };
            let rules = self.problem.rules.within(pool);
            let plan = place(&Problem {
                state: &view,
                rules: &rules,
                count,
                ..self.problem
            });
            let order = self.order.with(provider);
            let placed = plan.placed.iter();
            let tasks: Vec<NewTask> = placed.map(|one| order.task(one, mint)).collect();
            if tasks.len() < count {
                shared.short.push((provider.clone(), gets - tasks.len()));
            }
            apply::start_in_view(&mut view, &tasks);
            shared.tasks.extend(tasks);
            shared.refused.extend(plan.refused);
        }
        shared
    }
}
