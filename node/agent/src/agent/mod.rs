//! The agent's event loop.
//!
//! Each turn takes an event from the session, the runtime or a timer and updates the observed state. It then starts the actions
//! that `plan` returns, and reports changes to the control plane. After a restart, all state can be rebuilt from container
//! labels, the stored assignments and a full set (the complete list of assignments that a node sends).

mod confirmations;
mod messages;
mod wiring;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub use wiring::{Environment, run_in, run_with_hooks, run_with_runners};
pub(crate) use wiring::{Services, run_with};

use self::confirmations::{ConfirmationQuery, Confirmations};
use crate::clock::Clock;
use crate::config::AgentError;
use crate::connection::session::{Session, SessionEvent, SessionReport};
use crate::machine::gpus;
use crate::machine::inspection::Inspection;
use crate::monitor::Monitor;
use crate::runtime::{
    ContainerKey, ContainerSpec, ListedContainer, Port, Release, Runtime, RuntimeError, StartError,
    Started, StopSignal, TaskId, with_causes,
};
use crate::tasks::assigned::Assigned;
use crate::tasks::launch::Launcher;
use crate::tasks::metadata::{Query, TaskView};
use crate::tasks::observe::Observed;
use crate::tasks::plan::{Action, Retention, plan};
use crate::tasks::report::Reporter;
use crate::tasks::stored::Stored;

/// How often deadlines (stop timeouts, cleanups) are checked.
const TICK: Duration = Duration::from_millis(500);
/// Ticks between periodic container listings, which catch runtime events that were missed.
const LIST_EVERY: u32 = 10;
/// After this long without an event or an action, the runtime decides whether a periodic listing is needed. A listing of 50 tasks
/// costs Docker far more than the tasks' other upkeep.
const QUIET_AFTER: Duration = Duration::from_secs(20);
/// Ticks between reviews of all tasks, which catch missed changes. A review's cost grows with the number of tasks.
const REVIEW_EVERY: u32 = 120;
/// How long shutdown waits for operations in flight, so that no half-created container is left.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(5);

/// A runtime that takes longer than this to list its containers is hung.
const LIST_WAIT: Duration = Duration::from_secs(30);
/// The runtime counts as down after this many failed listings in a row.
const FAILURES_UNTIL_DOWN: u32 = 2;

/// The result of a background operation.
enum Completion {
    Started(ContainerKey, Result<Started, StartError>),
    Signalled(ContainerKey, Result<(), RuntimeError>),
    Removed(ContainerKey, Result<(), RuntimeError>),
    Released(TaskId, Result<(), RuntimeError>),
    /// `None` if the listing was skipped.
    Listed(Instant, Result<Option<Vec<ListedContainer>>, RuntimeError>),
    /// The query, and the runtime ids of those of its containers that are running.
    Confirmed(ConfirmationQuery, BTreeSet<String>),
}

/// The state of the event loop.
struct Agent<R> {
    runtime: Arc<R>,
    launcher: Arc<Launcher<R>>,
    monitor: Option<Arc<Monitor>>,
    zone: Option<String>,
    /// Set while the runtime is down. Nothing is started meanwhile.
    runtime_error: watch::Sender<Option<String>>,
    failed_listings: u32,
    inspection: Arc<Inspection>,
    confirmations: Confirmations,
    /// Ended tasks whose namespaces and secrets were released.
    released: BTreeSet<TaskId>,
    clock: Clock,
    /// How long ended containers stay.
    cleanup_wait: Duration,
    /// Ids of the GPUs that containers may be given.
    gpus: BTreeSet<String>,
    /// The instance ids whose containers this agent manages: its current id and its former ids.
    instances: Vec<String>,
    assigned: Assigned,
    stored: Arc<Stored>,
    /// Identifies this boot of the machine.
    boot: String,
    /// No container starts before this time, because a full set may still arrive. `None` between registration and the full set.
    starts_from: Option<Instant>,
    observed: Observed,
    reporter: Reporter,
    reports: mpsc::Sender<SessionReport>,
    own_ports: watch::Sender<BTreeMap<TaskId, Vec<Port>>>,
    /// The number of the current session.
    session: u64,
    /// Owns all background operations, so that none outlives the agent.
    work: JoinSet<Completion>,
    /// Cancels the container starts that are in flight.
    cancels: BTreeMap<ContainerKey, CancellationToken>,
    wakeup: Arc<Notify>,
    is_listing: bool,
    must_list_again: bool,
    /// When the runtime last announced a change, or an action last ended.
    active_at: Instant,
    /// When a container was last removed. A listing that began earlier may still include that container.
    removed_at: Option<Instant>,
}

impl<R: Runtime> Agent<R> {
    async fn run(
        mut self,
        session: Session,
        (mut events, mut queries): (mpsc::Receiver<SessionEvent>, mpsc::Receiver<Query>),
        shutdown: CancellationToken,
        mut turn: impl FnMut(),
    ) -> Result<(), AgentError> {
        let runtime = self.runtime.clone();
        let wakeup = self.wakeup.clone();
        let mut sessions = std::pin::pin!(session.run(shutdown.clone()));
        let mut watching = std::pin::pin!(runtime.watch(wakeup.clone()));
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticks = 0_u32;
        let stored = Arc::clone(&self.stored);
        let mut removal = None;
        let ended = loop {
            self.reconcile();
            turn();
            if let Some(error) =
                removal.take_if(|_| self.is_removal_complete() || shutdown.is_cancelled())
            {
                break Err(error);
            }
            tokio::select! {
                ended = &mut sessions, if removal.is_none() => match ended {
                    Err(error @ AgentError::Removed(_)) => {
                        self.begin_removal();
                        removal = Some(error);
                    }
                    ended => break ended,
                },
                () = stored.stop_written.notified() => {}
                never = &mut watching => match never {},
                Some(event) = events.recv() => self.handle_event(event),
                Some((task, respond)) = queries.recv() => drop(respond.send(self.view(&task))),
                Some(done) = self.work.join_next() => self.finish(done.expect("work does not panic and is not aborted")),
                () = wakeup.notified() => {
                    self.active_at = Instant::now();
                    self.start_listing(false);
                }
                _ = tick.tick() => {
                    ticks = ticks.wrapping_add(1);
                    self.confirm_due();
                    self.note_volume_usage();
                    let review_every = if self.runtime.is_disk_full() { LIST_EVERY } else { REVIEW_EVERY };
                    if ticks.is_multiple_of(review_every) {
                        self.observed.touch_all(&self.assigned);
                        self.release_unknown();
                    } else {
                        self.observed.touch_tasks_with_deadlines();
                    }
                    if ticks.is_multiple_of(LIST_EVERY) || self.failed_listings > 0 {
                        let is_idle = self.failed_listings == 0 && self.active_at.elapsed() > QUIET_AFTER;
                        self.start_listing(is_idle);
                    }
                }
            }
        };
        self.shut_down().await;
        ended
    }

    /// Updates task states, starts the planned actions and reports. Covers only the tasks that changed since the last turn.
    fn reconcile(&mut self) {
        let (now, wall_ms) = (Instant::now(), self.clock.wall_ms());
        self.observed.undecided = self.inspection.undecided();
        let touched = self.observed.settle(&mut self.assigned, now, wall_ms);
        let keep = Retention {
            wait: if self.runtime.is_disk_full() {
                Duration::ZERO
            } else {
                self.cleanup_wait
            },
            wall_ms,
        };
        for action in plan(&self.assigned, &self.observed, &touched, now, keep) {
            self.begin(action, now);
        }
        let ended = self
            .observed
            .among(&touched)
            .filter(|(id, task)| task.ended && !self.released.contains(id));
        let ended = ended.filter(|_| self.runtime_error.borrow().is_none());
        for task in ended.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.released.insert(task);
            self.release(task, Release::Ended);
        }
        self.confirmations
            .note(&touched, (&self.assigned, &self.observed), now);
        self.note_ports(&touched);
        for id in &touched {
            self.stored
                .set_task(*id, self.observed.to_store(id, &self.assigned, &self.boot));
        }
        self.report(touched);
    }

    fn confirm_due(&mut self) {
        let Some(query) = self.confirmations.ask(&self.observed, Instant::now()) else {
            return;
        };
        let (runtime, instances) = (self.runtime.clone(), self.instances.clone());
        self.work.spawn(async move {
            let ids: Vec<&String> = query.values().flatten().collect();
            let answer = timeout(LIST_WAIT, runtime.running_among(&instances, &ids)).await;
            // A runtime that fails is reported by the listings.
            let running = answer.ok().and_then(Result::ok).unwrap_or_default();
            Completion::Confirmed(query, running)
        });
    }

    fn note_volume_usage(&self) {
        if self.stored.lacks_stop() {
            return;
        }
        let in_use = self
            .observed
            .holders()
            .flat_map(|one| &one.tag.sticky_volumes);
        let index = self.assigned.complete_at();
        self.inspection.note_usage(index, in_use.cloned().collect());
    }

    fn view(&self, task: &TaskId) -> Option<TaskView> {
        Some(TaskView {
            assigned: self.assigned.task(task).cloned(),
            observed: self.observed.task(task)?.clone(),
            zone: self.zone.clone(),
        })
    }

    fn release(&mut self, task: TaskId, stage: Release) {
        if let Some(endpoint) = &self.launcher.metadata {
            endpoint.close(task);
        }
        let runtime = self.runtime.clone();
        self.work
            .spawn(async move { Completion::Released(task, runtime.release(task, stage).await) });
    }

    /// Frees the resources of tasks that are neither assigned nor observed. An agent crash or a failed release leaves such resources.
    fn release_unknown(&mut self) {
        for task in self.runtime.unreleased() {
            if self.assigned.is_complete()
                && self.assigned.task(&task).is_none()
                && self.observed.task(&task).is_none()
            {
                self.release(task, Release::Removed);
            }
        }
    }

    /// Reports changes of the `touched` tasks. If no report can be sent now, the tasks stay marked for the next turn.
    fn report(&mut self, touched: BTreeSet<TaskId>) {
        let Some(room) = self
            .reports
            .try_reserve()
            .ok()
            .filter(|_| !self.stored.lacks_stop())
        else {
            self.observed.touch(touched);
            return;
        };
        let (assigned, observed) = (&self.assigned, &self.observed);
        for (id, _) in observed
            .among(&touched)
            .filter(|(_, task)| task.has_held_exit())
        {
            self.reporter.probe(*id);
        }
        let report = self.reporter.next(touched, |ids| match ids {
            Some(ids) => observed.summary_of(ids, assigned),
            None => observed.summary(assigned),
        });
        if let Some(report) = report {
            debug!(
                seq = report.seq,
                tasks = report.tasks.len(),
                full = report.full,
                "reporting"
            );
            room.send(SessionReport {
                session: self.session,
                report,
            });
        }
    }

    /// Tells the session which ports the containers of these tasks hold.
    fn note_ports(&self, touched: &BTreeSet<TaskId>) {
        self.own_ports.send_if_modified(|known| {
            let mut is_new = false;
            for id in touched {
                let ports = self.observed.ports(id);
                is_new |= if ports.is_empty() {
                    known.remove(id).is_some()
                } else {
                    known.insert(*id, ports.clone()) != Some(ports)
                };
            }
            is_new
        });
    }

    fn begin(&mut self, action: Action, now: Instant) {
        match action {
            Action::Start(_) | Action::Restart(_)
                if self.runtime_error.borrow().is_some()
                    || self.starts_from.is_none_or(|at| now < at) => {}
            Action::Start(spec) => self.start(*spec, false, now),
            Action::Restart(spec) => self.start(*spec, true, now),
            Action::Cancel(key) => {
                if let Some(cancel) = self.cancels.get(&key) {
                    cancel.cancel();
                }
                if let Some(container) = self.observed.container_mut(&key) {
                    container.cancelled = true;
                }
            }
            Action::Stop(key) => self.signal(key, StopSignal::Stop, now),
            Action::Kill(key) => self.signal(key, StopSignal::Kill, now),
            Action::Remove(key) => self.remove(key),
            Action::Forget(task) => {
                debug!(%task, "forgetting the task");
                self.observed.forget(task);
                self.released.remove(&task);
                self.release(task, Release::Removed);
            }
        }
    }

    fn start(&mut self, mut spec: ContainerSpec, is_restart: bool, now: Instant) {
        info!(container = %spec.tag.key, image = %spec.image, is_restart, "starting the container");
        let chosen = gpus::choose(&spec, &self.gpus, &self.observed);
        let equipped = chosen.map(|gpus| spec.tag.gpus = gpus);
        self.observed.starting(&spec, now);
        let cancel = CancellationToken::new();
        self.cancels.insert(spec.tag.key.clone(), cancel.clone());
        let (launcher, key) = (self.launcher.clone(), spec.tag.key.clone());
        let monitored = self
            .monitor
            .clone()
            .map(|monitor| (monitor, spec.tag.clone()));
        self.work.spawn(async move {
            let result = match equipped {
                Ok(()) if is_restart => Box::pin(launcher.restart(spec, &cancel)).await,
                Ok(()) => Box::pin(launcher.start(spec, &cancel)).await,
                Err(too_few) => Err(too_few),
            };
            if let Some(((monitor, tag), started)) = monitored.zip(result.as_ref().ok()) {
                monitor.note_start(tag, started.runtime_id.clone(), now);
            }
            Completion::Started(key, result)
        });
    }

    fn signal(&mut self, key: ContainerKey, signal: StopSignal, now: Instant) {
        let Some(container) = self.observed.container_mut(&key) else {
            return;
        };
        match signal {
            StopSignal::Stop => container.signalled_at = Some(now),
            StopSignal::Kill => container.killed_at = Some(now),
        }
        let Some(id) = container.runtime_id.clone() else {
            return;
        };
        info!(container = %key, ?signal, "stopping the container");
        let runtime = self.runtime.clone();
        self.work
            .spawn(async move { Completion::Signalled(key, runtime.signal(&id, signal).await) });
    }

    fn remove(&mut self, key: ContainerKey) {
        let Some(container) = self.observed.container_mut(&key) else {
            return;
        };
        let Some(id) = container.runtime_id.clone() else {
            return;
        };
        debug!(container = %key, "removing the container");
        container.is_being_removed = true;
        let (runtime, monitor) = (self.runtime.clone(), self.monitor.clone());
        self.work.spawn(async move {
            if let Some(monitor) = monitor {
                monitor.collected(&id).await;
            }
            Completion::Removed(key, runtime.remove(&id).await)
        });
    }

    /// Lists the containers. With `may_skip`, a runtime that is quiet is not listed.
    fn start_listing(&mut self, may_skip: bool) {
        if self.is_listing {
            // The listing in flight may have begun before the event that caused this call.
            self.must_list_again = true;
            return;
        }
        (self.is_listing, self.must_list_again) = (true, false);
        let (runtime, instances, began) =
            (self.runtime.clone(), self.instances.clone(), Instant::now());
        self.work.spawn(async move {
            let list = async {
                if may_skip && runtime.is_quiet().await {
                    return Ok(None);
                }
                runtime.list(&instances).await.map(Some)
            };
            let listing = timeout(LIST_WAIT, list).await;
            let hung = |_| RuntimeError::System {
                doing: "list containers".to_owned(),
                source: std::io::ErrorKind::TimedOut.into(),
            };
            Completion::Listed(began, listing.map_err(hung).flatten())
        });
    }

    fn finish(&mut self, done: Completion) {
        let now = Instant::now();
        if !matches!(done, Completion::Listed(..) | Completion::Confirmed(..)) {
            self.active_at = now;
        }
        match done {
            Completion::Started(key, result) => {
                match &result {
                    Ok(_) => info!(container = %key, "started the container"),
                    Err(reason) => {
                        warn!(container = %key, %reason, "the container failed to start");
                    }
                }
                self.cancels.remove(&key);
                let container = self.observed.container(&key);
                if container.is_some_and(|one| !one.tag.sticky_volumes.is_empty()) {
                    self.inspection.note_start();
                }
                self.observed
                    .start_ended(&key, result, now, self.clock.wall_ms());
            }
            Completion::Signalled(key, Err(error)) => {
                warn!(container = %key, error = &error as &dyn std::error::Error, "cannot send a signal to the container");
            }
            Completion::Signalled(_, Ok(())) | Completion::Released(_, Ok(())) => {}
            Completion::Released(task, Err(error)) => {
                warn!(%task, error = &error as &dyn std::error::Error, "cannot remove the task's resources; will retry");
                // The next tick retries the release.
                self.released.remove(&task);
            }
            Completion::Removed(key, result) => {
                self.removed_at = Some(now);
                match result {
                    Ok(()) => self.observed.removed(&key),
                    // The next listing that includes the container clears `is_being_removed`, which causes a retry.
                    Err(error) => {
                        warn!(container = %key, error = &error as &dyn std::error::Error, "cannot remove the container; will retry");
                    }
                }
            }
            Completion::Confirmed(query, running) => {
                self.confirmations
                    .answer(&query, &running, &mut self.observed);
            }
            Completion::Listed(began, result) => {
                self.is_listing = false;
                let is_stale = self.removed_at.is_some_and(|at| at >= began);
                if is_stale || self.must_list_again {
                    self.start_listing(false);
                }
                self.note_health(result.as_ref().err());
                if let Some(listing) = result.ok().flatten().filter(|_| !is_stale) {
                    self.apply_listing(listing, began);
                }
            }
        }
    }

    fn note_health(&mut self, error: Option<&RuntimeError>) {
        self.failed_listings = error.map_or(0, |_| self.failed_listings.saturating_add(1));
        match error {
            Some(error) if self.failed_listings == FAILURES_UNTIL_DOWN => {
                let error = with_causes(error);
                warn!(
                    error,
                    "the container runtime is down; this instance takes no tasks until it answers"
                );
                self.runtime_error.send_replace(Some(error));
            }
            None if self.runtime_error.send_replace(None).is_some() => {
                info!("the container runtime answers again");
                self.observed.touch_all(&self.assigned);
            }
            Some(_) | None => {}
        }
    }

    fn apply_listing(&mut self, listing: Vec<ListedContainer>, began: Instant) {
        self.monitor
            .iter()
            .for_each(|monitor| monitor.note_listing(&listing, began));
        for key in self
            .observed
            .apply_listing(listing, began, self.clock.wall_ms())
        {
            let container = self.observed.container(&key);
            if let Some(health) = container.and_then(|container| container.health.as_ref()) {
                // A check may print a secret of its container.
                let spec = self
                    .assigned
                    .task(&key.task)
                    .and_then(|task| task.containers.get(&key.container));
                let output = if spec.is_some_and(|spec| !spec.options.has_secrets()) {
                    &health.output[..]
                } else {
                    ""
                };
                info!(container = %key, health = health.status.as_str(), ?output, "checked the container's health");
            }
        }
    }

    /// Cancels container starts and waits for operations in flight. Running containers keep running.
    async fn shut_down(&mut self) {
        self.cancels.values().for_each(CancellationToken::cancel);
        let all_done = async { while self.work.join_next().await.is_some() {} };
        if timeout(SHUTDOWN_WAIT, all_done).await.is_err() {
            warn!(
                "shutting down with unfinished container operations; the agent will find their containers at its next start"
            );
        }
    }
}
