//! Chooses the threads on which Raft and its blocking work run. In a simulation, everything runs on the caller's runtime.

use std::num::NonZero;
use std::{io, thread};

use tokio::task::spawn_blocking;

use crate::storage::throttle::Throttle;

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

fn of_raft(processors: usize) -> usize {
    (processors / 2).clamp(1, 2)
}

/// Where consensus runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threads {
    /// A dedicated runtime with this many workers, so that API load cannot delay heartbeats.
    Own(usize),
    /// The caller's runtime. A simulation runs all nodes on one runtime with a paused clock.
    Shared,
}

impl Threads {
    /// Uses half of the processors, but at most two. On a busy processor, waking a second thread costs more than it gains.
    pub(crate) fn of_this_machine() -> Self {
        Self::Own(of_raft(processors()))
    }

    /// The number of worker threads for the rest of the process: one for each processor that Raft does not use.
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

    /// The throttle for long work in [`Self::spawn_blocking`].
    #[expect(
        clippy::disallowed_methods,
        reason = "with dedicated threads, blocking work does not run on a runtime worker"
    )]
    pub(crate) fn throttle(self) -> Throttle {
        match self {
            Self::Own(_) => Throttle::pausing_with(thread::sleep),
            Self::Shared => Throttle::FULL,
        }
    }
}
