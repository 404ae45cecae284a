//! The only module that reads the wall clock. Elapsed time comes from `tokio::time`, which a test can pause.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_core::Millis;

/// A real or simulated wall clock. Clones read the same clock.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> Millis + Send + Sync>);

impl Clock {
    /// The machine's real clock.
    #[must_use]
    pub fn system() -> Self {
        Self::new(wall)
    }

    /// A clock that calls `read` to get the time.
    pub fn new(read: impl Fn() -> Millis + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// The current time. It may jump in either direction.
    #[must_use]
    pub fn wall(&self) -> Millis {
        (self.0)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

/// Reads the machine's wall clock, for code that is never simulated. A time before 1970 is returned as 1970.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub fn wall() -> Millis {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    Millis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
