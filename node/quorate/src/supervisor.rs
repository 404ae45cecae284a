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
    until_signal(async move |told| {
        let working = work(told.clone(), Watchdog::new());
        tokio::pin!(working);
        let ended = tokio::select! {
            biased;
            () = told.cancelled() => None,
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

/// Turns of a main loop, of which the supervisor hears the first, and later ones as often as it asked for.
pub(crate) struct Watchdog {
    /// Half the time after which the supervisor takes a silent process for dead; none if it does not watch.
    every: Option<Duration>,
    told: Option<Instant>,
}

impl Watchdog {
    fn new() -> Self {
        Self {
            every: sd_notify::watchdog_enabled().map(|time_limit| time_limit / 2),
            told: None,
        }
    }

    /// The loop has turned once more.
    pub(crate) fn turn(&mut self) {
        let now = Instant::now();
        let news = match (self.told, self.every) {
            (None, _) => NotifyState::Ready,
            (Some(told), Some(every)) if now - told >= every => NotifyState::Watchdog,
            (Some(_), _) => return,
        };
        self.told = Some(now);
        notify(news);
    }
}

/// A failed notification is ignored: the supervisor applies its own timeout.
fn notify(news: NotifyState) {
    if let Err(error) = sd_notify::notify(&[news]) {
        tracing::warn!(%error, "the supervisor at NOTIFY_SOCKET could not be notified");
    }
}
