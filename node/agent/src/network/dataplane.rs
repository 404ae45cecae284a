//! Manages the data-plane process: queues endpoint table updates for it, keeps it running on the agent's binary, and reads its status.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use quorate_dataplane::{LOCAL_KEY, Table, pid_file, read_status};
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Local, ProxyStatus, TableEntry, TableUpdate};
use rustix::process::{Signal, pidfd_send_signal};
use tokio::io::unix::AsyncFd;
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::config::Config;
use crate::pidfd;

/// The subcommand for which the agent's binary must call [`quorate_dataplane::run`]. Its arguments are a directory and a thread count.
pub const DATAPLANE_COMMAND: &str = "dataplane";
/// The data plane's subdirectory of the data directory.
pub(crate) const DIRECTORY: &str = "network";
const OWN_BINARY: &str = "/proc/self/exe";
const START_LIMIT: Duration = Duration::from_secs(10);
const EXIT_LIMIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(10);
/// Unless `proxy-threads` is set, the proxy uses one thread per core, up to this limit.
const THREADS_DEFAULT_MAX: usize = 4;

/// The command line of a process, if it is a data plane.
fn command_line(pid: u32) -> Option<Vec<Vec<u8>>> {
    let text = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words: Vec<Vec<u8>> = text
        .strip_suffix(&[0])?
        .split(|byte| *byte == 0)
        .skip(1)
        .map(<[u8]>::to_vec)
        .collect();
    (words.first()? == DATAPLANE_COMMAND.as_bytes() && !is_secondary_thread(pid)).then_some(words)
}

/// `/proc` also answers for thread ids. After a reboot, the pid in an old status file can be a thread of the new data plane. That
/// file would never confirm a drain.
fn is_secondary_thread(id: u32) -> bool {
    fs::read_to_string(format!("/proc/{id}/status"))
        .is_ok_and(|text| !text.contains(&format!("\nTgid:\t{id}\n")))
}

/// The data planes in this network namespace, each with its directory.
pub(crate) fn processes() -> Vec<(u32, PathBuf)> {
    let own = fs::read_link("/proc/self/ns/net").ok();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let found = entries.filter_map(|entry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let directory = PathBuf::from(std::ffi::OsStr::from_bytes(command_line(pid)?.get(1)?));
        (fs::read_link(entry.path().join("ns/net")).ok() == own).then_some((pid, directory))
    });
    found.collect()
}

/// The data planes that serve one directory, as pidfds.
pub(super) struct Running(Vec<AsyncFd<OwnedFd>>);

impl Running {
    pub(super) fn find(directory: &Path) -> Self {
        let Ok(directory) = directory.canonicalize() else {
            return Self(Vec::new());
        };
        let serving = processes()
            .into_iter()
            .filter(|(_, served)| served.canonicalize().is_ok_and(|it| it == directory));
        Self(
            serving
                .filter_map(|(pid, _)| pidfd::watch(pid.into()).ok())
                .collect(),
        )
    }

    /// A data plane exits by itself soon after its directory is removed. A data plane that does not exit in time is killed.
    pub(super) async fn wait_for_exit(self) {
        for process in self.0 {
            if timeout(EXIT_LIMIT, process.readable()).await.is_err() {
                // The signal fails only if the process has exited meanwhile.
                let _ = pidfd_send_signal(process.get_ref(), Signal::KILL);
                let _ = timeout(EXIT_LIMIT, process.readable()).await;
            }
        }
    }
}

/// Whether `pid` may be a data plane. Also true if its command line is unreadable, for example for lack of file descriptors.
fn may_run(pid: u32) -> bool {
    command_line(pid).is_some()
        || File::open(format!("/proc/{pid}/cmdline"))
            .is_err_and(|error| error.kind() != io::ErrorKind::NotFound)
}

fn serving(directory: &Path, gateway: Option<Ipv4Addr>) -> Option<u32> {
    fs::read_to_string(pid_file(directory, gateway))
        .ok()?
        .parse()
        .ok()
}

pub(super) fn is_running(gateway: Ipv4Addr) -> bool {
    serving(Path::new(""), Some(gateway))
        .and_then(command_line)
        .is_some()
}

pub(super) fn stop(gateway: Ipv4Addr) -> io::Result<()> {
    quorate_files::remove_file(&pid_file(Path::new(""), Some(gateway)))
}

fn is_own_binary(path: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    identity(path) == identity(Path::new(OWN_BINARY))
}

pub(super) struct Dataplane {
    pub(super) directory: PathBuf,
    arguments: [OsString; 3],
    local: Mutex<Local>,
    /// Updates that are not written yet.
    inbox: Mutex<Vec<TableUpdate>>,
    pub(super) inbox_changed: Notify,
    /// The `drain` entry of the last written table, and any error from installing that table. `None` while there is no table.
    outcome: Mutex<Option<(u64, Option<String>)>>,
}

impl Dataplane {
    pub(super) fn new(config: &Config, bridge: Option<Ipv4Net>) -> io::Result<Self> {
        let directory = config.data_dir.join(DIRECTORY);
        let cores = std::thread::available_parallelism()
            .map_or(1, |cores| cores.get().min(THREADS_DEFAULT_MAX));
        let local = Local {
            instance_id: String::new(),
            bridge: bridge.map(Into::into),
            resolv_conf: std::path::absolute(&config.resolv_conf)?
                .to_string_lossy()
                .into_owned(),
            ingress_address: config.ingress_address.into(),
            metrics_address: config.proxy_metrics.to_string(),
        };
        Ok(Self {
            arguments: [
                DATAPLANE_COMMAND.into(),
                directory.clone().into(),
                config
                    .proxy_threads
                    .map_or(cores, |threads| threads.get().into())
                    .to_string()
                    .into(),
            ],
            directory,
            local: Mutex::new(local),
            inbox: Mutex::default(),
            inbox_changed: Notify::new(),
            outcome: Mutex::default(),
        })
    }

    /// Records a registration. Unless `has_table` is set, the instance's previous table is dropped.
    pub(super) fn registered(&self, instance_id: &str, has_table: bool) {
        instance_id.clone_into(&mut self.local.lock().instance_id);
        if !has_table {
            self.receive(TableUpdate {
                replaces: true,
                ..TableUpdate::default()
            });
        }
    }

    pub(super) fn receive(&self, mut update: TableUpdate) {
        let mut inbox = self.inbox.lock();
        if update.replaces {
            inbox.clear();
            update.entries.push(TableEntry {
                key: LOCAL_KEY.to_owned(),
                value: Some(Value::Local(self.local.lock().clone())),
            });
        }
        inbox.push(update);
        self.inbox_changed.notify_one();
    }

    pub(super) fn take_updates(&self) -> Vec<TableUpdate> {
        std::mem::take(&mut *self.inbox.lock())
    }

    pub(super) fn note(&self, table: &Table, error: Option<String>) {
        *self.outcome.lock() = table.local().map(|_| (table.drain(), error));
    }

    fn read_status(&self) -> Option<ProxyStatus> {
        read_status(&self.directory, may_run)
    }

    /// The proxy's status. A stopped proxy counts as drained: it sends no traffic, and will start from the written table.
    pub(super) fn status(&self) -> Option<ProxyStatus> {
        let (drained_through, error) = self.outcome.lock().clone()?;
        let mut status = self.read_status().unwrap_or(ProxyStatus {
            drained_through,
            ..ProxyStatus::default()
        });
        status
            .problems
            .extend(error.map(|error| (String::new(), error)));
        Some(status)
    }

    /// Starts or stops the process on an instance without the task network, where it is needed only to serve load balancers.
    pub(super) async fn ensure_for_ingress(&self, table: &Table) -> io::Result<()> {
        if table.ingress().is_some() {
            return self.ensure(None).await;
        }
        if self.read_status().is_some_and(|status| !status.is_serving) {
            quorate_files::remove_file(&pid_file(&self.directory, None))?;
        }
        Ok(())
    }

    fn is_current(&self, gateway: Option<Ipv4Addr>) -> bool {
        serving(&self.directory, gateway).is_some_and(|pid| {
            is_own_binary(Path::new(&format!("/proc/{pid}/exe")))
                && command_line(pid).is_some_and(|words| {
                    words
                        .iter()
                        .eq(self.arguments.iter().map(|word| word.as_bytes()))
                })
        })
    }

    /// Starts the data plane unless it runs with this binary and these arguments. The new process replaces the old and outlives the agent.
    pub(super) async fn ensure(&self, gateway: Option<Ipv4Addr>) -> io::Result<()> {
        if self.is_current(gateway) {
            return Ok(());
        }
        let log = self.directory.join("dataplane.log");
        // The path gives the process its name. During an upgrade it may already lead to the next binary.
        let program = std::env::current_exe()
            .ok()
            .filter(|path| is_own_binary(path))
            .unwrap_or_else(|| OWN_BINARY.into());
        let mut command = Command::new(program);
        command
            .args(&self.arguments)
            .env_clear()
            .current_dir("/")
            .process_group(0);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?)
            .spawn()?;
        let started = timeout(START_LIMIT, async {
            while !self.is_current(gateway) && child.try_wait().is_ok_and(|status| status.is_none())
            {
                sleep(POLL).await;
            }
        });
        if started.await.is_err() || !self.is_current(gateway) {
            let _ = child.start_kill();
            return Err(io::Error::other(format!(
                "the data plane failed to start: {}",
                fs::read_to_string(log).unwrap_or_default().trim()
            )));
        }
        info!(pid = child.id(), "started the data plane");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};

    use super::*;

    #[test]
    #[ignore = "needs Python; tests/run runs it"]
    fn a_status_file_that_names_a_thread_of_the_data_plane_is_stale() {
        let directory = tempfile::tempdir().unwrap();
        let script = "import sys, threading; it = threading.Thread(target=sys.stdin.read); it.start(); print(it.native_id, flush=True)";
        fs::write(directory.path().join(DATAPLANE_COMMAND), script).unwrap();
        let mut child = std::process::Command::new("python3")
            .arg(DATAPLANE_COMMAND)
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let thread = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        for (id, drained_through) in [(child.id().to_string(), 7), (thread, 0)] {
            let status = ProxyStatus {
                drained_through,
                ..ProxyStatus::default()
            };
            fs::write(
                directory.path().join(format!("status.{id}")),
                prost::Message::encode_to_vec(&status),
            )
            .unwrap();
        }
        let status = read_status(directory.path(), may_run);
        child.wait().unwrap();
        assert_eq!(status.unwrap().drained_through, 7);
    }
}
