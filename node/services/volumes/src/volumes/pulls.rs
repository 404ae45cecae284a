//! The images that the target of a move or a restore pulls before the job stops any task.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::ids::{DeploymentId, InstanceId};
use quorate_core::reconcile::can_pull_first;
use quorate_core::state::{DesiredStatus, Service, Task};
use quorate_services_base::records::{Changes, Record};

use super::rows::{AgentStep, Job, JobKind, JobPhase};

/// Each running task that mounts the job's volumes, with the deployment from which its replacement will start on the target. A task is
/// left out once the target has pulled that deployment's images for this job.
fn pending_pulls<'a>(state: &'a State, job: &Job) -> Vec<(&'a Task, DeploymentId)> {
    // The tasks of a recovery are lost already, so an early pull would not shorten their outage.
    if job.phase() != Some(JobPhase::Pending) || job.kind == JobKind::Recover {
        return Vec::new();
    }
    let target = job.target.and_then(|id| state.instance(&id));
    let Some(target) = target.filter(|target| can_pull_first(target)) else {
        return Vec::new();
    };
    let mut mounting = BTreeSet::new();
    for volume in &job.volumes {
        let holder = state.volume_holder(&job.cluster, &volume.copy_name);
        if let Some(holder) = holder.filter(|holder| holder.id != target.id) {
            let tasks = state.tasks_mounting(holder, &volume.copy_name);
            mounting.extend(tasks.map(|task| task.id));
        }
    }
    let mut pending = Vec::new();
    for task in mounting.iter().filter_map(|id| state.task(id)) {
        let service = task.service_key().and_then(|key| state.service(&key));
        let Some(deployment) = service.and_then(Service::primary) else {
            continue;
        };
        // The target may have deleted what it pulled for an earlier job.
        let pull = task.pull_of(deployment.id, target.id);
        let is_pulled = pull.is_some_and(|pull| pull.error.is_none() && pull.ended_at >= job.since);
        if task.desired == DesiredStatus::Running && !is_pulled {
            pending.push((task, deployment.id));
        }
    }
    pending
}

/// The pulls that jobs wait for on `instance`.
pub fn due_on(state: &State, instance: InstanceId) -> Vec<(&Task, DeploymentId)> {
    let prefix = AgentStep::id(instance, "");
    let jobs = Record::<AgentStep>::list(state, &prefix)
        .filter_map(|step| Record::<Job>::get(state, &step.id()[prefix.len()..]));
    jobs.filter(|job| job.data.target == Some(instance))
        .flat_map(|job| pending_pulls(state, &job.data))
        .collect()
}

/// Whether the job's target has all images. Fails if a pull has failed since the job began.
pub fn are_done(state: &State, job: &Job) -> Result<bool, String> {
    let pending = pending_pulls(state, job);
    for (task, deployment) in &pending {
        let pull = job
            .target
            .and_then(|target| task.pull_of(*deployment, target));
        if let Some(pull) = pull
            && pull.ended_at > job.since
            && let Some(error) = &pull.error
        {
            return Err(format!(
                "container instance {} cannot pull the service's image ({error})",
                pull.instance
            ));
        }
    }
    Ok(pending.is_empty())
}

/// Adds the row by which [`due_on`] finds the job. Returns whether the row was missing.
pub fn announce(state: &State, job: &Record<Job>, changes: &mut Changes) -> bool {
    let Some(target) = job.data.target else {
        return false;
    };
    let id = AgentStep::id(target, job.id());
    let is_missing = Record::<AgentStep>::get(state, &id).is_none();
    if is_missing {
        changes.put(&Record::new(&id, AgentStep::default()));
    }
    is_missing
}
