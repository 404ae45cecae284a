//! The members that deployments and task sets share in responses: task counts, and the launch type or strategy.

use quorate_core::State;
use quorate_core::documents::RevisionSpec;
use quorate_core::ids::DeploymentId;
use quorate_core::state::{DesiredStatus, Membership, Service, TaskStatus};
use serde_json::Value;

/// The task counts of a service or of one deployment. Tasks that wait for capacity count as pending.
#[derive(Clone, Default)]
pub struct Counts {
    pub running: u64,
    pub pending: u64,
    /// The tasks that have not been told to stop.
    pub wanted: u64,
}

impl Counts {
    /// Counts the tasks of the deployment `of`, or of the whole service if it is `None`.
    pub fn of(state: &State, service: &Service, of: Option<DeploymentId>) -> Self {
        let mut counts = Self::default();
        for (deployment, last, desired) in tasks(state, service) {
            if of.is_none() || of == deployment {
                counts.add(last, desired);
            }
        }
        counts
    }

    /// Counts in one pass the tasks of the whole service and of each deployment, in the service's order.
    pub(super) fn all(state: &State, service: &Service) -> (Self, Vec<Self>) {
        let mut all = Self::default();
        let mut each = vec![Self::default(); service.deployments.len()];
        for (of, last, desired) in tasks(state, service) {
            all.add(last, desired);
            let mut deployments = service.deployments.iter().zip(&mut each);
            if let Some((_, counts)) = deployments.find(|(one, _)| Some(one.id) == of) {
                counts.add(last, desired);
            }
        }
        (all, each)
    }

    fn add(&mut self, last: TaskStatus, desired: DesiredStatus) {
        self.running += u64::from(last == TaskStatus::Running);
        self.pending += u64::from(last < TaskStatus::Running);
        self.wanted += u64::from(desired == DesiredStatus::Running);
    }
}

/// The deployment and status of each of the service's tasks that is neither STOPPED nor lost.
fn tasks<'a>(
    state: &'a State,
    service: &'a Service,
) -> impl Iterator<Item = (Option<DeploymentId>, TaskStatus, DesiredStatus)> + use<'a> {
    let deployment = |of: &Option<Membership>| of.as_ref().map(|member| member.deployment);
    let placed = state
        .live_tasks_of(&service.key)
        .filter(|task| task.lost_at.is_none());
    let waiting = state.waiting_of(&service.key);
    placed
        .map(move |one| (deployment(&one.service), one.last, one.desired))
        .chain(waiting.map(move |one| (deployment(&one.new.service), one.last(), one.desired())))
}

/// The name and value of the member that the revision uses: `launchType` or `capacityProviderStrategy`.
pub(crate) fn launched_on(spec: &RevisionSpec) -> (&'static str, Value) {
    if spec.strategy.is_empty() {
        ("launchType", spec.launch_type.as_str().into())
    } else {
        ("capacityProviderStrategy", super::strategy(&spec.strategy))
    }
}
