//! The Docker operations that volume backups need: finding a volume copy's directory, and listing, pausing and running commands
//! in its containers.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use futures::TryStreamExt as _;
use quorate_proto::agent::StepVolume;

use super::api::{
    CreateExecOptions, Engine, EngineError, EngineVolume, EventsOptionsBuilder, HealthStatusEnum,
    ListContainersOptionsBuilder, StartExecResults, VolumeCreateRequest, is_status, text,
};
use super::marks::MarkFile;
use super::sticky::{GENERATION_LABEL, NAME_LABEL, find_copy};
use super::{freezer, labels};
use crate::runtime::options::STICKY_LABEL;

/// Names the job that created a copy. No other job writes into that copy.
const JOB_LABEL: &str = "org.quorate.volume-job";
/// How much of the end of a failed command's output is logged.
const OUTPUT_KEPT_BYTES: usize = 500;

#[derive(Clone)]
pub(crate) struct VolumeAccess(pub(super) Engine);

#[derive(Clone)]
pub(crate) struct LocalCopy {
    docker_name: String,
    pub(crate) directory: PathBuf,
}

/// A container that mounts a copy.
pub(crate) struct VolumeUser {
    pub(crate) id: String,
    /// The container's name in its task definition; `None` if it does not belong to a task.
    pub(crate) name: Option<String>,
    pub(crate) task: Option<String>,
    /// Its health check has not passed yet.
    pub(crate) is_starting: bool,
    /// It runs and is not paused.
    pub(crate) is_active: bool,
    pub(crate) started_at: Option<String>,
    /// A path below the copy's mount where the container has an anonymous volume. The files there are not in the copy.
    pub(crate) hidden_path: Option<String>,
}

pub(super) fn failed(error: EngineError) -> io::Error {
    io::Error::other(format!("Docker: {}", text(&error)))
}

/// Docker names an anonymous volume with 64 hexadecimal digits.
fn is_anonymous(docker_name: &str) -> bool {
    docker_name.len() == 64 && docker_name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn local(volume: EngineVolume) -> io::Result<LocalCopy> {
    // The files of other kinds of volumes are present only while they are mounted.
    if volume.driver != "local" || !volume.options.is_empty() {
        return Err(io::Error::other(format!(
            "the Docker volume {} has a driver or options, and only plain local volumes can be copied",
            volume.name
        )));
    }
    let directory = std::fs::canonicalize(&volume.mountpoint).map_err(|error| {
        io::Error::other(format!(
            "the agent cannot reach {}: {error}",
            volume.mountpoint
        ))
    })?;
    Ok(LocalCopy {
        docker_name: volume.name,
        directory,
    })
}

impl VolumeAccess {
    /// Connects to the engine at `host`, or to the default engine if `host` is empty.
    pub(crate) async fn connect(host: &str) -> io::Result<Self> {
        Engine::connect_with_host(&super::api::host(Some(host)))
            .map_err(failed)?
            .negotiate_version()
            .await
            .map(Self)
            .map_err(failed)
    }

    pub(crate) async fn copy(
        &self,
        StepVolume {
            name, generation, ..
        }: &StepVolume,
    ) -> io::Result<LocalCopy> {
        let found = find_copy(&self.0, name, *generation)
            .await
            .map_err(failed)?;
        local(found.map_err(|_| {
            io::Error::other(format!(
                "generation {generation} of the volume {name} is not on this machine"
            ))
        })?)
    }

    /// Returns the copy that `job` restores into, creating it for the first load. Fails if a container has used the copy.
    pub(crate) async fn new_copy(&self, volume: &StepVolume, job: &str) -> io::Result<LocalCopy> {
        let (name, generation) = (&volume.name, volume.generation);
        let unusable = |why| {
            io::Error::other(format!(
                "generation {generation} of the volume {name} {why}"
            ))
        };
        let found = match find_copy(&self.0, name, generation).await.map_err(failed)? {
            Ok(found) => found,
            Err(Some(free)) if volume.loaded_tree.is_empty() => {
                let labels = [
                    (STICKY_LABEL, "true"),
                    (NAME_LABEL, name),
                    (GENERATION_LABEL, &generation.to_string()),
                    (JOB_LABEL, job),
                ]
                .map(|(key, value)| (key.to_owned(), value.to_owned()));
                self.0
                    .create_volume(VolumeCreateRequest {
                        name: Some(free),
                        labels: Some(labels.into()),
                        ..Default::default()
                    })
                    .await
                    .map_err(failed)?
            }
            Err(_) => {
                return Err(unusable(
                    "was deleted during the job, or other Docker volumes use both of its possible names",
                ));
            }
        };
        let mark_file = MarkFile::beside(&found)
            .ok_or_else(|| unusable("is in a directory to which the agent cannot write"))?;
        let (is_own, copy) = (
            found.labels.get(JOB_LABEL).is_some_and(|it| it == job),
            local(found)?,
        );
        if !is_own || !self.users(std::slice::from_ref(&copy)).await?.is_empty() {
            return Err(unusable("exists already on this machine"));
        }
        if mark_file
            .update(Option::unwrap_or_default)
            .await?
            .is_written
        {
            return Err(unusable("has been written to by a task"));
        }
        Ok(copy)
    }

    pub(crate) async fn users(&self, copies: &[LocalCopy]) -> io::Result<Vec<VolumeUser>> {
        let filters = HashMap::from([(
            "volume",
            Vec::from_iter(copies.iter().map(|it| it.docker_name.as_str())),
        )]);
        let (options, mut users) = (
            ListContainersOptionsBuilder::default()
                .all(true)
                .filters(&filters)
                .build(),
            Vec::new(),
        );
        for listed in self
            .0
            .list_containers(Some(options))
            .await
            .map_err(failed)?
        {
            if listed.labels.as_ref().is_some_and(labels::is_keeper) {
                continue;
            }
            let id = listed.id.unwrap_or_default();
            let state = match self.0.inspect_container(&id, None).await {
                Err(error) if is_status(&error, 404) => continue,
                found => found.map_err(failed)?.state.unwrap_or_default(),
            };
            let [name, task] = [labels::CONTAINER, labels::TASK]
                .map(|label| listed.labels.as_ref()?.get(label).cloned());
            let volumes = || {
                listed
                    .mounts
                    .iter()
                    .flatten()
                    .filter_map(|it| it.name.as_deref().zip(it.destination.as_deref()))
            };
            let is_below_copy = |path: &str| {
                volumes().any(|(name, parent)| {
                    copies.iter().any(|it| it.docker_name == name)
                        && path != parent
                        && Path::new(path).starts_with(parent)
                })
            };
            let hidden = volumes().find(|(name, path)| is_anonymous(name) && is_below_copy(path));
            users.push(VolumeUser {
                hidden_path: hidden.map(|(_, path)| path.to_owned()),
                id,
                name,
                is_active: state.running == Some(true) && state.paused != Some(true),
                task,
                is_starting: state.health.and_then(|it| it.status)
                    == Some(HealthStatusEnum::STARTING),
                started_at: state.started_at,
            });
        }
        Ok(users)
    }

    pub(crate) async fn pause(&self, id: &str) -> io::Result<()> {
        freezer::pause(&self.0, id).await
    }

    pub(crate) async fn resume(&self, id: &str) -> io::Result<()> {
        freezer::resume(&self.0, id).await
    }

    /// Waits until one of the containers is resumed, and returns its id. Returns `None` if the engine disconnects.
    pub(crate) async fn next_resume(self, ids: Vec<String>) -> Option<String> {
        let filters = HashMap::from([("type", vec!["container"]), ("event", vec!["unpause"])]);
        let options = EventsOptionsBuilder::default().filters(&filters).build();
        let mut events = Box::pin(self.0.events(Some(options)));
        while let Ok(Some(event)) = events.try_next().await {
            let id = event.actor.and_then(|it| it.id);
            if id.as_ref().is_some_and(|id| ids.contains(id)) {
                return id;
            }
        }
        None
    }

    /// Runs a shell command as the container's own user.
    pub(crate) async fn run(&self, id: &str, line: &str) -> io::Result<()> {
        // Wait for the command of an interrupted step, which may still be running because the engine cannot stop it.
        for exec in self
            .0
            .inspect_container(id, None)
            .await
            .map_err(failed)?
            .exec_ids
            .unwrap_or_default()
        {
            while let Ok(found) = self.0.inspect_exec(&exec).await
                && found.running == Some(true)
                && found
                    .process_config
                    .and_then(|it| it.arguments)
                    .is_some_and(|it| it == ["-c", line])
            {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
        }
        let options = CreateExecOptions {
            cmd: Some(vec!["sh", "-c", line]),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..Default::default()
        };
        let (exec, mut printed) = (
            self.0.create_exec(id, options).await.map_err(failed)?.id,
            Vec::new(),
        );
        if let StartExecResults::Attached { mut output, .. } =
            self.0.start_exec(&exec, None).await.map_err(failed)?
        {
            while let Some(part) = output.try_next().await.map_err(failed)? {
                printed.extend(part.into_bytes());
                printed.drain(..printed.len().saturating_sub(OUTPUT_KEPT_BYTES));
            }
        }
        loop {
            let found = self.0.inspect_exec(&exec).await.map_err(failed)?;
            match found.exit_code.filter(|_| found.running != Some(true)) {
                None => tokio::time::sleep(super::access::EXIT_POLL).await,
                Some(0) => return Ok(()),
                Some(code) => {
                    // The output may hold a secret, so it is logged locally and not reported.
                    tracing::warn!(container = id, output = ?String::from_utf8_lossy(&printed), "the command of a backup has failed");
                    return Err(io::Error::other(format!(
                        "exit code {code}; its output is in the log of the agent on the volume's machine"
                    )));
                }
            }
        }
    }
}
