//! Takes the backups, restores and moves of sticky volumes through their phases.
//!
//! A volume never has two writers. The job puts a hold on the volume, which keeps new tasks off it, and then stops its tasks. One
//! atomic command, the switch, makes the new copy current and lifts the hold. A failure before the switch only lifts the hold.
//! After the switch, the job rolls back to the old copy only if no container has mounted the new copy.
//!
//! Before the switch, the old copy is marked as superseded on its machine, so that a restored state cannot start a task on it.
//!
//! | Phase | It ends when |
//! | --- | --- |
//! | `Pending` | The target has pulled the images of the volume's tasks. |
//! | `Stopping`, `Returning` | No task can write to the volumes any more. |
//! | `Starting` | A task runs on the new copies, or no task is wanted. |
//! | Any other | The agent has reported the result of its step. |

mod findings;
mod progress;
mod transitions;

use quorate_core::command::{Transfer, VolumeAction, VolumeChange};
use quorate_core::ids::InstanceId;
use quorate_core::state::{Instance, Task};
use quorate_core::{Command, IdGenerator};
use quorate_services::Context;
use quorate_services::records::{Changes, Record};
use quorate_services::volumes::pulls;
use quorate_services::volumes::rows::{self, Job, JobPhase, JobVolume, Saved, Volume};

use self::progress::Progress;
use crate::{ClockTrust, Controller, ControllerStep, Observations, Wake};

/// The controller that advances volume jobs.
pub struct VolumeJobs;

impl Controller for VolumeJobs {
    const NAME: &'static str = "volume-jobs";
    /// A new leader continues at once, so as not to prolong an outage. Only timeouts wait for [`ClockTrust::Full`].
    const CLOCK: ClockTrust = ClockTrust::Jumped;
    const GATHER_MS: u64 = 100;

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        let jobs = Vec::from_iter(Record::<Job>::list(cx.state, ""));
        if jobs.is_empty() {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let pass = |record: Record<Job>| {
            VolumeJobPass {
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
        ControllerStep::periodic(jobs.into_iter().filter_map(pass).collect(), Self::GATHER_MS)
    }
}

/// One decision about one job.
struct VolumeJobPass<'a> {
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

impl<'a> VolumeJobPass<'a> {
    /// The command that advances the job, if there is anything to do.
    fn advance(mut self) -> Option<Command> {
        let phase = self.job.phase()?;
        match self.progress(phase).unwrap_or_else(Progress::Failed) {
            Progress::Waiting => {
                let has_ordered_pulls = phase == JobPhase::Pending
                    && pulls::announce(self.cx.state, &self.record, &mut self.changes);
                if !has_ordered_pulls && self.commands.is_empty() {
                    return None;
                }
                self.changes.expect(&self.record);
            }
            Progress::Done(saved) => self.end_phase(phase, Ok(saved))?,
            Progress::Failed(why) => self.end_phase(phase, Err(why))?,
        }
        self.commands.insert(0, self.changes.into_command());
        Some(Command::Atomic(self.commands))
    }

    /// Records the result of a phase, and enters the next phase. Returns `None` if the row of a volume cannot be read.
    fn end_phase(&mut self, phase: JobPhase, result: Result<Vec<Saved>, String>) -> Option<()> {
        let state = self.cx.state;
        for volume in &self.job.volumes {
            let row = Volume::record(state, &self.job.cluster, &volume.name).ok()?;
            self.volumes.push(row);
        }
        let step = rows::AgentStep::of(state, &self.record)
            .map(|row| row.data)
            .unwrap_or_default();
        findings::record(&mut self.job, &step, &mut self.volumes, self.cx.wall);
        if let Err(why) = result.and_then(|saved| self.complete(phase, saved, &step)) {
            self.fail(phase, &why);
        }
        self.enter_next();
        Some(())
    }

    fn is_reporting(&self, id: InstanceId) -> bool {
        let instance = self.cx.state.instance(&id);
        instance.is_some_and(Instance::is_reporting)
    }

    /// The instance that has the current copy of the volume.
    fn holder(&self, volume: &JobVolume) -> Option<&'a Instance> {
        self.cx
            .state
            .volume_holder(&self.job.cluster, &volume.copy_name)
    }

    /// Adds a command for each of the job's volumes for which `step` gives a transfer.
    fn transfer(&mut self, step: impl Fn(&JobVolume) -> Option<Transfer>) {
        for volume in &self.job.volumes {
            let Some(transfer) = step(volume) else {
                continue;
            };
            self.commands
                .push(Command::ChangeVolume(Box::new(VolumeChange {
                    cluster: self.job.cluster.clone(),
                    name: volume.copy_name.clone(),
                    action: VolumeAction::Transfer(transfer),
                })));
        }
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
}
