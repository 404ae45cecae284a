//! Keeps the room that services need for their missing tasks out of the reach of queued jobs.

use super::explain::missing;
use super::launch::TaskTemplate;
use super::plan::Plan;
use super::view::ServiceView;
use crate::documents::Scheduling;
use crate::ids::ClusterName;
use crate::placement::{Pool, Problem, hold};
use crate::reconcile::Policy;
use crate::state::{Instance, Rollout, Service, ServiceStatus, State};

/// The most tasks of one service for which room is held.
const HELD_MAX: usize = 100;

/// The services that lack a task, and that use the instances which the jobs of `cluster` can use.
pub(crate) fn short_services<'a>(state: &'a State, cluster: &ClusterName) -> Vec<&'a Service> {
    let clusters = state.hosted_by(&state.fargate_host(cluster));
    let services = clusters.iter().flat_map(|it| state.services_in(it));
    let short = services.filter(|service| {
        let (running, pending) = state.task_counts_of(&service.key);
        let is_short = ((running + pending) as u64) < service.spec.desired_count;
        service.status == ServiceStatus::Active && (is_short || service.wants_room)
    });
    short.filter_map(|it| state.service(&it.key)).collect()
}

/// Reserves that room in `view`, which is a planning copy of `state`.
pub(crate) fn hold_for_services(state: &State, cluster: &ClusterName, view: &mut State) {
    for service in short_services(state, cluster) {
        for instance in held_for(view, service).unwrap_or_default() {
            view.put_instance(instance);
        }
    }
}

fn held_for(state: &State, service: &Service) -> Option<Vec<Instance>> {
    let policy = Policy::default();
    let mut service_view = ServiceView::new(state, service, &policy, state.now());
    service_view.replica = state
        .stateful_definition(service)
        .and_then(|_| state.next_replica(service));
    let lead = service_view
        .lead
        .filter(|it| it.rollout != Rollout::Failed)?;
    let template = TaskTemplate::of(&service_view, &mut Plan::default(), lead)?;
    let provider = template.next_provider(&service_view);
    let rules = match provider.and_then(|it| Pool::of(state, it)) {
        Some(pool) => template.rules.within(pool),
        None => template.rules.clone(),
    };
    let count = missing(state, &service.key).max(service.wants_room.into());
    let count = service_view
        .replica
        .map_or(count, |index| (index < service.replica_count()).into());
    let count = usize::try_from(count).map_or(HELD_MAX, |it| it.min(HELD_MAX));
    let problem = Problem {
        rules: &rules,
        ..template.problem(&service_view, count)
    };
    Some(hold(&problem, |instance| match service.spec.scheduling {
        Scheduling::Replica => count,
        Scheduling::Daemon => usize::from(
            service_view
                .staying()
                .all(|it| it.task.instance != instance.id),
        ),
    }))
}
