//! Measures the requests that were sent during a fault, and compares the figures with the user's thresholds.

use std::time::Duration;

use clap::Args;
use quorate_operations::admin::{ChaosFault, ChaosRequests, ChaosVerdict};

use super::plan::{FaultKind, PlannedFault};
use super::span;
use super::subject::Subject;

const DEFAULT_OUTAGE: Duration = Duration::from_secs(5);
/// The most periods in a timeline, so that a report stays within the size that nodes store.
const PERIODS_MAX: u64 = 240;

#[derive(Args, Debug)]
pub(super) struct Thresholds {
    /// Requests must stop failing within this time after a fault begins
    #[arg(long, value_name = "SPAN", default_value = "40s", value_parser = span)]
    pub(super) max_recovery: Duration,
    /// The longest time in which every request may fail [default: 5s, or --max-recovery for a service with a route check]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) max_outage: Option<Duration>,
    /// The percentage of the requests that may fail during each fault
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(..=100))]
    pub(super) max_failed: Option<u32>,
    /// The limit for the 99th percentile of the latency during each fault
    #[arg(long, value_name = "SPAN", value_parser = span)]
    pub(super) max_latency: Option<Duration>,
}

impl Thresholds {
    /// A service with a route check usually has one primary, so each failover is an outage.
    fn outage(&self, subject: &Subject) -> Duration {
        self.max_outage.unwrap_or(if subject.has_route_check {
            self.max_recovery
        } else {
            DEFAULT_OUTAGE
        })
    }

    pub(super) fn describe(&self, subject: &Subject) -> String {
        let mut parts = vec![
            format!("recovery within {:?}", self.max_recovery),
            format!("no outage over {:?}", self.outage(subject)),
        ];
        parts.extend(self.max_failed.map(|it| format!("at most {it}% failed")));
        parts.extend(self.max_latency.map(|it| format!("p99 at most {it:?}")));
        parts.join(", ")
    }

    /// Describes each threshold that the figures of `fault` miss.
    fn missed(&self, fault: &ChaosFault, subject: &Subject) -> Vec<String> {
        let spans = [
            (
                "requests still failed after",
                fault.recovery_ms,
                "--max-recovery",
                Some(self.max_recovery),
            ),
            (
                "every request failed for",
                fault.outage_ms,
                "--max-outage",
                Some(self.outage(subject)),
            ),
            (
                "the p99 latency was",
                fault.requests.p99_ms.unwrap_or(0),
                "--max-latency",
                self.max_latency,
            ),
        ];
        let mut missed = Vec::new();
        for (what, ms, flag, limit) in spans {
            let measured = Duration::from_millis(ms);
            if let Some(limit) = limit.filter(|it| measured > *it) {
                missed.push(format!("{what} {measured:.1?}; {flag} is {limit:?}"));
            }
        }
        let ChaosRequests { sent, failed, .. } = fault.requests;
        if let Some(percent) = self.max_failed.filter(|it| failed * 100 > it * sent) {
            missed.push(format!(
                "{failed} of {sent} requests failed; --max-failed is {percent}%"
            ));
        }
        missed
    }
}

/// One request.
pub(super) struct Sample {
    /// The time since the start of the test.
    pub(super) sent: Duration,
    /// The latency, or why the request failed.
    pub(super) outcome: Result<Duration, String>,
}

/// Why a test ends before its plan does.
#[derive(Clone)]
pub(super) enum Abort {
    /// The service is at fault.
    Failed(String),
    /// The user or the cluster has ended the test.
    Incomplete(String),
}

/// What happened during one fault, apart from the requests. Times count from the start of the test.
#[derive(Default)]
pub(super) struct Observation {
    pub(super) experiment: Option<String>,
    pub(super) effect: String,
    /// Why the experiment failed.
    pub(super) error: Option<String>,
    pub(super) start: Duration,
    /// How long after `start` the agents had injected the fault.
    pub(super) delay: Duration,
    pub(super) end: Duration,
    pub(super) healthy: Option<Duration>,
    /// The container of the stopped task that had to be killed.
    pub(super) killed: Option<String>,
    pub(super) abort: Option<Abort>,
    /// Whether a machine with a task of the service was seen disconnected.
    pub(super) was_disconnected: bool,
}

impl Observation {
    /// Whether something other than the planned fault can explain failed requests.
    pub(super) const fn is_disturbed(&self) -> bool {
        self.error.is_some() || self.was_disconnected
    }
}

fn millis(span: Duration) -> u64 {
    span.as_millis() as u64
}

fn summarize(samples: &[Sample]) -> ChaosRequests {
    let mut latencies = Vec::from_iter(samples.iter().filter_map(|it| it.outcome.as_ref().ok()));
    latencies.sort_unstable();
    let percentile = |percent: usize| {
        let index = (latencies.len() * percent).div_ceil(100).checked_sub(1)?;
        Some(millis(*latencies[index]))
    };
    ChaosRequests {
        sent: samples.len() as u32,
        failed: (samples.len() - latencies.len()) as u32,
        p50_ms: percentile(50),
        p99_ms: percentile(99),
    }
}

/// Each run of failed requests, from its first request to the next successful request or to the last request of all.
fn outages(samples: &[Sample]) -> Vec<(Duration, Duration)> {
    let mut outages = Vec::new();
    let mut since = None;
    for sample in samples {
        if sample.outcome.is_err() {
            since = since.or(Some(sample.sent));
        } else {
            outages.extend(since.take().map(|it| (it, sample.sent)));
        }
    }
    outages.extend(since.zip(samples.last().map(|it| it.sent)));
    outages
}

/// Judges one fault. `samples` are the test's requests so far, in the order of sending.
pub(super) fn judge(
    step: &PlannedFault,
    seen: &Observation,
    samples: &[Sample],
    thresholds: &Thresholds,
    subject: &Subject,
) -> ChaosFault {
    let samples = &samples[samples.partition_point(|it| it.sent < seen.start)..];
    let outages = outages(samples);
    // No task escapes a degraded network, so the recovery can begin only when that fault ends.
    let recovery_start = if step.kind == FaultKind::Degrade {
        seen.end
    } else {
        seen.start + seen.delay
    };
    let mut fault = ChaosFault {
        name: step.kind.name().to_owned(),
        description: step.description.clone(),
        experiment: seen.experiment.clone(),
        effect: format!("{:.500}", seen.effect),
        start_ms: millis(seen.start),
        end_ms: millis(seen.end),
        healthy_ms: seen.healthy.map(millis),
        requests: summarize(samples),
        outage_ms: outages
            .iter()
            .map(|(from, to)| millis(*to - *from))
            .max()
            .unwrap_or(0),
        recovery_ms: outages
            .last()
            .map_or(0, |(_, to)| millis(to.saturating_sub(recovery_start))),
        ..ChaosFault::default()
    };
    let mut failures = thresholds.missed(&fault, subject);
    failures.extend(
        seen.killed
            .iter()
            .map(|it| format!("the container {it} had to be killed")),
    );
    let mut errors = Vec::from_iter(seen.error.clone());
    match seen.abort.clone() {
        Some(Abort::Failed(why)) => failures.push(why),
        Some(Abort::Incomplete(why)) => errors.push(why),
        None => {}
    }
    if seen.was_disconnected && !(failures.is_empty() && errors.is_empty()) {
        errors.insert(0, "a machine of the service was disconnected during the fault; repeat the test when all machines are connected".to_owned());
    }
    fault.verdict = match (failures.is_empty(), errors.is_empty()) {
        (false, _) => ChaosVerdict::Failed,
        (true, false) => ChaosVerdict::Incomplete,
        (true, true) => ChaosVerdict::Passed,
    };
    fault.reasons = failures
        .iter()
        .chain(&errors)
        .map(|it| format!("{it:.500}"))
        .collect();
    fault
}

pub(super) fn skipped(step: &PlannedFault, reason: &str) -> ChaosFault {
    ChaosFault {
        name: step.kind.name().to_owned(),
        description: step.description.clone(),
        verdict: ChaosVerdict::Skipped,
        reasons: vec![reason.to_owned()],
        ..ChaosFault::default()
    }
}

/// The verdict of a whole test, which is the worst verdict of its faults. A skipped fault makes the test incomplete.
pub(super) fn overall(faults: &[ChaosFault]) -> ChaosVerdict {
    if faults.iter().any(|it| it.verdict == ChaosVerdict::Failed) {
        ChaosVerdict::Failed
    } else if !faults.is_empty() && faults.iter().all(|it| it.verdict == ChaosVerdict::Passed) {
        ChaosVerdict::Passed
    } else {
        ChaosVerdict::Incomplete
    }
}

/// Divides the requests into periods of whole seconds. Returns a period's length in milliseconds, and the periods.
pub(super) fn timeline(samples: &[Sample]) -> (u64, Vec<ChaosRequests>) {
    let length_s = samples.last().map_or(0, |it| it.sent.as_secs()) + 1;
    let period_s = length_s.div_ceil(PERIODS_MAX);
    let first_of =
        |period: u64| samples.partition_point(|it| it.sent.as_secs() < period * period_s);
    let periods = (0..length_s.div_ceil(period_s))
        .map(|it| summarize(&samples[first_of(it)..first_of(it + 1)]));
    (period_s * 1000, periods.collect())
}
