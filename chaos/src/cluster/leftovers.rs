//! Cleans up the processes and containers that remain after a cluster's members have exited.
//!
//! Tasks outlive their agent by design, so they must be killed separately. A process belongs to the cluster if its working
//! directory or one of its arguments is inside the cluster's directory. So do the children of the cluster's task shims.
//! A container belongs to the cluster if its task ARN has the cluster's account.

use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Output};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::ClusterError;
use super::error::failed_to;
use super::process::{ProcessId, mentioning, tasks_under};

/// How long a task's shim gets to notice that the task died, remove its cgroup and exit. After this time the shim is killed too.
const SHIM_GRACE: Duration = Duration::from_secs(5);

/// How long to wait for killed processes to disappear before reporting them as leftovers.
const KILL_LIMIT: Duration = Duration::from_secs(10);

/// The pause between scans for remaining processes.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The label that an agent puts on every container.
const TASK_LABEL: &str = "org.quorate.task-arn";

/// Kills every process that belongs to the cluster in `directory`. Returns the number of survivors.
pub(super) fn end_processes(directory: &Path) -> usize {
    end_within(directory, SHIM_GRACE)
}

/// Kills every process that belongs to the agent in `directory`. As in a power cut, all die at once, so no shim records an exit
/// code. Returns the number of survivors.
pub(super) fn end_machine(directory: &Path) -> usize {
    end_within(directory, Duration::ZERO)
}

/// Kills the processes of a cluster that has no state file, for example because its startup was interrupted.
///
/// # Errors
/// [`ClusterError::LeftBehind`] with the number of processes that survived.
pub fn end_leftovers(directory: &Path) -> Result<(), ClusterError> {
    // The processes' arguments contain the canonical path.
    let directory = fs::canonicalize(directory).map_err(failed_to("resolve the directory"))?;
    match end_within(&directory, Duration::ZERO) {
        0 => Ok(()),
        left => Err(ClusterError::LeftBehind {
            what: format!("{left} processes"),
        }),
    }
}

/// Kills every process that has `file` among its arguments.
pub(crate) fn end_mentioning(file: &Path) {
    for process in mentioning(file) {
        // The process may already have exited.
        let _ = process.signal(Signal::KILL);
    }
}

/// Kills task processes immediately, and all other processes after `grace`. Returns the number of survivors.
fn end_within(directory: &Path, grace: Duration) -> usize {
    let start = Instant::now();
    loop {
        let mut left = mentioning(directory);
        let tasks = tasks_under(directory, &left);
        left.extend(&tasks);
        left.sort_unstable();
        left.dedup();
        if left.is_empty() || start.elapsed() > KILL_LIMIT {
            return left.len();
        }
        let doomed: &[ProcessId] = if start.elapsed() < grace {
            &tasks
        } else {
            &left
        };
        for process in doomed {
            // The process may already have exited.
            let _ = process.signal(Signal::KILL);
        }
        sleep(POLL_INTERVAL);
    }
}

/// Removes every container of a task of this account.
///
/// # Errors
/// If Docker fails to remove the containers. It is not an error if Docker is unavailable.
pub(super) fn end_containers(account: &str) -> io::Result<()> {
    let format = format!("{{{{.ID}}}} {{{{.Label \"{TASK_LABEL}\"}}}}");
    let filter = format!("label={TASK_LABEL}");
    let Ok(list) = docker(&[
        "ps",
        "--all",
        "--no-trunc",
        "--filter",
        &filter,
        "--format",
        &format,
    ]) else {
        return Ok(());
    };
    let text = String::from_utf8_lossy(&list.stdout);
    let ids: Vec<&str> = text
        .lines()
        .filter_map(|line| line.split_once(' '))
        .filter(|(_, arn)| arn.split(':').nth(4) == Some(account))
        .map(|(id, _)| id)
        .collect();
    if ids.is_empty() {
        return Ok(());
    }
    let mut remove = vec!["rm", "--force", "--volumes"];
    remove.extend(ids);
    docker(&remove).map(drop)
}

fn docker(arguments: &[&str]) -> io::Result<Output> {
    let output = Command::new("docker").args(arguments).output()?;
    if output.status.success() {
        return Ok(output);
    }
    Err(io::Error::other(
        String::from_utf8_lossy(&output.stderr).trim().to_owned(),
    ))
}
