//! Summarizes a forecast's final state: each service's task counts, and the tasks that could not be placed.

use std::collections::BTreeSet;

use super::Move;
use crate::explain::{self, Explained};
use crate::ids::{ClusterName, ServiceKey};
use crate::reconcile::services::explain::missing;
use crate::state::{
    DesiredStatus, Rollout, Service, ServiceStatus, State, Task, TaskStatus, Topic,
};

/// A service's task counts at the end of a forecast.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Count {
    /// The service.
    pub service: ServiceKey,
    /// The desired count.
    pub desired: u64,
    /// Tasks that are RUNNING and not being stopped.
    pub running: u64,
    /// Tasks that have been started but are not yet RUNNING.
    pub pending: u64,
    /// The rollout state of the PRIMARY deployment.
    pub rollout: Option<Rollout>,
}

/// A service that ends with fewer tasks than it wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Short {
    /// The service.
    pub service: ServiceKey,
    /// How many are missing.
    pub missing: u64,
    /// Why each instance cannot accept another task. `None` if the deployment starts no tasks.
    pub why: Option<Explained>,
    /// The service's recent event messages, except steady-state messages.
    pub said: Vec<String>,
}

pub(super) fn short(state: &State, cluster: &ClusterName) -> Vec<Short> {
    let of = |key: &ServiceKey| {
        let missing = missing(state, key);
        (missing > 0).then(|| Short {
            service: key.clone(),
            missing,
            why: explain::next(state, key),
            said: recent_messages(state, key),
        })
    };
    services_on(state, cluster)
        .filter_map(|one| of(&one.key))
        .collect()
}

/// The services whose tasks may be on the cluster's instances.
fn services_on<'a>(state: &'a State, cluster: &ClusterName) -> impl Iterator<Item = &'a Service> {
    let clusters = state.hosted_by(cluster);
    state
        .clusters()
        .filter(move |one| clusters.contains(&one.name))
        .flat_map(|one| state.services_in(&one.name))
}

fn recent_messages(state: &State, key: &ServiceKey) -> Vec<String> {
    let said = state.service(key).into_iter().flat_map(|one| &one.said);
    said.filter(|one| one.topic != Topic::SteadyState)
        .map(|one| one.message.clone())
        .collect()
}

pub(super) fn counts(state: &State, cluster: &ClusterName, moves: &[Move]) -> Vec<Count> {
    let moved: BTreeSet<&ServiceKey> = moves
        .iter()
        .filter_map(|one| one.service.as_ref())
        .collect();
    let concerned = services_on(state, cluster).filter(|one| {
        let is_live = one.status != ServiceStatus::Inactive;
        is_live && (moved.contains(&one.key) || missing(state, &one.key) > 0)
    });
    let count = |service: &Service| {
        let wanted = || {
            let live = state.live_tasks_of(&service.key);
            live.filter(|task| task.desired == DesiredStatus::Running && task.lost_at.is_none())
        };
        let runs = |task: &&Task| task.last == TaskStatus::Running;
        let running = wanted().filter(runs).count() as u64;
        Count {
            service: service.key.clone(),
            desired: service.spec.desired_count,
            running,
            pending: wanted().count() as u64 - running,
            rollout: service.primary().map(|one| one.rollout),
        }
    };
    concerned.map(count).collect()
}
