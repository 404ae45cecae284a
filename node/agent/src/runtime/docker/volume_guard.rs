//! Protects sticky volumes from the engine's other users: from a second writer, and from `docker system prune`.
//!
//! Prune spares a volume only while a running container has it. So each copy that the cluster needs has a keeper: a container that mounts the copy
//! read-only and does nothing. The engine restarts a keeper by itself, so the copy is protected while no agent runs.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use jiff::Timestamp;
use quorate_proto::agent::VolumeCopy;

use super::api::{
    ContainerCreateBody, ContainerSummary, ContainerSummaryStateEnum,
    CreateContainerOptionsBuilder, EngineError, EngineVolume, HostConfig,
    ListContainersOptionsBuilder, RestartPolicy, RestartPolicyNameEnum, failed, is_status, text,
};
use super::marks::MarkFile;
use super::network::{label, no_logs};
use super::sticky::{find_copy, generation_of};
use super::volumes::existing_volume;
use super::{Docker, labels, pause};
use crate::runtime::{ContainerSpec, RuntimeError, StartError};

const COMPOSE_LABEL: &str = "com.docker.compose.project";
/// The file beside a copy's mark that names its companions, one on each line.
const COMPANIONS_FILE: &str = "quorate-companions";
/// With more companions, those that do not run are forgotten. A tool may use a new name for each run.
const COMPANIONS_MAX: usize = 100;

pub(super) fn keeper_name(docker_name: &str) -> String {
    format!("quorate-{docker_name}.keep")
}

impl Docker {
    /// Refuses to start a writer of a sticky volume while a container that the scheduler does not account for can write to that volume.
    pub(super) async fn require_sole_writer(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        let written = spec
            .options
            .mount_points
            .iter()
            .filter(|it| !it.read_only)
            .map(|it| &it.source_volume);
        for name in written.filter(|it| spec.tag.sticky_volumes.contains(it)) {
            let cannot =
                |why: String| StartError::CannotInitialize(format!("volume {name}: {why}"));
            let generation = generation_of(spec, name);
            let found = find_copy(&self.engine, name, generation).await;
            let volume = found
                .map_err(|error| cannot(text(&error)))?
                .map_err(|_| cannot("it is gone from this instance".to_owned()))?;
            let rivals = self
                .rival_writers(&spec.tag.instance_id, name, &volume)
                .await;
            if let Some(other) = rivals.map_err(|error| cannot(text(&error)))?.first() {
                return Err(cannot(format!(
                    "the container {other} has this volume mounted for writing, and a second writer could corrupt the data. Remove that container, so that Docker cannot start it again, or mount the volume read-only in it. On its machine, run: docker stop {other} && docker rm {other}"
                )));
            }
        }
        Ok(())
    }

    /// The names of the running containers that can write to a copy and are neither its tasks nor its companions. Records new companions.
    ///
    /// A *companion*, such as a backup tool, has run at the same time as a task of the copy, so the next task adds no writer.
    /// A container of Docker Compose or of another task is never a companion, because it is likely to run the same application.
    async fn rival_writers(
        &self,
        instance_id: &str,
        name: &String,
        volume: &EngineVolume,
    ) -> Result<Vec<String>, EngineError> {
        let options = ListContainersOptionsBuilder::default().all(true).build();
        let mut writers = self.corrected_list(options).await?;
        writers.retain(|it| can_write(it, volume));
        let (tasks, mut others): (Vec<_>, Vec<_>) = writers.into_iter().partition(|one| {
            let tag = one.labels.as_ref().and_then(labels::tag);
            tag.is_some_and(|it| it.instance_id == instance_id && it.sticky_volumes.contains(name))
        });
        others.retain(|it| {
            use ContainerSummaryStateEnum::{PAUSED, RESTARTING, RUNNING};
            matches!(it.state, Some(RUNNING | PAUSED | RESTARTING))
        });
        if others.is_empty() {
            return Ok(Vec::new());
        }
        let mut used_until = None;
        for task in &tasks {
            used_until = used_until.max(self.last_run(task).await.map(|(_, end)| end));
        }
        let path = MarkFile::of(volume, &self.config.data_dir).sibling(COMPANIONS_FILE);
        let recorded = std::fs::read_to_string(&path).unwrap_or_default();
        let known = BTreeSet::from_iter(recorded.lines());
        let mut companions = BTreeSet::new();
        let mut rivals = Vec::new();
        for other in &others {
            let name = shown_name(other);
            let is_tool =
                label(other, COMPOSE_LABEL).is_none() && label(other, labels::TASK).is_none();
            if is_tool
                && (known.contains(name)
                    || self
                        .last_run(other)
                        .await
                        .is_some_and(|(start, _)| Some(start) < used_until))
            {
                companions.insert(name);
            } else {
                rivals.push(name.to_owned());
            }
        }
        if !companions.is_subset(&known) {
            if known.len() < COMPANIONS_MAX {
                companions.extend(known);
            }
            let lines = Vec::from_iter(companions).join("\n");
            if let Err(error) = quorate_files::write_private(&path, lines.as_bytes()) {
                tracing::warn!(volume = name, %error, "cannot record the other containers that use a volume");
            }
        }
        Ok(rivals)
    }

    /// When the container last started and ended. The end of a running container is the greatest timestamp.
    async fn last_run(&self, container: &ContainerSummary) -> Option<(Timestamp, Timestamp)> {
        let found = self
            .engine
            .inspect_container(container.id.as_ref()?, None)
            .await;
        let state = found.ok()?.state?;
        let end = if state.running == Some(true) {
            Timestamp::MAX
        } else {
            state.finished_at?.parse().ok()?
        };
        Some((state.started_at?.parse().ok()?, end))
    }

    /// Starts the missing keepers of `copies`, and removes the instance's other keepers.
    pub(super) async fn sync_keepers(
        &self,
        instance_id: &str,
        copies: &[VolumeCopy],
    ) -> Result<(), RuntimeError> {
        let filters = HashMap::from([("label", vec![labels::KEEPS_VOLUME])]);
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&filters)
            .build();
        let mut keepers = self
            .engine
            .list_containers(Some(options))
            .await
            .map_err(failed("list containers"))?;
        keepers.retain(|it| it.labels.as_ref().is_some_and(labels::is_keeper));
        let mut result = Ok(());
        for copy in copies {
            let found = find_copy(&self.engine, &copy.name, copy.generation)
                .await
                .map_err(failed("inspect a volume"))?;
            // Record companions now, because the task's containers may be gone by its next start.
            if let Ok(volume) = &found {
                let _ = self.rival_writers(instance_id, &copy.name, volume).await;
            }
            // Prune leaves volumes with another driver or with options alone.
            let Some(volume) = found
                .ok()
                .filter(|it| it.driver == "local" && it.options.is_empty())
            else {
                continue;
            };
            let keeper = keepers
                .extract_if(.., |it| {
                    label(it, labels::KEEPS_VOLUME) == Some(&volume.name)
                })
                .next();
            if keeper.is_none_or(|it| {
                !matches!(
                    it.state,
                    Some(ContainerSummaryStateEnum::RUNNING | ContainerSummaryStateEnum::PAUSED)
                )
            }) {
                result = result.and(self.start_keeper(instance_id, &volume.name).await);
            }
        }
        for keeper in keepers
            .iter()
            .filter(|it| label(it, labels::INSTANCE).is_some_and(|id| id == instance_id))
        {
            self.remove_holder(shown_name(keeper)).await?;
        }
        result
    }

    async fn start_keeper(&self, instance_id: &str, docker_name: &str) -> Result<(), RuntimeError> {
        {
            let _turn = self.networks.acquire().await;
            self.provide_pause_image().await?;
        }
        let labels = [
            (labels::INSTANCE, instance_id),
            (labels::KEEPS_VOLUME, docker_name),
        ];
        let body = ContainerCreateBody {
            image: Some(pause::IMAGE.to_owned()),
            labels: Some(
                labels
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .into(),
            ),
            // As process 1, the keeper ignores SIGTERM, which would delay every shutdown.
            stop_signal: Some("SIGKILL".to_owned()),
            host_config: Some(HostConfig {
                mounts: Some(vec![existing_volume(docker_name, "/volume", true)]),
                network_mode: Some("none".to_owned()),
                log_config: Some(no_logs()),
                restart_policy: Some(RestartPolicy {
                    name: Some(RestartPolicyNameEnum::ALWAYS),
                    maximum_retry_count: None,
                }),
                ..Default::default()
            }),
            ..Default::default()
        };
        let name = keeper_name(docker_name);
        let options = CreateContainerOptionsBuilder::default().name(&name).build();
        match Box::pin(self.engine.create_container(Some(options), body)).await {
            Err(error) if !is_status(&error, 409) => Err(failed(
                "create the container that protects a volume from pruning",
            )(error)),
            _ => self
                .engine
                .start_container(&name, None)
                .await
                .map(drop)
                .map_err(failed(
                    "start the container that protects a volume from pruning",
                )),
        }
    }

    /// The containers that agents have made here, without keepers: the instance, the short id, and whether the container runs.
    pub(crate) async fn containers_by_instance(&self) -> Vec<(String, String, bool)> {
        let all = self.summaries().await.unwrap_or_default();
        all.iter()
            .filter(|it| !it.labels.as_ref().is_some_and(labels::is_keeper))
            .filter_map(|it| {
                Some((
                    label(it, labels::INSTANCE)?.clone(),
                    it.id.as_ref()?.get(..12)?.to_owned(),
                    it.state == Some(ContainerSummaryStateEnum::RUNNING),
                ))
            })
            .collect()
    }

    /// The volumes that the containers of another agent on this engine mount. Each of that agent's copies with data has such a container.
    pub(crate) async fn volumes_of_others(
        &self,
        own: &[String],
    ) -> Result<Vec<String>, RuntimeError> {
        let all = self.summaries().await?;
        let of_others = all
            .iter()
            .filter(|it| label(it, labels::INSTANCE).is_some_and(|id| !own.contains(id)));
        Ok(of_others
            .flat_map(|it| it.mounts.iter().flatten())
            .filter_map(|mount| mount.name.clone())
            .collect())
    }
}

/// Whether the container mounts the volume for writing, by its name or by a path inside it.
pub(super) fn can_write(container: &ContainerSummary, volume: &EngineVolume) -> bool {
    let is_inside = |path: &String| {
        !volume.mountpoint.is_empty() && Path::new(path).starts_with(&volume.mountpoint)
    };
    let mut writable = container
        .mounts
        .iter()
        .flatten()
        .filter(|it| it.rw != Some(false));
    writable.any(|it| {
        it.name.as_ref() == Some(&volume.name) || it.source.as_ref().is_some_and(is_inside)
    })
}

fn shown_name(container: &ContainerSummary) -> &str {
    let name = container
        .names
        .iter()
        .flatten()
        .min_by_key(|it| it.matches('/').count());
    name.or(container.id.as_ref())
        .map_or("", |it| it.trim_start_matches('/'))
}
