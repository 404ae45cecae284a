//! Starts, signals and finds operating system processes. A process is identified by its PID and its start time, so a reused PID
//! is never mistaken for it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::options::Lifetime;

/// The environment variables that members inherit. They suffice to find programs and Docker. Other variables could change
/// Quorate's configuration without the test knowing.
const INHERITED: [&str; 4] = ["PATH", "HOME", "DOCKER_HOST", "RUST_BACKTRACE"];

/// Identifies a process, even if its PID is reused later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcessId {
    /// The PID.
    pub pid: i32,
    /// The start time, in clock ticks since boot.
    pub started: u64,
}

/// A member's command line, environment and log file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Invocation {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) log: PathBuf,
}

impl Invocation {
    /// Starts the process, appending stdout and stderr to its log. `prefix` is the command that enters the member's machine.
    pub(super) fn spawn(&self, lifetime: Lifetime, prefix: &[String]) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        let guard: &[&str] = match lifetime {
            // `setpriv` sets the parent-death signal and then executes the program. Doing this directly would need unsafe code.
            Lifetime::WithParent => &["setpriv", "--pdeathsig", "KILL", "--"],
            // A new session shields the process from Ctrl-C, and from the SIGHUP that a paused process gets when its parent exits.
            Lifetime::Detached => &["setsid", "--"],
        };
        let before = guard.iter().map(OsStr::new);
        let mut words = before
            .chain(prefix.iter().map(OsStr::new))
            .chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("there is a program at least"));
        command.args(words);
        command
            .args(&self.arguments)
            .env_clear()
            .envs(&self.environment);
        command.envs(
            INHERITED
                .iter()
                .filter_map(|name| Some((name, std::env::var_os(name)?))),
        );
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
    }
}

impl ProcessId {
    /// The process that currently has this PID.
    #[must_use]
    pub fn of(pid: u32) -> Option<Self> {
        let pid = i32::try_from(pid).ok()?;
        let (_, started) = stat(pid)?;
        Some(Self { pid, started })
    }

    /// Whether the process still exists. A zombie does not count as alive.
    #[must_use]
    pub fn is_alive(self) -> bool {
        stat(self.pid)
            .is_some_and(|(state, started)| started == self.started && !matches!(state, 'Z' | 'X'))
    }

    /// Whether the process is stopped by a signal.
    #[must_use]
    pub fn is_paused(self) -> bool {
        stat(self.pid).is_some_and(|(state, started)| started == self.started && state == 'T')
    }

    /// Sends a signal, if the process is alive.
    ///
    /// # Errors
    /// `NotFound` if the process is not alive, or the error from `kill`.
    pub fn signal(self, signal: Signal) -> io::Result<()> {
        if !self.is_alive() {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "the process is not running",
            ));
        }
        let pid =
            Pid::from_raw(self.pid).ok_or_else(|| io::Error::other("0 is not a valid PID"))?;
        Ok(kill_process(pid, signal)?)
    }
}

/// The task processes of the agents under `folder`, sorted. `mentioning` is the result of [`mentioning`] for that folder.
pub(super) fn tasks_under(folder: &Path, mentioning: &[ProcessId]) -> Vec<ProcessId> {
    let mut tasks = working_under(folder);
    tasks.extend(children_of_shims(mentioning));
    tasks.sort_unstable();
    tasks.dedup();
    tasks
}

/// Every process whose working directory lies under `folder`.
fn working_under(folder: &Path) -> Vec<ProcessId> {
    living(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(folder)))
}

/// Every process that has a path under `folder` among its arguments.
pub(super) fn mentioning(folder: &Path) -> Vec<ProcessId> {
    let is_under_folder =
        |argument: &[u8]| Path::new(OsStr::from_bytes(argument)).starts_with(folder);
    living(|pid| {
        fs::read(format!("/proc/{pid}/cmdline"))
            .is_ok_and(|line| line.split(|byte| *byte == 0).any(is_under_folder))
    })
}

/// The children of the task shims among `processes`. They include a task that has changed its working directory.
fn children_of_shims(processes: &[ProcessId]) -> Vec<ProcessId> {
    let is_shim = |process: &ProcessId| {
        fs::read(format!("/proc/{}/cmdline", process.pid))
            .is_ok_and(|line| line.split(|byte| *byte == 0).nth(1) == Some(b"process-shim"))
    };
    let shims = processes.iter().copied().filter(is_shim);
    let shims: Vec<u32> = shims.map(|shim| shim.pid.cast_unsigned()).collect();
    if shims.is_empty() {
        return Vec::new();
    }
    living(|pid| parent(pid).is_some_and(|parent| shims.contains(&parent)))
}

fn parent(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("PPid:"))?;
    line.trim().parse().ok().filter(|pid| *pid != 0)
}

/// The PIDs of this process and its ancestors. An ancestor such as a shell or sudo may also have the cluster's directory in its arguments.
fn self_and_ancestors() -> Vec<u32> {
    std::iter::successors(Some(std::process::id()), |pid| parent(*pid)).collect()
}

/// The live processes whose PID satisfies `choose`, excluding this process and its ancestors.
fn living(choose: impl Fn(u32) -> bool) -> Vec<ProcessId> {
    let self_and_ancestors = self_and_ancestors();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let chosen = numbers.filter(|pid| !self_and_ancestors.contains(pid) && choose(*pid));
    chosen
        .filter_map(ProcessId::of)
        .filter(|process| process.is_alive())
        .collect()
}

/// Reads a process's state letter and start time from `/proc`.
fn stat(pid: i32) -> Option<(char, u64)> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the program's name in parentheses and may itself hold spaces and parentheses.
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace();
    let state = fields.next()?.chars().next()?;
    // The start time is the 22nd field; the state, already taken, was the third.
    let started = fields.nth(18)?.parse().ok()?;
    Some((state, started))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sleeper(lifetime: Lifetime, folder: &Path) -> Child {
        let invocation = Invocation {
            program: PathBuf::from("sleep"),
            arguments: vec!["60".to_owned()],
            environment: BTreeMap::new(),
            log: folder.join("log"),
        };
        invocation.spawn(lifetime, &[]).unwrap()
    }

    #[test]
    fn a_killed_process_is_not_alive_even_before_it_is_waited_for() {
        let folder = tempfile::tempdir().unwrap();
        for lifetime in [Lifetime::WithParent, Lifetime::Detached] {
            let mut child = sleeper(lifetime, folder.path());
            let process = ProcessId::of(child.id()).unwrap();
            assert!(process.is_alive());
            process.signal(Signal::KILL).unwrap();
            while process.is_alive() {
                std::thread::yield_now();
            }
            assert_eq!(
                process.signal(Signal::KILL).unwrap_err().kind(),
                io::ErrorKind::NotFound
            );
            child.wait().unwrap();
        }
    }

    #[test]
    fn a_reused_pid_is_a_different_process() {
        let own = ProcessId::of(std::process::id()).unwrap();
        assert!(own.is_alive());
        let earlier = ProcessId {
            started: own.started - 1,
            ..own
        };
        assert!(!earlier.is_alive());
    }

    #[test]
    fn a_child_dies_with_the_thread_that_started_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_owned();
        let starter = std::thread::spawn(move || {
            let child = sleeper(Lifetime::WithParent, &path);
            // The parent-death signal is only certain to be set once setpriv has executed the program.
            while fs::read_to_string(format!("/proc/{}/comm", child.id())).unwrap() != "sleep\n" {
                std::thread::yield_now();
            }
            child
        });
        let mut child = starter.join().unwrap();
        let status = child.wait().unwrap();
        assert!(!status.success());
    }
}
