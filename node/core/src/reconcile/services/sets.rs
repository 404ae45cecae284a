//! A service under an EXTERNAL controller: each of its task sets is kept at its count as if it were a service of its own, with the
//! percentages of that count as its bounds. What is deployed, and how much of it, its caller decides: nothing is completed, failed or
//! rolled back here.

use super::plan::Plan;
use super::view::ServiceView;
use super::{messages, progress, provisioning, replica};
use crate::command::Transition;
use crate::mint::IdGenerator;
use crate::state::{Deployment, Stability, TaskSet, Topic};

/// The plan for all task sets. A step starts tasks of one set only; the others are placed in the next, on the remaining capacity.
pub(super) fn keep(service_view: &ServiceView<'_>, plan: &mut Plan, mint: &mut IdGenerator) {
    for (one, set) in service_view.service.task_sets() {
        if plan.has_more || !plan.start.is_empty() {
            plan.has_more = true;
            return;
        }
        let service_view = service_view.of_set(one, set);
        let mut part = plan.part();
        keep_one(&service_view, (one, set), &mut part, mint);
        part.close(&service_view);
        provisioning::settle(&service_view, &mut part, mint);
        plan.add(part);
    }
}

fn keep_one(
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
    replica::moves(service_view, part, mint);
}
