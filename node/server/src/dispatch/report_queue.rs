//! The reports of one agent on their way into the log.

use std::sync::Arc;

use futures::future::{BoxFuture, Fuse};
use quorate_core::command::TaskObserved;
use quorate_core::{Item, Rejection, Reply};
use quorate_proto::agent::Report;
use quorate_raft::ProposeError;
use tokio::time::{Duration, Instant};

use super::session::Ending;
use super::submit::submit;
use super::{Dispatcher, report};

/// How long a report may take to be committed. Agents take a node that needs longer than five seconds for one that is cut off.
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);
/// Tasks that may wait while an earlier report is being committed: two full reports of the fullest instance.
const TASKS_WAITING: usize = 20_000;

/// Why observations are not in the state.
pub(super) enum ReportCommitError {
    RetryReason(ProposeError),
    Rejected(Rejection),
}

/// Commits one after the other. However many they are, each has its time: a large report that is getting on is not given up.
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

/// Reports by their numbers: one lot is being committed, the others wait together, in order, for the next.
pub(super) struct Reports {
    pub(super) committing: Fuse<BoxFuture<'static, Result<(), ReportCommitError>>>,
    /// The newest report in the lot that is being committed.
    pub(super) underway: u64,
    waiting: Vec<TaskObserved>,
    /// The newest report that waits, or was taken from there.
    newest: u64,
    /// The newest whose agent waits for the acknowledgement.
    pub(super) awaited: u64,
    /// The newest that is in the log for good.
    pub(super) committed: u64,
    /// The newest of which the agent knows that.
    pub(super) acknowledged: u64,
}

impl Default for Reports {
    fn default() -> Self {
        Self {
            committing: Fuse::terminated(),
            underway: 0,
            waiting: Vec::new(),
            newest: 0,
            awaited: 0,
            committed: 0,
            acknowledged: 0,
        }
    }
}

impl Reports {
    /// Adds a report; one that is here already was only sent again.
    pub(super) fn add(&mut self, report: Report, dispatcher: &Dispatcher) -> Result<(), Ending> {
        if report.seq <= self.newest {
            return Ok(());
        }
        if self.waiting.len() > TASKS_WAITING {
            return Err(Ending::Backlog);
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

    /// What waits, if a report does; it may be empty.
    pub(super) fn take_waiting(&mut self) -> Option<Vec<TaskObserved>> {
        if self.newest == self.underway {
            return None;
        }
        self.underway = self.newest;
        Some(std::mem::take(&mut self.waiting))
    }
}
