//! Explains where a service's tasks would go, and how many find no place, without placing them.

use std::collections::BTreeMap;

use super::launch::{self, TaskTemplate};
use super::plan::Plan;
use super::view::ServiceView;
use crate::documents::{Controller, Scheduling};
use crate::explain::{Chooser, Explained};
use crate::ids::{DeploymentId, InstanceId, ProviderName, ServiceKey};
use crate::placement::{Pool, why_after};
use crate::reconcile::Policy;
use crate::state::{ServiceStatus, State};

/// The context of a task that follows other tasks in a step: how many tasks the plan had placed on each instance, the service's
/// step count at that time, and the task's capacity provider, if known.
#[derive(Default)]
pub(crate) struct Earlier {
    pub(crate) drawn: BTreeMap<InstanceId, u32>,
    pub(crate) steps: Option<u64>,
    pub(crate) provider: Option<ProviderName>,
    /// The index of the task's replica. The default is the first replica that needs a new task.
    pub(crate) replica: Option<u32>,
}

/// Explains where a deployment's next task would go. If `deployment` is `None` or no longer exists, the service's lead deployment
/// is used. Returns `None` if no deployment can start tasks.
pub(crate) fn why_next(
    state: &State,
    key: &ServiceKey,
    deployment: Option<DeploymentId>,
    earlier: &Earlier,
) -> Option<Explained> {
    let service = state.service(key)?;
    let policy = Policy::default();
    let mut service_view = ServiceView::new(state, service, &policy, state.now());
    if service_view.is_stateful() {
        service_view.replica = earlier.replica.or(state.next_replica(service));
    }
    let named = deployment.and_then(|id| service.deployment(id));
    let deployment = named.or(service_view.lead)?;
    let template = TaskTemplate::of(&service_view, &mut Plan::default(), deployment)?;
    let provider = earlier
        .provider
        .as_ref()
        .or(template.next_provider(&service_view));
    let pool = provider.and_then(|provider| Pool::of(state, provider));
    let rules = match pool {
        Some(pool) => template.rules.within(pool),
        None => template.rules.clone(),
    };
    let mut problem = template.problem(&service_view, 1);
    problem.rules = &rules;
    if let Some(steps) = earlier.steps {
        let mut before = service.clone();
        before.steps = steps;
        problem.seed = launch::seed(&before, deployment);
    }
    let why = why_after(&problem, &earlier.drawn);
    Some(Explained {
        why,
        rules,
        definition: template.definition.id.clone(),
        chooser: match service.spec.scheduling {
            Scheduling::Replica => Chooser::Placement,
            Scheduling::Daemon => Chooser::Daemon,
        },
    })
}

/// How many of a service's desired tasks are absent or need replacing.
#[must_use]
pub fn missing(state: &State, key: &ServiceKey) -> u64 {
    let service = state.service(key);
    let wants = service.filter(|one| {
        one.status == ServiceStatus::Active && one.spec.controller == Controller::Ecs
    });
    wants.map_or(0, |service| {
        let policy = Policy::default();
        ServiceView::new(state, service, &policy, state.now()).missing()
    })
}
