//! Keeps volume jobs from pausing or stopping a second replica of a stateful service.

use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::state::ReplicaStatus;
use quorate_resources::stateful::volume_name;

use super::policy::Consistency;
use super::rows::{Job, JobKind, JobPhase};
use super::start::check_idle;
use super::users::Users;

/// Fails if the volume belongs to a healthy replica that its service cannot spare now.
pub(super) fn check_spare(state: &State, cluster: &ClusterName, name: &str) -> Result<(), String> {
    let holder = state.volume_holder(cluster, name);
    let mut tasks = holder
        .into_iter()
        .flat_map(|it| state.tasks_mounting(it, name));
    tasks.find_map(|it| state.stop_obstacle(it, state.now())).map_or(Ok(()), |(other, status)| {
        Err(format!("the replica with the volume {name} must keep running, because replica {other} is {status}"))
    })
}

/// Fails if the volume's replica cannot be spared, or if another replica's volume has a job.
fn check_turn(state: &State, cluster: &ClusterName, name: &str) -> Result<(), String> {
    // A replica above the desired count has no task that a job could interrupt for long.
    let Some((service, index)) = state
        .replica_of_volume(cluster, name)
        .filter(|(service, index)| *index < service.replica_count())
    else {
        return Ok(());
    };
    let declared = state
        .stateful_definition(service)
        .into_iter()
        .flat_map(|it| &it.spec.sticky_volumes);
    let others = (0..service.replica_count()).filter(|it| *it != index);
    let mut volumes = declared.flat_map(|name| others.clone().map(|it| volume_name(name, it)));
    match volumes.find(|it| check_idle(state, cluster, it).is_err()) {
        Some(other) => Err(format!(
            "the volume {other} of another replica is busy with a job"
        )),
        None => check_spare(state, cluster, name),
    }
}

/// Whether the job is a backup that pauses or stops the volume's task, and must give way to the other replicas.
fn is_interrupting_backup(job: &Job) -> bool {
    job.kind == JobKind::Backup
        && !job.options.ignores_replicas
        && job.volumes[0].policy.consistency != Consistency::None
}

/// Checks that a new job may interrupt its volume's replica.
pub(super) fn check_start(state: &State, users: &Users<'_>, job: &Job) -> Result<(), String> {
    let name = &job.volumes[0].copy_name;
    match users.stand_in(name) {
        Some(other) if is_interrupting_backup(job) => Err(format!(
            "the replica with the volume {name} gets the service's traffic, and a backup would interrupt it; back up {other} instead"
        )),
        _ if is_interrupting_backup(job) || job.kind == JobKind::Move => {
            check_turn(state, &job.cluster, name)
        }
        _ => Ok(()),
    }
}

/// Fails a backup that has yet to pause its replica, or is pausing it, once another replica has become unavailable.
pub fn check_running(state: &State, job: &Job) -> Result<(), String> {
    match job.phase() {
        Some(JobPhase::BackingUp) if is_interrupting_backup(job) => {
            check_spare(state, &job.cluster, &job.volumes[0].name)
        }
        _ => Ok(()),
    }
}

/// Whether a scheduled job has to wait. A replica is backed up only while it is healthy, because it may otherwise lack data.
#[must_use]
pub fn must_wait(state: &State, cluster: &ClusterName, name: &str, users: &Users<'_>) -> bool {
    state
        .replica_of_volume(cluster, name)
        .is_some_and(|(service, index)| {
            // The strictest consistency of a task's volumes applies to all of them.
            let pauses = |name: &String| {
                users
                    .policy(name, &users.row(name))
                    .is_ok_and(|it| it.consistency != Consistency::None)
            };
            let is_interrupting = || users.group(name).iter().any(pauses);
            let is_running = index < service.replica_count();
            is_running
                && (state.replica_status(service, index, state.now()) != ReplicaStatus::Healthy
                    || is_interrupting() && check_turn(state, cluster, name).is_err())
        })
}

/// Whether the volume belongs to a stateful service that has an unavailable replica.
pub(super) fn is_degraded(state: &State, cluster: &ClusterName, name: &str) -> bool {
    state
        .replica_of_volume(cluster, name)
        .is_some_and(|(service, _)| {
            (0..service.replica_count())
                .any(|it| state.replica_status(service, it, state.now()) != ReplicaStatus::Healthy)
        })
}

/// Refuses to start a replica from a backup beside other replicas. A member that has gone back in time can break their consensus.
pub(super) fn check_recovery(
    state: &State,
    cluster: &ClusterName,
    name: &str,
) -> Result<(), String> {
    let found = state
        .replica_of_volume(cluster, name)
        .filter(|(it, _)| it.replica_count() > 1);
    found.map_or(Ok(()), |(service, index)| Err(format!(
"{name} belongs to replica {index} of the stateful service {0}. If other replicas have the data, run `quorate service replace-replica {0} {index}`. \
             If all replicas are lost, scale the service to 0 before you recover its volumes", service.key.name)))
}
