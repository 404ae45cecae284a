//! Pauses containers for a limited time during a backup, a change of seed or a fault. A helper process pauses them, and resumes them when the agent closes the
//! helper's stdin or dies. If both processes die, the next agent resumes the containers.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::Worker;
use crate::faults::keepalive;
use crate::runtime::VolumeAccess;

/// The subcommand that runs [`pause_main`]. Its arguments are the Docker host, the limit in seconds and the container ids.
pub const VOLUME_PAUSE: &str = "volume-pause";
const PAUSED: &str = "paused";
/// Attempts to resume, one second apart, in case the engine is restarting.
const RESUME_ATTEMPTS: u32 = 60;

/// The ids of the containers that have a [`Claim`].
static CLAIMED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// The exclusive right to pause and resume some containers, so that the end of one pause cannot end another pause.
pub(super) struct Claim<'a>(&'a [String]);

impl<'a> Claim<'a> {
    pub(super) fn take(ids: &'a [String]) -> io::Result<Self> {
        let mut claimed = CLAIMED.lock();
        if let Some(id) = ids.iter().find(|id| claimed.contains(*id)) {
            return Err(io::Error::other(format!(
                "the container {id:.12} is already paused for an experiment, a backup or a new seed; try again afterwards"
            )));
        }
        claimed.extend(ids.iter().cloned());
        Ok(Self(ids))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        CLAIMED.lock().retain(|id| !self.0.contains(id));
    }
}

/// Pauses one set of containers at a time.
pub(crate) struct Pauser {
    pub(crate) docker: VolumeAccess,
    pub(crate) docker_host: String,
    /// The file that names the paused containers.
    pub(crate) record: PathBuf,
    /// Whether the helper also resumes the containers when the agent hangs.
    pub(crate) sends_keepalives: bool,
}

impl Pauser {
    pub(super) fn of(worker: &Worker) -> Self {
        Self {
            docker: worker.docker.clone(),
            docker_host: worker.docker_host.clone(),
            record: worker.directory.join(PAUSED),
            sends_keepalives: false,
        }
    }

    /// Runs `work` while the containers are paused. Returns the length of the pause, or the error `too_long`.
    pub(crate) async fn during(
        &self,
        ids: &[String],
        limit_s: u64,
        too_long: String,
        work: impl Future<Output = io::Result<()>>,
    ) -> io::Result<Duration> {
        let _claim = Claim::take(ids)?;
        quorate_files::write_private(&self.record, ids.join(" ").as_bytes())?;
        let began = Instant::now();
        let mut child = Command::new("/proc/self/exe")
            .args([VOLUME_PAUSE, &self.docker_host, &limit_s.to_string()])
            .args(ids)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let paused = async {
            match lines.next_line().await?.unwrap_or_default() {
                line if line == PAUSED => work.await,
                why => Err(io::Error::other(format!(
                    "the containers cannot be paused: {why}"
                ))),
            }
        };
        let stdin = child.stdin.as_mut().expect("it is piped");
        let result = tokio::select! {
            result = timeout(Duration::from_secs(limit_s), paused) => result.unwrap_or_else(|_| Err(io::Error::other(too_long))),
            never = keepalive::send(stdin), if self.sends_keepalives => match never {},
        };
        // Waiting closes the helper's stdin.
        let _ = child.wait().await;
        let took = began.elapsed();
        self.resume_recorded().await;
        result.map(|()| took)
    }

    pub(crate) async fn resume_recorded(&self) {
        if let Ok(text) = std::fs::read_to_string(&self.record)
            && let Err(error) = resume(
                &self.docker,
                &Vec::from_iter(text.split_whitespace().map(str::to_owned)),
            )
            .await
            .and_then(|()| quorate_files::remove_file(&self.record))
        {
            warn!(%error, containers = text, "containers may still be paused; run `docker unpause`");
        }
    }
}

async fn resume(docker: &VolumeAccess, ids: &[String]) -> io::Result<()> {
    let attempt = async || {
        join_all(ids.iter().map(|id| docker.resume(id)))
            .await
            .into_iter()
            .collect::<io::Result<()>>()
    };
    for _ in 0..RESUME_ATTEMPTS {
        if attempt().await.is_ok() {
            return Ok(());
        }
        sleep(Duration::from_secs(1)).await;
    }
    attempt().await
}

/// The entry point of the helper process. [`VOLUME_PAUSE`] describes the arguments.
pub fn pause_main(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments = Vec::from_iter(arguments.map(|it| it.to_string_lossy().into_owned()));
    match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .and_then(|runtime| runtime.block_on(hold(&arguments)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stdout(), "{error}");
            ExitCode::FAILURE
        }
    }
}

async fn hold(arguments: &[String]) -> io::Result<()> {
    let [host, limit_s, ids @ ..] = arguments else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let (docker, mut terminated) = (
        VolumeAccess::connect(host).await?,
        signal(SignalKind::terminate())?,
    );
    let (limit, (close, closed)) = (
        sleep(Duration::from_secs(
            limit_s.parse().map_err(io::Error::other)?,
        )),
        tokio::sync::oneshot::channel(),
    );
    std::thread::spawn(|| close.send(keepalive::wait_for_end()));
    let paused = join_all(ids.iter().map(|id| docker.pause(id)))
        .await
        .into_iter()
        .collect::<io::Result<()>>();
    if paused.is_ok() && writeln!(io::stdout(), "{PAUSED}").is_ok() {
        tokio::select! {
            () = limit => {}
            _ = closed => {}
            _ = terminated.recv() => {}
        }
    }
    paused.and(resume(&docker, ids).await)
}
