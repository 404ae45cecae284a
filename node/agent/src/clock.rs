//! The agent's only source of wall time and randomness. All other code measures elapsed time with `tokio::time::Instant`, so that
//! a test with a paused Tokio clock can simulate hours in a moment.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::{SmallRng, SysRng};
use rand::{RngExt, SeedableRng};

/// The agent's wall clock, used for timestamps that people see. Only one decision depends on it: when to remove ended containers,
/// because runtimes report exits in wall time. That removal may safely be late.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> i64 + Send + Sync>);

impl fmt::Debug for Clock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Clock({})", self.wall_ms())
    }
}

impl Clock {
    /// Returns the system clock.
    #[must_use]
    pub fn system() -> Self {
        Self::new(wall_ms)
    }

    /// Returns a clock that calls `read` for the time in Unix milliseconds. The time may jump.
    pub fn new(read: impl Fn() -> i64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    /// Now, in Unix milliseconds.
    #[must_use]
    pub fn wall_ms(&self) -> i64 {
        (self.0)()
    }
}

/// The system's wall time in Unix milliseconds. The real runtimes use it, because their containers run on the system clock.
pub(crate) fn wall_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

/// Returns a random unique id, such as a session id or a registration token.
#[expect(clippy::disallowed_methods, reason = "the only source of randomness")]
pub(crate) fn unique() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

/// A random span below `limit`. Zero draws no entropy.
pub(crate) fn up_to(limit: Duration) -> Duration {
    if limit.is_zero() {
        limit
    } else {
        limit.mul_f64(new_rng().random_range(0.0..1.0))
    }
}

/// A random duration between half of `span` and `span`, so that agents that lost the same node do not all reconnect at once.
pub(crate) fn jittered(span: Duration) -> Duration {
    span.mul_f64(new_rng().random_range(0.5..1.0))
}

/// A random index below `count`.
pub(crate) fn index_below(count: usize) -> usize {
    if count < 2 {
        0
    } else {
        new_rng().random_range(0..count)
    }
}

#[expect(clippy::disallowed_methods, reason = "the only source of randomness")]
fn new_rng() -> SmallRng {
    SmallRng::try_from_rng(&mut SysRng).expect("the kernel has random numbers")
}
