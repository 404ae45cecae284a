//! The images that the target of a move or a restore pulls before the job stops any task.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_core::ids::{DeploymentId, InstanceId};
use quorate_core::reconcile::can_pull_first;
use quorate_core::state::{DesiredStatus, Task};
use quorate_services_base::records::{Changes, Record};

use super::rows::{AgentStep, Job, JobKind, JobPhase};

/// The tasks that mount the job's volumes, and whose successors' images the target still lacks.
fn awaited<'a>(state: &'a State, job: &Job) -> Vec<(&'a Task, DeploymentId)> {
    let target = job.target.and_then(|id| state.instance(&id));
    let Some(target) = target.filter(|it| {
        job.phase() == Some(JobPhase::Pending) && job.kind != JobKind::Recover && can_pull_first(it)
    }) else {
        return Vec::new();
    };
    let mut tasks = BTreeSet::new();
    for name in job.volumes.iter().map(|it| &it.copy_name) {
        let holder = state
            .volume_holder(&job.cluster, name)
            .filter(|it| it.id != target.id);
        tasks.extend(
            holder
                .into_iter()
                .flat_map(|it| state.tasks_mounting(it, name))
                .map(|task| task.id),
        );
    }

    let with_deployment =
        |task: &'a Task| Some((task, state.service(&task.service_key()?)?.primary()?.id));
    let running = tasks
        .iter()
        .filter_map(|id| state.task(id))
        .filter(|task| task.desired == DesiredStatus::Running);
    running
        .filter_map(with_deployment)
        .filter(|(task, deployment)| {
            // The target may have deleted what it pulled for an earlier job.
            let pull = task.pull_of(*deployment, target.id);
            pull.is_none_or(|it| it.error.is_some() || it.ended_at < job.since)
        })
        .collect()
}

/// The pulls that jobs wait for on `instance`.
pub fn due_on(state: &State, instance: InstanceId) -> Vec<(&Task, DeploymentId)> {
    let prefix = AgentStep::id(instance, "");
    let jobs = Record::<AgentStep>::list(state, &prefix)
        .filter_map(|step| Record::<Job>::get(state, &step.id()[prefix.len()..]));
    jobs.filter(|job| job.data.target == Some(instance))
        .flat_map(|job| awaited(state, &job.data))
        .collect()
}

/// Whether the job's target has all images. Fails if a pull has failed since the job began.
pub fn are_done(state: &State, job: &Job) -> Result<bool, String> {
    let awaited = awaited(state, job);
    let failure = awaited.iter().find_map(|(task, deployment)| {
        let pull = task
            .pull_of(*deployment, job.target?)
            .filter(|it| it.ended_at > job.since)?;
        Some(format!(
            "container instance {} cannot pull the service's image ({})",
            pull.instance,
            pull.error.as_ref()?
        ))
    });
    failure.map_or(Ok(awaited.is_empty()), Err)
}

/// Adds the row by which [`due_on`] finds the job. Returns whether the row was missing.
pub fn announce(state: &State, job: &Record<Job>, changes: &mut Changes) -> bool {
    let id = job
        .data
        .target
        .map(|target| AgentStep::id(target, job.id()));
    let missing = id.filter(|id| Record::<AgentStep>::get(state, id).is_none());
    missing
        .inspect(|id| changes.put(&Record::new(id, AgentStep::default())))
        .is_some()
}
