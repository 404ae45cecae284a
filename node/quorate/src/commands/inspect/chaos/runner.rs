//! Runs a test's plan: injects each fault in turn and waits for the recovery, while the probe sends requests.

use std::cell::RefCell;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_client::{Client, client_token};
use quorate_operations::admin::ChaosReport;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::fis::{self, END_LIMIT, Marker, POLL};
use super::plan::{self, FaultKind, PlannedFault};
use super::probe::Probe;
use super::subject::{Subject, describe_tasks, killed_container};
use super::verdict::{self, Abort, Observation, Sample};
use super::{TestArgs, causes};
use crate::commands::inspect::logs::warn;
use crate::commands::workloads::volume::jobs::note;
use crate::failure::Failure;

/// Before each fault, the service must be healthy and answer every request for this long.
const STEADY: Duration = Duration::from_secs(3);

pub(super) struct Runner<'a> {
    client: &'a Client,
    args: &'a TestArgs,
    role_arn: &'a str,
    probe: &'a Probe,
    marker: &'a Marker,
    interrupt: CancellationToken,
    began: Instant,
    /// The finished requests, in the order of sending.
    samples: RefCell<Vec<Sample>>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        client: &'a Client,
        args: &'a TestArgs,
        role_arn: &'a str,
        probe: &'a Probe,
        marker: &'a Marker,
        interrupt: CancellationToken,
    ) -> Self {
        Self {
            client,
            args,
            role_arn,
            probe,
            marker,
            interrupt,
            began: Instant::now(),
            samples: RefCell::default(),
        }
    }

    /// Fails only before the first fault. Later problems are part of the report.
    pub(super) async fn run(
        &self,
        subject: &Subject,
        steps: &[PlannedFault],
    ) -> Result<ChaosReport, Failure> {
        let requests = self.probe.samples(self.began).for_each(|sample| {
            self.samples.borrow_mut().push(sample);
            std::future::ready(())
        });
        tokio::select! {
            report = Box::pin(self.run_steps(subject, steps)) => report,
            () = requests => unreachable!("the probe's stream has no end"),
        }
    }

    async fn run_steps(
        &self,
        planned: &Subject,
        steps: &[PlannedFault],
    ) -> Result<ChaosReport, Failure> {
        let thresholds = &self.args.thresholds;
        let mut report = ChaosReport {
            id: format!("{:.8}", client_token()),
            service: planned.name.clone(),
            started_at: jiff::Timestamp::now().as_second() as f64,
            probe: self.probe.label.clone(),
            thresholds: thresholds.describe(planned),
            ..ChaosReport::default()
        };
        while !self.is_steady_since(Duration::ZERO) && !self.interrupt.is_cancelled() {
            sleep(POLL).await;
            if let Some((_, why)) = self.last_failure() {
                return Err(self.probe.refusal(&why));
            }
        }
        // Tasks may have changed while the user read the plan.
        let mut subject = Subject::read(self.client, &planned.cluster, &planned.name).await?;
        let mut ended_early = None;
        for step in steps {
            if let Some(reason) = step.skipped.as_deref().or(ended_early) {
                report.faults.push(verdict::skipped(step, reason));
                continue;
            }
            let mut seen = Observation {
                start: self.began.elapsed(),
                ..Observation::default()
            };
            let recovered = Box::pin(self.run_step(step, &subject, &mut seen)).await;
            seen.abort = recovered.as_ref().err().cloned();
            let fault = verdict::judge(step, &seen, &self.samples.borrow(), thresholds, &subject);
            let found = causes::find(
                step.kind,
                &fault,
                seen.killed.as_deref(),
                &subject,
                thresholds.max_recovery,
            );
            for cause in found.into_iter().filter(|_| !seen.is_disturbed()) {
                if report.causes.iter().all(|it| it.message != cause.message) {
                    report.causes.push(cause);
                }
            }
            report.faults.push(fault);
            match recovered {
                Ok(recovered) => subject = recovered,
                Err(_) => ended_early = Some("the test ended early"),
            }
        }
        report.verdict = verdict::overall(&report.faults);
        (report.period_ms, report.timeline) = verdict::timeline(&self.samples.borrow());
        Ok(report)
    }

    /// Injects one fault, and returns the service once it has recovered.
    async fn run_step(
        &self,
        step: &PlannedFault,
        subject: &Subject,
        seen: &mut Observation,
    ) -> Result<Subject, Abort> {
        self.check_abort(seen.start).await?;
        if let Some(why) = fis::engaged_lever(self.client).await {
            return Err(Abort::Incomplete(format!(
                "cannot start the experiment: {why}"
            )));
        }
        let victim = plan::victim(subject).filter(|_| subject.problem.is_none());
        let victim = victim
            .ok_or_else(|| Abort::Incomplete("the service is no longer healthy".to_owned()))?;
        note(&format!(
            "{:>4}s  {}: {}",
            seen.start.as_secs(),
            step.kind.name(),
            step.targets(subject, victim)
        ));
        let started = fis::start(self.client, step.template(subject, victim, self.role_arn)).await;
        let id = started
            .map_err(|error| Abort::Incomplete(format!("cannot start the experiment: {error}")))?;
        seen.experiment = Some(id.clone());
        let ended = self.wait_for_end(step, subject, &id, seen).await;
        if ended.is_err() {
            match fis::stop(self.client, &id).await {
                Ok(last) if last.status == "failed" => {
                    seen.error = Some(format!("the experiment failed: {}", last.reason));
                }
                Ok(_) => {}
                Err(failure) => warn(&format!(
                    "the experiment {id} may still run; end it with `quorate chaos stop`: {failure}"
                )),
            }
            self.observe_machines(subject, seen).await;
        }
        seen.end = self.began.elapsed();
        ended?;
        let stopped = Vec::from_iter(
            (step.kind == FaultKind::Stop && seen.error.is_none()).then(|| victim.task_arn.clone()),
        );
        self.wait_for_recovery(subject, &stopped, seen).await
    }

    /// Records whether a machine of the service is disconnected. A failed read records nothing.
    async fn observe_machines(&self, subject: &Subject, seen: &mut Observation) {
        let arns = Vec::from_iter(subject.replicas.iter().map(|it| it.task_arn.clone()));
        if let Ok(tasks) = describe_tasks(self.client, &subject.cluster, &arns).await {
            seen.was_disconnected |= tasks
                .iter()
                .any(|it| it.last_status != "STOPPED" && it.connectivity == "DISCONNECTED");
        }
    }

    async fn wait_for_end(
        &self,
        step: &PlannedFault,
        subject: &Subject,
        id: &str,
        seen: &mut Observation,
    ) -> Result<(), Abort> {
        // A stopped task may drain for long, and its experiment may wait for that.
        let deadline = Instant::now() + step.duration + END_LIMIT.max(self.args.healthy_within);
        while Instant::now() < deadline {
            sleep(POLL).await;
            self.check_abort(seen.start).await?;
            self.observe_machines(subject, seen).await;
            let experiment = match fis::describe(self.client, &subject.cluster, id).await {
                Ok(experiment) if fis::has_ended(&experiment.status) => experiment,
                Err(error) if !error.is_passing() => {
                    return Err(Abort::Incomplete(error.to_string()));
                }
                _ => continue,
            };
            let action = experiment.actions.into_iter().next().unwrap_or_default();
            let delay_s = action
                .started_at
                .map_or(0.0, |at| at - experiment.started_at);
            seen.delay = Duration::try_from_secs_f64(delay_s).unwrap_or_default();
            match &*experiment.status {
                "completed" => seen.effect = action.reason,
                "failed" => seen.error = Some(format!("the experiment failed: {}", action.reason)),
                _ => {
                    return Err(Abort::Incomplete(format!(
                        "the experiment was stopped: {}",
                        experiment.reason
                    )));
                }
            }
            return Ok(());
        }
        Err(Abort::Incomplete(format!(
            "the experiment {id} did not end in time"
        )))
    }

    async fn wait_for_recovery(
        &self,
        subject: &Subject,
        stopped: &[String],
        seen: &mut Observation,
    ) -> Result<Subject, Abort> {
        let limit = self.args.healthy_within;
        loop {
            self.observe_machines(subject, seen).await;
            let abort = match self.read_after_fault(subject, stopped, seen).await {
                Err(failure) => Abort::Incomplete(format!("cannot read the service: {failure}")),
                Ok(Subject {
                    problem: Some(problem),
                    ..
                }) => {
                    seen.healthy = None;
                    Abort::Failed(format!(
                        "the service was not healthy {limit:?} after the fault: {problem}"
                    ))
                }
                Ok(healthy) => {
                    if self.is_steady_since(*seen.healthy.get_or_insert(self.began.elapsed())) {
                        return Ok(healthy);
                    }
                    Abort::Failed(format!(
                        "the service did not answer steadily {limit:?} after the fault"
                    ))
                }
            };
            if self.began.elapsed() > seen.end + limit + STEADY {
                return Err(abort);
            }
            sleep(POLL).await;
            self.check_abort(seen.start).await?;
        }
    }

    /// Reads the service, which counts as healthy only once the `stopped` tasks have exited.
    async fn read_after_fault(
        &self,
        subject: &Subject,
        stopped: &[String],
        seen: &mut Observation,
    ) -> Result<Subject, Failure> {
        let mut current = Subject::read(self.client, &subject.cluster, &subject.name).await?;
        for task in describe_tasks(self.client, &subject.cluster, stopped).await? {
            seen.killed = killed_container(&task);
            if task.last_status != "STOPPED" {
                current.problem = Some(format!("the stopped task is still {}", task.last_status));
            }
        }
        Ok(current)
    }

    fn last_failure(&self) -> Option<(Duration, String)> {
        let samples = self.samples.borrow();
        samples
            .iter()
            .rev()
            .find_map(|it| Some((it.sent, it.outcome.clone().err()?)))
    }

    /// Whether the latest requests have succeeded for [`STEADY`], counted from `since` at the earliest.
    fn is_steady_since(&self, since: Duration) -> bool {
        let since = self
            .last_failure()
            .map_or(since, |(sent, _)| sent.max(since));
        self.samples
            .borrow()
            .last()
            .is_some_and(|it| it.sent >= since + STEADY)
    }

    /// The test ends only between calls, so that it never loses the id of an experiment that it has started.
    async fn check_abort(&self, fault_start: Duration) -> Result<(), Abort> {
        if self.interrupt.is_cancelled() {
            return Err(Abort::Incomplete("the test was interrupted".to_owned()));
        }
        let limit = self.args.failure_limit(self.probe);
        let failed = self
            .samples
            .borrow()
            .iter()
            .filter(|it| it.sent >= fault_start && it.outcome.is_err())
            .count();
        if failed >= limit as usize {
            return Err(Abort::Failed(format!(
                "the test reached its --failure-limit of {limit} requests"
            )));
        }
        match self.marker.is_deleted(self.client).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(Abort::Incomplete(
                "`quorate chaos stop` ended the test".to_owned(),
            )),
            Err(error) => Err(Abort::Incomplete(error.to_string())),
        }
    }
}
