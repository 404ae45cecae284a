//! Turns SIGINT and SIGTERM into a stop request that the entire command shares.
//!
//! Once a handler is installed, these signals no longer terminate the process. Every stage of the command must therefore check [`Stop`].

use std::future::{Future, pending};
use std::io;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

/// Reports whether a signal has requested a stop. Clones share the state.
#[derive(Clone, Debug)]
pub struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Handles SIGINT and SIGTERM for the rest of the process.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    pub fn listen() -> io::Result<Self> {
        let (sender, requested) = watch::channel(false);
        let (begin, begun) = mpsc::channel();
        // The thread is detached, because every stage of the command needs it.
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || {
                if let Err(error) = wait_for_signal(&begin, &sender) {
                    // `listen` is waiting for this result.
                    let _ = begin.send(Err(error));
                }
            })?;
        begun.recv().map_err(io::Error::other)??;
        Ok(Self(requested))
    }

    /// Whether a stop has been requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Sleeps for `within`, or until a stop is requested.
    pub(super) async fn wait(&self, within: Duration) {
        // The caller checks for a stop request afterwards.
        let _ = timeout(within, self.requested()).await;
    }

    /// Runs a future to completion. Cancels it and returns `None` if a stop is requested first.
    pub(super) async fn unless_requested<T>(&self, doing: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = doing => Some(done),
            () = self.requested() => None,
        }
    }

    async fn requested(&self) {
        let mut requested = self.0.clone();
        let is_closed = requested.wait_for(|requested| *requested).await.is_err();
        if is_closed {
            pending::<()>().await;
        }
    }
}

/// Installs the signal handlers, confirms this through `begin`, and requests a stop at the first signal.
fn wait_for_signal(
    begin: &mpsc::Sender<io::Result<()>>,
    sender: &watch::Sender<bool>,
) -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        // The receiver is gone only if the tool is already exiting.
        let _ = begin.send(Ok(()));
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        sender.send_replace(true);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stop_request_cancels_a_pending_future() {
        let (sender, requested) = watch::channel(false);
        let stop = Stop(requested);
        assert_eq!(stop.unless_requested(async { 1 }).await, Some(1));
        assert!(!stop.is_requested());
        sender.send_replace(true);
        drop(sender);
        assert_eq!(stop.unless_requested(pending::<()>()).await, None);
        assert!(stop.is_requested());
    }
}
