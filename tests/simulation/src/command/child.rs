//! Runs one plan in a child process. Contains both the parent's side and the child's side.

use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::{Arguments, bugs};
use crate::plan::Plan;
use crate::run::{self, Failure, Verdict};

/// A run is in an endless loop if it uses this much CPU time, and deadlocked if it uses none for this long. A typical run takes a
/// second. Elapsed time alone would be misleading, because runs may have the lowest priority on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The child's entry point. Reads a plan from standard input, runs it, and prints the verdict as the last line of standard output.
pub(super) fn main_of_child(arguments: &Arguments) -> Result<()> {
    if let Some(bug) = &arguments.bug {
        bugs::seed(bug)?;
    }
    let trace = arguments.trace.as_deref();
    let mut text = String::new();
    io::stdin()
        .read_to_string(&mut text)
        .context("read the plan")?;
    let plan: Plan = serde_json::from_str(&text).context("read the plan")?;
    run::listen_for_panics();
    let outcomes = run::run(plan, trace.is_some());
    if let Some(path) = trace {
        fs::write(path, outcomes.lines.join("\n") + "\n")
            .with_context(|| format!("write {}", path.display()))?;
    }
    println!("{}", serde_json::to_string(&outcomes.verdict)?);
    io::stdout().flush()?;
    // The simulated world needs no graceful shutdown.
    std::process::exit(0)
}

/// Runs a plan in a child process. A child that crashes or hangs yields a failed verdict.
pub(super) fn run(plan: &Plan, bug: Option<&str>, trace: Option<&Path>) -> Result<Verdict> {
    let mut command = Command::new(std::env::current_exe().context("find this program")?);
    command.arg("--child");
    if let Some(bug) = bug {
        command.arg("--bug").arg(bug);
    }
    if let Some(path) = trace {
        command.arg("--trace").arg(path);
    }
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().context("start a run")?;
    let mut input = child
        .stdin
        .take()
        .context("open the child's standard input")?;
    input
        .write_all(serde_json::to_string(plan)?.as_bytes())
        .context("send the plan to the child")?;
    drop(input);
    let (mut checked_at, mut used) = (Instant::now(), Duration::ZERO);
    while child.try_wait().context("wait for a run")?.is_none() {
        if checked_at.elapsed() > TIMEOUT {
            let before = used;
            (checked_at, used) = (Instant::now(), cpu_time(child.id())?);
            if used >= TIMEOUT || used == before {
                child.kill().context("kill a run that timed out")?;
                child.wait().context("kill a run that timed out")?;
                let what = format!("the run timed out after using {used:?} of CPU time");
                return Ok(failed(plan, "ends", what));
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let output = child.wait_with_output().context("read a verdict")?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.lines().last().map(serde_json::from_str) {
        Some(Ok(verdict)) => Ok(verdict),
        Some(Err(error)) => bail!("cannot parse the run's verdict: {error}"),
        None => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let last = stderr.lines().rev().take(5).collect::<Vec<_>>().join("; ");
            Ok(failed(
                plan,
                "lives",
                format!("the process ended with {}: {last}", output.status),
            ))
        }
    }
}

/// The sum of `utime` and `stime` in proc_pid_stat(5).
fn cpu_time(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("read a run's CPU time")?;
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks = fields.map(str::parse::<u64>).sum::<Result<u64, _>>()?;
    Ok(Duration::from_millis(
        ticks * 1000 / rustix::param::clock_ticks_per_second(),
    ))
}

fn failed(plan: &Plan, invariant: &str, what: String) -> Verdict {
    Verdict {
        seed: plan.seed,
        broken: Some(Failure {
            invariant: invariant.to_owned(),
            what,
        }),
        hash: String::new(),
        simulated_ms: 0,
        cpu_ms: 0,
        applied: 0,
        calls: 0,
    }
}

#[cfg(test)]
mod tests {
    use rustix::time::{ClockId, clock_gettime};

    use super::*;

    #[test]
    fn cpu_time_agrees_with_the_process_clock() {
        let clock = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        while clock() < Duration::from_millis(100) {}
        let used = cpu_time(std::process::id()).unwrap();
        assert!(
            (Duration::from_millis(50)..=clock()).contains(&used),
            "{used:?}"
        );
    }
}
