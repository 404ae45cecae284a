//! The shim: a small process between the agent and a task's process. It outlives the agent, passes signals on, ends whatever its
//! process left behind, and writes down how it ended. It is this executable run as `process-shim`.
//!
//! `process-shim run HOME ID` is the shim; `process-shim exec HOME ID CGROUP...` is its child, which enters the cgroups, leads a
//! session of its own and becomes the task's process. `process-shim check HOME ID CGROUP...` is one too, and becomes a run of its
//! health check. `process-shim command HOME ID CGROUP...` is the agent's child, and becomes the command of an exec session.

use std::cell::Cell;
use std::convert::Infallible;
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
use super::record::{self, Files, ProcessMark, ShimRecord, Stat};
use crate::clock;
use crate::runtime::{ContainerSpec, Exit, OUT_OF_MEMORY, StartError};

/// The word that makes this executable a shim: what follows it is for [`shim_main`].
pub const PROCESS_SHIM: &str = "process-shim";
/// What a shim says on its standard output once its process runs; anything else is the reason why it does not.
pub(super) const STARTED: &str = "started";
/// The role of a run of a health check.
pub(super) const CHECK: &str = "check";
/// The role of an exec session's command, and the variable that holds its words as JSON.
pub(super) const COMMAND: &str = "command";
pub(super) const COMMAND_VARIABLE: &str = "QUORATE_COMMAND";
/// The file in which a process that could not be started leaves the reason.
const START_ERROR: &str = "start-error";
/// What a shell exits with when there is nothing to run.
const NOT_FOUND: u8 = 127;
/// The words were not those an agent would say.
const USAGE: u8 = 64;
/// A child becomes the task's process within milliseconds. One that a disk holds up for longer is started all the same.
const BECOMES: Duration = Duration::from_secs(5);
/// Pause between two looks at that.
const LOOK_AGAIN: Duration = Duration::from_millis(1);
/// Killed processes are looked for again after this, until there are none.
const SWEEP_AGAIN: Duration = Duration::from_millis(10);
/// More rounds than this are needed only by a process the kernel itself cannot end.
const SWEEP_ROUNDS: u32 = 500;

/// After the sweep the pipes are closed, unless a process passed them on to a stranger.
const DRAIN_WAIT: Duration = Duration::from_secs(2);

/// The entry of `process-shim`: `args` are the words after it. The binary must call this before it starts a runtime or threads.
pub fn shim_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = args.into_iter().collect();
    let [role, home, id, cgroups @ ..] = words.as_slice() else {
        return ExitCode::from(USAGE);
    };
    let Some(id) = id.to_str() else {
        return ExitCode::from(USAGE);
    };
    let files = Files::named(Path::new(home), id);
    match role.to_str() {
        Some("run") => run(&files),
        Some("exec") => become_process(&files, cgroups),
        Some(CHECK) => become_check(&files, cgroups),
        Some(COMMAND) => become_command(&files, cgroups),
        _ => ExitCode::from(USAGE),
    }
}

fn run(files: &Files) -> ExitCode {
    // Fails only for the leader of a group, which is then no child of the agent's group either.
    let _ = setsid();
    // Whatever its process abandons becomes a child of the shim, and can be found and waited for.
    let _ = set_child_subreaper(Some(getpid()));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let ended = runtime.and_then(|runtime| runtime.block_on(supervise(files)));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// The agent may be gone, and with it the reader.
fn say(line: &str) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{line}");
    let _ = out.flush();
}

async fn supervise(files: &Files) -> io::Result<()> {
    let _lock = match record::lock(files) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            // An agent that died while it started this has come back; the first shim goes on.
            say(STARTED);
            return Ok(());
        }
        Err(error) => return Err(error),
    };
    let spec = files
        .spec()?
        .ok_or_else(|| io::Error::other("there is nothing to run"))?;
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
        shim: ProcessMark::of(getpid())?,
        process: ProcessMark::of(pid)?,
        cgroups,
    })?;
    Ok(child)
}

/// The number of a child that was not waited for.
pub(super) fn pid(child: &Child) -> io::Result<Pid> {
    let number = child.id().and_then(|id| i32::try_from(id).ok());
    number
        .and_then(Pid::from_raw)
        .ok_or_else(|| io::Error::other("a child that was not waited for has a number"))
}

/// What the agent, and the kernel, say to a shim. Listened to before anyone can know of it, since an unheard signal kills.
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

/// Waits for the process, and meanwhile checks how well it is and does what the agent's signals ask for.
async fn guard(
    mut child: Child,
    mut signals: Signals,
    group: &Group,
    checking: impl Future<Output = Infallible>,
    checked: &Cell<Option<Pid>>,
) -> io::Result<ExitStatus> {
    let leader = pid(&child)?;
    let mut checking = std::pin::pin!(checking);
    let mut is_stopping = false;
    let _ = timeout(BECOMES, become_task(leader)).await;
    say(STARTED);
    loop {
        tokio::select! {
            status = child.wait() => return status,
            // What is told to stop need not be well any more.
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

/// Waits until a child is no shim any more, but the task's process, or none.
async fn become_task(child: Pid) {
    let words = format!("/proc/{child}/cmdline");
    let is_shim = || {
        let words = fs::read(&words).unwrap_or_default();
        words.split(|byte| *byte == 0).nth(1) == Some(PROCESS_SHIM.as_bytes())
    };
    while is_shim() {
        sleep(LOOK_AGAIN).await;
    }
}

/// The group of which the process is the leader; just after its start it leads none yet.
pub(super) fn signal_all(leader: Pid, signal: Signal) {
    if kill_process_group(leader, signal).is_err() {
        // Not there any more: then its end is about to be seen.
        let _ = kill_process(leader, signal);
    }
}

/// A container ends with its first process: ends all that are left, wherever they went.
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

/// Waits for abandoned processes that have ended; not for `except`, whose status is wanted elsewhere.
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
    // A shell's way to tell a signal.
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

fn become_process(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let reason = match prepare(files, cgroups) {
        Ok(spec) => launch::exec(&spec, &files.path("work")),
        Err(error) => format!("prepare the process: {error}"),
    };
    // Without this file the agent sees an exit with 127, which tells nearly as much.
    let _ = fs::write(files.path(START_ERROR), reason);
    ExitCode::from(NOT_FOUND)
}

fn become_check(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let reason = match prepare(files, cgroups) {
        Ok(spec) => match &spec.health_check {
            Some(check) => launch::exec_beside(&spec, check.words(), &files.path("work")),
            None => "there is nothing to check".to_owned(),
        },
        Err(error) => format!("prepare the health check: {error}"),
    };
    say(&reason);
    ExitCode::from(NOT_FOUND)
}

fn become_command(files: &Files, cgroups: &[OsString]) -> ExitCode {
    let words = std::env::var(COMMAND_VARIABLE)
        .ok()
        .and_then(|json| serde_json::from_str::<Vec<String>>(&json).ok());
    let reason = match (
        prepare(files, cgroups),
        words.filter(|words| !words.is_empty()),
    ) {
        (Ok(mut spec), Some(words)) => {
            // It fails unless standard input is a terminal.
            if rustix::process::ioctl_tiocsctty(io::stdin()).is_ok() {
                spec.environment
                    .entry("TERM".to_owned())
                    .or_insert_with(|| "xterm".to_owned());
            }
            launch::exec_beside(&spec, words, &files.path("work"))
        }
        (Ok(_), None) => return ExitCode::from(USAGE),
        (Err(error), _) => format!("prepare the command: {error}"),
    };
    let _ = writeln!(io::stderr(), "{reason}");
    ExitCode::from(NOT_FOUND)
}

fn prepare(files: &Files, cgroups: &[OsString]) -> io::Result<ContainerSpec> {
    let mut spec = files
        .spec()?
        .ok_or_else(|| io::Error::other("there is nothing to run"))?;
    launch::restore_resolved(&mut spec);
    setsid()?;
    Group::from_directories(cgroups.iter().map(PathBuf::from).collect()).enter()?;
    Ok(spec)
}
