//! Output, statistics and exec of Docker containers.

use std::fs;
use std::io::{self, Read as _};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::BytesMut;
use futures::{Stream, StreamExt as _, stream};
use quorate_proto::monitoring::TerminalSize;
use quorate_proto::monitoring::session_frame::Body;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout};

use super::api::{
    CreateExecOptions, Engine, LogOutput, LogsOptionsBuilder, ResizeExecOptions, StartExecOptions,
    StartExecResults, StatsOptionsBuilder, is_status, text,
};
use crate::clock;
use crate::network::namespace;
use crate::runtime::access::{Container, Counters, LogSource, Piece, Pieces};
use crate::runtime::session_io::SessionIo;

/// The number of concurrent statistics requests. The engine answers all waiting requests once a second.
const STATS_AT_ONCE: usize = 64;
const STATS_WAIT: Duration = Duration::from_secs(4);
/// Most of the kernel's files fit into a buffer of this size.
const KERNEL_FILE_BYTES: usize = 4096;
/// The engine records a command's exit code shortly after its output ends.
pub(super) const EXIT_POLL: Duration = Duration::from_millis(50);
/// How long the engine may take to start a command whose client has already disconnected.
const EXEC_START_WAIT: Duration = Duration::from_secs(60);
/// As in ECS, commands run as root by default.
const EXEC_USER: &str = "0";

#[derive(Clone)]
pub(crate) struct DockerAccess(
    pub(super) Engine,
    pub(super) std::sync::Arc<parking_lot::Mutex<Sampled>>,
);

/// By container, its network mode and its first process.
type Sampled = std::collections::BTreeMap<String, (String, Option<i64>)>;

/// Returns `pid` if it is a process of the container on this machine. A remote engine, or one in another pid namespace, has other pids.
fn local_pid(pid: Option<i64>, runtime_id: &str) -> Option<i64> {
    pid.filter(|pid| cgroups_of(*pid, runtime_id).is_some())
}

/// Returns the content of `/proc/PID/cgroup`, if the process belongs to the container.
fn cgroups_of(pid: i64, runtime_id: &str) -> Option<String> {
    read_kernel_file(&format!("/proc/{pid}/cgroup")).filter(|it| it.contains(runtime_id))
}

/// Reads a file of `/proc` or `/sys`. Such a file has no size, so `fs::read_to_string` would read it in many small pieces.
fn read_kernel_file(path: &str) -> Option<String> {
    let mut text = String::with_capacity(KERNEL_FILE_BYTES);
    // `take` keeps the standard library from asking for the size.
    let mut file = fs::File::open(path).ok()?.take(u64::MAX);
    file.read_to_string(&mut text).ok()?;
    Some(text)
}

/// Bytes received and sent on all interfaces but loopback, from `/proc/PID/net/dev`.
fn network_totals(table: &str) -> [u64; 2] {
    let interfaces = table
        .lines()
        .filter_map(|line| line.split_once(':'))
        .filter(|(name, _)| name.trim() != "lo");
    let column = |numbers: &str, place| {
        numbers
            .split_whitespace()
            .nth(place)
            .and_then(|number| number.parse().ok())
            .unwrap_or(0)
    };
    interfaces.fold([0, 0], |[received, sent], (_, numbers)| {
        [received + column(numbers, 0), sent + column(numbers, 8)]
    })
}

impl DockerAccess {
    /// Finds the container's log files, or falls back to the API. Files are several times faster, and show when rotation has lost lines.
    pub(crate) async fn log_source(&self, runtime_id: &str) -> Result<LogSource, String> {
        let found = self
            .0
            .inspect_container(runtime_id, None)
            .await
            .map_err(|error| text(&error))?;
        let log = found
            .host_config
            .and_then(|config| config.log_config)
            .unwrap_or_default();
        let options = log.config.unwrap_or_default();
        let (source, path): (fn(_, _) -> _, PathBuf) = match (
            log.typ.as_deref(),
            options.get("compress").map(String::as_str),
        ) {
            (Some("json-file"), None | Some("false")) => (
                LogSource::JsonFile,
                found.log_path.unwrap_or_default().into(),
            ),
            (Some("local"), Some("false")) => {
                let root = self
                    .0
                    .info()
                    .await
                    .map_err(|error| text(&error))?
                    .docker_root_dir
                    .unwrap_or_default();
                (
                    LogSource::Local,
                    format!(
                        "{root}/containers/{}/local-logs/container.log",
                        found.id.unwrap_or_default()
                    )
                    .into(),
                )
            }
            _ => return Ok(LogSource::Engine),
        };
        // `local-logs` appears only when the container starts.
        let directory = path
            .ancestors()
            .skip(1)
            .find(|it| !it.ends_with("local-logs"));
        if directory.is_none_or(|it| fs::read_dir(it).is_err()) {
            return Ok(LogSource::Engine);
        }
        Ok(source(
            path,
            options
                .get("max-file")
                .and_then(|count| count.parse().ok())
                .unwrap_or(1),
        ))
    }

    pub(crate) fn follow(&self, runtime_id: &str, since_s: i64) -> Pieces {
        let options = LogsOptionsBuilder::default()
            .follow(true)
            .stdout(true)
            .stderr(true)
            .timestamps(true)
            .since(since_s.try_into().unwrap_or(0));
        let outputs = self.0.logs(runtime_id, Some(options.build()));
        let pieces = whole_lines(outputs).filter_map(async |output| match output {
            Ok(output) => Some(Ok(piece(output))),
            // The container is gone, or its log driver cannot be read.
            Err(error) if is_status(&error, 404) || is_status(&error, 501) => None,
            Err(error) => Some(Err(text(&error))),
        });
        Box::pin(pieces)
    }

    pub(crate) async fn counters(
        &self,
        containers: &[Container],
    ) -> Vec<Option<(Counters, Instant)>> {
        self.1
            .lock()
            .retain(|id, _| containers.iter().any(|it| it.runtime_id == *id));
        let samples: Vec<_> = containers
            .iter()
            .map(|container| Box::pin(timeout_none(self.sample(&container.runtime_id))))
            .collect();
        stream::iter(samples)
            .buffered(STATS_AT_ONCE)
            .collect()
            .await
    }

    async fn usage_by_engine(&self, runtime_id: &str) -> Option<(u64, u64)> {
        let options = StatsOptionsBuilder::default()
            .stream(false)
            .one_shot(true)
            .build();
        let stats = Box::pin(self.0.stats(runtime_id, Some(options)))
            .next()
            .await?
            .ok()?;
        let memory = stats.memory_stats?;
        // Like `docker stats`, exclude the reclaimable page cache. The first key is for cgroup v1.
        let cache = memory.stats.and_then(|stats| {
            stats
                .get("total_inactive_file")
                .or(stats.get("inactive_file"))
                .copied()
        });
        Some((
            stats.cpu_stats?.cpu_usage?.total_usage?,
            memory.usage.unwrap_or(0).saturating_sub(cache.unwrap_or(0)),
        ))
    }

    async fn sample(&self, runtime_id: &str) -> Option<(Counters, Instant)> {
        let known = self.1.lock().get(runtime_id).cloned();
        let known = known.and_then(|(mode, pid)| Some((mode, pid, cgroups_of(pid?, runtime_id)?)));
        let (mode, pid, cgroups) = match known {
            Some(known) => known,
            None => {
                let found = self.0.inspect_container(runtime_id, None).await.ok()?;
                let mode = found.host_config?.network_mode.unwrap_or_default();
                let pid = local_pid(found.state?.pid, runtime_id);
                self.1
                    .lock()
                    .insert(runtime_id.to_owned(), (mode.clone(), pid));
                let cgroups = pid.and_then(|pid| cgroups_of(pid, runtime_id));
                (mode, pid, cgroups.unwrap_or_default())
            }
        };
        let read = |path: &str| read_kernel_file(&format!("/sys/fs/cgroup/{path}"));
        let (cpu_ns, memory_bytes) = match super::cgroup_usage::of(&cgroups, runtime_id, read) {
            Some(usage) => usage,
            None => self.usage_by_engine(runtime_id).await?,
        };
        // The engine's own figures lack the interface of the task network.
        let interfaces = pid
            .filter(|_| mode != "host")
            .and_then(|pid| read_kernel_file(&format!("/proc/{pid}/net/dev")));
        let counters = Counters {
            cpu_ns,
            memory_bytes,
            network: network_totals(&interfaces.unwrap_or_default()),
            shares_network: mode.starts_with("container:"),
        };
        Some((counters, Instant::now()))
    }

    pub(crate) async fn exec(
        &self,
        runtime_id: &str,
        command: Vec<String>,
        user: Option<&str>,
        terminal: Option<TerminalSize>,
        io: SessionIo,
    ) -> Result<i32, String> {
        let tty = terminal.is_some();
        // Docker's own message advises unpausing the container, which would fail a backup.
        let failed = |error| match text(&error) {
            said if said.contains("is paused") => {
                "the container is paused, for example for a backup; try again in a moment"
                    .to_owned()
            }
            said => said,
        };
        let options = CreateExecOptions {
            cmd: Some(command),
            user: Some(user.unwrap_or(EXEC_USER).to_owned()),
            tty: Some(tty),
            attach_stdin: Some(true),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..Default::default()
        };
        let id = self
            .0
            .create_exec(runtime_id, options)
            .await
            .map_err(failed)?
            .id;
        // With `tty: false`, the engine frames even a terminal's output.
        let started = self
            .0
            .start_exec(
                &id,
                Some(StartExecOptions {
                    tty: false,
                    ..Default::default()
                }),
            )
            .await;
        let StartExecResults::Attached { mut output, input } = started.map_err(failed)? else {
            return Err("the engine did not attach to the command".to_owned());
        };
        let resize = |size: TerminalSize| self.resize(&id, size);
        if let Some(size) = terminal {
            resize(size).await;
        }
        let run = async {
            while let Some(part) = output.next().await {
                io.output
                    .send(match part.map_err(failed)? {
                        LogOutput::StdErr { message } => Body::Stderr(message),
                        other => Body::Stdout(other.into_bytes()),
                    })
                    .await;
            }
            loop {
                match self.0.inspect_exec(&id).await.map_err(failed)? {
                    found if found.running == Some(true) => sleep(EXIT_POLL).await,
                    found => {
                        return found.exit_code.map(|code| code as i32).ok_or_else(|| {
                            "the engine has no exit code for the command".to_owned()
                        });
                    }
                }
            }
        };
        tokio::select! {
            ended = run => return ended,
            () = io.input.copy_to(input, tty, resize) => {}
            () = io.output.closed() => {}
        }
        self.hang_up(runtime_id, &id).await;
        Err("the client disconnected".to_owned())
    }

    /// Sends SIGHUP to a command that still runs. The engine has no call that ends a command.
    async fn hang_up(&self, runtime_id: &str, exec_id: &str) {
        let Ok(pid) = timeout(EXEC_START_WAIT, self.pid_of_command(exec_id)).await else {
            tracing::warn!(
                container = runtime_id,
                "cannot end the command of a session, because the engine has not reported its process id"
            );
            return;
        };
        if let Some(pid) =
            local_pid(pid, runtime_id).and_then(|pid| Pid::from_raw(pid.try_into().ok()?))
        {
            let _ =
                kill_process_group(pid, Signal::HUP).or_else(|_| kill_process(pid, Signal::HUP));
        }
    }

    /// Waits for the command's process id. Returns `None` if the command has ended or the engine does not answer.
    /// The engine attaches before it starts a command, and may pass on output before it has recorded the id.
    async fn pid_of_command(&self, exec_id: &str) -> Option<i64> {
        loop {
            let found = self.0.inspect_exec(exec_id).await.ok()?;
            match (found.running, found.pid, found.exit_code) {
                (Some(true), Some(pid @ 1..), _) => return Some(pid),
                (Some(true), ..) | (.., None) => sleep(EXIT_POLL).await,
                _ => return None,
            }
        }
    }

    /// Resizes the command's terminal. Errors are ignored, because they mean that the command has exited.
    async fn resize(&self, exec_id: &str, size: TerminalSize) {
        let _ = self
            .0
            .resize_exec(
                exec_id,
                ResizeExecOptions {
                    height: size.rows as u16,
                    width: size.columns as u16,
                },
            )
            .await;
    }

    /// Connects to a port inside the container. Without root, the agent cannot enter the container's network and reaches only mapped ports.
    pub(crate) async fn connect(&self, container: &Container, port: u16) -> io::Result<TcpStream> {
        let found = self
            .0
            .inspect_container(&container.runtime_id, None)
            .await
            .map_err(|error| io::Error::other(text(&error)))?;
        let pid = local_pid(
            found.state.and_then(|state| state.pid),
            &container.runtime_id,
        )
        .ok_or_else(|| io::Error::other("its process is not on this machine"));
        match (
            pid.and_then(namespace::of_process)
                .and_then(|network| namespace::enter(&network, TcpSocket::new_v4)),
            container.host_port(port),
        ) {
            (Ok(socket), _) => socket.connect((Ipv4Addr::LOCALHOST, port).into()).await,
            (Err(_), Some(host_port)) => TcpStream::connect((Ipv4Addr::LOCALHOST, host_port)).await,
            (Err(error), None) => Err(error),
        }
    }
}

async fn timeout_none<T>(work: impl Future<Output = Option<T>>) -> Option<T> {
    timeout(STATS_WAIT, work).await.ok().flatten()
}

/// Cuts a terminal's log at its line ends, so that each piece begins with its time. The engine does not frame such a log, and the
/// client library returns whatever one read got. Framed output passes unchanged.
fn whole_lines<E>(
    outputs: impl Stream<Item = Result<LogOutput, E>>,
) -> impl Stream<Item = Result<LogOutput, E>> {
    let mut rest = BytesMut::new();
    let line = |bytes: BytesMut| {
        Ok(LogOutput::Console {
            message: bytes.freeze(),
        })
    };
    let with_end = outputs.map(Some).chain(stream::iter([None]));
    with_end.flat_map(move |output| {
        let mut ready = Vec::new();
        match output {
            Some(Ok(LogOutput::Console { message })) => {
                for part in message.split_inclusive(|byte| *byte == b'\n') {
                    rest.extend_from_slice(part);
                    if part.ends_with(b"\n") {
                        ready.push(line(rest.split()));
                    }
                }
            }
            Some(other) => {
                // After an error, the next request reads the unfinished line again.
                rest.clear();
                ready.push(other);
            }
            None if rest.is_empty() => {}
            None => ready.push(line(rest.split())),
        }
        stream::iter(ready)
    })
}

/// Splits off the time that the engine puts before each piece.
fn piece(output: LogOutput) -> Piece {
    let (is_stderr, bytes) = (
        matches!(output, LogOutput::StdErr { .. }),
        output.into_bytes(),
    );
    let timed = bytes
        .iter()
        .position(|byte| *byte == b' ')
        .and_then(|space| {
            let time: jiff::Timestamp = str::from_utf8(&bytes[..space]).ok()?.parse().ok()?;
            Some((time.as_nanosecond() as i64, bytes.slice(space + 1..)))
        });
    let (time_ns, text) = timed.unwrap_or_else(|| (clock::wall_ms() * 1_000_000, bytes));
    Piece {
        time_ns,
        is_stderr,
        text,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[tokio::test]
    async fn a_terminals_lines_keep_their_times_wherever_a_read_ends() {
        let log =
            b"1970-01-01T00:00:01Z one\r\n1970-01-01T00:00:02Z two\r\n1970-01-01T00:00:03Z $ ";
        for size in 1..=log.len() {
            let reads = log.chunks(size).map(Bytes::from_static);
            let outputs = reads.map(|message| Ok::<_, ()>(LogOutput::Console { message }));
            let pieces = whole_lines(stream::iter(outputs)).map(|it| piece(it.unwrap()));
            let found: Vec<_> = pieces
                .map(|it| (it.time_ns / 1_000_000_000, it.text))
                .collect()
                .await;
            let expected = [(1, "one\r\n"), (2, "two\r\n"), (3, "$ ")];
            assert_eq!(
                found,
                expected.map(|(at, text)| (at, text.into())),
                "{size}"
            );
        }
    }
}
