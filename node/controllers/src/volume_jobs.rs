//! Takes the backups, restores and moves of sticky volumes through their phases.
//!
//! A volume never has two writers. The job puts a hold on the volume, which keeps new tasks off it, and then stops its tasks. One
//! atomic command, the switch, makes the new copy current and lifts the hold. A failure before the switch only lifts the hold.
//! After the switch, the job rolls back to the old copy only if no container has mounted the new copy.
//!
//! Before the switch, the old copy is marked as superseded on its machine, so that a restored state cannot start a task on it.

use quorate_core::command::{Transfer, VolumeAction, VolumeChange};
use quorate_core::ids::InstanceId;
use quorate_core::state::{DesiredStatus, InstanceStatus, StopCode, Task, TaskStatus};
use quorate_core::{Command, IdGenerator, StateVersion};
use quorate_services::Context;
use quorate_services::records::{Changes, Record};
use quorate_services::volumes::ownership::identity;
use quorate_services::volumes::policy::BLOB_STORE;
use quorate_services::volumes::repository::{is_missing, lost_files, remove_lost_files};
use quorate_services::volumes::retention::record_backup;
use quorate_services::volumes::rows::{self, Job, JobKind, JobVolume, Phase, Saved, Volume};
use quorate_services::volumes::start::check_stop;
use quorate_services::volumes::users::Users;
use quorate_services::volumes::{pulls, replicas};

use crate::{ClockTrust, Controller, Observations, Step, Wake};

/// How long an agent may be disconnected. The first limit applies while tasks run, and the second while they are stopped.
const ABSENCE_MAX_MS: [u64; 2] = [60_000, 20_000];
/// The timeout of each phase during which no task runs.
const OUTAGE_MAX_MS: u64 = 600_000;
const PLACEMENT_MAX_MS: u64 = 30_000;
const FAILED_STARTS_MAX: usize = 2;
const STOP_REASON: &str = "Its sticky volume is being backed up, restored or moved.";

/// The controller that advances volume jobs.
pub struct VolumeJobs;

impl Controller for VolumeJobs {
    const NAME: &'static str = "volume-jobs";
    /// A new leader continues at once, so as not to prolong an outage. Only timeouts wait for [`ClockTrust::Full`].
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 100;

    fn reconcile(&mut self, cx: &Context<'_>, observed: Observations, _: &mut IdGenerator) -> Step {
        let jobs = Vec::from_iter(Record::<Job>::list(cx.state, ""));
        if jobs.is_empty() {
            return Step::waiting_for(Wake::Table);
        }
        let pass = |record: Record<Job>| {
            Pass {
                cx,
                has_timeouts: observed.clock == ClockTrust::Full,
                job: record.data.clone(),
                record,
                volumes: Vec::new(),
                changes: Changes::default(),
                commands: Vec::new(),
            }
            .advance()
        };
        Step::periodic(jobs.into_iter().filter_map(pass).collect(), Self::GATHER_MS)
    }
}

/// One decision about one job.
struct Pass<'a> {
    cx: &'a Context<'a>,
    has_timeouts: bool,
    /// The job as it is stored. `job` is the updated copy.
    record: Record<Job>,
    job: Job,
    /// The rows of the job's volumes, in the job's order. They are read only when a phase ends.
    volumes: Vec<Record<Volume>>,
    changes: Changes,
    commands: Vec<Command>,
}

impl<'a> Pass<'a> {
    fn advance(mut self) -> Option<Command> {
        let phase = self.job.phase()?;
        match self.check(phase).transpose() {
            None if phase == Phase::Pending
                && pulls::announce(self.cx.state, &self.record, &mut self.changes) =>
            {
                self.changes.expect(&self.record);
            }
            None if self.commands.is_empty() => return None,
            None => self.changes.expect(&self.record),
            Some(result) => {
                self.volumes = self
                    .job
                    .volumes
                    .iter()
                    .map(|it| Volume::record(self.cx.state, &self.job.cluster, &it.name).ok())
                    .collect::<Option<_>>()?;
                let step = rows::Step::of(self.cx.state, &self.record)
                    .map(|it| it.data)
                    .unwrap_or_default();
                crate::volume_findings::record(
                    &mut self.job,
                    &step,
                    &mut self.volumes,
                    self.cx.wall,
                );
                if let Err(why) = result.and_then(|saved| self.complete(phase, saved, &step)) {
                    self.fail(phase, &why);
                }
                self.enter_next();
            }
        }
        self.commands.insert(0, self.changes.into_command());
        Some(Command::Atomic(self.commands))
    }

    fn has_lasted(&self, ms: u64) -> bool {
        self.has_timeouts && self.cx.wall.since_ms(self.job.since) > ms
    }

    fn is_reporting(&self, id: InstanceId) -> bool {
        self.cx
            .state
            .instance(&id)
            .is_some_and(|it| it.is_reporting())
    }

    fn transfer(&mut self, step: impl Fn(&JobVolume) -> Option<Transfer>) {
        let change = |volume: &JobVolume| {
            Some(VolumeChange {
                cluster: self.job.cluster.clone(),
                name: volume.copy_name.clone(),
                action: VolumeAction::Transfer(step(volume)?),
            })
        };
        self.commands.extend(
            self.job
                .volumes
                .iter()
                .filter_map(change)
                .map(|it| Command::ChangeVolume(Box::new(it))),
        );
    }

    /// Returns the phase's result, or `None` while it is still running.
    fn check(&mut self, phase: Phase) -> Result<Option<Vec<Saved>>, String> {
        if std::mem::take(&mut self.job.is_cancelled) {
            return Err("it was cancelled".to_owned());
        }
        if !matches!(phase, Phase::Pruning | Phase::Verifying) && self.job.kind != JobKind::Delete {
            self.check_copies()?;
        }
        self.check_agents(phase)?;
        replicas::check_running(self.cx.state, &self.job)?;
        if (self.job.is_holding || phase == Phase::Starting) && self.has_lasted(OUTAGE_MAX_MS) {
            return Err(format!("no task has run for {} s", OUTAGE_MAX_MS / 1000));
        }
        let is_done = match phase {
            Phase::Pending => pulls::are_done(self.cx.state, &self.job)?,
            Phase::Stopping | Phase::Returning => {
                self.job.kind == JobKind::Recover || self.stop_tasks()
            }
            Phase::Starting => self.has_started()?,
            _ => {
                let step = rows::Step::of(self.cx.state, &self.record)
                    .ok_or("the record of its step cannot be read")?
                    .data;
                self.job.pause_ms = self.job.pause_ms.or(step.pause_ms);
                return step.result.transpose();
            }
        };
        Ok(is_done.then(Vec::new))
    }

    /// Checks that the current copies are those that the job expects. An operator's call that was decided before the job began
    /// may have changed them.
    fn check_copies(&self) -> Result<(), String> {
        let (state, job) = (self.cx.state, &self.job);
        for volume in &job.volumes {
            let (name, holder) = (
                &volume.copy_name,
                state.volume_holder(&job.cluster, &volume.copy_name),
            );
            let expected = if job.switched_after.is_some() {
                volume.to
            } else {
                volume.from
            };
            if state.current_copy(&job.cluster, name) != expected
                || job.is_holding && holder.is_some_and(|it| !it.sticky_volumes[name].is_held)
            {
                return Err(format!(
                    "another copy of {name} became the current copy during the job"
                ));
            }
            if job.kind == JobKind::Recover
                && job.switched_after.is_none()
                && holder.is_some_and(|it| it.is_reporting())
            {
                return Err(format!("the instance that holds {name} is back"));
            }
        }
        Ok(())
    }

    fn check_agents(&self, phase: Phase) -> Result<(), String> {
        let job = &self.job;
        for id in [
            (phase != Phase::Starting).then_some(job.worker),
            job.target.filter(|_| {
                phase != Phase::Pruning
                    && !(phase == Phase::Returning && self.new_tasks().is_empty())
            }),
        ]
        .into_iter()
        .flatten()
        {
            let instance = self
                .cx
                .state
                .instance(&id)
                .filter(|it| it.status != InstanceStatus::Inactive);
            let instance =
                instance.ok_or_else(|| format!("container instance {id} was deregistered"))?;
            let since = instance
                .runtime_outage
                .as_ref()
                .map_or(instance.connection_changed_at, |outage| outage.since);
            // The final load no longer needs the source instance.
            let is_needed = !(phase == Phase::Loading && job.is_holding && job.target != Some(id));
            if is_needed
                && self.has_timeouts
                && !instance.is_reporting()
                && self.cx.now.since_ms(since) > ABSENCE_MAX_MS[usize::from(job.is_holding)]
            {
                return Err(format!("container instance {id} does not report"));
            }
        }
        Ok(())
    }

    /// Stops the tasks that mount the job's volumes. Returns whether all are known to have stopped.
    fn stop_tasks(&mut self) -> bool {
        let (state, mut have_stopped) = (self.cx.state, true);
        for name in self.job.volumes.iter().map(|it| &it.copy_name) {
            let Some(holder) = state.volume_holder(&self.job.cluster, name) else {
                continue;
            };
            have_stopped &= holder.sticky_volumes[name].unconfirmed_stop.is_none()
                && !holder.awaits_fence(name);
            for task in state.tasks_mounting(holder, name) {
                have_stopped = false;
                self.commands
                    .extend(
                        (task.desired == DesiredStatus::Running).then(|| Command::StopTask {
                            task: task.id,
                            code: StopCode::UserInitiated,
                            reason: STOP_REASON.to_owned(),
                        }),
                    );
            }
        }
        have_stopped
    }

    /// The tasks that were assigned the new copies, including stopped tasks.
    fn new_tasks(&self) -> Vec<&'a Task> {
        let (state, job) = (self.cx.state, &self.job);
        let Some(target) = job.target.and_then(|id| state.instance(&id)) else {
            return Vec::new();
        };
        let mounts = |task: &Task| {
            job.volumes
                .iter()
                .any(|it| state.sticky_volumes_of(task).contains(&it.copy_name))
        };
        state
            .tasks_on(&target.id)
            .filter(|task| Some(task.assigned_index) > job.switched_after && mounts(task))
            .collect()
    }

    fn has_started(&self) -> Result<bool, String> {
        let (tasks, users) = (
            self.new_tasks(),
            Users::of(self.cx.state, &self.job.cluster),
        );
        if tasks.iter().any(|task| task.last == TaskStatus::Running)
            || !self
                .job
                .volumes
                .iter()
                .any(|it| users.is_wanted(&it.copy_name))
        {
            return Ok(true);
        }
        match tasks
            .iter()
            .filter(|task| task.last == TaskStatus::Stopped)
            .nth(FAILED_STARTS_MAX - 1)
        {
            Some(task) => Err(format!(
                "tasks do not start with the new copy ({})",
                task.stopped_reason
            )),
            None if tasks.is_empty() && self.has_lasted(PLACEMENT_MAX_MS) => {
                Err("no task was placed with the new copy; see the service's events".to_owned())
            }
            None => Ok(false),
        }
    }

    /// Whether a container may have written to the new copies. The volume's `is_untouched` flag covers tasks that are no longer in the state.
    fn may_have_written(&self) -> bool {
        let is_touched = |volume: &JobVolume| {
            self.cx
                .state
                .volume_holder(&self.job.cluster, &volume.copy_name)
                .is_none_or(|it| !it.sticky_volumes[&volume.copy_name].is_untouched)
        };
        self.job.volumes.iter().any(is_touched)
            || self
                .new_tasks()
                .iter()
                .any(|task| task.containers.iter().any(|it| !it.runtime_id.is_empty()))
    }

    /// Records the result of a phase. Fails if the next phase cannot begin.
    fn complete(
        &mut self,
        phase: Phase,
        saved: Vec<Saved>,
        step: &rows::Step,
    ) -> Result<(), String> {
        for (volume, saved) in self.job.volumes.iter_mut().zip(saved) {
            volume.saved = Saved {
                added_bytes: saved.added_bytes.saturating_add(volume.saved.added_bytes),
                ..saved
            };
        }
        match phase {
            Phase::Pending => {
                for volume in &mut self.job.volumes {
                    volume.to = self.job.target.map(|id| {
                        (
                            id,
                            self.cx
                                .state
                                .unused_generation(&self.job.cluster, &volume.copy_name),
                        )
                    });
                }
                self.transfer(|it| it.to.map(Transfer::Reserve));
            }
            Phase::BackingUp => record_backup(
                self.cx.state,
                self.record.id(),
                &self.job,
                &mut self.volumes,
            ),
            Phase::Loading => self
                .job
                .volumes
                .iter_mut()
                .for_each(|it| it.loaded_tree.clone_from(&it.saved.tree)),
            Phase::Starting => {
                self.job.stopped_ms = self.job.stopped_at.map(|at| self.cx.wall.since_ms(at));
            }
            Phase::Returning if !self.may_have_written() && self.is_reporting(self.job.worker) => {
                self.transfer(|it| {
                    Some(Transfer::Switch {
                        from: it.to,
                        to: it.from?,
                        force: false,
                    })
                });
                self.job.switched_after = None;
            }
            Phase::Pruning => self.complete_pruning(step)?,
            Phase::Verifying | Phase::Copying | Phase::Stopping | Phase::Returning => {}
        }
        match self.job.phases.get(self.job.at + 1) {
            Some(Phase::Starting) if self.job.target.is_some_and(|id| !self.is_reporting(id)) => {
                Err("the target instance does not report".to_owned())
            }
            Some(Phase::Stopping) => check_stop(self.cx.state, &self.job),
            _ => Ok(()),
        }
    }

    fn complete_pruning(&mut self, step: &rows::Step) -> Result<(), String> {
        let me = identity(self.cx.state);
        for (at, (row, volume)) in self
            .volumes
            .iter_mut()
            .zip(&mut self.job.volumes)
            .enumerate()
        {
            let lost = std::mem::take(&mut volume.lost_files);
            if step
                .findings
                .get(at)
                .is_some_and(|it| it.is_pruning_postponed)
            {
                continue;
            }
            remove_lost_files(self.cx.state, row, &lost, &mut self.changes);
            let is_own = row.data.repository_at(volume.repository)
                == row.data.own_repository(&me, &volume.policy.destination);
            // Keep the list of forgotten backups while files are missing, because a missing snapshot may reappear.
            if lost.is_empty() {
                row.data.forgotten.retain(|(destination, id)| {
                    *destination != volume.policy.destination
                        || !is_own && Some(id) != self.job.backup.as_ref()
                });
            }
        }
        match self.job.kind == JobKind::Delete
            && step.findings.iter().any(|it| it.is_pruning_denied)
        {
            true => Err("the destination's key may not delete".to_owned()),
            false => Ok(()),
        }
    }

    /// Replaces the remaining phases with those that clean up.
    fn fail(&mut self, phase: Phase, why: &str) {
        let text = match (&self.job.backup, phase) {
            (Some(id), Phase::Pruning) if self.job.kind == JobKind::Delete => {
                format!(
                    "backup {id} was removed from the list, but its data was not deleted: {why}"
                )
            }
            (_, Phase::Pruning) => format!(
                "the job's other steps succeeded, but unused data was not deleted from the repository: {why}"
            ),
            (Some(id), _) if self.missing_backups().contains(id) => format!(
                "backup {id} of {} is missing; choose another with --backup, or put its files back at the destination",
                self.job.volumes[0].name
            ),
            (Some(id), _) => format!("backup {id} of {}: {why}", self.job.volumes[0].name),
            (None, _) => why.to_owned(),
        };

        // A pruning failure does not fail a move, because the next backup prunes again.
        if phase != Phase::Pruning || self.job.kind != JobKind::Move {
            self.job.failure.get_or_insert(text);
        }
        let needs_pruning = self
            .job
            .phases
            .split_off(self.job.at + 1)
            .contains(&Phase::Pruning);
        for (row, volume) in self.volumes.iter_mut().zip(&self.job.volumes) {
            // The agent may have published a snapshot.
            if phase == Phase::BackingUp {
                row.data
                    .forget(&volume.policy.destination, self.record.id());
            }
            if self.job.kind == JobKind::Backup {
                row.data.failure.clone_from(&self.job.failure);
            }
        }
        if self.is_reporting(self.job.worker) {
            if phase == Phase::Starting
                && self.job.kind == JobKind::Move
                && self.check_copies().is_ok()
                && !self.may_have_written()
            {
                self.job.phases.push(Phase::Returning);
            }
            self.job
                .phases
                .extend(needs_pruning.then_some(Phase::Pruning));
        }
    }

    /// The ids of the backups that are missing from the job's repositories.
    fn missing_backups(&self) -> Vec<String> {
        let mut ids = Vec::new();
        for (row, volume) in self.volumes.iter().zip(&self.job.volumes) {
            for backup in &row.data.backups {
                if volume.has(backup) && is_missing(self.cx.state, row, backup) {
                    ids.push(backup.id.clone());
                }
            }
        }
        ids
    }

    fn enter_next(&mut self) {
        (self.job.at, self.job.since) = (self.job.at + 1, self.cx.wall);
        // Skip pruning while backups are missing. It would fail, or delete the data of a backup that is being copied back. The
        // hourly retries of a failed backup would then expire the missing backups early.
        if self.job.phase() == Some(Phase::Pruning) && !self.missing_backups().is_empty() {
            self.job.at += 1;
        }
        let (phase, force) = (self.job.phase(), self.job.kind == JobKind::Recover);
        match phase {
            Some(Phase::Stopping | Phase::Returning) => self.set_holding(true),
            Some(Phase::Pruning) => {
                self.set_holding(false);
                for (row, volume) in self.volumes.iter().zip(&mut self.job.volumes) {
                    if volume.policy.destination == BLOB_STORE {
                        volume.lost_files = lost_files(self.cx.state, row, self.volumes.len());
                    }
                }
            }
            Some(Phase::Starting) => {
                self.transfer(|it| {
                    Some(Transfer::Switch {
                        from: it.from,
                        to: it.to?,
                        force,
                    })
                });
                self.job.switched_after = Some(self.cx.state.applied_index());
                self.set_holding(false);
                let lost = self.job.volumes[0]
                    .from
                    .and_then(|(id, _)| self.cx.state.instance(&id))
                    .filter(|it| force && it.status == InstanceStatus::Active);
                self.commands.extend(lost.map(|it| Command::SetDraining {
                    instances: vec![it.id],
                    is_draining: true,
                }));
            }
            None => self.set_holding(false),
            _ => {}
        }
        if phase.is_none() {
            self.end();
        }
        self.record.data = self.job.clone();
        if let Some(agent) = self.job.agent() {
            let step = rows::Step {
                number: self.job.at,
                ..rows::Step::default()
            };
            let row = rows::Step::of(self.cx.state, &self.record).unwrap_or_else(|| {
                Record::new(&rows::Step::id(agent, self.record.id()), step.clone())
            });
            self.changes.put(&row.replaced(step));
        }
        self.volumes.iter().for_each(|row| self.changes.put(row));
        match phase {
            Some(_) => self.changes.put(&self.record),
            None => Job::end(&self.record, self.cx.now, &mut self.changes),
        }
    }

    fn set_holding(&mut self, is_holding: bool) {
        if std::mem::replace(&mut self.job.is_holding, is_holding) != is_holding {
            self.transfer(|_| Some(Transfer::Hold(is_holding)));
            if matches!(self.job.kind, JobKind::Move | JobKind::Restore)
                && self.cx.state.version() >= StateVersion::RESTORES
            {
                self.transfer(|_| Some(Transfer::Fence(is_holding)));
            }
            // The phase Starting extends this time until the new tasks run.
            self.job.stopped_ms = self.job.stopped_at.map(|at| self.cx.wall.since_ms(at));
            self.job.stopped_at.get_or_insert(self.cx.wall);
        }
    }

    fn end(&mut self) {
        self.volumes.iter_mut().for_each(|row| row.data.job = None);
        let has_switched = self.job.switched_after.is_some();
        for (row, volume) in self
            .volumes
            .iter_mut()
            .zip(&self.job.volumes)
            .filter(|(_, it)| has_switched && it.name == it.copy_name)
        {
            row.data.generation = volume.to.map_or(0, |(_, generation)| generation);
        }
        if let Some(failure) = self
            .job
            .failure
            .as_mut()
            .filter(|_| self.job.target.is_some())
        {
            failure.push_str(if has_switched {
                ". The new copy is the current one; `quorate volume use` chooses another"
            } else {
                ". The current copy is unchanged"
            });
        }
        self.transfer(|it| it.to.filter(|_| !has_switched).map(Transfer::Discard));
    }
}
