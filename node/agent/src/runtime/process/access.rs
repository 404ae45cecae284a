//! Output, statistics and exec of containers that are plain processes.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use quorate_proto::monitoring::TerminalSize;
use quorate_proto::monitoring::session_frame::Body;
use rustix::process::{Pid, Signal};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::record::{Files, ShimRecord, Stat};
use super::{SHIM, launch, logs, shim};
use crate::runtime::access::{Container, Counters, LogSource};
use crate::runtime::session_io::SessionIo;

/// How often a session checks that its container still runs.
const LIVENESS_POLL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(crate) struct ProcessAccess {
    /// The agent's data directory.
    pub(super) home: PathBuf,
    /// Whether only the sample application may run.
    pub(super) only_sample: bool,
}

/// The agent's ends of a command's streams.
struct Streams {
    stdin: Box<dyn AsyncWrite + Send + Unpin>,
    stdout: Box<dyn AsyncRead + Send + Unpin>,
    stderr: Box<dyn AsyncRead + Send + Unpin>,
    terminal: Option<OwnedFd>,
}

impl ProcessAccess {
    pub(crate) fn log_source(&self, runtime_id: &str) -> LogSource {
        let files = Files::named(&self.home, runtime_id);
        LogSource::Plain(
            ["stdout", "stderr"].map(|name| files.path(name)),
            logs::OLDER_FILES + 1,
        )
    }

    fn running_shim(&self, runtime_id: &str) -> Option<ShimRecord> {
        Files::named(&self.home, runtime_id)
            .shim()
            .ok()?
            .filter(|record| record.shim.is_alive())
    }

    pub(crate) async fn counters(
        &self,
        containers: &[Container],
    ) -> Vec<Option<(Counters, Instant)>> {
        let (this, ids): (_, Vec<String>) = (
            self.clone(),
            containers
                .iter()
                .map(|one| one.runtime_id.clone())
                .collect(),
        );
        let sample = move || {
            let mut children: BTreeMap<i32, Vec<(Pid, Stat)>> = BTreeMap::new();
            Stat::all()
                .for_each(|process| children.entry(process.1.parent).or_default().push(process));
            ids.iter()
                .map(|id| {
                    Some((
                        sum_descendants(this.running_shim(id)?.shim.pid(), &mut children)?,
                        Instant::now(),
                    ))
                })
                .collect()
        };
        if containers.is_empty() {
            Vec::new()
        } else {
            tokio::task::spawn_blocking(sample)
                .await
                .unwrap_or_default()
        }
    }

    pub(crate) async fn exec(
        &self,
        runtime_id: &str,
        command: &[String],
        terminal: Option<TerminalSize>,
        io: SessionIo,
    ) -> Result<i32, String> {
        if self.only_sample {
            return Err(super::ONLY_SAMPLE.to_owned());
        }
        let record = self
            .running_shim(runtime_id)
            .ok_or("the container is not running")?;
        let (mut child, streams) = self
            .spawn(runtime_id, &record, command, terminal)
            .map_err(|error| format!("cannot start the command: {error}"))?;
        let (leader, exited) = (
            shim::pid(&child).map_err(|error| error.to_string())?,
            CancellationToken::new(),
        );
        let run = async {
            let wait = async { (child.wait().await, exited.cancel()).0 };
            tokio::join!(
                wait,
                io.output.copy_from(streams.stdout, Body::Stdout, &exited),
                io.output.copy_from(streams.stderr, Body::Stderr, &exited)
            )
            .0
        };
        let resize = |size| {
            streams
                .terminal
                .iter()
                .for_each(|terminal| set_size(terminal, size));
            std::future::ready(())
        };
        let container_ends = async {
            while record.shim.is_alive() {
                sleep(LIVENESS_POLL).await;
            }
        };
        let (signal, why) = tokio::select! {
            status = run => return status.map(|status| status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))).map_err(|error| error.to_string()),
            () = io.input.copy_to(streams.stdin, terminal.is_some(), resize) => (Signal::HUP, "the client disconnected"),
            () = io.output.closed() => (Signal::HUP, "the client disconnected"),
            () = container_ends => (Signal::KILL, "the container has stopped"),
        };
        if !exited.is_cancelled() {
            shim::signal_all(leader, signal);
        }
        Err(why.to_owned())
    }

    fn spawn(
        &self,
        runtime_id: &str,
        record: &ShimRecord,
        argv: &[String],
        terminal: Option<TerminalSize>,
    ) -> io::Result<(Child, Streams)> {
        // The container's secrets are only in its shim's environment.
        let environment = fs::read(format!("/proc/{}/environ", record.shim.pid()))?;
        let resolved = environment
            .split(|byte| *byte == 0)
            .filter(|pair| pair.starts_with(launch::RESOLVED.as_bytes()))
            .filter_map(|pair| {
                let (name, value) = pair.split_at(pair.iter().position(|byte| *byte == b'=')?);
                Some((OsStr::from_bytes(name), OsStr::from_bytes(&value[1..])))
            });
        let mut command = Command::new(SHIM);
        command
            .args([shim::PROCESS_SHIM, shim::COMMAND])
            .arg(&self.home)
            .arg(runtime_id)
            .args(&record.cgroups);
        command
            .envs(resolved)
            .env(shim::COMMAND_VARIABLE, serde_json::to_string(argv)?);
        let Some(size) = terminal else {
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn()?;
            let pipes = child
                .stdin
                .take()
                .zip(child.stdout.take())
                .zip(child.stderr.take());
            let ((stdin, stdout), stderr) = pipes.expect("all three are piped");
            return Ok((
                child,
                Streams {
                    stdin: Box::new(stdin),
                    stdout: Box::new(stdout),
                    stderr: Box::new(stderr),
                    terminal: None,
                },
            ));
        };
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let master = openpt(flags)?;
        unlockpt(&master)?;
        set_size(&master, size);
        let peer = ioctl_tiocgptpeer(&master, flags)?;
        rustix::io::ioctl_fionbio(&master, true)?;
        let streams = Streams {
            stdin: Box::new(pipe::Sender::from_owned_fd_unchecked(master.try_clone()?)?),
            stdout: Box::new(pipe::Receiver::from_owned_fd_unchecked(
                master.try_clone()?,
            )?),
            stderr: Box::new(tokio::io::empty()),
            terminal: Some(master),
        };
        Ok((
            command
                .stdin(peer.try_clone()?)
                .stdout(peer.try_clone()?)
                .stderr(peer)
                .spawn()?,
            streams,
        ))
    }
}

fn set_size(terminal: &OwnedFd, size: TerminalSize) {
    // This fails only if the descriptor is not a terminal.
    let _ = tcsetwinsize(
        terminal,
        Winsize {
            ws_row: size.rows as u16,
            ws_col: size.columns as u16,
            ws_xpixel: 0,
            ws_ypixel: 0,
        },
    );
}

/// Sums the usage of the shim's descendants, which include orphans because the shim adopts them. Shared pages count once per process.
fn sum_descendants(shim: Pid, children: &mut BTreeMap<i32, Vec<(Pid, Stat)>>) -> Option<Counters> {
    let (mut ticks, mut pages, mut parents) = (Stat::read(shim).ok()?.cpu_ticks[1], 0, vec![shim]);
    while let Some(parent) = parents.pop() {
        for (pid, stat) in children
            .remove(&parent.as_raw_nonzero().get())
            .unwrap_or_default()
        {
            (ticks, pages) = (
                ticks + stat.cpu_ticks[0] + stat.cpu_ticks[1],
                pages + stat.resident_pages,
            );
            parents.push(pid);
        }
    }
    Some(Counters {
        cpu_ns: ticks * (1_000_000_000 / rustix::param::clock_ticks_per_second()),
        memory_bytes: pages * rustix::param::page_size() as u64,
        ..Counters::default()
    })
}
