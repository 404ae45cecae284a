//! The shim: a small supervisor between the agent and a task's process. It outlives the agent, forwards signals, kills leftover
//! descendants and records the exit. It is this executable, run as `process-shim` in one of four roles:
//!
//! - `run HOME ID` is the shim itself.
//! - `exec HOME ID CGROUP...` is the shim's child. It joins the cgroups, starts a session and executes the task's command.
//! - `check HOME ID CGROUP...` is also the shim's child, and executes the health check.
//! - `command HOME ID CGROUP...` is the agent's child, and executes the command of an exec session.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper,
    setsid, waitpid,
};
use tokio::process::{Child, Command};
use tokio::signal::unix::{Signal as UnixSignal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::cgroup::Group;
use super::check::run_health_checks;
use super::launch;
use super::logs::RotatingFile;
use super::record::{self, Files, ProcessIdentity, ShimRecord, Stat};
use crate::clock;
use crate::runtime::{ContainerSpec, Exit, OUT_OF_MEMORY, StartError};

/// The subcommand that runs this executable as a shim. The remaining arguments go to [`shim_main`].
pub const PROCESS_SHIM: &str = "process-shim";
/// The line that a shim prints once its process runs. Any other line is an error message.
pub(super) const STARTED: &str = "started";
/// The role that executes a health check.
pub(super) const CHECK: &str = "check";
/// The role that executes an exec session's command. `COMMAND_VARIABLE` holds the arguments as JSON.
pub(super) const COMMAND: &str = "command";
pub(super) const COMMAND_VARIABLE: &str = "QUORATE_COMMAND";
/// The file in which a process that could not be started leaves the reason.
const START_ERROR: &str = "start-error";
/// The shell's exit code for a command that was not found.
const NOT_FOUND: u8 = 127;
/// The exit code for invalid arguments.
const USAGE: u8 = 64;
/// How long to wait for the child's `exec`, which normally takes milliseconds. A child that a slow disk delays further counts as started.
const EXEC_TIMEOUT: Duration = Duration::from_secs(5);
/// The poll interval while waiting for the child's `exec`.
const EXEC_POLL: Duration = Duration::from_millis(1);
/// The pause between rounds of killing leftover processes.
const SWEEP_AGAIN: Duration = Duration::from_millis(10);
/// The maximum number of kill rounds. Only a process that the kernel cannot kill survives them.
const SWEEP_ROUNDS: u32 = 500;

/// How long to wait for the output pipes to close. They stay open only if they were passed to an unrelated process.
const DRAIN_WAIT: Duration = Duration::from_secs(2);

/// The entry point of `process-shim`, with the arguments after the subcommand. Call this before starting a runtime or threads.
pub fn shim_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let argv: Vec<OsString> = args.into_iter().collect();
    let [role, home, id, cgroups @ ..] = argv.as_slice() else {
        return ExitCode::from(USAGE);
    };
    let Some(id) = id.to_str() else {
        return ExitCode::from(USAGE);
    };
    let files = Files::named(Path::new(home), id);
    match role.to_str() {
        Some("run") => run(&files),
        Some("exec") => exec_process(&files, cgroups),
        Some(CHECK) => exec_check(&files, cgroups),
        Some(COMMAND) => exec_command(&files, cgroups),
        _ => ExitCode::from(USAGE),
    }
}

fn run(files: &Files) -> ExitCode {
    // This fails only for a process group leader, which is already outside the agent's group.
    let _ = setsid();
    // Orphaned descendants become children of the shim, so that it can find and reap them.
    let _ = set_child_subreaper(Some(getpid()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let ended = runtime.and_then(|runtime| runtime.block_on(supervise(files)));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_line(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Prints a line for the agent. Errors are ignored, because the agent may have exited.
fn print_line(line: &str) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{line}");
    let _ = out.flush();
}

async fn supervise(files: &Files) -> io::Result<()> {
    let _lock = match record::lock(files) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            // A restarted agent has repeated the start. The first shim is still running the process.
            print_line(STARTED);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let spec = files
        .spec()?
        .ok_or_else(|| io::Error::other("the container's spec.json is missing"))?;
    let signals = Signals::listen()?;
    let (group, started_ms) = (Group::of_container(files.id(), &spec), clock::wall_ms());
    let mut copying = JoinSet::new();
    let status = match start(files, &group, &mut copying) {
        Ok(child) => {
            let running = Cell::new(None);
            let checking = run_health_checks(&spec, files, &group, &running);
            guard(child, signals, &group, checking, &running).await
        }
        Err(error) => Err(error),
    };
    sweep(&group).await;
    let _ = timeout(DRAIN_WAIT, copying.join_all()).await;
    let exit = status.map(|status| Exit {
        started_ms: Some(started_ms),
        ..exit(files, status, &group)
    });
    group.remove().await;
    files.write_exit(&exit?)
}

fn start(files: &Files, group: &Group, copying: &mut JoinSet<()>) -> io::Result<Child> {
    let (stdout, stderr) = (
        RotatingFile::open(files.path("stdout"))?,
        RotatingFile::open(files.path("stderr"))?,
    );
    let mut command = Command::new("/proc/self/exe");
    command
        .args([PROCESS_SHIM, "exec"])
        .arg(files.home())
        .arg(files.id())
        .args(group.directories());
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    copying.spawn(stdout.copy_from(child.stdout.take().expect("stdout is piped")));
    copying.spawn(stderr.copy_from(child.stderr.take().expect("stderr is piped")));
    let pid = pid(&child)?;
    let cgroups = group.directories().to_vec();
    files.write_shim(&ShimRecord {
        shim: ProcessIdentity::of(getpid())?,
        process: ProcessIdentity::of(pid)?,
        cgroups,
    })?;
    Ok(child)
}

/// The pid of a child that has not been reaped.
pub(super) fn pid(child: &Child) -> io::Result<Pid> {
    let number = child.id().and_then(|id| i32::try_from(id).ok());
    number
        .and_then(Pid::from_raw)
        .ok_or_else(|| io::Error::other("the child process has already been reaped"))
}

/// The signals that a shim handles. The handlers are installed before the shim's pid is published, because an unhandled signal kills it.
struct Signals {
    stop: UnixSignal,
    kill: UnixSignal,
    child: UnixSignal,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        Ok(Self {
            stop: signal(SignalKind::terminate())?,
            kill: signal(SignalKind::user_defined1())?,
            child: signal(SignalKind::child())?,
        })
    }
}

/// Waits for the process to exit. Meanwhile, runs its health checks and forwards the agent's signals.
async fn guard(
    mut child: Child,
    mut signals: Signals,
    group: &Group,
    checking: impl Future<Output = !>,
    checked: &Cell<Option<Pid>>,
) -> io::Result<ExitStatus> {
    let leader = pid(&child)?;
    let mut checking = std::pin::pin!(checking);
    let mut is_stopping = false;
    let _ = timeout(EXEC_TIMEOUT, wait_for_exec(leader)).await;
    print_line(STARTED);
    loop {
        tokio::select! {
            status = child.wait() => return status,
            // Health checks end once the container is stopping.
            never = &mut checking, if !is_stopping => match never {},
            _ = signals.stop.recv() => {
                is_stopping = true;
                signal_all(leader, Signal::TERM);
            }
            _ = signals.kill.recv() => {
                group.kill();
                signal_all(leader, Signal::KILL);
            }
            _ = signals.child.recv() => reap(&[Some(leader), checked.get()]),
        }
    }
}

/// Waits until the child has executed the task's command or has exited.
async fn wait_for_exec(child: Pid) {
    let argv = format!("/proc/{child}/cmdline");
    let is_shim = || {
        let argv = fs::read(&argv).unwrap_or_default();
        argv.split(|byte| *byte == 0).nth(1) == Some(PROCESS_SHIM.as_bytes())
    };
    while is_shim() {
        sleep(EXEC_POLL).await;
    }
}

/// Signals the process group of `leader`, or only `leader` if it has not created its group yet.
pub(super) fn signal_all(leader: Pid, signal: Signal) {
    if kill_process_group(leader, signal).is_err() {
        // A failure means that the process has exited, which the caller will soon see.
        let _ = kill_process(leader, signal);
    }
}

/// Kills all remaining descendants, because a container ends when its main process exits.
async fn sweep(group: &Group) {
    for _ in 0..SWEEP_ROUNDS {
        let left = children();
        if left.is_empty() {
            return;
        }
        group.kill();
        for pid in left {
            let _ = kill_process(pid, Signal::KILL);
        }
        sleep(SWEEP_AGAIN).await;
        reap(&[]);
    }
}

/// Reaps exited orphans. Skips `except`, whose exit statuses are collected elsewhere.
fn reap(except: &[Option<Pid>]) {
    let is_abandoned = |pid: &Pid| !except.contains(&Some(*pid));
    for pid in children().into_iter().filter(is_abandoned) {
        let _ = waitpid(Some(pid), WaitOptions::NOHANG);
    }
}

fn children() -> Vec<Pid> {
    let own = getpid().as_raw_nonzero().get();
    Stat::all()
        .filter(|(_, stat)| stat.parent == own)
        .map(|(pid, _)| pid)
        .collect()
}

fn exit(files: &Files, status: ExitStatus, group: &Group) -> Exit {
    let at_ms = clock::wall_ms();
    if let Ok(reason) = fs::read_to_string(files.path(START_ERROR)) {
        return Exit {
            code: None,
            reason: StartError::CannotStart(reason).to_string(),
            never_started: true,
            started_ms: None,
            at_ms,
            last_output: String::new(),
        };
    }
    // Like a shell, report death by a signal as 128 plus the signal number.
    let code = status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal));
    let is_out_of_memory =
        status.signal() == Some(Signal::KILL.as_raw()) && group.ran_out_of_memory();
    let reason = if is_out_of_memory {
        OUT_OF_MEMORY.to_owned()
    } else {
        String::new()
    };
    Exit {
        code,
        reason,
        never_started: false,
        started_ms: None,
        at_ms,
        last_output: String::new(),
    }
}

fn exec_process(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let reason = match prepare(files, cgroups) {
        Ok(spec) => launch::exec(&spec, &files.path("work")),
        Err(error) => format!("cannot prepare the process: {error}"),
    };
    // If this write fails, the agent still sees exit code 127.
    let _ = fs::write(files.path(START_ERROR), reason);
    ExitCode::from(NOT_FOUND)
}

fn exec_check(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let reason = match prepare(files, cgroups) {
        Ok(spec) => match &spec.health_check {
            Some(check) => launch::exec_beside(&spec, check.argv(), &files.path("work")),
            None => "the container has no health check".to_owned(),
        },
        Err(error) => format!("cannot prepare the health check: {error}"),
    };
    print_line(&reason);
    ExitCode::from(NOT_FOUND)
}

fn exec_command(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let argv = std::env::var(COMMAND_VARIABLE)
        .ok()
        .and_then(|json| serde_json::from_str::<Vec<String>>(&json).ok());
    let reason = match (
        prepare(files, cgroups),
        argv.filter(|argv| !argv.is_empty()),
    ) {
        (Ok(mut spec), Some(argv)) => {
            // The call fails unless standard input is a terminal.
            if rustix::process::ioctl_tiocsctty(io::stdin()).is_ok() {
                spec.environment
                    .entry("TERM".to_owned())
                    .or_insert_with(|| "xterm".to_owned());
            }
            launch::exec_beside(&spec, argv, &files.path("work"))
        }
        (Ok(_), None) => return ExitCode::from(USAGE),
        (Err(error), _) => format!("cannot prepare the command: {error}"),
    };
    let _ = writeln!(io::stderr(), "{reason}");
    ExitCode::from(NOT_FOUND)
}

fn prepare(files: &Files, cgroups: &[OsString]) -> io::Result<ContainerSpec> {
    let mut spec = files
        .spec()?
        .ok_or_else(|| io::Error::other("the container's spec.json is missing"))?;
    launch::restore_resolved(&mut spec);
    setsid()?;
    Group::from_directories(cgroups.iter().map(PathBuf::from).collect()).enter()?;
    Ok(spec)
}
