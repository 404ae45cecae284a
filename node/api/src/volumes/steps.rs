//! The steps of jobs in an agent's heartbeats, and what a step lets the agent do with a repository.

use quorate_core::ids::InstanceId;
use quorate_core::{Command, Millis, State};
use quorate_proto::agent::volume_step::Action;
use quorate_proto::agent::{RepositoryFile, StepVolume, VolumeStep, VolumeStepReport};
use quorate_resources::elbv2::TargetGroup;

use super::policy::Consistency;
use super::repository::{Location, is_missing, password};
use super::rows::{Backup, Job, JobKind, JobVolume, Phase, Saved, Step, Volume};
use crate::keychain::Keychain;
use crate::records::{Changes, Record};

/// Each report of progress is an entry in the log.
const PROGRESS_EVERY_MS: u64 = 2000;

/// The response to a heartbeat.
#[derive(Default)]
pub struct Exchange {
    pub steps: Vec<VolumeStep>,
    pub expects_step: bool,
    /// Records the reports.
    pub command: Option<Command>,
}

pub fn exchange(
    state: &State,
    keychain: &Keychain,
    instance: InstanceId,
    reports: &[VolumeStepReport],
    now: Millis,
) -> Exchange {
    let (mut exchange, mut changes, prefix) =
        (Exchange::default(), None::<Changes>, Step::id(instance, ""));
    for mut step in Record::<Step>::list(state, &prefix) {
        let Some(job) = Record::<Job>::get(state, &step.id()[prefix.len()..]) else {
            continue;
        };
        exchange.expects_step = true;
        if step.data.number != job.data.at || step.data.result.is_some() {
            continue;
        }
        exchange.steps.extend(wire_step(state, keychain, &job));
        let report = reports
            .iter()
            .find(|it| it.job == job.id() && it.number as usize == job.data.at);
        if let Some(report) = report.filter(|it| {
            it.has_ended
                || it.done_bytes != step.data.done_bytes
                    && now.0.abs_diff(step.data.reported_at.0) >= PROGRESS_EVERY_MS
        }) {
            step.data = Step {
                number: job.data.at,
                done_bytes: report.done_bytes,
                reported_at: now,
                result: report.has_ended.then(|| result(&job.data, report)),
                pause_ms: report.pause_ms,
            };
            changes.get_or_insert_default().put(&step);
        }
    }
    Exchange {
        command: changes.map(Changes::into_command),
        ..exchange
    }
}

fn result(job: &Job, report: &VolumeStepReport) -> Result<Vec<Saved>, String> {
    let expected = if matches!(job.phase(), Some(Phase::Copying | Phase::BackingUp)) {
        job.volumes.len()
    } else {
        0
    };
    match report.error.as_str() {
        "" if report.saved.len() == expected => Ok(report
            .saved
            .iter()
            .map(|it| Saved {
                snapshot: format!("{:.64}", it.snapshot),
                tree: format!("{:.64}", it.tree),
                bytes: it.bytes,
                added_bytes: it.added_bytes,
            })
            .collect()),
        "" => Err("the agent's report is incomplete".to_owned()),
        error => Err(format!("{error:.600}")),
    }
}

fn wire_step(state: &State, keychain: &Keychain, record: &Record<Job>) -> Option<VolumeStep> {
    let job = &record.data;
    let action = match job.phase()? {
        Phase::Copying => Action::Copy,
        Phase::BackingUp if job.is_holding => Action::BackUpStopped,
        Phase::BackingUp => Action::BackUp,
        Phase::Loading => Action::Load,
        Phase::Verifying => Action::Verify,
        Phase::Pruning => Action::Prune,
        Phase::Pending | Phase::Stopping | Phase::Starting | Phase::Returning => return None,
    };
    let volume = |volume: &JobVolume| {
        let (row, destination) = (
            Volume::record(state, &job.cluster, &volume.name).ok()?,
            &volume.policy.destination,
        );
        let mut backups = row
            .data
            .backups
            .iter()
            .filter(|it| it.destination == *destination);
        let snapshot = |backup: &Backup| backup.saved.snapshot.clone();
        Some(StepVolume {
            name: volume.copy_name.clone(),
            generation: if action == Action::Load {
                volume.to
            } else {
                volume.from
            }
            .map_or(0, |(_, generation)| generation),
            password: password(keychain, &row)?,
            tree: volume.saved.tree.clone(), // A move reads everything anyway.
            has_damage: job.kind == JobKind::Backup
                && row
                    .data
                    .backups
                    .iter()
                    .any(|it| it.destination == *destination && it.damage.is_some()),
            loaded_tree: volume.loaded_tree.clone(),
            kept_snapshots: if action == Action::Prune {
                backups.map(snapshot).collect()
            } else {
                // With none, the agent creates a lost repository again.
                Vec::from_iter(
                    backups
                        .rfind(|it| !is_missing(state, &row, it))
                        .map(snapshot),
                )
            },
            forgotten_jobs: row
                .data
                .forgotten
                .into_iter()
                .filter(|it| action == Action::Prune && it.0 == *destination)
                .map(|it| it.1)
                .collect(),
        })
    };
    let is_live_backup =
        job.kind == JobKind::Backup && matches!(action, Action::Copy | Action::BackUp);
    let policy = Some(&job.volumes.first()?.policy).filter(|_| is_live_backup);
    Some(VolumeStep {
        job: record.id().to_owned(),
        number: job.at as u32,
        action: action.into(),
        volumes: job.volumes.iter().map(volume).collect::<Option<_>>()?,
        is_urgent: job.is_holding,
        task_id: job.task.map(|id| id.to_string()).unwrap_or_default(),
        pause_limit_s: policy
            .filter(|it| it.consistency == Consistency::Pause)
            .map(|it| tolerated_pauses_s(state, job).fold(it.pause_limit, u64::min)),
        before: policy.and_then(|it| it.before.clone()),
        after: policy.and_then(|it| it.after.clone()),
        container: policy.and_then(|it| it.container.clone()),
    })
}

/// After a longer pause, a balancer's health check would have the task replaced. The kernel answers a TCP check by itself.
fn tolerated_pauses_s<'a>(state: &'a State, job: &'a Job) -> impl Iterator<Item = u64> {
    let tasks = state.instance(&job.worker).into_iter().flat_map(|holder| {
        job.volumes
            .iter()
            .flat_map(|it| state.tasks_mounting(holder, &it.name))
    });
    let groups = tasks
        .flat_map(|task| task.required_healths())
        .filter_map(|(arn, _)| {
            state
                .table()
                .get(&quorate_core::balancing::rows::key(arn)?)?
                .read::<TargetGroup>()
        });
    groups
        .filter(|it| it.health_check_protocol.is_http())
        .map(|it| {
            u64::from(it.unhealthy_threshold_count.saturating_sub(1))
                * it.health_check_interval_seconds
        })
}

/// The repository that a request names and the phase of its step, if the instance has that step now.
pub fn access(
    state: &State,
    keychain: &Keychain,
    instance: InstanceId,
    request: &RepositoryFile,
) -> Option<(Location, Phase)> {
    let job = Record::<Job>::get(state, &request.job)
        .filter(|it| it.data.agent() == Some(instance) && it.data.at == request.step as usize)?;
    Step::of(state, &job).filter(|step| step.data.result.is_none())?;
    let volume = job.data.volumes.get(request.volume as usize)?;
    let row = Volume::record(state, &job.data.cluster, &volume.name).ok()?;
    Location::of(state, keychain, &row, &volume.policy.destination)
        .ok()
        .zip(job.data.phase())
}
