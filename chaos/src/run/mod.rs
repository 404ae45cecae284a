//! Runs a plan on a cluster: waits until the cluster is healthy, injects the faults, waits for recovery, and records the history.
//!
//! Faults are injected on a blocking thread, so that clients can keep sending requests on the async runtime. Start reading at
//! [`carry_out`].

mod balancer;
mod execute;
mod faults;
mod guard;
mod probes;
mod progress;
mod schedule;
mod stop;
mod testbed;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_judge::history::{Phase, Recorder, What};
use tokio::time::Instant;

pub use execute::{RunError, carry_out};
pub use guard::{Guard, watch_over};
pub use progress::Progress;
pub use stop::Stop;
pub use testbed::{Testbed, TestbedError};

use crate::cluster::{Cluster, ClusterError, Role, Runtime};
use crate::inject::{ActiveFault, Injector, error_chain, undo_all};
use crate::plan::Plan;
use crate::report::{PLAN_FILE, RunFailure};
use probes::ProbeMonitor;

/// How long the cluster may take to become healthy at the start. A new cluster must place and start its first tasks.
const STEADY_LIMIT: Duration = Duration::from_secs(60);

/// How often the run checks its schedule and the probe results.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The abort reason that is recorded when the user stops a run.
const INTERRUPTED: &str = "interrupted";

/// The state of a run in progress.
pub struct Run<'a> {
    plan: &'a Plan,
    cluster: Arc<Mutex<Cluster>>,
    directory: PathBuf,
    injector: Arc<Injector>,
    recorder: Recorder,
    watch: ProbeMonitor,
    progress: &'a Progress,
    stop: &'a Stop,
    underway: Vec<(usize, ActiveFault)>,
}

impl<'a> Run<'a> {
    /// Prepares a run on a cluster that has already been started.
    #[must_use]
    pub fn new(
        plan: &'a Plan,
        cluster: Arc<Mutex<Cluster>>,
        injector: Injector,
        recorder: Recorder,
        progress: &'a Progress,
        stop: &'a Stop,
    ) -> Self {
        let directory = lock(&cluster).directory().to_owned();
        let watch = ProbeMonitor::new(&plan.frame.steady_state);
        Self {
            plan,
            cluster,
            directory,
            injector: Arc::new(injector),
            recorder,
            watch,
            progress,
            stop,
            underway: Vec::new(),
        }
    }

    /// Records the history's header event and the start of the steady phase.
    pub fn introduce(&self, repeat: String) {
        let cluster = lock(&self.cluster);
        let count = |role: Role| {
            u32::try_from(
                cluster
                    .members()
                    .iter()
                    .filter(|member| member.role == role)
                    .count(),
            )
            .unwrap_or(u32::MAX)
        };
        let began_at = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        self.recorder.note(What::Run {
            name: self.plan.name.clone(),
            seed: self.plan.seed,
            repeat,
            nodes: count(Role::Node),
            agents: count(Role::Agent),
            began_at,
            hides_containers: cluster.runtime() == Runtime::Docker,
        });
        self.recorder.note(What::Phase {
            phase: Phase::Steady,
        });
    }

    /// Runs the steady, fault and recovery phases, recording any failure in the history. Returns whether the run completed, in
    /// which case the caller should read the final state.
    pub async fn carry_out(mut self) -> bool {
        let probing = self.watch.start(&self.directory, self.recorder.clone());
        let has_ended = match self.healthy_within(STEADY_LIMIT).await {
            Ok(()) => self.inject_and_recover().await,
            Err(failure) => {
                self.record_failure(&match failure {
                    RunFailure::Unwell(why) => RunFailure::NotSteady(why),
                    other => other,
                });
                false
            }
        };
        probing.abort();
        has_ended
    }

    async fn inject_and_recover(&mut self) -> bool {
        self.phase(Phase::Faults, "faults");
        self.watch.reset();
        let given_up = self.faults().await;
        self.end_all().await;
        self.undo_rest().await;
        self.recorder.note(What::Healed);
        self.phase(Phase::Recovery, "recovery");
        if let Some(why) = given_up {
            self.record_failure(&RunFailure::Aborted(why));
            return false;
        }
        let begun = Instant::now();
        let Err(failure) = self.healthy_within(self.plan.frame.recover_within).await else {
            let took = begun.elapsed().as_secs_f64();
            self.progress.say(&format!(
                "the cluster recovered {took:.1} s after the last fault"
            ));
            return true;
        };
        self.record_failure(&failure);
        !matches!(failure, RunFailure::Aborted(_))
    }

    /// Waits until all probes pass at the same time.
    async fn healthy_within(&self, limit: Duration) -> Result<(), RunFailure> {
        self.watch.reset();
        let begun = Instant::now();
        loop {
            if self.stop.is_requested() {
                return Err(RunFailure::Aborted(INTERRUPTED.to_owned()));
            }
            match self.watch.failing() {
                None => return Ok(()),
                Some(why) if begun.elapsed() >= limit => {
                    return Err(RunFailure::Unwell(format!(
                        "a probe still failed after {limit:?}: {why}"
                    )));
                }
                Some(why) => self.progress.show(&why),
            }
            self.stop.wait(POLL_INTERVAL).await;
        }
    }

    /// Retries the faults that could not be undone on schedule. The cause of the failure may be gone by now.
    async fn undo_rest(&self) {
        let directory = self.directory.clone();
        let undone = on_other_thread(move || undo_all(&directory)).await;
        match undone {
            Ok(_) => {}
            Err(ClusterError::LeftBehind { what }) => {
                self.record_failure(&RunFailure::LeftBehind(what));
            }
            Err(error) => self.record_failure(&RunFailure::LeftBehind(error_chain(&error))),
        }
    }

    fn phase(&self, phase: Phase, name: &str) {
        self.recorder.note(What::Phase { phase });
        self.progress.phase(name);
    }

    fn record_failure(&self, failure: &RunFailure) {
        self.recorder.note(failure.event());
        self.progress.say(&failure.to_string());
    }
}

async fn on_other_thread<T: Send + 'static>(act: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(act).await {
        Ok(value) => value,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

/// Locks the cluster, ignoring poisoning. The panic has already been reported, and the state file is always replaced atomically.
fn lock(cluster: &Mutex<Cluster>) -> MutexGuard<'_, Cluster> {
    cluster.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The path of the plan in a run's output directory.
#[must_use]
pub fn plan_file(out: &Path) -> PathBuf {
    out.join(PLAN_FILE)
}
