//! Runs containers as plain processes, for hosts without Docker. Each process gets its own session, directory and, if permitted,
//! cgroup. It uses the host's network and file system, and learns its host ports from environment variables.
//!
//! `entryPoint` and `command` name an executable on the host. If both are empty, the image name is used as the executable's path.
//! The image `quorate/sample-app` runs this executable's `sample-app` subcommand. `privileged`, `readonlyRootFilesystem`,
//! `hostname` and the network mode are ignored.
//!
//! Every process runs under a [`shim`], which outlives the agent and records the exit. The files in the data directory are
//! `containers/TASK-NAME/{spec.json, shim.json, stdout, stderr, work/}`, and `exits/TASK-NAME.json` and `health/TASK-NAME.json`.

pub(super) mod access;
pub(super) mod cgroup;
mod check;
mod launch;
pub(crate) mod logs;
mod record;
mod shim;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use launch::is_sample_app;
pub use shim::{PROCESS_SHIM, shim_main};

use super::{
    ContainerSpec, Exit, ListedContainer, ListedState, MetadataRoute, Runtime, RuntimeError,
    StartError, Started, StopSignal, output,
};
use crate::clock;
use record::{Files, ShimRecord};

/// The current executable, which passes `process-shim ...` to [`shim_main`]. This link still works after an upgrade has replaced the file.
const SHIM: &str = "/proc/self/exe";
/// Timeout for a shim to report that its process has started. That normally takes well under a second.
const SHIM_WAIT: Duration = Duration::from_secs(20);
/// The maximum length of a container name. The rest of a file name's 255 bytes is needed for the task id, temporary names and cgroups.
const NAME_MAX: usize = 128;
/// How often the `exits` and `health` directories are polled for changes. A poll costs one `stat` each, for any number of processes.
const POLL_EVERY: Duration = Duration::from_millis(100);

const ONLY_SAMPLE: &str = "there is no Docker, so only the sample application can run. Start Docker, or let commands run directly on this machine with --runtime process";

const LOOPBACK: MetadataRoute = MetadataRoute::Address(IpAddr::V4(Ipv4Addr::LOCALHOST));

/// The process runtime of one data directory.
pub(crate) struct Process {
    home: PathBuf,
    /// The last output of each failed process, by runtime id, so that a listing does not read its log files again.
    outputs: Mutex<BTreeMap<String, String>>,
    only_sample: bool,
}

impl Process {
    /// Opens the runtime in an agent's data directory.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, RuntimeError> {
        let home = data_dir.to_owned();
        record::prepare(&home).map_err(system("prepare the directory of processes"))?;
        Ok(Self {
            home,
            outputs: Mutex::default(),
            only_sample: false,
        })
    }

    /// With `only_sample`, the runtime starts nothing but the sample application.
    pub(crate) fn restricted_to_sample(self, only_sample: bool) -> Self {
        Self {
            only_sample,
            ..self
        }
    }

    pub(crate) fn access(&self) -> super::access::ContainerAccess {
        super::access::ContainerAccess::Process(access::ProcessAccess {
            home: self.home.clone(),
            only_sample: self.only_sample,
        })
    }

    /// Whether CPU and memory limits can be enforced on this host.
    pub(crate) fn has_limits(&self) -> bool {
        cgroup::Limits::are_supported()
    }

    fn describe(&self, files: &Files) -> Result<Option<ListedContainer>, RuntimeError> {
        let Some(spec) = files
            .spec()
            .map_err(system("read the record of a process"))?
        else {
            return Ok(None);
        };
        let state = self
            .state(files)
            .map_err(system("read the state of a process"))?;
        let health = match &spec.health_check {
            None => None,
            Some(_) => {
                let result = files.health();
                Some(result.map_err(system("read the result of a health check"))?)
            }
        };
        Ok(Some(ListedContainer {
            tag: spec.tag,
            runtime_id: files.id().to_owned(),
            state,
            health: health.map(Option::unwrap_or_default),
        }))
    }

    fn state(&self, files: &Files) -> std::io::Result<ListedState> {
        if let Some(exit) = files.exit()? {
            return Ok(self.exited(files, exit));
        }
        let Some(shim) = files.shim()? else {
            return Ok(ListedState::Created);
        };
        if shim.shim.is_alive() {
            return Ok(ListedState::Running);
        }
        // The shim may have recorded the exit since the first read.
        if let Some(exit) = files.exit()? {
            return Ok(self.exited(files, exit));
        }
        let exit = end_without_shim(&shim);
        files.write_exit(&exit)?;
        Ok(self.exited(files, exit))
    }

    fn exited(&self, files: &Files, mut exit: Exit) -> ListedState {
        if output::is_wanted(&exit) {
            let read = || {
                output::tail_of_files(&files.path("stdout"), &files.path("stderr"))
                    .unwrap_or_default()
            };
            exit.last_output.clone_from(
                self.outputs
                    .lock()
                    .entry(files.id().to_owned())
                    .or_insert_with(read),
            );
        }
        ListedState::Exited(exit)
    }

    async fn launch(&self, files: &Files, spec: &ContainerSpec) -> Result<(), StartError> {
        let mut command = Command::new(SHIM);
        command.envs(launch::resolved_variables(spec));
        command
            .arg(PROCESS_SHIM)
            .arg("run")
            .arg(&self.home)
            .arg(files.id());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        // The shim must outlive this handle and the agent. Tokio reaps the shim when it exits.
        command.kill_on_drop(false);
        let mut child = command
            .spawn()
            .map_err(|error| StartError::CannotStart(format!("cannot start the shim: {error}")))?;
        let mut lines = BufReader::new(child.stdout.take().expect("stdout is piped")).lines();
        match timeout(SHIM_WAIT, lines.next_line()).await {
            Ok(Ok(Some(line))) if line == shim::STARTED => Ok(()),
            Ok(Ok(Some(line))) => Err(StartError::CannotStart(line)),
            Ok(Ok(None)) => Err(StartError::CannotStart(
                "the shim exited before it reported the start of the process".to_owned(),
            )),
            Ok(Err(error)) => Err(StartError::CannotStart(format!(
                "cannot read the shim's output: {error}"
            ))),
            Err(late) => Err(StartError::CannotStart(format!(
                "the shim did not report the start of the process: {late}"
            ))),
        }
    }
}

impl Runtime for Process {
    fn version(&self) -> (&'static str, String) {
        ("process", env!("CARGO_PKG_VERSION").to_owned())
    }

    async fn list(&self, instances: &[String]) -> Result<Vec<ListedContainer>, RuntimeError> {
        let mut entries = Vec::new();
        for files in record::all(&self.home).map_err(system("list processes"))? {
            let entry = self.describe(&files)?;
            entries.extend(entry.filter(|entry| instances.contains(&entry.tag.instance_id)));
        }
        Ok(entries)
    }

    async fn start(
        &self,
        spec: &ContainerSpec,
        cancel: &CancellationToken,
    ) -> Result<Started, StartError> {
        if cancel.is_cancelled() {
            return Err(StartError::Cancelled);
        }
        if spec.tag.key.container.len() > NAME_MAX {
            return Err(StartError::CannotCreate(format!(
                "the container name is too long; the process runtime allows at most {NAME_MAX} characters"
            )));
        }
        if self.only_sample && !launch::is_only_sample(spec) {
            return Err(StartError::CannotStart(ONLY_SAMPLE.to_owned()));
        }
        let files = Files::of(&self.home, &spec.tag.key);
        let cannot_create = |error: std::io::Error| StartError::CannotCreate(error.to_string());
        let known = files.spec().map_err(cannot_create)?;
        if known.is_none() {
            launch::check(spec).map_err(StartError::CannotStart)?;
            files.create(spec).map_err(cannot_create)?;
        }
        if self.state(&files).map_err(cannot_create)? == ListedState::Created
            && let Err(error) = self.launch(&files, spec).await
        {
            // The process never ran, so its files are not worth keeping.
            files.remove().map_err(cannot_create)?;
            return Err(error);
        }
        Ok(Started {
            runtime_id: files.id().to_owned(),
            image_digest: String::new(),
            pull_ms: None,
        })
    }

    async fn signal(&self, runtime_id: &str, signal: StopSignal) -> Result<(), RuntimeError> {
        let files = Files::named(&self.home, runtime_id);
        let Some(shim) = files
            .shim()
            .map_err(system("read the record of a process"))?
        else {
            return Ok(());
        };
        // Signal through the shim. Only the shim is safe from pid reuse, because it has not reaped its child yet.
        let signal = match signal {
            StopSignal::Stop => Signal::TERM,
            StopSignal::Kill => Signal::USR1,
        };
        let Ok(pidfd) = pidfd_open(shim.shim.pid(), PidfdFlags::empty()) else {
            return Ok(());
        };
        if shim.shim.is_alive() {
            pidfd_send_signal(pidfd, signal)
                .map_err(|error| system("signal the shim of a process")(error.into()))?;
        }
        Ok(())
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), RuntimeError> {
        let files = Files::named(&self.home, runtime_id);
        if let Some(shim) = files
            .shim()
            .map_err(system("read the record of a process"))?
        {
            cgroup::Group::from_directories(shim.cgroups).remove().await;
        }
        self.outputs.lock().remove(runtime_id);
        files
            .remove()
            .map_err(system("remove the files of a process"))
    }

    fn capabilities(&self) -> Vec<String> {
        let cgroup = self
            .has_limits()
            .then_some("quorate.capability.task-cgroup");
        cgroup
            .into_iter()
            .chain(["quorate.capability.ulimits"])
            .map(str::to_owned)
            .collect()
    }

    async fn restart(&self, spec: &ContainerSpec) -> Result<Option<Started>, StartError> {
        let files = Files::of(&self.home, &spec.tag.key);
        self.outputs.lock().remove(files.id());
        files
            .reset()
            .map(|()| None)
            .map_err(|error| StartError::CannotStart(error.to_string()))
    }

    async fn metadata_route(&self, _: &ContainerSpec) -> Result<Option<MetadataRoute>, StartError> {
        Ok(Some(LOOPBACK))
    }

    async fn metadata_routes(&self) -> Vec<MetadataRoute> {
        vec![LOOPBACK]
    }

    async fn watch(&self, wakeup: Arc<Notify>) -> ! {
        let places = [record::EXITS, record::HEALTH].map(|place| self.home.join(place));
        let changed = || {
            places.each_ref().map(|place| {
                std::fs::metadata(place)
                    .and_then(|place| place.modified())
                    .ok()
            })
        };
        let mut known = changed();
        loop {
            sleep(POLL_EVERY).await;
            let now = changed();
            if now != known {
                known = now;
                wakeup.notify_one();
            }
        }
    }
}

/// Handles a shim that was killed or lost in a reboot: kills any remaining processes, and returns an exit without a code.
fn end_without_shim(record: &ShimRecord) -> Exit {
    cgroup::Group::from_directories(record.cgroups.clone()).kill();
    if record.process.is_alive() {
        // The process leads its own session and group. A failure means that it has already exited.
        let _ = rustix::process::kill_process_group(record.process.pid(), Signal::KILL);
    }
    let reason =
        "ContainerNotFoundError: the shim that supervised the process is gone, so the exit code is unknown"
            .to_owned();
    Exit {
        code: None,
        reason,
        never_started: false,
        started_ms: None,
        at_ms: clock::wall_ms(),
        last_output: String::new(),
    }
}

fn system(doing: &str) -> impl FnOnce(std::io::Error) -> RuntimeError {
    let doing = doing.to_owned();
    move |source| RuntimeError::System { doing, source }
}
