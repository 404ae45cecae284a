//! Keeps room free for tasks that must not be overtaken by a stream of jobs. A *job* is a task that belongs to no service.
//!
//! A hold exists only in a planning copy of the state. It is computed again in every pass, so nothing has to release it.

use super::{Need, Problem, Refusal, place_on};
use crate::state::{Instance, InstanceStatus, Resources};

/// Whether some instance could run the task once its other tasks have ended and its agent is connected.
#[must_use]
pub fn may_fit_later(problem: &Problem<'_>) -> bool {
    instances(problem)
        .filter(|it| it.status != InstanceStatus::Inactive)
        .any(|instance| {
            let idle = Instance {
                status: InstanceStatus::Active,
                connected: true,
                runtime_outage: None,
                is_overcommitted: false,
                reserved: Resources::default(),
                ..instance.clone()
            };
            matches!(
                place_on(problem, &idle),
                Ok(_) | Err(Refusal::DistinctInstance | Refusal::Addresses(_))
            )
        })
}

/// Reserves room for `problem.count` tasks, on the instances that lack the least of it. Only instances count on which a task would fit
/// after their jobs have ended. `most_on` limits the tasks for one instance. Returns the changed instances.
pub(crate) fn hold(problem: &Problem<'_>, most_on: impl Fn(&Instance) -> usize) -> Vec<Instance> {
    let need = problem.need;
    let mut candidates: Vec<&Instance> = instances(problem).collect();
    candidates.sort_by_key(|it| shortfall_permille(it, need));
    let (mut left, mut held) = (problem.count, Vec::new());
    for instance in candidates {
        if left == 0 {
            break;
        }
        let most = most_on(instance).min(left);
        if most == 0 || place_on(problem, &without_jobs(problem, instance)).is_err() {
            continue;
        }
        let mut instance = instance.clone();
        for _ in 0..most {
            let is_full = shortfall_permille(&instance, need) > 0;
            instance.reserved.cpu_units += need.cpu_units.min(instance.cpu_units_free());
            instance.reserved.memory_mib += need.memory_mib.min(instance.memory_mib_free());
            instance.reserved.gpus += need.gpus.min(instance.gpus_free());
            left -= 1;
            if is_full {
                break;
            }
        }
        held.push(instance);
    }
    held
}

fn instances<'a>(problem: &Problem<'a>) -> impl Iterator<Item = &'a Instance> {
    let host = problem.need.fargate_host.as_ref();
    problem.state.instances_in(host.unwrap_or(problem.cluster))
}

/// The largest share of one of the task's resources that the instance does not have free.
fn shortfall_permille(instance: &Instance, need: &Need) -> u64 {
    let share = |needed: u64, free: u64| {
        let lacking = needed.saturating_sub(free).saturating_mul(1000);
        lacking.div_ceil(needed.max(1))
    };
    share(need.cpu_units, instance.cpu_units_free())
        .max(share(need.memory_mib, instance.memory_mib_free()))
        .max(share(need.gpus, instance.gpus_free()))
}

fn without_jobs(problem: &Problem<'_>, instance: &Instance) -> Instance {
    let mut freed = instance.clone();
    let tasks = problem.state.live_tasks_on(&instance.id);
    for job in tasks.filter(|it| it.service.is_none()) {
        let reserved = &mut freed.reserved;
        reserved.cpu_units = reserved.cpu_units.saturating_sub(job.reserved.cpu_units);
        reserved.memory_mib = reserved.memory_mib.saturating_sub(job.reserved.memory_mib);
        reserved.gpus = reserved.gpus.saturating_sub(job.reserved.gpus);
        reserved.ports.retain(|it| !job.reserved.ports.contains(it));
    }
    freed
}
