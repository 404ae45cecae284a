//! Schedules a service that has an EXTERNAL controller. Each task set is kept at its own count like a separate service, and the
//! minimum and maximum percentages apply to that count. The external controller decides what to deploy, so nothing is completed,
//! failed or rolled back here.

use super::plan::Plan;
use super::view::ServiceView;
use super::{messages, progress, provisioning, replica};
use crate::command::Transition;
use crate::mint::IdGenerator;
use crate::state::{Deployment, Stability, TaskSet, Topic};

/// Plans all task sets. A step starts tasks of only one set. Later steps place the other sets' tasks on the remaining capacity.
pub(super) fn plan_sets(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    for (one, set) in service_view.service.task_sets() {
        if plan.has_more || !plan.start.is_empty() {
            plan.has_more = true;
            return;
        }
        let service_view = service_view.of_set(one, set);
        let mut part = plan.part();
        plan_set(&service_view, (one, set), &mut part, mint);
        part.close(&service_view);
        provisioning::settle(&service_view, &mut part, mint);
        plan.add(part);
    }
}

fn plan_set(
    service_view: &ServiceView<'_>,
    (one, set): (&Deployment, &TaskSet),
    part: &mut Plan,
    mint: &mut IdGenerator,
) {
    if set.is_draining && service_view.members.is_empty() {
        part.turns.push(Transition::Retire(one.id));
        return;
    }
    progress::recover(service_view, part);
    let stability = if service_view.is_steady() {
        part.emit_about(
            service_view,
            Topic::SteadyState,
            messages::steady(service_view),
        );
        Stability::SteadyState
    } else {
        Stability::Stabilizing
    };
    if stability != set.stability {
        let set = one.id;
        part.turns.push(Transition::Stabilize { set, stability });
    }
    replica::plan_tasks(service_view, part, mint);
}
