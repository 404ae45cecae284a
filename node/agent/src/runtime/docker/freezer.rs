//! Pauses and resumes a container, also while an exec is starting in it. An exec is a health check or a command of a user.
//!
//! A pause also freezes an exec that is just starting. Docker before 24 then neither inspects nor resumes the container until the
//! exec has started or timed out, and a command has no timeout. The agent therefore thaws the container's cgroup until the engine
//! answers again. The engine still regards the container as paused during that time, so no other exec can start.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tokio::time::{Instant, sleep, timeout};

use super::api::{Engine, EngineError, is_status, text};
use super::cgroup_usage::directory;
use super::volume_access::failed;
use crate::runtime::process::cgroup::ROOT;

/// With cgroup v1, the kernel sometimes cannot freeze a container that forks on a busy machine.
const FREEZE_ATTEMPTS: u32 = 5;
const FREEZE_WAIT: Duration = Duration::from_secs(1);
const FREEZE_POLL: Duration = Duration::from_millis(5);
/// How long the engine may take to inspect a container that it has just paused. A needless thaw is harmless at that time.
const PAUSE_ANSWER_WAIT: Duration = Duration::from_millis(300);
/// How long the engine may take for each request of a resume.
const RESUME_ANSWER_WAIT: Duration = Duration::from_secs(3);

/// The directory of the cgroup in which the engine freezes a container.
#[derive(Debug, PartialEq, Eq)]
enum Freezer {
    V1(PathBuf),
    V2(PathBuf),
}

impl Freezer {
    /// `cgroups` is the content of `/proc/PID/cgroup`. Returns `None` if that process is not in the container.
    fn parse(cgroups: &str, id: &str) -> Option<Self> {
        let of = |controller: &str| {
            directory(cgroups, id, controller).map(|it| PathBuf::from(format!("{ROOT}/{it}")))
        };
        of("freezer").map(Self::V1).or_else(|| of("").map(Self::V2))
    }

    fn of_process(process: &Path, id: &str) -> Option<Self> {
        Self::parse(&fs::read_to_string(process.join("cgroup")).ok()?, id)
    }

    /// Searches all processes, because a blocked engine does not tell the container's process id.
    fn find(id: &str) -> Option<Self> {
        let mut processes = fs::read_dir("/proc").ok()?.flatten();
        processes.find_map(|process| Self::of_process(&process.path(), id))
    }

    fn is_frozen(&self) -> bool {
        let (file, frozen) = match self {
            Self::V1(group) => (group.join("freezer.state"), "FROZEN"),
            Self::V2(group) => (group.join("cgroup.events"), "frozen 1"),
        };
        fs::read_to_string(file).is_ok_and(|text| text.lines().any(|line| line == frozen))
    }

    fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let (file, value) = match self {
            Self::V1(group) => (
                group.join("freezer.state"),
                if is_frozen { "FROZEN" } else { "THAWED" },
            ),
            Self::V2(group) => (
                group.join("cgroup.freeze"),
                if is_frozen { "1" } else { "0" },
            ),
        };
        fs::write(&file, value)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))
    }

    /// Returns when every process is frozen. After an error, the cgroup is thawed.
    async fn freeze(&self) -> io::Result<()> {
        for _ in 0..FREEZE_ATTEMPTS {
            let deadline = Instant::now() + FREEZE_WAIT;
            while Instant::now() < deadline {
                self.set_frozen(true)?;
                if self.is_frozen() {
                    return Ok(());
                }
                sleep(FREEZE_POLL).await;
            }
            self.set_frozen(false)?;
            sleep(FREEZE_POLL).await;
        }
        Err(io::Error::other(
            "the kernel cannot freeze the container's processes",
        ))
    }
}

/// What the engine reports about a container.
#[derive(Default)]
struct Inspected {
    is_paused: bool,
    pid: i64,
    /// The container's cgroup, if the answer was late and the cgroup was therefore thawed.
    thawed: Option<Freezer>,
}

/// Inspects a container. If the engine does not answer within `wait`, thaws the container and leaves it thawed.
/// A container that does not exist is not paused.
async fn inspect(engine: &Engine, id: &str, wait: Duration) -> io::Result<Inspected> {
    let mut thawed = None;
    let answer = match timeout(wait, engine.inspect_container(id, None)).await {
        Ok(answer) => answer,
        Err(_) => {
            // If the agent cannot thaw the container, it can only wait for the engine.
            thawed = Freezer::find(id).filter(|it| it.set_frozen(false).is_ok());
            // The answer to the first request could describe the time before the thaw.
            engine.inspect_container(id, None).await
        }
    };
    let state = match answer {
        Err(error) if is_status(&error, 404) => return Ok(Inspected::default()),
        answer => answer.map_err(failed)?.state.unwrap_or_default(),
    };
    Ok(Inspected {
        is_paused: state.paused == Some(true),
        pid: state.pid.unwrap_or_default(),
        thawed,
    })
}

async fn request_pause(engine: &Engine, id: &str) -> Result<(), EngineError> {
    for _ in 1..FREEZE_ATTEMPTS {
        match engine.pause_container(id).await {
            Err(error) if text(&error).contains("unable to freeze") => {}
            paused => return paused,
        }
    }
    engine.pause_container(id).await
}

/// Returns when the container is frozen and no exec is starting in it. Call [`resume`] afterwards, also after an error.
pub(super) async fn pause(engine: &Engine, id: &str) -> io::Result<()> {
    request_pause(engine, id).await.map_err(failed)?;
    let found = inspect(engine, id, PAUSE_ANSWER_WAIT).await?;
    match found.thawed {
        Some(freezer) if found.is_paused => freezer.freeze().await,
        _ => Ok(()),
    }
}

/// Resumes a container. Succeeds if the container is not paused or does not exist. Repeat the call after an error.
pub(super) async fn resume(engine: &Engine, id: &str) -> io::Result<()> {
    let found = inspect(engine, id, RESUME_ANSWER_WAIT).await?;
    let freezer = Freezer::of_process(&Path::new("/proc").join(found.pid.to_string()), id);
    if !found.is_paused {
        // Another process may have resumed the container just before this one froze the cgroup.
        let _ = freezer.map(|it| it.set_frozen(false));
        return Ok(());
    }
    match (request_resume(engine, id).await, freezer) {
        // runc resumes only a cgroup that is frozen.
        (Err(error), Some(freezer)) if error.to_string().contains("container not paused") => {
            freezer.freeze().await?;
            request_resume(engine, id).await
        }
        (resumed, _) => resumed,
    }
}

/// With containerd before 1.6.22 or 1.7.3, a frozen exec can block this request alone. The blocked request then blocks the
/// inspection in the next call of [`resume`], which thaws the container.
async fn request_resume(engine: &Engine, id: &str) -> io::Result<()> {
    let answer = timeout(RESUME_ANSWER_WAIT, engine.unpause_container(id)).await;
    answer
        .map_err(|_| {
            io::Error::other("Docker does not answer the request to resume the container")
        })?
        .map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_freezer_is_the_containers_own_cgroup_in_both_versions() {
        let v1 = Freezer::V1("/sys/fs/cgroup/freezer/docker/c1".into());
        let v2 = Freezer::V2("/sys/fs/cgroup/system.slice/docker-c1.scope".into());
        for (cgroups, freezer) in [
            ("0::/docker/c1\n6:freezer:/docker/c1", Some(v1)),
            (
                "6:freezer:/\n0::/system.slice/docker-c1.scope/init.scope",
                Some(v2),
            ),
            ("6:freezer:/docker/c2\n0::/docker/c2", None),
        ] {
            assert_eq!(Freezer::parse(cgroups, "c1"), freezer, "{cgroups}");
        }
    }
}
