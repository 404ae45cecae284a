//! Runs a plan on a cluster: waits until all is well, does what is planned, waits until all is well again, and writes down everything.
//!
//! Faults are done on a thread that may wait, while clients go on calling on this one.

mod arena;
mod balancer;
mod faults;
mod guard;
mod probes;
mod progress;
mod schedule;
mod stop;
mod whole;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_judge::history::{Phase, Recorder, What};
use tokio::time::Instant;

pub use arena::{Arena, ArenaError};
pub use guard::{Guard, watch_over};
pub use progress::Progress;
pub use stop::Stop;
pub use whole::{RunError, carry_out};

use crate::cluster::{Cluster, ClusterError, Role, Runtime};
use crate::inject::{Injector, Underway, undo_all, whole};
use crate::plan::Plan;
use crate::report::{PLAN_FILE, Trouble};
use probes::Watch;

/// A cluster that was just started has to place and start its first tasks.
const STEADY_LIMIT: Duration = Duration::from_secs(60);

/// How often it is looked whether something is due.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Why a run is given up when a person wants it.
const INTERRUPTED: &str = "interrupted";

/// A run on its way.
pub struct Run<'a> {
    plan: &'a Plan,
    cluster: Arc<Mutex<Cluster>>,
    directory: PathBuf,
    injector: Arc<Injector>,
    recorder: Recorder,
    watch: Watch,
    progress: &'a Progress,
    stop: &'a Stop,
    underway: Vec<(usize, Underway)>,
}

impl<'a> Run<'a> {
    /// Prepares one on a cluster that is there.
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
        let watch = Watch::new(&plan.frame.steady_state);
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

    /// Writes down which run this is.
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

    /// Does it all. What goes wrong stands in the history. Gives whether the run came to its end, so that a last look makes sense.
    pub async fn carry_out(mut self) -> bool {
        let looking = self.watch.start(&self.directory, self.recorder.clone());
        let has_ended = match self.well_within(STEADY_LIMIT).await {
            Ok(()) => self.hurt_and_heal().await,
            Err(trouble) => {
                self.trouble(&match trouble {
                    Trouble::Unwell(why) => Trouble::NotSteady(why),
                    other => other,
                });
                false
            }
        };
        looking.abort();
        has_ended
    }

    async fn hurt_and_heal(&mut self) -> bool {
        self.phase(Phase::Faults, "faults");
        self.watch.forget();
        let given_up = self.faults().await;
        self.end_all().await;
        self.undo_rest().await;
        self.recorder.note(What::Healed);
        self.phase(Phase::Recovery, "recovery");
        if let Some(why) = given_up {
            self.trouble(&Trouble::Aborted(why));
            return false;
        }
        let begun = Instant::now();
        let Err(trouble) = self.well_within(self.plan.frame.recover_within).await else {
            let took = begun.elapsed().as_secs_f64();
            self.progress
                .say(&format!("well again {took:.1} s after the last fault"));
            return true;
        };
        self.trouble(&trouble);
        !matches!(trouble, Trouble::Aborted(_))
    }

    /// Waits until every probe is well at the same time.
    async fn well_within(&self, limit: Duration) -> Result<(), Trouble> {
        self.watch.forget();
        let begun = Instant::now();
        loop {
            if self.stop.is_told() {
                return Err(Trouble::Aborted(INTERRUPTED.to_owned()));
            }
            match self.watch.unwell() {
                None => return Ok(()),
                Some(why) if begun.elapsed() >= limit => {
                    return Err(Trouble::Unwell(format!("after {limit:?} {why}")));
                }
                Some(why) => self.progress.show(&why),
            }
            self.stop.wait(LOOK_EVERY).await;
        }
    }

    /// Takes back what could not be taken back at its time: what was in the way may be gone by now.
    async fn undo_rest(&self) {
        let directory = self.directory.clone();
        let undone = on_other_thread(move || undo_all(&directory)).await;
        match undone {
            Ok(_) => {}
            Err(ClusterError::LeftBehind { what }) => self.trouble(&Trouble::LeftBehind(what)),
            Err(error) => self.trouble(&Trouble::LeftBehind(whole(&error))),
        }
    }

    fn phase(&self, phase: Phase, name: &str) {
        self.recorder.note(What::Phase { phase });
        self.progress.phase(name);
    }

    fn trouble(&self, trouble: &Trouble) {
        self.recorder.note(trouble.event());
        self.progress.say(&trouble.to_string());
    }
}

async fn on_other_thread<T: Send + 'static>(act: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(act).await {
        Ok(value) => value,
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

/// A panic while it was held has been reported already; the cluster's file is written whole or not at all.
fn lock(cluster: &Mutex<Cluster>) -> MutexGuard<'_, Cluster> {
    cluster.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Where the plan is, in the folder of a run.
#[must_use]
pub fn plan_file(out: &Path) -> PathBuf {
    out.join(PLAN_FILE)
}
