//! Exchanges job steps and their reports in agents' heartbeats, and decides which repository access a step grants.

use quorate_core::ids::InstanceId;
use quorate_core::{Command, Millis, State};
use quorate_proto::agent::findings::Pruning;
use quorate_proto::agent::volume_step::Action;
use quorate_proto::agent::{RepositoryFile, StepVolume, VolumeStep, VolumeStepReport};
use quorate_resources::elbv2::TargetGroup;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record};

use super::destinations::check_writable;
use super::off_site::{self, OffSite};
use super::ownership::{Descriptor, identity};
use super::policy::{BLOB_STORE, Consistency};
use super::repository::{Location, is_missing};
use super::rows::{AgentStep, Backup, Findings, Job, JobKind, JobPhase, JobVolume, Saved, Volume};

/// The minimum interval between progress reports, because each report is an entry in the Raft log.
const PROGRESS_EVERY_MS: u64 = 2000;

/// The maximum number of skipped paths that a restore records.
const SKIPPED_MAX: usize = 200;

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
    let (mut exchange, mut changes, prefix) = (
        Exchange::default(),
        None::<Changes>,
        AgentStep::id(instance, ""),
    );
    for mut step in Record::<AgentStep>::list(state, &prefix) {
        let Some(job) = Record::<Job>::get(state, &step.id()[prefix.len()..]) else {
            continue;
        };
        // Frequent heartbeats would slow down the pull with which a job begins.
        exchange.expects_step |= job.data.phase() != Some(JobPhase::Pending);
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
            step.data = AgentStep {
                number: job.data.at,
                done_bytes: report.done_bytes,
                reported_at: now,
                result: report.has_ended.then(|| result(&job.data, report)),
                pause_ms: report.pause_ms,
                findings: findings(state, &job.data, report),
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
    let expected = if matches!(job.phase(), Some(JobPhase::Copying | JobPhase::BackingUp)) {
        job.volumes.len()
    } else {
        0
    };
    match report.error.as_str() {
        "" if report.saved.len() == expected => Ok(report.saved.iter().map(Saved::from).collect()),
        "" => Err("the agent's report is incomplete".to_owned()),
        error => Err(format!("{error:.600}")),
    }
}

/// Translates the snapshots in a report into the backups that the job's repositories hold.
fn findings(state: &State, job: &Job, report: &VolumeStepReport) -> Vec<Findings> {
    let each = job
        .volumes
        .iter()
        .zip(&report.findings)
        .map(|(volume, found)| {
            let backups = Volume::record(state, &job.cluster, &volume.name)
                .map(|it| it.data.backups)
                .unwrap_or_default();
            let ids = |snapshots: &[String]| {
                backups
                    .iter()
                    .filter(|it| volume.has(it) && snapshots.contains(&it.saved.snapshot))
                    .map(|it| it.id.clone())
                    .collect()
            };
            Findings {
                intact: ids(&found.intact_snapshots),
                damaged: ids(&found.damaged_snapshots),
                skipped_paths: found
                    .skipped_paths
                    .iter()
                    .take(SKIPPED_MAX / job.volumes.len())
                    .map(|path| format!("{}:{path:.300}", volume.copy_name))
                    .collect(),
                skipped_count: found.skipped_count,
                is_pruning_postponed: found.pruning() == Pruning::Postponed,
                is_pruning_denied: found.pruning() == Pruning::Denied,
            }
        });
    each.collect()
}

/// Whether this cluster may change the repository. A job that deletes an ancestor's backup was checked when it began.
fn may_change(state: &State, job: &Job, volume: &JobVolume, row: &Volume) -> bool {
    let destination = &volume.policy.destination;
    let is_own =
        row.repository_at(volume.repository) == row.own_repository(&identity(state), destination);
    check_writable(state, destination).is_ok() && (is_own || job.kind == JobKind::Delete)
}

fn wire_volume(
    state: &State,
    keychain: &Keychain,
    job: &Job,
    volume: &JobVolume,
    action: Action,
) -> Option<StepVolume> {
    let row = Volume::record(state, &job.cluster, &volume.name).ok()?;
    let destination = &volume.policy.destination;
    let is_external = destination != BLOB_STORE;
    let backups = || row.data.backups.iter().filter(|it| volume.has(it));
    let snapshot = |backup: &Backup| backup.saved.snapshot.clone();
    let present = backups().filter(|it| !is_missing(state, &row, it));
    let kept_snapshots = match action {
        Action::Prune => backups().map(snapshot).collect(),
        Action::Verify | Action::Load => present.map(snapshot).collect(),
        // The operator's request also starts over at a new or emptied off-site destination.
        _ if destination == off_site::DESTINATION
            && OffSite::of(state).is_some_and(|it| it.data.requested_at.is_some()) =>
        {
            Vec::new()
        }
        // If this list is empty, the agent recreates a lost repository. But a directory that seems empty may be an unmounted share.
        _ => Vec::from_iter(
            backups()
                .filter(|_| is_external)
                .chain(present)
                .next_back()
                .map(snapshot),
        ),
    };
    let damaged_snapshots =
        Vec::from_iter(backups().filter(|it| it.damage.is_some()).map(snapshot));
    let forgotten = row
        .data
        .forgotten
        .iter()
        .filter(|it| action == Action::Prune && it.0 == *destination);
    let copy = if action == Action::Load {
        volume.to
    } else {
        volume.from
    };
    Some(StepVolume {
        name: volume.copy_name.clone(),
        generation: copy.map_or(0, |(_, generation)| generation),
        password: row
            .data
            .repository_at(volume.repository)
            .password(keychain, row.id())?,
        tree: volume.saved.tree.clone(),
        loaded_tree: volume.loaded_tree.clone(),
        kept_snapshots,
        forgotten_jobs: forgotten.map(|it| it.1.clone()).collect(),
        // A move reads everything anyway.
        has_damage: job.kind == JobKind::Backup && !damaged_snapshots.is_empty(),
        damaged_snapshots,
        uses_locks: is_external && may_change(state, job, volume, &row.data),
        own_jobs: row.data.recent_jobs.clone(),
        delays_deletion: is_external && job.kind != JobKind::Delete,
        skips_damage: job.options.skips_damage,
        verifies_all: job.options.verifies_all,
        tags: super::listing::tags(job),
    })
}

fn wire_step(state: &State, keychain: &Keychain, record: &Record<Job>) -> Option<VolumeStep> {
    let job = &record.data;
    let action = match job.phase()? {
        JobPhase::Copying => Action::Copy,
        JobPhase::BackingUp if job.is_holding => Action::BackUpStopped,
        JobPhase::BackingUp => Action::BackUp,
        JobPhase::Loading => Action::Load,
        JobPhase::Verifying => Action::Verify,
        JobPhase::Pruning => Action::Prune,
        JobPhase::Pending | JobPhase::Stopping | JobPhase::Starting | JobPhase::Returning => {
            return None;
        }
    };
    let volume = |volume| wire_volume(state, keychain, job, volume, action);
    let is_live_backup =
        job.kind == JobKind::Backup && matches!(action, Action::Copy | Action::BackUp);
    let policy = is_live_backup.then_some(&job.volumes.first()?.policy);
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

/// The longest pauses that load balancers' health checks tolerate before the task is replaced. TCP checks set no limit, because
/// the kernel answers them.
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

/// What an agent's step allows with one repository.
pub struct RepositoryAccess {
    pub location: Location,
    pub descriptor: Descriptor,
    pub phase: JobPhase,
    /// False if the repository belongs to another cluster, or if this cluster is a drill.
    pub may_change: bool,
}

impl RepositoryAccess {
    pub fn allows_writing(&self, path: &str) -> bool {
        self.may_change
            && match path.split('/').next() {
                Some(super::repository::LOCKS) => true,
                Some(super::repository::DAMAGED) => false,
                _ => matches!(
                    self.phase,
                    JobPhase::Copying | JobPhase::BackingUp | JobPhase::Pruning
                ),
            }
    }

    pub fn allows_removing(&self, path: &str) -> bool {
        self.allows_writing(path)
            && (self.phase == JobPhase::Pruning
                || path.starts_with("index/")
                || path.starts_with(super::repository::LOCKS))
    }
}

/// The access to the repository that a request names, if the instance has that step now.
pub fn access(
    state: &State,
    keychain: &Keychain,
    instance: InstanceId,
    request: &RepositoryFile,
) -> Option<RepositoryAccess> {
    let job = Record::<Job>::get(state, &request.job)
        .filter(|it| it.data.agent() == Some(instance) && it.data.at == request.step as usize)?;
    AgentStep::of(state, &job).filter(|step| step.data.result.is_none())?;
    let volume = job.data.volumes.get(request.volume as usize)?;
    let row = Volume::record(state, &job.data.cluster, &volume.name).ok()?;
    let id = row.data.repository_at(volume.repository);
    Some(RepositoryAccess {
        location: Location::of(state, keychain, &row, (&volume.policy.destination, &id)).ok()?,
        descriptor: Descriptor::new(state, &row, id),
        phase: job.data.phase()?,
        may_change: may_change(state, &job.data, volume, &row.data),
    })
}
