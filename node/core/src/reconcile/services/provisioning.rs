//! Maintains a service's waiting tasks while its capacity provider is full. They appear as PROVISIONING, so that an autoscaler
//! sees the demand. The scheduler does not count them: it keeps trying to place the missing tasks, and each placed task takes
//! over a waiting task's id.

use quorate_bugs::{Bug, is_seeded};

use super::plan::Plan;
use super::view::ServiceView;
use super::{launch, messages};
use crate::command::{NewTask, ServiceStop};
use crate::ids::{DeploymentId, ProviderName};
use crate::mint::IdGenerator;
use crate::state::{WAITING_MAX, WaitingTask};

/// The tasks that a pass leaves unplaced.
#[derive(Default)]
pub(super) struct Unplaced {
    /// Tasks that the service's bounds would let it start.
    pub(super) count: u64,
    /// The number of these tasks that each provider lacks capacity for. `None` if placement did not run.
    pub(super) short: Option<Vec<(ProviderName, usize)>>,
}

/// Gives each placed task the ids of a waiting task with the same deployment and provider, if there is one.
pub(super) fn claim(
    service_view: &ServiceView<'_>,
    deployment: DeploymentId,
    placed: &mut [NewTask],
) {
    let mut waiting: Vec<&WaitingTask> = waiting(service_view, Some(deployment)).collect();
    for task in placed {
        let is_for = |one: &&WaitingTask| Some(&one.new.wish.provider) == task.provider.as_ref();
        if let Some(place) = waiting.iter().position(is_for) {
            waiting.remove(place).new.copy_ids_to(task);
        }
    }
}

/// Makes the number of waiting tasks match the current shortfall. It keeps existing waiting tasks first, creates more if needed,
/// and stops the excess.
pub(super) fn settle(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    let Unplaced { count, mut short } = std::mem::take(&mut plan.unplaced);
    let starter = service_view.starter();
    let is_claimed = |one: &WaitingTask| plan.start.iter().any(|start| start.task.id == one.new.id);
    let unclaimed = waiting(service_view, None).filter(|one| !is_claimed(one));
    let (mut staying, mut over) = (0, Vec::new());
    for one in unclaimed {
        let is_current = starter.is_some_and(|starter| is_of(one, starter.id));
        if is_current && staying < count && is_short(short.as_deref_mut(), one) {
            staying += 1;
        } else if !is_seeded(Bug::WaitingForNothing) {
            over.push(ServiceStop {
                task: one.new.id,
                reason: messages::scaled(service_view, one.new.service.as_ref()),
                is_failure: false,
            });
        }
    }
    let short = short.filter(|short| short.iter().any(|(_, left)| *left > 0));
    if let (Some(starter), Some(short)) = (starter, short) {
        let others = service_view
            .state
            .waiting_in(&service_view.service.key.cluster)
            .count()
            - over.len();
        let room = WAITING_MAX.saturating_sub(others);
        launch::wait(service_view, plan, starter, (&short, room), mint);
    }
    plan.stop.extend(over);
}

/// Whether the task's provider still has a shortfall. If so, the task is subtracted from it. Always true if placement did not run.
fn is_short(short: Option<&mut [(ProviderName, usize)]>, task: &WaitingTask) -> bool {
    let Some(short) = short else {
        return true;
    };
    let mut of_provider = short.iter_mut();
    let left = of_provider.find(|(name, left)| *name == task.new.wish.provider && *left > 0);
    left.is_some_and(|(_, left)| {
        *left -= 1;
        true
    })
}

/// The waiting tasks of the viewed service or task set, optionally limited to one deployment.
fn waiting<'a>(
    service_view: &ServiceView<'a>,
    deployment: Option<DeploymentId>,
) -> impl Iterator<Item = &'a WaitingTask> + use<'a> {
    let of = deployment.or(service_view.set);
    let all = service_view.state.waiting_of(&service_view.service.key);
    all.filter(move |one| of.is_none_or(|id| is_of(one, id)))
}

fn is_of(task: &WaitingTask, deployment: DeploymentId) -> bool {
    let member = task.new.service.as_ref();
    member.is_some_and(|member| member.deployment == deployment)
}
