//! Shares the invariant checker among the tasks of a run, and records the run's first failure.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_judge::history::History;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Failure, failure, panics};
use crate::invariants::{Checker, Settings, Violation};
use crate::moment::{Phase, WorldView};
use crate::trace::Trace;

/// The interval of the periodic checks, which run even if no entry is applied.
pub(super) const EVERY: Duration = Duration::from_millis(10);

/// A shared handle to the checker and the first failure.
#[derive(Clone)]
pub(super) struct Monitor {
    inner: Arc<Mutex<Inner>>,
    broken: watch::Sender<Option<Failure>>,
    trace: Trace,
}

struct Inner {
    checker: Checker,
    /// Whether an older state was restored, after which the invariants about the log and responses no longer apply.
    is_rewound: bool,
    phase: Phase,
    last: Option<WorldView>,
}

impl Monitor {
    pub(super) fn new(history: History, settings: &Settings, trace: Trace) -> Self {
        let inner = Inner {
            checker: Checker::new(history, settings),
            phase: Phase::Safety,
            last: None,
            is_rewound: false,
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
            broken: watch::Sender::new(None),
            trace,
        }
    }

    pub(super) fn phase(&self) -> Phase {
        self.inner.lock().phase
    }

    pub(super) fn set_phase(&self, phase: Phase) {
        self.inner.lock().phase = phase;
    }

    pub(super) fn note_rewind(&self) {
        self.inner.lock().is_rewound = true;
    }

    pub(super) fn check(&self, moment: &WorldView) {
        let Inner {
            checker,
            last,
            is_rewound,
            ..
        } = &mut *self.inner.lock();
        if let Some(panic) = panics::first_panic() {
            self.fail(failure("no panic", &panic));
        }
        if *is_rewound {
            return;
        }
        for (at, event) in self.trace.take_events() {
            checker.record_event(at, &event);
        }
        if let Err(broken) = checker.check(moment) {
            self.fail(Failure::from(broken));
        }
        *last = Some(moment.clone());
    }

    /// Records a failure, unless an earlier failure is already recorded.
    pub(super) fn fail(&self, failure: Failure) {
        self.broken.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert(failure);
            is_first
        });
    }

    /// The first failure, if any.
    pub(super) fn failure(&self) -> Option<Failure> {
        self.broken.borrow().clone()
    }

    /// Waits for `span`, but returns early with the failure if a check fails.
    pub(super) async fn wait_unless_failed(&self, span: Duration) -> Result<(), Failure> {
        let mut broken = self.broken.subscribe();
        tokio::select! {
            biased;
            found = broken.wait_for(Option::is_some) => match found.ok().and_then(|found| found.clone()) {
                Some(failure) => Err(failure),
                None => Ok(()),
            },
            () = sleep(span) => Ok(()),
        }
    }

    pub(super) fn check_converged(&self, moment: &WorldView) -> Result<(), String> {
        self.inner.lock().checker.check_converged(moment)
    }

    /// Runs the end-of-run checks.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        if let Some(failure) = self.failure() {
            return Err(failure);
        }
        let Inner { checker, last, .. } = &mut *self.inner.lock();
        match last {
            Some(moment) => checker.finish(moment).map_err(Failure::from),
            None => Ok(()),
        }
    }
}

impl From<Violation> for Failure {
    fn from(broken: Violation) -> Self {
        failure(broken.invariant, &broken.to_string())
    }
}
