//! Applies users' commands for task sets: create, scale, make PRIMARY and delete. The scheduler starts and stops their tasks.

use super::Applier;
use super::services::deployment;
use crate::command::{
    NewTaskSet, Rejection, Reply, TaskSetDeletion, TaskSetRejection, TaskSetUpdate,
};
use crate::documents::Controller;
use crate::ids::{DeploymentId, ServiceKey, TaskSetKey};
use crate::migrate::ReplayRule;
use crate::state::{
    Deployment, PastTaskSet, Service, Stability, TASK_SETS_MAX, TaskSet, TaskSetStatus,
};
use crate::time::Millis;

impl Applier<'_> {
    pub(super) fn create_task_set(&mut self, new: &NewTaskSet) -> Result<Reply, Rejection> {
        let mut service = self.external_service(&new.service)?;
        let key = |id| TaskSetKey {
            service: new.service.clone(),
            id,
        };
        if let Some(token) = &new.token
            && let Some((id, known)) = self.state.task_set_made_with(&service, &token.token)
        {
            return if known == token {
                Ok(Reply::TaskSet(key(id)))
            } else {
                Err(TaskSetRejection::Exists(key(id)).into())
            };
        }
        if service.deployments.len() >= TASK_SETS_MAX {
            let (service, count) = (service.key, service.deployments.len() as u64);
            return Err(TaskSetRejection::TooMany { service, count }.into());
        }
        self.check_deployment(&new.service, None, Some(&new.deploy))?;
        self.put_revision_of(&new.service, &new.deploy);
        let id = new.deploy.id;
        let set = TaskSet {
            scale: new.scale,
            stability: Stability::Stabilizing,
            stability_at: self.now,
            is_draining: false,
            is_forced: false,
            external_id: new.external_id.clone(),
            token: new.token.clone(),
            tags: new.tags.clone(),
        };
        let one = Deployment {
            set: Some(set),
            ..deployment(id, &new.deploy.spec.definition, self.now, self.now)
        };
        service.deployments.insert(0, one);
        self.put_updated(service);
        Ok(Reply::TaskSet(key(id)))
    }

    pub(super) fn update_task_set(&mut self, update: &TaskSetUpdate) -> Result<Reply, Rejection> {
        let mut service = self.external_service(&update.key.service)?;
        let place = changeable(&service, &update.key)?;
        let desired = service.spec.desired_count;
        let one = &mut service.deployments[place];
        one.updated_at = self.now;
        if let Some(set) = &mut one.set {
            let is_other = set.scale.of(desired) != update.scale.of(desired);
            set.scale = update.scale;
            if is_other {
                set.stabilize(Stability::Stabilizing, self.now);
            }
        }
        self.put_updated(service);
        Ok(Reply::TaskSet(update.key.clone()))
    }

    pub(super) fn make_primary(&mut self, key: &TaskSetKey) -> Result<Reply, Rejection> {
        let mut service = self.external_service(&key.service)?;
        let place = changeable(&service, key)?;
        let before = service.primary_set.filter(|before| *before != key.id);
        service.deployments[place].updated_at = self.now;
        service.primary_set = Some(key.id);
        if let Some(before) = before {
            self.edit(&mut service, before, |_| {});
            self.forget_parameters(&service, before);
        }
        self.put_updated(service);
        Ok(Reply::TaskSet(key.clone()))
    }

    /// Starts deleting a task set. The call may be repeated while its tasks are stopping, and a repeat may add `force`.
    pub(super) fn delete_task_set(
        &mut self,
        deletion: &TaskSetDeletion,
    ) -> Result<Reply, Rejection> {
        let key = &deletion.key;
        let mut service = self.external_service(&key.service)?;
        let place = place(&service, key)?;
        let one = &service.deployments[place];
        // State version 1 refused a task set that was scaled above zero, and its entries must replay with the same result.
        let is_wanted = !self.state.follows(ReplayRule::ScaledTaskSetDeletion)
            && one.set.as_ref().is_some_and(|s| service.wanted_of(s) > 0);
        if !deletion.force {
            match service.status_of(one) {
                TaskSetStatus::Primary => return Err(TaskSetRejection::Primary(key.clone()).into()),
                TaskSetStatus::Active if is_wanted => {
                    return Err(TaskSetRejection::Scaled(key.clone()).into());
                }
                TaskSetStatus::Active | TaskSetStatus::Draining => {}
            }
        }
        let one = &mut service.deployments[place];
        one.updated_at = self.now;
        if let Some(set) = &mut one.set {
            set.is_draining = true;
            set.is_forced |= deletion.force;
            set.stabilize(Stability::Stabilizing, self.now);
        }
        self.put_updated(service);
        Ok(Reply::TaskSet(key.clone()))
    }

    /// Returns a copy of the service, if it is ACTIVE and has an EXTERNAL controller.
    fn external_service(&self, key: &ServiceKey) -> Result<Service, Rejection> {
        let service = self.active_service(key)?;
        match service.spec.controller {
            Controller::External => Ok(service),
            Controller::Ecs => Err(TaskSetRejection::NotExternal(key.clone()).into()),
        }
    }

    /// Rejects a deployment of a service that has an EXTERNAL controller.
    pub(super) fn check_controller(
        &self,
        key: &ServiceKey,
        controller: Controller,
        deploys: bool,
    ) -> Result<(), Rejection> {
        if deploys && controller == Controller::External {
            return Err(TaskSetRejection::External(key.clone()).into());
        }
        Ok(())
    }

    /// Removes a task set that has no tasks left.
    pub(super) fn remove_task_set(&mut self, service: &mut Service, id: DeploymentId) {
        if let Some(place) = service.deployments.iter().position(|one| one.id == id) {
            let one = service.deployments.remove(place);
            self.remember_task_set(&service.key, one);
        }
        service.said.retain(|said| said.of != Some(id));
        if service.primary_set != Some(id) {
            self.forget_parameters(service, id);
        }
    }

    /// Retains a removed task set, because its creator may still retry with the client token.
    fn remember_task_set(&mut self, service: &ServiceKey, deployment: Deployment) {
        let token = deployment.set.as_ref().and_then(|set| set.token.as_ref());
        let Some(token) = token.map(|token| token.token.clone()) else {
            return;
        };
        let past = PastTaskSet {
            revision: self.state.revision(deployment.id).cloned(),
            deployment,
            at: self.now,
        };
        let key = (service.clone(), token);
        // An earlier service of this name may have used the same token.
        self.state.past_task_sets.remove(&key);
        self.state.past_task_sets.put(key, self.now, past);
    }

    /// Removes the stored revision of a task set, unless the service still lists the set.
    pub(super) fn forget_parameters(&mut self, service: &Service, id: DeploymentId) {
        if service.deployment(id).is_none() {
            self.state.remove_revision(id);
        }
    }
}

/// After a change of the service's desired count, marks each task set whose own count changes as STABILIZING.
pub(super) fn mark_rescaled_sets(service: &mut Service, desired_before: u64, now: Millis) {
    let desired = service.spec.desired_count;
    for set in service
        .deployments
        .iter_mut()
        .filter_map(|d| d.set.as_mut())
    {
        if !set.is_draining && set.scale.of(desired_before) != set.scale.of(desired) {
            set.stabilize(Stability::Stabilizing, now);
        }
    }
}

/// Marks a task set as STABILIZING after it lost a task.
pub(super) fn mark_stabilizing(service: &mut Service, id: DeploymentId, now: Millis) {
    let mut all = service.deployments.iter_mut();
    let set = all
        .find(|one| one.id == id)
        .and_then(|one| one.set.as_mut());
    if let Some(set) = set {
        set.stabilize(Stability::Stabilizing, now);
    }
}

fn place(service: &Service, key: &TaskSetKey) -> Result<usize, Rejection> {
    let mut all = service.deployments.iter();
    let place = all.position(|one| one.id == key.id);
    place.ok_or_else(|| TaskSetRejection::NotFound(key.clone()).into())
}

fn changeable(service: &Service, key: &TaskSetKey) -> Result<usize, Rejection> {
    let place = place(service, key)?;
    match service.status_of(&service.deployments[place]) {
        TaskSetStatus::Draining => Err(TaskSetRejection::Draining(key.clone()).into()),
        TaskSetStatus::Primary | TaskSetStatus::Active => Ok(place),
    }
}
