//! What started this process and watches it, where that is systemd or speaks as it does (sd_notify): it is told when the process
//! serves, that it lives, and when it ends. Without `NOTIFY_SOCKET` nobody is told anything.

use std::time::Duration;

use sd_notify::NotifyState;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::signals::until_told;

/// Runs a node or an agent until it ends or is told to. `work` calls the [`Turns`] it is given when it serves, and on and on while it is well.
pub(crate) async fn supervised<T>(
    work: impl AsyncFnOnce(CancellationToken, Turns) -> T,
) -> Result<T, Failure> {
    until_told(async move |told| {
        let working = work(told.clone(), Turns::new());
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
pub(crate) struct Turns {
    /// Half the time after which the supervisor takes a silent process for dead; none if it does not watch.
    every: Option<Duration>,
    told: Option<Instant>,
}

impl Turns {
    fn new() -> Self {
        Self {
            every: sd_notify::watchdog_enabled().map(|patience| patience / 2),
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

/// A supervisor that cannot be told draws its own conclusions; the process goes on.
fn notify(news: NotifyState) {
    if let Err(error) = sd_notify::notify(&[news]) {
        tracing::warn!(%error, "the supervisor at NOTIFY_SOCKET was not told");
    }
}
