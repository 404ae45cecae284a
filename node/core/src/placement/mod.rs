//! The placement engine, which chooses instances for tasks or explains why none fits. It is pure and deterministic.
//!
//! As ECS documents, it first filters the instances that can run the task. It then ranks them by these criteria, in order:
//!
//! 1. Instances that the task does not avoid (it avoids impaired instances and recent start failures).
//! 2. The placement strategies, each breaking the ties of the previous strategy.
//! 3. The fewest tasks of the same group.
//! 4. The most free memory, then the most free CPU.
//! 5. The lowest instance id.

mod expression;
mod feasible;
mod groups;
mod hold;
mod order;
mod platform;
mod pool;
mod problem;
mod rules;
mod scan;
mod score;
mod share;
mod walk;
mod why;

pub use expression::{EXPRESSION_MAX_CHARS, Expression, ExpressionError, Facts};
pub use feasible::Refusal;
pub(crate) use hold::hold;
pub use hold::may_fit_later;
pub use order::Order;
pub use platform::ImagePlatforms;
pub use pool::{GROUP, PROVIDER, Pool};
pub use problem::{Need, Placement, Plan, Problem, Refused};
pub use rules::{
    CONSTRAINTS_MAX, Constraint, Measure, Over, RuleError, Rules, STRATEGIES_MAX, Strategy, ZONE,
};
pub use score::{Score, random_score};
pub use share::{ProviderPlacement, ProviderRequest, share};
pub use why::{Advantage, Row, Why, Winner, why, why_after};

use groups::GroupTasks;
use problem::Candidate;

/// Places up to `problem.count` tasks one by one. Each placement accounts for the earlier placements.
#[must_use]
pub fn place(problem: &Problem<'_>) -> Plan {
    let placed = find(problem);
    let refused = if placed.len() < problem.count {
        refusals(problem, &placed)
    } else {
        Vec::new()
    };
    Plan { placed, refused }
}

/// Places tasks like [`place`], but omits the reasons for unplaced tasks, which require visiting every instance.
pub(crate) fn find(problem: &Problem<'_>) -> Vec<Placement> {
    walk::place(problem).unwrap_or_else(|| scan::place(problem))
}

/// Whether one task fits on a given instance, and with which ports. Strategies are ignored.
pub fn place_on(
    problem: &Problem<'_>,
    instance: &crate::state::Instance,
) -> Result<Placement, Refusal> {
    place_beside(problem, instance, &[])
}

/// Places a task on a given instance, accounting for the tasks already `placed`. StartTask may name an instance more than once.
pub fn place_beside(
    problem: &Problem<'_>,
    instance: &crate::state::Instance,
    placed: &[Placement],
) -> Result<Placement, Refusal> {
    let mut candidate = Candidate::new(instance, GroupTasks::of(problem).on(instance.id));
    for before in placed.iter().filter(|one| one.instance == instance.id) {
        candidate.take(problem.need, before.ports.clone());
    }
    let ports = feasible::fit(problem, &candidate)?;
    Ok(candidate.take(problem.need, ports))
}

/// Explains why each instance cannot accept another task after `placed`.
fn refusals(problem: &Problem<'_>, placed: &[Placement]) -> Vec<Refused> {
    let mut planned = std::collections::BTreeMap::new();
    for one in placed {
        planned
            .entry(one.instance)
            .or_insert_with(Vec::new)
            .push(one);
    }
    let group_tasks = GroupTasks::of(problem);
    let refusal = |instance: &crate::state::Instance| {
        let mut candidate = Candidate::new(instance, group_tasks.on(instance.id));
        for one in planned.get(&instance.id).into_iter().flatten() {
            candidate.take(problem.need, one.ports.clone());
        }
        let why = feasible::fit(problem, &candidate).err()?;
        Some(Refused {
            instance: instance.id,
            why,
        })
    };
    problem.live().filter_map(refusal).collect()
}
