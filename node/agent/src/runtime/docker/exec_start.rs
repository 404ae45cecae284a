//! Keeps the start of an exec apart from the pause of its container. An exec is a health check or a command of a user.
//!
//! A pause also freezes an exec that is just starting. Docker 20.10 then neither inspects nor resumes the container until the exec
//! times out. A health check's timeout can exceed the limit of the pause, and a command has no timeout.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

use super::api::{ContainerInspectResponse, Engine};
use super::health::interval_ns;
use super::volume_access::VolumeAccess;
use crate::clock;

/// The time that a pause needs to take effect on a busy machine.
const GAP_MS: i64 = 1000;
/// The longest wait for a gap, which a long check or the checks of several containers can hide. Intervals are whole seconds and
/// begin again when a container resumes, so a whole number of seconds here could end the wait at the start of a check.
const GAP_WAIT_MAX: Duration = Duration::from_millis(3500);
/// The longest wait for the engine to start a command.
const START_WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// The lock of each container. Commands share it while they start, and a pause holds it alone until the container is paused.
static START_LOCKS: Mutex<BTreeMap<String, Weak<RwLock<()>>>> = Mutex::new(BTreeMap::new());

fn start_lock(container: &str) -> Arc<RwLock<()>> {
    let mut locks = START_LOCKS.lock();
    locks.retain(|_, lock| lock.strong_count() > 0);
    let known = locks.get(container).and_then(Weak::upgrade);
    let lock = known.unwrap_or_default();
    locks.insert(container.to_owned(), Arc::downgrade(&lock));
    lock
}

/// Delays the pause of a container while a command is starting in it.
pub(super) struct StartingCommand {
    _guard: OwnedRwLockReadGuard<()>,
}

impl StartingCommand {
    /// Call this before the exec is started. It waits for a pause that is taking effect.
    pub(super) async fn begin(container: &str) -> Self {
        Self {
            _guard: start_lock(container).read_owned().await,
        }
    }

    /// Waits until the command runs or has ended, and then allows pauses again.
    pub(super) async fn finish(self, engine: &Engine, exec: &str) {
        let _ = pid(engine, exec).await;
    }
}

/// Waits for the process id of an exec. Returns `None` if the command has ended or the engine does not answer.
/// The engine attaches before it starts a command, and may pass on output before it has recorded the id.
pub(super) async fn pid(engine: &Engine, exec: &str) -> Result<Option<i64>, Elapsed> {
    let recorded = async {
        loop {
            let found = engine.inspect_exec(exec).await.ok()?;
            match (found.running, found.pid, found.exit_code) {
                (Some(true), Some(pid @ 1..), _) => return Some(pid),
                (Some(true), ..) | (.., None) => sleep(POLL_PAUSE).await,
                _ => return None,
            }
        }
    };
    timeout(START_WAIT_MAX, recorded).await
}

impl VolumeAccess {
    /// Waits until no exec is starting in the containers, or is about to start. The agent starts no command in the containers
    /// until the returned guards are dropped.
    pub(crate) async fn prepare_pause(&self, ids: &[String]) -> Vec<OwnedRwLockWriteGuard<()>> {
        let _ = timeout(GAP_WAIT_MAX, self.health_check_gap(ids)).await;
        let guards = join_all(ids.iter().map(|id| start_lock(id).write_owned()));
        timeout(START_WAIT_MAX, guards).await.unwrap_or_default()
    }

    async fn health_check_gap(&self, ids: &[String]) {
        loop {
            let found = join_all(ids.iter().map(|id| self.0.inspect_container(id, None))).await;
            let now_ms = clock::wall_ms();
            // The pause itself reports a container that cannot be inspected.
            let mut ends = found.iter().flatten().filter_map(gap_end_ms);
            if ends.all(|end_ms| now_ms < end_ms) {
                return;
            }
            sleep(POLL_PAUSE).await;
        }
    }
}

/// The last moment to begin a pause before the container's next health check, in Unix milliseconds. Docker starts a check one
/// interval after the end of the previous check. Returns `None` if Docker runs no check in the container.
/// The shorter interval that Docker 25 uses in the start period is ignored.
fn gap_end_ms(container: &ContainerInspectResponse) -> Option<i64> {
    let state = container.state.as_ref()?;
    let health = state.health.as_ref()?;
    if state.running != Some(true) || state.paused == Some(true) {
        return None;
    }
    let check = container.config.as_ref()?.healthcheck.as_ref()?;
    let interval_ms = interval_ns(check) / 1_000_000;
    // The log of a restarted container still has the checks of its previous run.
    let ends = health.log.iter().flatten().map(|result| &result.end);
    let latest = ends
        .chain([&state.started_at])
        .filter_map(|time| time.as_ref()?.parse::<Timestamp>().ok())
        .max()?;
    Some(latest.as_millisecond() + interval_ms - GAP_MS.min(interval_ms / 2))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn at(second: u32) -> String {
        format!("1970-01-01T00:00:{second:02}Z")
    }

    fn checked(interval_s: u64, started_s: u32, ends_s: &[u32]) -> Value {
        let log = Vec::from_iter(ends_s.iter().map(|end| json!({"End": at(*end)})));
        json!({
            "Config": {"Healthcheck": {"Interval": interval_s * 1_000_000_000}},
            "State": {"Running": true, "Paused": false, "StartedAt": at(started_s), "Health": {"Log": log}},
        })
    }

    fn end_of(container: Value) -> Option<i64> {
        gap_end_ms(&serde_json::from_value(container).unwrap())
    }

    #[tokio::test]
    async fn a_starting_command_delays_only_the_pause_of_its_container() {
        let starting = StartingCommand::begin("busy").await;
        assert!(start_lock("busy").try_write().is_err());
        assert!(start_lock("other").try_write().is_ok());
        drop(starting);
        assert!(start_lock("busy").try_write().is_ok());
    }

    #[test]
    fn a_gap_ends_before_the_next_check() {
        assert_eq!(end_of(checked(5, 1, &[6, 11])), Some(15_000));
        assert_eq!(end_of(checked(1, 1, &[2])), Some(2_500), "a short interval");
        assert_eq!(end_of(checked(0, 1, &[31])), Some(60_000), "the default");
        assert_eq!(end_of(checked(5, 1, &[])), Some(5_000), "the first check");
        assert_eq!(end_of(checked(5, 20, &[6])), Some(24_000), "a restart");
    }

    #[test]
    fn a_container_that_runs_no_check_needs_no_gap() {
        for (member, value) in [
            ("Health", Value::Null),
            ("Running", json!(false)),
            ("Paused", json!(true)),
        ] {
            let mut container = checked(5, 1, &[6]);
            container["State"][member] = value;
            assert_eq!(end_of(container), None, "{member}");
        }
    }
}
