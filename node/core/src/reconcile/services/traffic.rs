//! Schedules deployments that shift traffic. The old deployment (blue) and the new deployment (green) are both kept at the
//! desired count while the shift proceeds.

use super::plan::Plan;
use super::view::{ServiceView, TaskRole};
use super::{messages, pauses, replica};
use crate::balancing::{ShiftStep, Traffic, rows};
use crate::command::Transition;
use crate::mint::IdGenerator;
use crate::state::{Deployment, State};

/// A view of only green's tasks, once green may start tasks.
pub(super) fn green<'a>(service_view: &ServiceView<'a>) -> Option<(ServiceView<'a>, Traffic)> {
    let (green, traffic) = service_view.service.green()?;
    service_view.lead.filter(|lead| lead.id == green.id)?;
    Some((service_view.of_deployment(green), traffic))
}

/// Whether the groups and rules that a deployment's shift needs are there.
pub(super) fn is_routable(state: &State, green: &Deployment) -> bool {
    let targets = state
        .revision(green.id)
        .into_iter()
        .flat_map(|one| &one.spec.balancing.targets);
    let mut routed = targets.filter_map(|target| Some((&target.group, target.route.as_ref()?)));
    routed.all(|(group, route)| {
        rows::exists(state, group)
            && rows::exists(state, &route.other_group)
            && rows::forwards(state, &route.production)
    })
}

/// Takes the next step, if the current one is over and all of green's tasks are healthy.
pub(super) fn advance(service_view: &ServiceView<'_>, plan: &mut Plan, primary: &Deployment) {
    let revision = service_view.state.revision(primary.id);
    let (Some((green, traffic)), Some(steps)) = (
        green(service_view),
        revision.and_then(|one| one.spec.balancing.shift.as_ref()),
    ) else {
        return;
    };
    let Some(step) = steps.step(traffic.position) else {
        return;
    };
    if let ShiftStep::Hooks(stage) = step
        && pauses::is_paused(service_view, plan, primary, &[stage])
    {
        return;
    }
    let due = traffic.since.plus_ms(steps.duration_ms(step));
    if due > service_view.now {
        return plan.look_at(Some(due));
    }
    // Tasks of an abandoned deployment are in green's target group, and would get its traffic.
    let is_shared = abandoned(service_view).any(|one| one.role != TaskRole::Ending);
    if is_shared || (green.staying().filter(|one| one.is_healthy).count() as u64) < green.desired {
        return;
    }
    let position = traffic.position + 1;
    plan.turns.push(Transition::Shift {
        deployment: primary.id,
        position,
    });
    plan.needs_replanning = true;
    if let Some(ShiftStep::Shift(share)) = steps.step(position) {
        plan.emit(messages::shifted(service_view, primary.id, share));
    }
}

/// Starts and stops tasks of green, and replaces those that blue loses.
pub(super) fn plan_tasks(
    service_view: &ServiceView<'_>,
    (green, traffic): &(ServiceView<'_>, Traffic),
    plan: &mut Plan,
    mint: &mut IdGenerator,
) {
    replica::plan_tasks(green, plan, mint);
    let service = service_view.service;
    let mut serving = service
        .deployments
        .iter()
        .filter(|one| one.traffic.is_none() && !is_abandoned(service_view, one));
    // Where a rolling deployment was replaced halfway, its tasks and blue's serve together and are left as they are.
    let (Some(blue), None) = (
        serving.next().filter(|one| one.id == traffic.blue),
        serving.next(),
    ) else {
        return;
    };
    if !plan.start.is_empty() {
        // Blue's tasks are placed in the next step, on the capacity that green's tasks leave.
        plan.has_more = true;
        return;
    }
    let mut part = plan.part();
    replica::plan_tasks(&service_view.of_deployment(blue), &mut part, mint);
    part.discard_events();
    plan.add(part);
}

/// Stops the tasks of deployments that no longer get traffic. Returns whether it stopped any.
pub(super) fn stop_abandoned(service_view: &ServiceView<'_>, plan: &mut Plan) -> bool {
    let mut is_any = false;
    for member in abandoned(service_view).filter(|one| one.role != TaskRole::Ending) {
        if member.is_protected {
            plan.look_at(member.task.protected_until);
        } else {
            is_any |= plan.stop(service_view, member);
        }
    }
    plan.has_more |= is_any;
    is_any
}

/// Whether a deployment gets no more traffic. This includes the previous shift's blue, whose remaining tasks are in the target
/// groups that green now uses.
fn is_abandoned(service_view: &ServiceView<'_>, one: &Deployment) -> bool {
    let side = |id| {
        service_view
            .state
            .revision(id)
            .map(|one| one.spec.balancing.is_alternate)
    };
    let service = service_view.service;
    service.is_abandoned(one)
        || service.green().is_some_and(|(green, traffic)| {
            ![green.id, traffic.blue].contains(&one.id) && side(one.id) == side(green.id)
        })
}

fn abandoned<'v, 'a>(
    service_view: &'v ServiceView<'a>,
) -> impl Iterator<Item = &'v super::view::Member<'a>> {
    let deployments = service_view
        .service
        .deployments
        .iter()
        .filter(|one| is_abandoned(service_view, one));
    deployments.flat_map(|one| {
        service_view
            .members
            .iter()
            .filter(|member| member.is_of(one.id))
    })
}
