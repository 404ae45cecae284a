//! Shutdown signals: the first SIGTERM, SIGINT or SIGHUP starts a graceful shutdown, and a second stops at once.

use std::io;
use std::process::exit;

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::failure::{Exit, Failure};

/// The signals that ask a process to end.
pub(crate) struct ShutdownSignals {
    terminate: Stream,
    interrupt: Stream,
    hang_up: Stream,
}

impl ShutdownSignals {
    /// Installs the handlers, so that the signals no longer kill the process. Must be called within a Tokio runtime.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for any of the signals.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            _ = self.hang_up.recv() => {}
        }
    }
}

/// Drops `work` at the first signal, and then fails with exit code 130.
pub(crate) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let finished =
        until_signal(async |token| token.run_until_cancelled(Box::pin(work)).await).await?;
    finished.unwrap_or_else(|| Err(Failure::new(Exit::Interrupted, "interrupted")))
}

/// Runs `work` with a token that the first signal cancels; the second ends the process with exit code 130.
pub(crate) async fn until_signal<T>(
    work: impl AsyncFnOnce(CancellationToken) -> T,
) -> Result<T, Failure> {
    let mut signals = ShutdownSignals::new()
        .map_err(|error| Failure::new(Exit::Failed, "cannot watch for signals").because(error))?;
    let token = CancellationToken::new();
    let work = work(token.clone());
    tokio::pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return Ok(result),
            () = signals.next() => {
                if token.is_cancelled() {
                    exit(Exit::Interrupted as i32);
                }
                token.cancel();
            }
        }
    }
}

/// Makes the kernel send this process SIGTERM when its parent dies. Call it on the main thread before other threads start,
/// because the kernel keeps this setting per thread.
pub(crate) fn die_with(parent: i32) -> Result<(), Failure> {
    set_parent_process_death_signal(Some(Signal::TERM)).map_err(|error| {
        Failure::new(Exit::Failed, "cannot set the parent-death signal").because(error)
    })?;
    // The parent may have died before the signal was set.
    match getppid().map(Pid::as_raw_nonzero) {
        Some(now) if now.get() == parent => Ok(()),
        _ => Err(Failure::new(
            Exit::Failed,
            format!("the parent process {parent} is gone"),
        )),
    }
}
