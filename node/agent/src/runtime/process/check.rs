//! Health checks for the process runtime. The container's shim runs them and writes the result to disk, so they continue while
//! the agent is down, as they do with Docker.

use std::cell::Cell;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use rustix::process::{Pid, Signal};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep, timeout};

use super::cgroup::Group;
use super::record::Files;
use super::shim::{CHECK, PROCESS_SHIM, pid, signal_all};
use crate::runtime::{ContainerSpec, Health, HealthCheck, HealthStatus, OUTPUT_MAX};

/// How long to wait for remaining output after a check has exited.
const OUTPUT_WAIT: Duration = Duration::from_millis(100);

/// Derives the health status from consecutive results, by Docker's rules.
#[derive(Debug, Default)]
struct Streak {
    status: HealthStatus,
    failures: u64,
}

impl Streak {
    /// Records a run that began `since_start` after the container started. Returns the new status.
    fn take(&mut self, check: &HealthCheck, since_start: Duration, passed: bool) -> HealthStatus {
        let is_starting = self.status == HealthStatus::Unknown
            && since_start < Duration::from_secs(check.start_period_s);
        if passed {
            self.failures = 0;
            self.status = HealthStatus::Healthy;
        } else if !is_starting {
            self.failures += 1;
            if self.failures >= check.retries {
                self.status = HealthStatus::Unhealthy;
            }
        }
        self.status
    }
}

/// Runs the check periodically, and writes the status to disk when it changes. `running` holds the pid of the current run.
pub(super) async fn run_health_checks(
    spec: &ContainerSpec,
    files: &Files,
    group: &Group,
    running: &Cell<Option<Pid>>,
) -> ! {
    let Some(check) = &spec.health_check else {
        std::future::pending::<!>().await
    };
    let began = Instant::now();
    let mut streak = Streak::default();
    let mut written = HealthStatus::default();
    loop {
        sleep(Duration::from_secs(check.interval_s)).await;
        let since_start = began.elapsed();
        let run = run(check, files, group, running).await;
        running.set(None);
        let (passed, output) = run.unwrap_or_else(|error| {
            let text = format!("cannot run the health check: {error}");
            (false, text.into_bytes())
        });
        let status = streak.take(check, since_start, passed);
        // A check may print a secret, which must not be written to disk.
        let output = if spec.options.has_secrets() {
            Vec::new()
        } else {
            output
        };
        // A failed write is retried after the next run.
        if status != written && files.write_health(&Health::new(status, &output)).is_ok() {
            written = status;
        }
    }
}

/// Runs the check once. Returns whether it passed, and its output.
async fn run(
    check: &HealthCheck,
    files: &Files,
    group: &Group,
    running: &Cell<Option<Pid>>,
) -> io::Result<(bool, Vec<u8>)> {
    let (reader, writer) = io::pipe()?;
    let mut reader = pipe::Receiver::from_owned_fd(reader.into())?;
    let mut child = spawn(files, group, writer)?;
    let leader = pid(&child)?;
    running.set(Some(leader));
    let mut output = Vec::new();
    let limit = Duration::from_secs(check.timeout_s);
    if let Ok(status) = timeout(limit, end_of(&mut child, &mut reader, &mut output)).await {
        return Ok((status?, output));
    }
    signal_all(leader, Signal::KILL);
    child.wait().await?;
    let text = format!("Health check exceeded timeout ({}s)", check.timeout_s);
    Ok((false, text.into_bytes()))
}

fn spawn(files: &Files, group: &Group, output: io::PipeWriter) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command
        .args([PROCESS_SHIM, CHECK])
        .arg(files.home())
        .arg(files.id())
        .args(group.directories())
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output);
    command.spawn()
}

/// Waits for the check to exit and returns whether it passed. Does not wait for leftover children that hold the pipe open.
async fn end_of(
    child: &mut Child,
    reader: &mut pipe::Receiver,
    output: &mut Vec<u8>,
) -> io::Result<bool> {
    let mut reading = std::pin::pin!(keep(reader, output).fuse());
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            () = &mut reading => {}
        }
    };
    if !reading.is_terminated() {
        let _ = timeout(OUTPUT_WAIT, reading).await;
    }
    Ok(status.success())
}

/// Drains the pipe, keeping only the beginning of the output.
async fn keep(reader: &mut pipe::Receiver, output: &mut Vec<u8>) {
    let mut buffer = [0; 1024];
    while let Ok(read @ 1..) = reader.read(&mut buffer).await {
        let room = OUTPUT_MAX.saturating_sub(output.len());
        output.extend_from_slice(&buffer[..read.min(room)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A check that fails at the third failure in a row, and not in the first ten seconds.
    fn check() -> HealthCheck {
        HealthCheck {
            command: vec!["CMD".to_owned(), "true".to_owned()],
            interval_s: 5,
            timeout_s: 2,
            retries: 3,
            start_period_s: 10,
        }
    }

    /// The status after each run, where `+` passes and `-` fails. The runs begin at 5 s, 10 s and so on.
    fn after(check: &HealthCheck, runs: &str) -> String {
        let mut streak = Streak::default();
        let mut since_start = Duration::ZERO;
        let statuses = runs.chars().map(|run| {
            since_start += Duration::from_secs(check.interval_s);
            match streak.take(check, since_start, run == '+') {
                HealthStatus::Unknown => '?',
                HealthStatus::Healthy => 'H',
                HealthStatus::Unhealthy => 'U',
            }
        });
        statuses.collect()
    }

    #[test]
    fn health_follows_from_failures_in_a_row() {
        let no_start_period = HealthCheck {
            start_period_s: 0,
            ..check()
        };
        let once_is_enough = HealthCheck {
            retries: 1,
            ..no_start_period.clone()
        };
        let table = [
            (&no_start_period, "+", "H"),
            (&no_start_period, "---", "??U"),
            (&no_start_period, "--+---+", "??HHHUH"),
            (&no_start_period, "+--+--+-", "HHHHHHHH"),
            (&no_start_period, "----+", "??UUH"),
            (&once_is_enough, "-+-", "UHU"),
            // The first run begins within the start period. The second begins at its end, so it counts.
            (&check(), "----", "???U"),
            // After a success failures count, in the start period too.
            (&check(), "+---", "HHHU"),
        ];
        for (check, runs, statuses) in table {
            assert_eq!(after(check, runs), statuses, "{runs} of {check:?}");
        }
    }
}
