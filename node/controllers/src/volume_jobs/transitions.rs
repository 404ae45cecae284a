//! What a volume job writes when a phase ends and the next phase begins.

use quorate_core::Command;
use quorate_core::command::Transfer;
use quorate_core::state::{InstanceStatus, Task};
use quorate_services::records::Record;
use quorate_services::volumes::ownership::identity;
use quorate_services::volumes::policy::BLOB_STORE;
use quorate_services::volumes::repository::{is_missing, lost_files, remove_lost_files};
use quorate_services::volumes::retention::record_backup;
use quorate_services::volumes::rows::{self, Job, JobKind, JobPhase, JobVolume, Saved};
use quorate_services::volumes::start::check_stop;

use super::VolumeJobPass;

impl VolumeJobPass<'_> {
    /// Records the result of a phase. Fails if the next phase cannot begin.
    pub(super) fn complete(
        &mut self,
        phase: JobPhase,
        saved: Vec<Saved>,
        step: &rows::AgentStep,
    ) -> Result<(), String> {
        let state = self.cx.state;
        for (volume, saved) in self.job.volumes.iter_mut().zip(saved) {
            volume.saved = Saved {
                added_bytes: saved.added_bytes.saturating_add(volume.saved.added_bytes),
                ..saved
            };
        }
        match phase {
            JobPhase::Pending => self.reserve_new_copies(),
            JobPhase::BackingUp => {
                record_backup(state, self.record.id(), &self.job, &mut self.volumes);
            }
            JobPhase::Loading => {
                for volume in &mut self.job.volumes {
                    volume.loaded_tree.clone_from(&volume.saved.tree);
                }
            }
            JobPhase::Starting => self.measure_outage(),
            JobPhase::Returning if self.can_return() => self.switch_back(),
            JobPhase::Pruning => self.complete_pruning(step)?,
            JobPhase::Verifying | JobPhase::Copying | JobPhase::Stopping | JobPhase::Returning => {}
        }
        let is_target_silent = self.job.target.is_some_and(|id| !self.is_reporting(id));
        match self.job.phases.get(self.job.at + 1) {
            Some(JobPhase::Starting) if is_target_silent => {
                Err("the target instance does not report".to_owned())
            }
            Some(JobPhase::Stopping) => check_stop(state, &self.job),
            _ => Ok(()),
        }
    }

    fn reserve_new_copies(&mut self) {
        for volume in &mut self.job.volumes {
            let generation = || {
                self.cx
                    .state
                    .unused_generation(&self.job.cluster, &volume.copy_name)
            };
            volume.to = self.job.target.map(|target| (target, generation()));
        }
        self.transfer(|volume| volume.to.map(Transfer::Reserve));
    }

    /// Whether the old copies can become current again without losing a write.
    fn can_return(&self) -> bool {
        // A volume's `is_untouched` flag covers tasks that are no longer in the state.
        let is_untouched = |volume: &JobVolume| {
            let holder = self.holder(volume);
            holder.is_some_and(|holder| holder.sticky_volumes[&volume.copy_name].is_untouched)
        };
        let has_container = |task: &Task| {
            let mut containers = task.containers.iter();
            containers.any(|container| !container.runtime_id.is_empty())
        };
        self.is_reporting(self.job.worker)
            && self.job.volumes.iter().all(is_untouched)
            && !self.new_tasks().into_iter().any(has_container)
    }

    /// Makes the new copies current. A recovery also drains the lost instance, in case it returns.
    fn switch(&mut self) {
        let is_recovery = self.job.kind == JobKind::Recover;
        self.transfer(|volume| {
            Some(Transfer::Switch {
                from: volume.from,
                to: volume.to?,
                force: is_recovery,
            })
        });
        self.job.switched_after = Some(self.cx.state.applied_index());
        self.set_holding(false);
        if is_recovery
            && let Some((id, _)) = self.job.volumes[0].from
            && let Some(lost) = self.cx.state.instance(&id)
            && lost.status == InstanceStatus::Active
        {
            self.commands.push(Command::SetDraining {
                instances: vec![id],
                is_draining: true,
            });
        }
    }

    fn switch_back(&mut self) {
        self.transfer(|volume| {
            Some(Transfer::Switch {
                from: volume.to,
                to: volume.from?,
                force: false,
            })
        });
        self.job.switched_after = None;
    }

    fn begin_pruning(&mut self) {
        self.set_holding(false);
        for (row, volume) in self.volumes.iter().zip(&mut self.job.volumes) {
            if volume.policy.destination == BLOB_STORE {
                volume.lost_files = lost_files(self.cx.state, row, self.volumes.len());
            }
        }
    }

    fn complete_pruning(&mut self, step: &rows::AgentStep) -> Result<(), String> {
        let me = identity(self.cx.state);
        let volumes = self.volumes.iter_mut().zip(&mut self.job.volumes);
        for (at, (row, volume)) in volumes.enumerate() {
            let lost = std::mem::take(&mut volume.lost_files);
            if step
                .findings
                .get(at)
                .is_some_and(|found| found.is_pruning_postponed)
            {
                continue;
            }
            remove_lost_files(self.cx.state, row, &lost, &mut self.changes);
            let destination = &volume.policy.destination;
            let is_own_repository = row.data.repository_at(volume.repository)
                == row.data.own_repository(&me, destination);
            let is_pruned = |place: &String, id: &String| {
                place == destination && (is_own_repository || Some(id) == self.job.backup.as_ref())
            };
            // Keep the list of forgotten backups while files are missing, because a missing snapshot may reappear.
            if lost.is_empty() {
                row.data
                    .forgotten
                    .retain(|(place, id)| !is_pruned(place, id));
            }
        }
        let is_denied = step.findings.iter().any(|found| found.is_pruning_denied);
        if is_denied && self.job.kind == JobKind::Delete {
            return Err("the destination's key may not delete".to_owned());
        }
        Ok(())
    }

    /// The message for a job that has failed in `phase`.
    fn failure_text(&self, phase: JobPhase, why: &str) -> String {
        match (&self.job.backup, phase) {
            (Some(id), JobPhase::Pruning) if self.job.kind == JobKind::Delete => {
                format!(
                    "backup {id} was removed from the list, but its data was not deleted: {why}"
                )
            }
            (_, JobPhase::Pruning) => format!(
                "the job's other steps succeeded, but unused data was not deleted from the repository: {why}"
            ),
            (Some(id), _) if self.missing_backups().contains(id) => format!(
                "backup {id} of {} is missing; choose another with --backup, or put its files back at the destination",
                self.job.volumes[0].name
            ),
            (Some(id), _) => format!("backup {id} of {}: {why}", self.job.volumes[0].name),
            (None, _) => why.to_owned(),
        }
    }

    /// Replaces the remaining phases with those that clean up.
    pub(super) fn fail(&mut self, phase: JobPhase, why: &str) {
        let is_move = self.job.kind == JobKind::Move;
        // A pruning failure does not fail a move, because the next backup prunes again.
        let is_harmless = is_move && phase == JobPhase::Pruning;
        if !is_harmless && self.job.failure.is_none() {
            self.job.failure = Some(self.failure_text(phase, why));
        }
        let abandoned = self.job.phases.split_off(self.job.at + 1);
        for (row, volume) in self.volumes.iter_mut().zip(&self.job.volumes) {
            // The agent may have published a snapshot.
            if phase == JobPhase::BackingUp {
                row.data
                    .forget(&volume.policy.destination, self.record.id());
            }
            if self.job.kind == JobKind::Backup {
                row.data.failure.clone_from(&self.job.failure);
            }
        }
        if is_move
            && phase == JobPhase::Starting
            && self.check_copies().is_ok()
            && self.can_return()
        {
            self.job.phases.push(JobPhase::Returning);
        }
        if abandoned.contains(&JobPhase::Pruning) && self.is_reporting(self.job.worker) {
            self.job.phases.push(JobPhase::Pruning);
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

    pub(super) fn enter_next(&mut self) {
        self.job.at += 1;
        self.job.since = self.cx.wall;
        // Skip pruning while backups are missing. It would fail, or delete the data of a backup that is being copied back. The
        // hourly retries of a failed backup would then expire the missing backups early.
        if self.job.phase() == Some(JobPhase::Pruning) && !self.missing_backups().is_empty() {
            self.job.at += 1;
        }
        match self.job.phase() {
            Some(JobPhase::Stopping | JobPhase::Returning) => self.set_holding(true),
            Some(JobPhase::Pruning) => self.begin_pruning(),
            Some(JobPhase::Starting) => self.switch(),
            Some(_) => {}
            None => self.end(),
        }
        self.store();
    }

    /// Writes the job, the order for its agent, and the rows of its volumes.
    fn store(&mut self) {
        self.record.data = self.job.clone();
        if let Some(agent) = self.job.agent() {
            let step = rows::AgentStep {
                number: self.job.at,
                ..rows::AgentStep::default()
            };
            let row = rows::AgentStep::of(self.cx.state, &self.record).unwrap_or_else(|| {
                Record::new(&rows::AgentStep::id(agent, self.record.id()), step.clone())
            });
            self.changes.put(&row.replaced(step));
        }
        for row in &self.volumes {
            self.changes.put(row);
        }
        match self.job.phase() {
            Some(_) => self.changes.put(&self.record),
            None => Job::end(&self.record, self.cx.now, &mut self.changes),
        }
    }

    /// Puts or lifts the hold that keeps tasks off the job's volumes.
    fn set_holding(&mut self, is_holding: bool) {
        if self.job.is_holding == is_holding {
            return;
        }
        self.job.is_holding = is_holding;
        self.transfer(|_| Some(Transfer::Hold(is_holding)));
        if matches!(self.job.kind, JobKind::Move | JobKind::Restore) {
            self.transfer(|_| Some(Transfer::Fence(is_holding)));
        }
        self.measure_outage();
        self.job.stopped_at.get_or_insert(self.cx.wall);
    }

    /// Records for how long the volume's tasks have been stopped. The last measurement is taken when the new tasks run.
    fn measure_outage(&mut self) {
        self.job.stopped_ms = self.job.stopped_at.map(|at| self.cx.wall.since_ms(at));
    }

    fn end(&mut self) {
        self.set_holding(false);
        let has_switched = self.job.switched_after.is_some();
        for (row, volume) in self.volumes.iter_mut().zip(&self.job.volumes) {
            row.data.job = None;
            if has_switched && volume.name == volume.copy_name {
                row.data.generation = volume.to.map_or(0, |(_, generation)| generation);
            }
        }
        if self.job.target.is_some()
            && let Some(failure) = &mut self.job.failure
        {
            failure.push_str(if has_switched {
                ". The new copy is the current one; `quorate volume use` chooses another"
            } else {
                ". The current copy is unchanged"
            });
        }
        if !has_switched {
            self.transfer(|volume| volume.to.map(Transfer::Discard));
        }
    }
}
