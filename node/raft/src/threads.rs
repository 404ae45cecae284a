//! The machine's threads as consensus uses them, and what is done instead where a simulation has none to give.

use std::num::NonZero;
use std::{io, thread};

use tokio::task::spawn_blocking;

use crate::storage::throttle::Pace;

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

fn of_raft(processors: usize) -> usize {
    (processors / 2).clamp(1, 2)
}

/// Where consensus runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    /// On a runtime of its own with this many workers, so that calls, however many, cannot hold up a heartbeat.
    Own(usize),
    /// On the caller's runtime and nowhere else: a simulation runs all nodes on one, with time stopped.
    Shared,
}

impl Threads {
    /// Half of the processors, and two at most: a second thread that has to be woken on a busy processor costs more than it does.
    pub(crate) fn of_this_machine() -> Self {
        Self::Own(of_raft(processors()))
    }

    /// How many threads everything else should have: one for each processor that Raft leaves.
    #[must_use]
    pub fn beside_raft() -> usize {
        let processors = processors();
        processors.saturating_sub(of_raft(processors)).max(1)
    }

    /// Runs long or blocking work where it blocks no other task; without threads, inline.
    ///
    /// # Errors
    /// If the work panicked, or the runtime ended before it started.
    pub(crate) async fn spawn_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Own(_) => spawn_blocking(work).await.map_err(io::Error::other),
            Self::Shared => Ok(work()),
        }
    }

    /// How fast work that is done [`spawn_blocking`](Self::aside) may go.
    #[expect(
        clippy::disallowed_methods,
        reason = "with threads of its own, what is done aside is on no worker of a runtime"
    )]
    pub(crate) fn pace(self) -> Pace {
        match self {
            Self::Own(_) => Pace::resting_by(thread::sleep),
            Self::Shared => Pace::FULL,
        }
    }
}
