//! The loop of one controller: leadership, the clock check, observations, proposals, outside calls, backoff, wake-ups and metrics.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use metrics::{counter, histogram};
use quorate_controllers::alarms::Alarms;
use quorate_controllers::alerts::Alerts;
use quorate_controllers::autoscaling::Autoscaling;
use quorate_controllers::certificates::Certificates;
use quorate_controllers::defaults::Defaults;
use quorate_controllers::deliveries::Deliveries;
use quorate_controllers::destinations::Destinations;
use quorate_controllers::experiments::Experiments;
use quorate_controllers::images::Images;
use quorate_controllers::machines::Machines;
use quorate_controllers::projects::Projects;
use quorate_controllers::rolls::Rolls;
use quorate_controllers::rules::Rules;
use quorate_controllers::schedules::Schedules;
use quorate_controllers::services::Services;
use quorate_controllers::volume_jobs::VolumeJobs;
use quorate_controllers::volume_schedules::VolumeSchedules;
use quorate_controllers::{
    ClockTrust, Controller, ControllerStep, EventBatch, Finished, Observations, OutsideCall, Query,
    Wake,
};
use quorate_core::restoration::Mode;
use quorate_core::{Change, Millis, State};
use quorate_raft::{ChangeSet, Consensus};
use quorate_resources::backoff::Backoff;
use quorate_services::Context;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::Outside;
use super::calls::Calls;
use super::clock_trust::ClockCheck;
use super::proposals::propose_with;
use crate::entropy;
use crate::executor::Executor;
use crate::registry::Registry;

/// A sleeping controller's clock and leadership are checked this often.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// After a failed proposal, the pause doubles from 20 ms up to 500 ms. It is at least the controller's `GATHER_MS`, which
/// reflects the cost of a pass.
const BACKOFF: Backoff = Backoff::new(20, 500);
/// The pause before a controller that panicked is restarted. It is long, because the same state probably causes the same panic.
const PAUSE_AFTER_PANIC: Duration = Duration::from_secs(15);

/// What all controllers of a node share.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) consensus: Consensus,
    pub(crate) executor: Executor,
    pub(crate) outside: Arc<dyn Outside>,
    /// The image registry. It is set soon after the start, if the node has a registry.
    pub(crate) registry: Arc<OnceLock<Arc<Registry>>>,
}

impl Runner {
    /// Runs every controller, each as a task, until it is dropped.
    pub(crate) async fn run_all(self) {
        let groups = self.outside.scaling_groups();
        join_all([
            self.spawn(Services::default),
            self.spawn(|| Schedules),
            self.spawn(Rules::default),
            self.spawn(Alarms::default),
            self.spawn(Autoscaling::default),
            self.spawn(|| Rolls),
            self.spawn(|| Experiments),
            self.spawn(move || Machines(groups.clone())),
            self.spawn(Certificates::default),
            self.spawn(Images::default),
            self.spawn(|| VolumeJobs),
            self.spawn(|| VolumeSchedules),
            self.spawn(Destinations::default),
            self.spawn(|| Defaults),
            self.spawn(|| Deliveries),
            self.spawn(Alerts::default),
            self.spawn(Projects::default),
        ])
        .await;
    }

    fn spawn<C: Controller>(&self, new: impl Fn() -> C + Send + 'static) -> AbortOnDropHandle<()> {
        let runner = self.clone();
        let start = move || runner.clone().run(new()).boxed();
        AbortOnDropHandle::new(tokio::spawn(restart_after_panic(C::NAME, start)))
    }

    pub(crate) async fn run<C: Controller>(self, mut controller: C) {
        let (mut leadership, mut changes) = (self.consensus.leadership(), self.consensus.changes());
        let started = Instant::now();
        let mut clock = ClockCheck::default();
        let mut calls = Calls::default();
        let mut mint = entropy::mint();
        let mut failures = 0;
        while self.has_reached_base_version().await
            && let Ok(term) = leadership
                .wait_for(|now| now.is_me)
                .await
                .map(|now| now.term)
        {
            let trust = clock.check(term, self.wall(), Instant::now());
            let is_active = self.consensus.state().mode() == Mode::Active;
            if trust < C::CLOCK || !(is_active || C::RUNS_ON_STANDBY) {
                sleep(CHECK_EVERY).await;
                continue;
            }
            let (state, began) = (self.consensus.state(), Instant::now());
            let uptime_ms = u64::try_from((began - started).as_millis()).unwrap_or(u64::MAX);
            let ask = move |cx: &Context<'_>| (controller.query(cx, uptime_ms), controller);
            let query;
            (query, controller) = self.compute::<C, _>(&state, ask).await;
            let observed = Observations {
                uptime_ms,
                finished: calls.results(term),
                ..self.observe(query, trust).await
            };
            let step;
            (controller, mint, step) = self
                .compute::<C, _>(&state, move |cx| {
                    let step = controller.reconcile(cx, observed, &mut mint);
                    (controller, mint, step)
                })
                .await;
            histogram!("quorate_controller_pass_seconds", "controller" => C::NAME)
                .record(began.elapsed());
            let ControllerStep {
                commands,
                calls: wanted,
                attempts,
                again_after_ms,
                wake,
            } = step;
            let seen = StateMarker::of(&state);
            let after = |ms| (began + Duration::from_millis(ms), self.wall().plus_ms(ms));
            let due = again_after_ms.map(after);
            drop(state);
            if !propose_with(&self.consensus, commands, &mut mint).await {
                Self::pause_before_retry(C::NAME, C::GATHER_MS, failures).await;
                failures += 1;
                continue;
            }
            failures = 0;
            calls.forget_results();
            attempts.iter().for_each(|one| self.outside.audit(one));
            wanted
                .into_iter()
                .filter(|call| is_active || !call.is_outward())
                .for_each(|call| calls.start(&self, call, term, C::CALLS_MAX));
            tokio::select! {
                biased;
                () = calls.collect() => {}
                () = self.until_due(due, term, trust, &mut clock) => {}
                () = self.until_changed(wake, seen, Duration::from_millis(C::GATHER_MS), &mut changes) => {}
            }
            tokio::task::yield_now().await;
        }
    }

    /// Waits until the cluster takes writes. Returns false if the node stops first.
    async fn has_reached_base_version(&self) -> bool {
        let mut applied = self.consensus.applied();
        let reached = applied.wait_for(|_| self.consensus.state().has_base_version());
        reached.await.is_ok()
    }

    /// Runs a part of a pass of the controller `C`.
    async fn compute<C: Controller, T: Send + 'static>(
        &self,
        state: &Arc<State>,
        work: impl FnOnce(&Context<'_>) -> T + Send + 'static,
    ) -> T {
        if !C::EVALUATES_EXPRESSIONS {
            return self.executor.with_context(state, work);
        }
        let (executor, state) = (self.executor.clone(), Arc::clone(state));
        let pass = move || executor.with_context(&state, work);
        let done = self.consensus.spawn_blocking(pass).await;
        done.expect("the pass has panicked, which restarts its controller")
    }

    /// Counts a failed proposal of a controller, and backs off for at least `gather_ms`.
    async fn pause_before_retry(name: &'static str, gather_ms: u64, failures: u64) {
        counter!("quorate_controller_retries_total", "controller" => name).increment(1);
        let pause = BACKOFF.pause(failures);
        sleep(pause.max(Duration::from_millis(gather_ms))).await;
    }

    pub(super) async fn call(&self, call: OutsideCall) -> Finished {
        let OutsideCall::Destination(work) = call else {
            return self.outside.call(call).await;
        };
        if let Some(registry) = self.registry.get() {
            registry.work_at_destination(&work).await;
        }
        Finished::Destination(work)
    }

    fn wall(&self) -> Millis {
        self.consensus.machine_clock().wall()
    }

    async fn observe(&self, query: Query, clock: ClockTrust) -> Observations {
        let series = match query.series.is_empty() {
            true => Vec::new(),
            false => self.outside.read_series(query.series).await,
        };
        let events = query
            .events_after
            .map(|cursor| match self.consensus.events().after(cursor) {
                Ok(batch) => Ok(EventBatch {
                    events: batch
                        .told
                        .iter()
                        .map(|one| (one.point, one.event.clone()))
                        .collect(),
                    next: batch.next,
                }),
                Err(gap) => {
                    counter!("quorate_rule_event_gaps_total").increment(1);
                    Err(gap.kept)
                }
            });
        let attention = match query.attention {
            true => Box::pin(self.executor.attention()).await,
            false => None,
        };
        Observations {
            clock,
            attention,
            series,
            events,
            liveness: query.liveness.then(|| {
                crate::heartbeats::allow_for_interval(
                    self.consensus.heard(),
                    &self.consensus.state(),
                )
            }),
            ..Observations::default()
        }
    }

    /// Waits until the monotonic or the wall clock reaches its due time, or until the leadership or the trust in the clock changes.
    async fn until_due(
        &self,
        due: Option<(Instant, Millis)>,
        term: u64,
        trust: ClockTrust,
        clock: &mut ClockCheck,
    ) {
        while due.is_none_or(|(at, wall)| Instant::now() < at && self.wall() <= wall) {
            let check_at = clock.next_check(CHECK_EVERY, Instant::now());
            sleep_until(due.map_or(check_at, |(at, _)| at.min(check_at))).await;
            let leadership = self.consensus.leadership().borrow().clone();
            if !leadership.is_me
                || leadership.term != term
                || clock.check(term, self.wall(), Instant::now()) != trust
            {
                return;
            }
        }
    }

    /// Waits for a state change of the kind that `wake` names. Under load it checks once per `gather`, not once per log entry.
    async fn until_changed(
        &self,
        wake: Wake,
        seen: StateMarker,
        gather: Duration,
        changes: &mut Receiver<Arc<ChangeSet>>,
    ) {
        match wake {
            Wake::Never => std::future::pending().await,
            Wake::Services => {
                service_changed(changes).await;
                sleep(gather).await;
                // Skip the queued changes: the next pass reads a state that includes them all.
                *changes = changes.resubscribe();
            }
            Wake::Table | Wake::Always => {
                let (mut applied, mut index) = (self.consensus.applied(), seen.index);
                while applied.wait_for(|now| *now != index).await.is_ok() {
                    sleep(gather).await;
                    let now = StateMarker::of(&self.consensus.state());
                    if wake == Wake::Always || now.table_revision != seen.table_revision {
                        return;
                    }
                    index = now.index;
                }
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Restarts a controller whenever it panics. Otherwise a node would keep leading with a controller that does nothing.
async fn restart_after_panic(
    name: &'static str,
    mut start: impl FnMut() -> BoxFuture<'static, ()>,
) {
    while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
        tracing::error!(
            controller = name,
            "a controller panicked, and is restarted in {PAUSE_AFTER_PANIC:?}"
        );
        counter!("quorate_controller_panics_total", "controller" => name).increment(1);
        sleep(PAUSE_AFTER_PANIC).await;
    }
}

/// Identifies the state that a pass has read.
#[derive(Clone, Copy)]
struct StateMarker {
    index: u64,
    table_revision: u64,
}

impl StateMarker {
    fn of(state: &State) -> Self {
        Self {
            index: state.applied_index(),
            table_revision: state.table().revision(),
        }
    }
}

/// Waits until a service changes. Also returns if the whole state was replaced or changes were missed.
async fn service_changed(changes: &mut Receiver<Arc<ChangeSet>>) {
    loop {
        match changes.recv().await {
            Ok(set)
                if set.replaced
                    || set
                        .changes
                        .iter()
                        .any(|change| matches!(change, Change::Service(_))) =>
            {
                return;
            }
            Ok(_) => {}
            Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_controller_that_panics_is_restarted_after_a_pause() {
        let (began, mut starts) = (Instant::now(), 0);
        restart_after_panic("test", || {
            starts += 1;
            async move { assert_eq!(starts, 3) }.boxed()
        })
        .await;
        assert_eq!((starts, began.elapsed()), (3, PAUSE_AFTER_PANIC * 2));
    }
}
