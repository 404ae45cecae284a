//! Decides whether the current phase of a volume job goes on, is done, or has failed.

use quorate_core::Command;
use quorate_core::ids::InstanceId;
use quorate_core::state::{DesiredStatus, Instance, InstanceStatus, StopCode, TaskStatus};
use quorate_services::volumes::rows::{self, JobKind, JobPhase, Saved};
use quorate_services::volumes::users::Users;
use quorate_services::volumes::{pulls, replicas};

use super::VolumeJobPass;

/// How long an agent may be disconnected while the volume's tasks run.
const ABSENCE_MAX_MS: u64 = 60_000;
/// How long an agent may be disconnected while the volume's tasks are stopped. The application is down meanwhile.
const ABSENCE_IN_OUTAGE_MAX_MS: u64 = 20_000;
/// The timeout of each phase during which no task runs.
const OUTAGE_MAX_MS: u64 = 600_000;
/// How long the scheduler may take to place a task on the new copy.
const PLACEMENT_MAX_MS: u64 = 30_000;
/// The number of tasks that stop on the new copy before the job gives up.
const FAILED_STARTS_MAX: usize = 2;
const STOP_REASON: &str = "Its sticky volume is being backed up, restored or moved.";

/// The state of a job's current phase.
pub(super) enum Progress {
    Waiting,
    /// Has what the agent saved of each volume, if the phase was an agent's step.
    Done(Vec<Saved>),
    Failed(String),
}

impl VolumeJobPass<'_> {
    /// The progress of `phase`. An error is a condition that fails the job in any phase.
    pub(super) fn progress(&mut self, phase: JobPhase) -> Result<Progress, String> {
        if self.job.is_cancelled {
            self.job.is_cancelled = false;
            return Err("it was cancelled".to_owned());
        }
        let uses_only_repository = matches!(phase, JobPhase::Pruning | JobPhase::Verifying)
            || self.job.kind == JobKind::Delete;
        if !uses_only_repository {
            self.check_copies()?;
        }
        for id in self.involved_instances(phase) {
            self.check_agent(phase, id)?;
        }
        replicas::check_running(self.cx.state, &self.job)?;
        let is_down = self.job.is_holding || phase == JobPhase::Starting;
        if is_down && self.has_lasted(OUTAGE_MAX_MS) {
            return Err(format!("no task has run for {} s", OUTAGE_MAX_MS / 1000));
        }
        let is_done = match phase {
            JobPhase::Pending => pulls::are_done(self.cx.state, &self.job)?,
            // The instance of a recovery is lost, so it cannot confirm a stop.
            JobPhase::Stopping | JobPhase::Returning if self.job.kind == JobKind::Recover => true,
            JobPhase::Stopping | JobPhase::Returning => self.stop_tasks(),
            JobPhase::Starting => self.has_started()?,
            JobPhase::BackingUp
            | JobPhase::Copying
            | JobPhase::Loading
            | JobPhase::Pruning
            | JobPhase::Verifying => {
                return Ok(self.progress_of_agent());
            }
        };
        Ok(if is_done {
            Progress::Done(Vec::new())
        } else {
            Progress::Waiting
        })
    }

    fn progress_of_agent(&mut self) -> Progress {
        let Some(step) = rows::AgentStep::of(self.cx.state, &self.record) else {
            return Progress::Failed("the record of its step cannot be read".to_owned());
        };
        self.job.pause_ms = self.job.pause_ms.or(step.data.pause_ms);
        match step.data.result {
            None => Progress::Waiting,
            Some(Ok(saved)) => Progress::Done(saved),
            Some(Err(why)) => Progress::Failed(why),
        }
    }

    fn has_lasted(&self, ms: u64) -> bool {
        self.has_timeouts && self.cx.wall.since_ms(self.job.since) > ms
    }

    /// Checks that the current copies are those that the job expects. An operator's call that was decided before the job began
    /// may have changed them.
    pub(super) fn check_copies(&self) -> Result<(), String> {
        let job = &self.job;
        let has_switched = job.switched_after.is_some();
        for volume in &job.volumes {
            let name = &volume.copy_name;
            let holder = self.holder(volume);
            let expected = if has_switched { volume.to } else { volume.from };
            let is_replaced = self.cx.state.current_copy(&job.cluster, name) != expected;
            let has_lost_hold =
                job.is_holding && holder.is_some_and(|holder| !holder.sticky_volumes[name].is_held);
            if is_replaced || has_lost_hold {
                return Err(format!(
                    "another copy of {name} became the current copy during the job"
                ));
            }
            let is_recovering = job.kind == JobKind::Recover && !has_switched;
            if is_recovering && holder.is_some_and(Instance::is_reporting) {
                return Err(format!("the instance that holds {name} is back"));
            }
        }
        Ok(())
    }

    /// The instances that must remain registered during `phase`.
    fn involved_instances(&self, phase: JobPhase) -> Vec<InstanceId> {
        let mut ids = Vec::new();
        if phase != JobPhase::Starting {
            ids.push(self.job.worker);
        }
        let needs_target = match phase {
            JobPhase::Pruning => false,
            JobPhase::Returning => !self.new_tasks().is_empty(),
            _ => true,
        };
        if needs_target {
            ids.extend(self.job.target);
        }
        ids
    }

    fn check_agent(&self, phase: JobPhase, id: InstanceId) -> Result<(), String> {
        let job = &self.job;
        let instance = self.cx.state.instance(&id);
        let Some(instance) = instance.filter(|found| found.status != InstanceStatus::Inactive)
        else {
            return Err(format!("container instance {id} was deregistered"));
        };
        // The final load no longer needs the source instance.
        let is_final_load = phase == JobPhase::Loading && job.is_holding;
        let is_needed = !is_final_load || job.target == Some(id);
        if !is_needed || !self.has_timeouts || instance.is_reporting() {
            return Ok(());
        }
        let absent_since = match &instance.runtime_outage {
            Some(outage) => outage.since,
            None => instance.connection_changed_at,
        };
        let limit_ms = if job.is_holding {
            ABSENCE_IN_OUTAGE_MAX_MS
        } else {
            ABSENCE_MAX_MS
        };
        if self.cx.now.since_ms(absent_since) > limit_ms {
            return Err(format!("container instance {id} does not report"));
        }
        Ok(())
    }

    /// Stops the tasks that mount the job's volumes. Returns whether all are known to have stopped.
    fn stop_tasks(&mut self) -> bool {
        let mut have_stopped = true;
        for volume in &self.job.volumes {
            let name = &volume.copy_name;
            let Some(holder) = self.holder(volume) else {
                continue;
            };
            if holder.sticky_volumes[name].unconfirmed_stop.is_some() || holder.awaits_fence(name) {
                have_stopped = false;
            }
            for task in self.cx.state.tasks_mounting(holder, name) {
                have_stopped = false;
                if task.desired == DesiredStatus::Running {
                    self.commands.push(Command::StopTask {
                        task: task.id,
                        code: StopCode::UserInitiated,
                        reason: STOP_REASON.to_owned(),
                    });
                }
            }
        }
        have_stopped
    }

    /// Whether a task runs on the new copies, or none is wanted. Fails if tasks are not placed there, or do not start.
    fn has_started(&self) -> Result<bool, String> {
        let tasks = self.new_tasks();
        let users = Users::of(self.cx.state, &self.job.cluster);
        let mut volumes = self.job.volumes.iter();
        let is_wanted = volumes.any(|volume| users.is_wanted(&volume.copy_name));
        if !is_wanted || tasks.iter().any(|task| task.last == TaskStatus::Running) {
            return Ok(true);
        }
        let mut stopped = tasks.iter().filter(|task| task.last == TaskStatus::Stopped);
        if let Some(task) = stopped.nth(FAILED_STARTS_MAX - 1) {
            return Err(format!(
                "tasks do not start with the new copy ({})",
                task.stopped_reason
            ));
        }
        if tasks.is_empty() && self.has_lasted(PLACEMENT_MAX_MS) {
            return Err(
                "no task was placed with the new copy; see the service's events".to_owned(),
            );
        }
        Ok(false)
    }
}
