//! Executes the steps of volume jobs (backups, restores and moves), which nodes request in their heartbeats.

pub(crate) mod pause;
mod steps;
mod storage;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::agent::{VolumeStep, VolumeStepReport};
use quorate_volumes::{Draft, Progress};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tracing::info;

use crate::config::Config;
use crate::connection::transfers::Nodes;
use crate::runtime::VolumeAccess;

/// The heartbeat interval while a job uses this instance. It is short because each step of a move's downtime waits for two heartbeats.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);

/// Takes all currently requested steps and returns their status. New steps are started, and steps that are missing are cancelled.
pub type VolumeRunner = Arc<dyn Fn(&[VolumeStep]) -> Vec<VolumeStepReport> + Send + Sync>;

/// What all steps share.
struct Worker {
    docker: VolumeAccess,
    nodes: Arc<Nodes>,
    docker_host: String,
    /// Holds the state that must survive an agent restart: the paused containers and the finished loads.
    directory: PathBuf,
    /// Lets one step run at a time, to bound memory. Urgent steps bypass it.
    turn: Semaphore,
    /// The unpublished backup state of each volume, with the id of its job.
    drafts: Mutex<BTreeMap<String, (String, Arc<Draft>)>>,
}

struct Running {
    number: u32,
    is_abandoned: bool,
    progress: Arc<Progress>,
    result: Arc<OnceLock<VolumeStepReport>>,
    /// This task is never aborted, because it has to resume containers and wait for its threads.
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.progress.abort("the agent is shutting down");
    }
}

pub(crate) async fn start(config: &Config, docker: VolumeAccess, nodes: Nodes) -> VolumeRunner {
    let worker = Arc::new(Worker {
        docker,
        nodes: Arc::new(nodes),
        docker_host: config.docker_host.clone().unwrap_or_default(),
        directory: config.data_dir.join("volumes"),
        turn: Semaphore::new(1),
        drafts: Mutex::default(),
    });
    pause::Pauser::of(&worker).resume_recorded().await;
    let by_job = Mutex::new(BTreeMap::<String, Running>::new());
    Arc::new(move |steps| {
        let mut by_job = by_job.lock();
        // A job's next step begins only after its previous step has finished using the files.
        by_job.retain(|job, running| {
            if !steps
                .iter()
                .any(|step| (&step.job, step.number) == (job, running.number))
            {
                running.is_abandoned = true;
                running.progress.abort("the step was cancelled");
            }
            !(running.is_abandoned && running.task.is_finished())
        });
        steps
            .iter()
            .filter_map(|step| {
                by_job
                    .entry(step.job.clone())
                    .or_insert_with(|| Running::begin(&worker, step.clone()))
                    .report(&step.job)
            })
            .collect()
    })
}

impl Running {
    fn begin(worker: &Arc<Worker>, step: VolumeStep) -> Self {
        let (number, progress, result) = (
            step.number,
            Arc::<Progress>::default(),
            Arc::<OnceLock<_>>::default(),
        );
        let (work, slot) = (
            steps::Work {
                worker: Arc::clone(worker),
                step,
                progress: Arc::clone(&progress),
            },
            Arc::clone(&result),
        );
        let task = tokio::spawn(async move {
            let report = Box::pin(work.run()).await;
            info!(job = work.step.job, action = ?work.step.action(), error = report.error, "a step of a volume job has ended");
            let _ = slot.set(VolumeStepReport {
                has_ended: true,
                ..report
            });
        });
        Self {
            number,
            is_abandoned: false,
            progress,
            result,
            task,
        }
    }

    fn report(&self, job: &str) -> Option<VolumeStepReport> {
        (!self.is_abandoned).then(|| VolumeStepReport {
            job: job.to_owned(),
            number: self.number,
            done_bytes: self.progress.bytes(),
            ..self.result.get().cloned().unwrap_or_default()
        })
    }
}
