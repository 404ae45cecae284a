//! Carries out the steps of backups, restores and moves that heartbeats bring.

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
use crate::node_wire::Nodes;
use crate::runtime::VolumeAccess;

/// While a job uses the instance. Each step of a move's outage waits for two.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);

/// Takes all steps that are wanted now, and says how they stand.
pub type VolumeRunner = Arc<dyn Fn(&[VolumeStep]) -> Vec<VolumeStepReport> + Send + Sync>;

/// What all steps share.
struct Worker {
    docker: VolumeAccess,
    nodes: Arc<Nodes>,
    docker_host: String,
    /// Holds what must outlast the agent: the paused containers, and the finished loads.
    directory: PathBuf,
    /// Bounds memory. Urgent steps do not wait for it.
    turn: Semaphore,
    /// By volume, with the job that it is of.
    drafts: Mutex<BTreeMap<String, (String, Arc<Draft>)>>,
}

struct Running {
    number: u32,
    is_abandoned: bool,
    progress: Arc<Progress>,
    result: Arc<OnceLock<VolumeStepReport>>,
    /// Never aborted: it has to resume containers, and to wait for its threads.
    task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.progress.abort("the agent is ending");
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
    pause::resume_recorded(&worker).await;
    let by_job = Mutex::new(BTreeMap::<String, Running>::new());
    Arc::new(move |steps| {
        let mut by_job = by_job.lock();
        // A job's next step begins only when its last has let go of the files.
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
