//! Shifts a node's wall clock. The node runs with libfaketime, which reads the offset from a file. The monotonic clock is unaffected.

use std::fs;
use std::io;
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::cluster::{Cluster, ClusterError, clock_environment, failed_to, finish};

/// How long a new offset takes to apply. libfaketime rereads the file once a second.
const NOTICED_AFTER: Duration = Duration::from_millis(1_200);

/// The allowed measurement error, because reading the shifted clock takes time.
const TOLERANCE_MS: u64 = 1_000;

/// Shifts a node's wall clock. Returns the expected absolute offset in milliseconds.
pub(super) fn shift(cluster: &Cluster, node: &str, offset_s: i64) -> Result<u64, ClusterError> {
    let clock = cluster.machine(node)?.clock.clone();
    let clock = clock.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "the cluster was started without --clocks",
        )
    });
    clock
        .and_then(|clock| fs::write(clock, format!("{offset_s:+}")))
        .map_err(failed_to(format!("set the clock of {node}")))?;
    Ok(offset_s.unsigned_abs() * 1_000)
}

/// Measures a node's absolute clock offset in milliseconds. Returns 0 if it does not match `wanted`.
///
/// This runs `date` with the node's library and offset file. The `Date` header of the node's responses is unreliable, because the
/// HTTP server keeps its cached date when the clock goes back.
pub(super) fn measured_offset(
    cluster: &Cluster,
    node: &str,
    wanted: u64,
) -> Result<u64, ClusterError> {
    sleep(NOTICED_AFTER);
    let process = cluster.member(node)?.process;
    let libraries =
        process.and_then(|process| fs::read_to_string(format!("/proc/{}/maps", process.pid)).ok());
    let machine = cluster.machine(node)?;
    let (Some(clock), true) = (
        &machine.clock,
        libraries.is_some_and(|all| all.contains("libfaketime")),
    ) else {
        return Ok(0);
    };
    let asking = || failed_to(format!("read the clock of {node}"));
    let mut date = machine.command("date");
    date.arg("+%s%3N")
        .envs(clock_environment(clock).map_err(asking())?);
    let theirs: u128 = finish(&mut date)
        .map_err(asking())?
        .trim()
        .parse()
        .unwrap_or_default();
    let ours = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis();
    let measured_offset = u64::try_from(ours.abs_diff(theirs)).unwrap_or(u64::MAX);
    Ok(if measured_offset.abs_diff(wanted) <= TOLERANCE_MS {
        measured_offset
    } else {
        0
    })
}
