//! Queues one agent's task reports, and commits them to the Raft log in order.

use std::sync::Arc;

use futures::future::{BoxFuture, Fuse};
use quorate_core::command::TaskObserved;
use quorate_core::{Item, Rejection, Reply};
use quorate_proto::agent::Report;
use quorate_raft::ProposeError;
use tokio::time::{Duration, Instant};

use super::session::EndReason;
use super::submit::submit;
use super::{Dispatcher, report};

/// How long a report may take to be committed. After five seconds, an agent assumes that the node is partitioned.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);
/// The most task observations that may wait while an earlier report is being committed. This fits two full reports of the largest instance.
const TASKS_WAITING: usize = 20_000;

/// Why a report was not committed.
pub(super) enum ReportCommitError {
    RetryReason(ProposeError),
    Rejected(Rejection),
}

/// Commits the items in order. Each item has its own timeout, so a large report does not time out while it makes progress.
pub(super) async fn commit(
    dispatcher: Arc<Dispatcher>,
    items: Vec<Item>,
) -> Result<(), ReportCommitError> {
    for item in items {
        let deadline = Instant::now() + REPORT_TIMEOUT;
        let settled = submit(&dispatcher.consensus, item, deadline)
            .await
            .map_err(ReportCommitError::RetryReason)?;
        let _: Reply = settled.outcome.map_err(ReportCommitError::Rejected)?;
    }
    Ok(())
}

/// The queue of reports, tracked by sequence number. One batch is committed at a time. Reports that arrive meanwhile form the next batch.
pub(super) struct Reports {
    pub(super) committing: Fuse<BoxFuture<'static, Result<(), ReportCommitError>>>,
    /// The newest report in the batch that is being committed.
    pub(super) in_flight: u64,
    waiting: Vec<TaskObserved>,
    /// The newest report that was received.
    newest: u64,
    /// The newest report for which the agent awaits an acknowledgement.
    pub(super) awaited: u64,
    /// The newest report that is committed.
    pub(super) committed: u64,
    /// The newest report that was acknowledged to the agent.
    pub(super) acknowledged: u64,
}

impl Default for Reports {
    fn default() -> Self {
        Self {
            committing: Fuse::terminated(),
            in_flight: 0,
            waiting: Vec::new(),
            newest: 0,
            awaited: 0,
            committed: 0,
            acknowledged: 0,
        }
    }
}

impl Reports {
    /// Queues a report. A report that was already received is a retransmission, and is ignored.
    pub(super) fn add(&mut self, report: Report, dispatcher: &Dispatcher) -> Result<(), EndReason> {
        if report.seq <= self.newest {
            return Ok(());
        }
        if self.waiting.len() > TASKS_WAITING {
            return Err(EndReason::Backlog);
        }
        for mut observed in report
            .tasks
            .into_iter()
            .filter_map(report::parse_or_salvage)
        {
            super::redaction::redact(dispatcher, &mut observed);
            self.waiting.push(observed);
        }
        self.newest = report.seq;
        if !report.goes_on {
            self.awaited = report.seq;
        }
        Ok(())
    }

    /// Takes the waiting observations as the next batch, which may be empty. Returns `None` if no report waits.
    pub(super) fn take_waiting(&mut self) -> Option<Vec<TaskObserved>> {
        if self.newest == self.in_flight {
            return None;
        }
        self.in_flight = self.newest;
        Some(std::mem::take(&mut self.waiting))
    }
}
