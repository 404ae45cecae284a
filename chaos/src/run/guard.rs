//! The guard, a watchdog process that undoes active faults if the chaos tool dies or hangs.

use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, ClusterError, ProcessId};
use crate::inject::{undo_all, undo_overdue};

/// How often the guard checks the tool and the journal. This bounds the delay before it reacts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after a failed undo. An attempt can take long to fail, and it holds the journal lock, which blocks the tool.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The tool's handle to its guard process.
#[derive(Debug)]
pub struct Guard(Child);

impl Guard {
    /// Starts `quorate-chaos guard` for the cluster in `directory`.
    ///
    /// # Errors
    /// If the process cannot be started. The caller should then not inject any fault.
    pub fn post(directory: &Path) -> io::Result<Self> {
        let own = ProcessId::of(std::process::id())
            .ok_or_else(|| io::Error::other("this process is not in /proc"))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("guard").arg("--dir").arg(directory);
        command.args([
            "--pid",
            &own.pid.to_string(),
            "--started",
            &own.started.to_string(),
        ]);
        // A separate process group keeps Ctrl-C from killing the guard along with the tool.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map(Self)
    }
}

/// Kills the guard, which is no longer needed once the tool has undone its own faults.
impl Drop for Guard {
    fn drop(&mut self) {
        // The guard may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The guard's main loop. Undoes overdue faults while `tool` is alive, then undoes all remaining faults and returns.
///
/// # Errors
/// See [`ClusterError`].
pub fn watch_over(directory: &Path, tool: ProcessId) -> Result<(), ClusterError> {
    Cluster::open(directory)?.enter()?;
    let mut next = Instant::now();
    while tool.is_alive() {
        if Instant::now() >= next && undo_overdue(directory).is_err() {
            next = Instant::now() + RETRY_AFTER;
        }
        sleep(POLL_INTERVAL);
    }
    match undo_all(directory) {
        // Another process has already removed the cluster.
        Err(_) if !directory.exists() => Ok(()),
        outcome => outcome.map(drop),
    }
}
