//! The volumes of a task: Docker volumes of either scope, host paths, and EFS file systems that the operator has mounted.

use std::collections::HashMap;
use std::path::Path;

use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;

use super::api::{
    InspectImageOptions, ListVolumesOptionsBuilder, Mount, MountType, MountVolumeOptions,
    MountVolumeOptionsDriverConfig, RemoveVolumeOptions, VolumeCreateRequest, absent_is_fine,
    failed, is_status, text,
};
use super::create::non_blank;
use super::shares;
use super::{Docker, labels};
use crate::runtime::options::{DockerVolume, Volume};
use crate::runtime::{ContainerSpec, RuntimeError, StartError, TaskId};

/// A bind mount. Docker's `Mounts` take any path, while its `Binds` would split one at a colon.
pub(super) fn bind(source: &Path, target: &str, is_read_only: bool) -> Mount {
    Mount {
        typ: Some(MountType::BIND),
        source: Some(source.to_string_lossy().into_owned()),
        target: Some(target.to_owned()),
        read_only: Some(is_read_only),
        ..Default::default()
    }
}

/// A mount of a Docker volume that must already exist.
///
/// Docker silently creates a missing volume, and that empty volume would pass for the lost one. Docker reads a mount's driver options only
/// when it creates the volume. An option that the default driver does not know therefore makes exactly that case fail.
pub(super) fn existing_volume(name: &str, target: &str, is_read_only: bool) -> Mount {
    let unknown_option = ("volume-must-exist".to_owned(), "true".to_owned());
    Mount {
        typ: Some(MountType::VOLUME),
        volume_options: Some(MountVolumeOptions {
            driver_config: Some(MountVolumeOptionsDriverConfig {
                name: None,
                options: Some([unknown_option].into()),
            }),
            ..Default::default()
        }),
        ..bind(Path::new(name), target, is_read_only)
    }
}

impl Docker {
    /// Refuses an image with a `VOLUME` that would hide a part of a sticky volume, or with [`REQUIRE_MOUNTS_LABEL`] any `VOLUME` that has no mount.
    /// Whoever wrote the definition may not have been able to read the image.
    pub(super) async fn require_mounts(&self, spec: &ContainerSpec) -> Result<(), String> {
        let requires_all = spec
            .labels
            .get(REQUIRE_MOUNTS_LABEL)
            .is_some_and(|value| value != "false");
        let sticky = Vec::from_iter(
            spec.options
                .mount_points
                .iter()
                .filter(|it| !it.read_only && spec.tag.sticky_volumes.contains(&it.source_volume)),
        );
        if !requires_all && sticky.is_empty() {
            return Ok(());
        }
        let image = self
            .engine
            .inspect_image(&spec.image, None::<InspectImageOptions>)
            .await
            .map_err(|error| text(&error))?;
        let mounted = spec
            .options
            .mount_points
            .iter()
            .map(|it| &it.container_path)
            .chain(
                spec.options
                    .linux_parameters
                    .tmpfs
                    .iter()
                    .map(|it| &it.container_path),
            );
        let mut paths = image.config.and_then(|it| it.volumes).unwrap_or_default();
        paths.retain(|path| {
            path.starts_with('/') && mounted.clone().all(|it| Path::new(it) != Path::new(path))
        });
        paths.sort();
        for path in &paths {
            if let Some(point) = sticky
                .iter()
                .find(|it| Path::new(path).starts_with(&it.container_path))
            {
                return Err(format!(
                    "the image declares VOLUME {path}, so files there would not be in the sticky volume {} and would be lost with the task; mount a volume at {path}",
                    point.source_volume
                ));
            }
        }
        if paths.is_empty() || !requires_all {
            return Ok(());
        }
        Err(format!(
            "the image keeps data in {}, which would be lost with the task; add a volume there",
            paths.join(" and ")
        ))
    }

    /// The container's mount points, with their volumes created where they should be.
    pub(super) async fn mounts(&self, spec: &ContainerSpec) -> Result<Vec<Mount>, StartError> {
        let mut mounts = Vec::new();
        for point in spec
            .options
            .mount_points
            .iter()
            .filter(|point| !point.source_volume.is_empty())
        {
            let name = &point.source_volume;
            let cannot =
                |why: String| StartError::CannotInitialize(format!("volume {name}: {why}"));
            let volume = spec
                .task
                .options
                .volumes
                .iter()
                .find(|volume| volume.name == *name);
            let volume = volume.ok_or_else(|| cannot("the task has no such volume".to_owned()))?;
            let (kind, source) = self.provide_volume(spec, volume).await.map_err(cannot)?;
            if kind == MountType::VOLUME && self.is_half_filled(&source) {
                return Err(cannot(
                    "copying its initial content did not finish".to_owned(),
                ));
            }
            if let Some(part) = spec.options.extensions.sub_paths.get(&point.container_path) {
                self.provide_single_file(volume, &source, part)
                    .await
                    .map_err(cannot)?;
                mounts.push(bind(
                    &self.part_of(&source, part).await.map_err(cannot)?,
                    &point.container_path,
                    point.read_only,
                ));
                continue;
            }
            let mut mount = if kind == MountType::VOLUME {
                existing_volume(&source, &point.container_path, point.read_only)
            } else {
                bind(Path::new(&source), &point.container_path, point.read_only)
            };
            if let Some(options) = &mut mount.volume_options {
                options.no_copy = volume.seed().map(|_| true);
            }
            mounts.push(mount);
        }
        Ok(mounts)
    }

    /// The path of a file or directory in a Docker volume, as the engine sees it.
    async fn part_of(&self, volume: &str, part: &str) -> Result<std::path::PathBuf, String> {
        let root = self
            .engine
            .inspect_volume(volume)
            .await
            .map_err(|error| text(&error))?
            .mountpoint;
        let path = Path::new(&root).join(part);
        // An agent that is not root cannot check the path. For that reason the task definition counts as having host access.
        if let Ok(root) = tokio::fs::canonicalize(&root).await
            && !tokio::fs::canonicalize(&path)
                .await
                .is_ok_and(|it| it.starts_with(root))
        {
            return Err(format!("the path {part} does not exist inside the volume"));
        }
        Ok(path)
    }

    pub(super) async fn provide_volume(
        &self,
        spec: &ContainerSpec,
        volume: &Volume,
    ) -> Result<(MountType, String), String> {
        if let Some(efs) = &volume.efs_volume_configuration {
            return Ok((
                MountType::BIND,
                shares::directory(&self.config.efs, efs).await?,
            ));
        }
        if let Some(path) = non_blank(&volume.host.source_path) {
            // As in ECS, a path that does not exist becomes a directory. If that fails, the engine says what is missing.
            if Path::new(&path).is_absolute() {
                let _ = tokio::fs::create_dir_all(&path).await;
            }
            return Ok((MountType::BIND, path));
        }
        let docker = volume
            .docker_volume_configuration
            .clone()
            .unwrap_or_default();
        if volume.is_sticky() {
            let name = self.provide_sticky(spec, &volume.name, docker).await?;
            return Ok((MountType::VOLUME, name));
        }
        if docker.scope == "shared" {
            self.provide_shared(&volume.name, docker).await?;
            return Ok((MountType::VOLUME, volume.name.clone()));
        }
        let task = spec.tag.key.task;
        self.task_files
            .create_directory(task)
            .map_err(|error| error.to_string())?;
        let name = name_in_task(task, volume);
        let mut request = request(&name, docker);
        request
            .labels
            .get_or_insert_default()
            .insert(labels::TASK.to_owned(), task.to_string());
        self.engine
            .create_volume(request)
            .await
            .map_err(|error| text(&error))?;
        Ok((MountType::VOLUME, name))
    }

    async fn provide_shared(&self, name: &str, docker: DockerVolume) -> Result<(), String> {
        match self.engine.inspect_volume(name).await {
            Ok(found) if found.labels.contains_key(labels::TASK) => {
                Err("it belongs to another task, and cannot be shared".to_owned())
            }
            Ok(_) => Ok(()),
            Err(error) if !is_status(&error, 404) => Err(text(&error)),
            Err(_) if docker.autoprovision => self
                .engine
                .create_volume(request(name, docker))
                .await
                .map(drop)
                .map_err(|error| text(&error)),
            Err(_) => {
                Err("it does not exist on this instance, and autoprovision is off".to_owned())
            }
        }
    }

    /// Fails if a share that the container mounts is not mounted on the machine, as after a reboot.
    pub(super) async fn require_shares(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        let volumes = spec.task.options.volumes.iter();
        for efs in volumes.filter_map(|volume| volume.efs_volume_configuration.as_ref()) {
            shares::directory(&self.config.efs, efs)
                .await
                .map_err(StartError::CannotInitialize)?;
        }
        Ok(())
    }

    /// Deletes a volume, unless it is gone already.
    pub(crate) async fn delete_volume(&self, name: &str) -> Result<(), RuntimeError> {
        let removed = self
            .engine
            .remove_volume(name, None::<RemoveVolumeOptions>)
            .await;
        absent_is_fine(removed).map_err(failed("delete a volume"))
    }

    /// Removes the task-scoped volumes. Shared ones are never removed.
    pub(super) async fn remove_volumes(&self, task: TaskId) -> Result<(), RuntimeError> {
        let filters = HashMap::from([("label", vec![format!("{}={task}", labels::TASK)])]);
        let listed = self
            .engine
            .list_volumes(Some(
                ListVolumesOptionsBuilder::default()
                    .filters(&filters)
                    .build(),
            ))
            .await;
        let volumes = listed
            .map_err(failed("list volumes"))?
            .volumes
            .unwrap_or_default();
        for volume in volumes
            .iter()
            .filter(|volume| volume.name.starts_with(&format!("quorate-{task}-")))
        {
            self.abandon_seed(&volume.name).await;
            match self
                .engine
                .remove_volume(&volume.name, None::<RemoveVolumeOptions>)
                .await
            {
                Err(error) if !is_status(&error, 404) => {
                    return Err(failed("remove a volume")(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

pub(super) fn request(name: &str, docker: DockerVolume) -> VolumeCreateRequest {
    VolumeCreateRequest {
        name: Some(name.to_owned()),
        driver: non_blank(&docker.driver),
        driver_opts: Some(docker.driver_opts.into_iter().collect()),
        labels: Some(docker.labels.into_iter().collect()),
        ..Default::default()
    }
}

pub(super) fn name_in_task(task: TaskId, volume: &Volume) -> String {
    format!("quorate-{task}-{}", volume.name)
}
