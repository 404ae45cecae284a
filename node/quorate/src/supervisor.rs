//! Notifies systemd, or a compatible supervisor (sd_notify), when the process is ready, alive and stopping. Without `NOTIFY_SOCKET` it does nothing.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::signals::until_signal;

/// Runs a node or an agent until it ends or gets a shutdown signal. `work` calls the given [`Watchdog`] once it serves, and repeatedly while it is
/// healthy.
pub(crate) async fn supervised<T>(
    work: impl AsyncFnOnce(CancellationToken, Watchdog) -> T,
) -> Result<T, Failure> {
    until_signal(async move |shutdown| {
        let working = work(shutdown.clone(), Watchdog::new());
        tokio::pin!(working);
        let ended = tokio::select! {
            biased;
            () = shutdown.cancelled() => None,
            ended = &mut working => Some(ended),
        };
        notify(NotifyState::Stopping);
        match ended {
            Some(ended) => ended,
            None => working.await,
        }
    })
    .await
}

/// Reports the main loop's liveness. The first iteration sends `READY`, and later iterations send keep-alives at the supervisor's interval.
pub(crate) struct Watchdog {
    /// The keep-alive interval, which is half of the supervisor's watchdog timeout. `None` if the watchdog is disabled.
    every: Option<Duration>,
    notified_at: Option<Instant>,
}

impl Watchdog {
    fn new() -> Self {
        Self {
            every: sd_notify::watchdog_enabled().map(|time_limit| time_limit / 2),
            notified_at: None,
        }
    }

    /// Records one iteration of the main loop, and notifies the supervisor if that is due.
    pub(crate) fn turn(&mut self) {
        let now = Instant::now();
        let state = match (self.notified_at, self.every) {
            (None, _) => NotifyState::Ready,
            (Some(notified_at), Some(every)) if now - notified_at >= every => NotifyState::Watchdog,
            (Some(_), _) => return,
        };
        self.notified_at = Some(now);
        notify(state);
    }
}

/// A failed notification is ignored: the supervisor applies its own timeout.
fn notify(state: NotifyState) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "the supervisor at NOTIFY_SOCKET could not be notified");
    }
}
