//! Finds, creates, measures and deletes the copies of sticky volumes. A *copy* is a Docker volume that holds one generation of a
//! sticky volume's data. Labels record the name and the generation. An unlabelled Docker volume is generation 1 of its own name.

use std::collections::HashMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use quorate_proto::agent::{self as wire, VolumeCopy};
use quorate_resources::copy_mark::CopyMark;

use super::api::{
    ContainerSummaryStateEnum, Engine, EngineError, EngineVolume, ListContainersOptionsBuilder,
    ListVolumesOptionsBuilder, RemoveVolumeOptions, failed, is_status, text,
};
use super::marks::MarkFile;
use super::volumes::request;
use super::{Docker, labels};
use crate::runtime::options::{DockerVolume, STICKY_LABEL};
use crate::runtime::{ContainerSpec, Runtime as _, RuntimeError};

pub(super) const NAME_LABEL: &str = "org.quorate.volume";
pub(super) const GENERATION_LABEL: &str = "org.quorate.generation";
/// A volume with more files is not measured.
const FILES_MAX: usize = 2_000_000;
/// A seeded copy with more entries is checked for writes when it is measured, so that it does not delay each listing.
const LISTED_ENTRIES_MAX: usize = 50_000;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// The volume's name in task definitions, and the generation.
fn identity(volume: &EngineVolume) -> (&str, u64) {
    let generation = volume.labels.get(GENERATION_LABEL);
    (
        volume.labels.get(NAME_LABEL).unwrap_or(&volume.name),
        generation.and_then(|text| text.parse().ok()).unwrap_or(1),
    )
}

/// The generation of the sticky volume that the task was assigned.
pub(super) fn generation_of(spec: &ContainerSpec, name: &str) -> u64 {
    spec.task.volume_generations.get(name).copied().unwrap_or(1)
}

/// The possible Docker names of a copy: the plain name, or `NAME.genN` if that is taken. ECS allows no dot in a volume name.
fn docker_names(name: &str, generation: u64) -> [String; 2] {
    [name.to_owned(), format!("{name}.gen{generation}")]
}

/// Finds the copy with this generation. If it does not exist, the inner error holds the first free Docker name for it.
pub(super) async fn find_copy(
    engine: &Engine,
    name: &str,
    generation: u64,
) -> Result<Result<EngineVolume, Option<String>>, EngineError> {
    let mut free = None;
    for candidate in docker_names(name, generation) {
        match engine.inspect_volume(&candidate).await {
            Ok(found) if found.labels.contains_key(labels::TASK) => {}
            Ok(found) if identity(&found) == (name, generation) => return Ok(Ok(found)),
            Ok(_) => {}
            Err(error) if is_status(&error, 404) => free = free.or(Some(candidate)),
            Err(error) => return Err(error),
        }
    }
    Ok(Err(free))
}

impl Docker {
    /// The Docker name of the current copy, which is created if the volume has no data yet.
    pub(super) async fn provide_sticky(
        &self,
        spec: &ContainerSpec,
        name: &str,
        docker: DockerVolume,
    ) -> Result<String, String> {
        let generation = generation_of(spec, name);
        let found = find_copy(&self.engine, name, generation).await;
        let free = match found.map_err(|error| text(&error))? {
            Ok(found) => return Ok(found.name),
            Err(free) => free,
        };
        if spec.task.existing_volumes.iter().any(|one| one == name) {
            return Err(format!(
                "this sticky volume held data on this instance and is gone. `quorate volume ls` shows its other copies, and \
                 `quorate volume restore {name}` restores its newest backup"
            ));
        }
        if !docker.autoprovision {
            return Err(format!(
                "generation {generation} does not exist on this instance, and autoprovision is off. `quorate volume ls` shows the copies that \
                 `quorate volume use` can choose"
            ));
        }
        let free =
            free.ok_or("other Docker volumes already use both possible names for this copy")?;
        // Remove a stale mark, in case a volume of that name was deleted by hand.
        MarkFile::in_data_dir(&self.config.data_dir, &free)
            .remove()
            .map_err(|error| error.to_string())?;
        let mut request = request(&free, docker);
        request.labels.get_or_insert_default().extend([
            (NAME_LABEL.to_owned(), name.to_owned()),
            (GENERATION_LABEL.to_owned(), generation.to_string()),
        ]);
        let created = self.engine.create_volume(request).await;
        created.map_err(|error| text(&error))?;
        self.with_seed_record(&free, |copy| copy.record_new(""))
            .await?;
        Ok(free)
    }

    pub(super) async fn list_copies(
        &self,
        names: &[String],
    ) -> Result<Vec<VolumeCopy>, RuntimeError> {
        let options = ListVolumesOptionsBuilder::default().build();
        let listed = self.engine.list_volumes(Some(options)).await;
        let volumes = listed.map_err(failed("list volumes"))?.volumes;
        let is_sticky = |volume: &EngineVolume| {
            let has_label = volume
                .labels
                .get(STICKY_LABEL)
                .is_some_and(|it| it == "true");
            (has_label || names.contains(&volume.name)) && !volume.labels.contains_key(labels::TASK)
        };
        let mut copies = Vec::new();
        for volume in &volumes.unwrap_or_default() {
            if !is_sticky(volume) {
                continue;
            }
            let (name, generation) = identity(volume);
            let mark = MarkFile::of(volume, &self.config.data_dir)
                .read()
                .map_err(mark_failed(volume))?;
            let seed = self.unwritten_seed(volume, LISTED_ENTRIES_MAX).await;
            copies.push(VolumeCopy {
                seed,
                name: name.to_owned(),
                generation,
                runtime_name: volume.name.clone(),
                mark: mark.map(|it| wire::CopyMark {
                    epoch: it.epoch,
                    is_superseded: it.is_superseded,
                    is_written: it.is_written,
                }),
                ..VolumeCopy::default()
            });
        }
        copies
            .retain(|copy| docker_names(&copy.name, copy.generation).contains(&copy.runtime_name));
        copies.sort_by(|one, other| one.runtime_name.cmp(&other.runtime_name));
        Ok(copies)
    }

    pub(super) async fn update_mark(
        &self,
        name: &str,
        generation: u64,
        change: impl FnOnce(CopyMark) -> CopyMark + Send + 'static,
    ) -> Result<Option<CopyMark>, RuntimeError> {
        let found = find_copy(&self.engine, name, generation).await;
        let Ok(volume) = found.map_err(failed("inspect a volume"))? else {
            return Ok(None);
        };
        let file = MarkFile::of(&volume, &self.config.data_dir);
        let updated = file
            .update(|mark| change(mark.unwrap_or(CopyMark::UNMARKED)))
            .await;
        updated.map(Some).map_err(mark_failed(&volume))
    }

    pub(super) async fn measure(&self, docker_name: &str) -> Option<(u64, i64)> {
        let volume = self.engine.inspect_volume(docker_name).await.ok()?;
        // The files of other drivers, and of a local volume with a device, are there only while it is mounted.
        if volume.driver != "local" || !volume.options.is_empty() || !self.is_local() {
            return None;
        }
        self.unwritten_seed(&volume, usize::MAX).await;
        let walk = tokio::task::spawn_blocking(|| walk(volume.mountpoint.into()));
        walk.await.ok()?
    }

    /// Deletes a copy. Stopped task containers are removed first, because Docker keeps a volume while any container refers to it.
    pub(super) async fn delete_copy(
        &self,
        name: &str,
        generation: u64,
    ) -> Result<(), RuntimeError> {
        let found = find_copy(&self.engine, name, generation).await;
        let Ok(volume) = found.map_err(failed("inspect a volume"))? else {
            return Ok(());
        };
        self.remove_holder(&super::volume_guard::keeper_name(&volume.name))
            .await?;
        let filters = HashMap::from([
            ("volume", vec![volume.name.as_str()]),
            ("label", vec![labels::INSTANCE]),
        ]);
        let options = ListContainersOptionsBuilder::default()
            .all(true)
            .filters(&filters);
        let users = self.corrected_list(options.build()).await;
        for user in users.map_err(failed("list containers"))? {
            if let (Some(id), Some(ContainerSummaryStateEnum::EXITED)) = (&user.id, user.state) {
                self.remove(id).await?;
            }
        }
        self.abandon_seed(&volume.name).await;
        self.remove_unpacker(&volume.name).await;
        let removed = self
            .engine
            .remove_volume(&volume.name, None::<RemoveVolumeOptions>);
        removed.await.map_err(failed("remove a volume"))?;
        MarkFile::in_data_dir(&self.config.data_dir, &volume.name)
            .remove()
            .map_err(mark_failed(&volume))
    }
}

fn mark_failed(volume: &EngineVolume) -> impl FnOnce(std::io::Error) -> RuntimeError {
    |source| RuntimeError::System {
        doing: format!("access the mark of the Docker volume {}", volume.name),
        source,
    }
}

/// The bytes that a directory takes on disk, and its newest modification in Unix milliseconds. Symbolic links are not followed.
fn walk(root: PathBuf) -> Option<(u64, i64)> {
    let own = std::fs::read_dir(&root)
        .and_then(|_| root.metadata())
        .ok()?;
    let (mut bytes, mut written_s, mut files) = (0, own.mtime(), 0);
    let mut directories = vec![root];
    while let Some(directory) = directories.pop() {
        // Files come and go while a task runs.
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(metadata) = entry.metadata() else {
                continue;
            };
            bytes += metadata.blocks() * BLOCK_BYTES;
            (written_s, files) = (written_s.max(metadata.mtime()), files + 1);
            if files > FILES_MAX {
                return None;
            }
            directories.extend(metadata.is_dir().then(|| entry.path()));
        }
    }
    Some((bytes, written_s.saturating_mul(1000)))
}
