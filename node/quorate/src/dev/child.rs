//! Supervises child processes: restarts one that dies, with a growing pause, and reports it.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::layout::Member;
use crate::failure::{Exit, Failure};
use crate::render::print;

/// The pause before a dead child is restarted, doubled each time up to the maximum. The first is longer than an election, so that a user who kills
/// the leader sees another node take over.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A child that ran this long has started successfully, so its restart backoff is reset.
const STEADY: Duration = Duration::from_secs(20);

/// The time between SIGTERM and SIGKILL. A node's leadership transfer and flush, and an agent's last report, take well under a second.
const CLOSING: Duration = Duration::from_secs(10);

/// Exit codes of errors that a restart cannot fix: usage, settings, data directory, disk and port.
const FATAL_EXIT_CODES: [i32; 5] = [2, 64, 73, 74, 98];

/// How much of a log is shown when its process cannot run.
const LOG_LINES_SHOWN: usize = 5;

/// Supervised processes that are stopped together.
pub(crate) struct ProcessGroup {
    members: Vec<RunningMember>,
    stop: CancellationToken,
    supervisors: JoinSet<Result<(), Failure>>,
}

/// A cluster member with its current process id.
#[derive(Clone)]
pub(crate) struct RunningMember {
    pub(crate) member: Member,
    pid: watch::Receiver<Option<u32>>,
}

impl RunningMember {
    /// The process, if one is running.
    pub(crate) fn pid(&self) -> Option<u32> {
        *self.pid.borrow()
    }
}

impl ProcessGroup {
    /// Starts every member and keeps each running.
    pub(crate) fn start(program: &Path, members: impl IntoIterator<Item = Member>) -> Self {
        let mut group = Self {
            members: Vec::new(),
            stop: CancellationToken::new(),
            supervisors: JoinSet::new(),
        };
        for member in members {
            let (pid_sender, pid) = watch::channel(None);
            let supervisor = Supervisor {
                program: program.to_owned(),
                member: member.clone(),
                pid: pid_sender,
                stop: group.stop.clone(),
            };
            group.supervisors.spawn(supervisor.run());
            group.members.push(RunningMember { member, pid });
        }
        group
    }

    /// Each member, in the order they were given.
    pub(crate) fn members(&self) -> Vec<RunningMember> {
        self.members.clone()
    }

    /// Waits until a member fails permanently, and returns the error.
    pub(crate) async fn wait_for_failure(&mut self) -> Failure {
        loop {
            match self.supervisors.join_next().await {
                Some(Ok(Err(failure))) => return failure,
                Some(Ok(Ok(()))) => {}
                Some(Err(panicked)) => {
                    return Failure::new(Exit::Failed, "the supervisor of a child process failed")
                        .because(panicked);
                }
                None => std::future::pending().await,
            }
        }
    }

    /// Stops every member with SIGTERM, and with SIGKILL after a timeout.
    pub(crate) async fn end(&mut self) {
        self.stop.cancel();
        // Errors are ignored: a supervisor that has failed has no process left to stop.
        while self.supervisors.join_next().await.is_some() {}
    }
}

struct Supervisor {
    program: PathBuf,
    member: Member,
    pid: watch::Sender<Option<u32>>,
    stop: CancellationToken,
}

impl Supervisor {
    async fn run(self) -> Result<(), Failure> {
        let Member { name, log, .. } = &self.member;
        let mut pause = PAUSE_MIN;
        loop {
            let mut child = self.spawn().map_err(|error| {
                Failure::new(Exit::Failed, format!("cannot start {name}")).because(error)
            })?;
            let pid = child.id();
            self.pid.send_replace(pid);
            let started_at = Instant::now();
            let status = tokio::select! {
                ended = child.wait() => ended.map_err(|error| Failure::new(Exit::Failed, format!("cannot wait for {name}")).because(error))?,
                () = self.stop.cancelled() => { close(&mut child).await; return Ok(()) }
            };
            self.pid.send_replace(None);
            if let Some(code) = status.code().filter(|code| FATAL_EXIT_CODES.contains(code)) {
                return Err(self.fatal_failure(code));
            }
            if started_at.elapsed() >= STEADY {
                pause = PAUSE_MIN;
            }
            let pid = pid.map_or_else(|| "?".to_owned(), |pid| pid.to_string());
            print(&format!(
                "{name} (pid {pid}) ended: {}; it starts again in {pause:?}; its log: {}\n",
                cause(status),
                log.display()
            ))?;
            tokio::select! {
                () = sleep(pause) => pause = (pause * 2).min(PAUSE_MAX),
                () = self.stop.cancelled() => return Ok(()),
            }
        }
    }

    /// Spawns the child in its own process group, so that Ctrl-C reaches only the parent. The child exits if the parent dies.
    fn spawn(&self) -> io::Result<Child> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.member.log)?;
        let inherited = std::env::vars_os().map(|(name, _)| name);
        let ours = inherited.filter(|name| name.to_string_lossy().starts_with("QUORATE_"));
        let mut command = Command::new(&self.program);
        for name in ours {
            command.env_remove(name);
        }
        command
            .args(&self.member.arguments)
            .args(["--die-with", &std::process::id().to_string()])
            .envs(self.member.variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
    }

    fn fatal_failure(&self, code: i32) -> Failure {
        let Member { name, log, .. } = &self.member;
        let text = std::fs::read_to_string(log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n  ");
        let code = u8::try_from(code).expect("exit codes are bytes");
        Failure::with_code(
            code,
            format!("{name} cannot run; {} ends with\n  {tail}", log.display()),
        )
    }
}

/// SIGTERM, then SIGKILL after a timeout.
async fn close(child: &mut Child) {
    let pid = child
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .and_then(Pid::from_raw);
    // A child without an id has already been reaped. If the signal fails, the child has already exited.
    let _gone = pid.map(|pid| kill_process(pid, Signal::TERM));
    if timeout(CLOSING, child.wait()).await.is_err() {
        let _gone = child.kill().await;
    }
}

fn cause(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn shell(directory: &Path, script: &str) -> (PathBuf, Member) {
        let member = Member {
            name: "child".to_owned(),
            arguments: vec!["-c".to_owned(), script.to_owned(), "sh".to_owned()],
            variables: vec![("DIR".to_owned(), directory.display().to_string())],
            data_dir: directory.to_owned(),
            log: directory.join("log"),
        };
        (PathBuf::from("/bin/sh"), member)
    }

    async fn eventually(mut is_so: impl FnMut() -> bool) {
        timeout(Duration::from_secs(20), async {
            while !is_so() {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await
        .expect("it becomes so in time");
    }

    #[tokio::test]
    async fn a_child_that_dies_is_started_again() {
        let directory = tempfile::tempdir().unwrap();
        let (program, member) = shell(
            directory.path(),
            "echo life; [ -e $DIR/second ] || { touch $DIR/second; exit 1; }; sleep 60",
        );
        let mut group = ProcessGroup::start(&program, [member.clone()]);
        eventually(|| {
            std::fs::read_to_string(&member.log).is_ok_and(|log| log.matches("life").count() == 2)
        })
        .await;
        let child = group.members().remove(0);
        eventually(|| child.pid().is_some()).await;
        let pid = Pid::from_raw(i32::try_from(child.pid().unwrap()).unwrap()).unwrap();
        group.end().await;
        assert!(
            rustix::process::test_kill_process(pid).is_err(),
            "the child is gone"
        );
    }

    #[tokio::test]
    async fn a_child_that_cannot_start_is_given_up_with_its_last_output() {
        let directory = tempfile::tempdir().unwrap();
        let (program, member) = shell(directory.path(), "echo the port is taken; exit 98");
        let failure = ProcessGroup::start(&program, [member])
            .wait_for_failure()
            .await;
        assert!(
            failure.code == 98 && failure.to_string().contains("the port is taken"),
            "{failure}"
        );
    }
}
