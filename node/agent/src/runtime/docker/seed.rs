//! Seeds a new volume with its initial content. The engine unpacks the archive into a container that never runs, so it cannot
//! reach the host.
//!
//! A marker file is written before the volume is created, and removed once the content is on disk. An existing volume is seeded
//! again only if its marker still exists.

use std::path::PathBuf;

use quorate_resources::extensions::SEED_ROOT;

use super::api::{
    ContainerCreateBody, CreateContainerOptionsBuilder, EngineError, HostConfig,
    UploadToContainerOptionsBuilder, body_try_stream, is_status, text,
};
use super::sticky::find_copy;
use super::volumes::{existing_volume, name_in_task};
use super::{Docker, pause};
use crate::runtime::options::Volume;
use crate::runtime::{Archive, ContainerSpec};

const UNPACK_LIMIT: std::time::Duration = std::time::Duration::from_hours(6);

impl Docker {
    fn marker(&self, docker_name: &str) -> PathBuf {
        self.config
            .data_dir
            .join(format!("{docker_name:.200}.seeding"))
    }

    pub(super) fn is_half_filled(&self, docker_name: &str) -> bool {
        self.marker(docker_name).exists()
    }

    /// The volume's Docker name, and whether the volume exists.
    async fn locate(
        &self,
        spec: &ContainerSpec,
        volume: &Volume,
        is_shared: bool,
    ) -> Result<(String, bool), EngineError> {
        if volume.is_sticky() {
            let found = find_copy(
                &self.engine,
                &volume.name,
                spec.task
                    .volume_generations
                    .get(&volume.name)
                    .copied()
                    .unwrap_or(1),
            )
            .await?;
            return Ok(found.map_or_else(
                |free| (free.unwrap_or_default(), false),
                |it| (it.name, true),
            ));
        }
        let name = if is_shared {
            volume.name.clone()
        } else {
            name_in_task(spec.tag.key.task, volume)
        };
        match self.engine.inspect_volume(&name).await {
            Err(error) if is_status(&error, 404) => Ok((name, false)),
            found => found.map(|_| (name, true)),
        }
    }

    pub(super) async fn fill_if_new(
        &self,
        spec: &ContainerSpec,
        volume: &Volume,
        archive: Archive,
    ) -> Result<(), String> {
        // A volume that has held data is never seeded.
        if spec.task.existing_volumes.contains(&volume.name) {
            return Ok(());
        }
        let is_shared = volume
            .docker_volume_configuration
            .as_ref()
            .is_some_and(|it| it.scope == "shared");
        let _turn = self.seeding[usize::from(!is_shared)].lock().await;
        let (name, exists) = self
            .locate(spec, volume, is_shared)
            .await
            .map_err(|error| text(&error))?;
        if exists && !self.is_half_filled(&name) {
            return Ok(());
        }
        let (marker, content) = (self.marker(&name), archive.await?);
        quorate_files::write_private(&marker, b"").map_err(|error| error.to_string())?;
        self.provide_volume(spec, volume).await?;
        {
            let _turn = self.networks.acquire().await;
            self.provide_pause_image()
                .await
                .map_err(|error| error.to_string())?;
        }
        let body = holder_body(&name);
        let container = container_of(&name);
        let _ = self.remove_holder(&container).await;
        Box::pin(
            self.engine.create_container(
                Some(
                    CreateContainerOptionsBuilder::default()
                        .name(&container)
                        .build(),
                ),
                body,
            ),
        )
        .await
        .map_err(|error| text(&error))?;
        let unpacked = self
            .engine
            .clone()
            .with_timeout(UNPACK_LIMIT)
            .upload_to_container(
                &container,
                Some(UploadToContainerOptionsBuilder::default().path("/").build()),
                body_try_stream(content),
            )
            .await;
        let _ = self.remove_holder(&container).await;
        unpacked.map_err(|error| text(&error))?;
        let finish = move || {
            if is_shared {
                rustix::fs::sync();
            }
            std::fs::remove_file(&marker)?;
            std::fs::File::open(marker.with_file_name(""))?.sync_all()
        };
        tokio::task::spawn_blocking(finish)
            .await
            .map_err(std::io::Error::from)
            .flatten()
            .map_err(|error| error.to_string())
    }

    /// Removes the leftovers of an interrupted seeding. Call this before removing the volume.
    pub(super) async fn abandon_seed(&self, docker_name: &str) {
        if std::fs::remove_file(self.marker(docker_name)).is_ok() {
            let _ = self.remove_holder(&container_of(docker_name)).await;
        }
    }
}

fn container_of(volume: &str) -> String {
    format!("{volume}.seed")
}

/// Describes the container that mounts a volume while the archive is unpacked into it.
fn holder_body(docker_name: &str) -> ContainerCreateBody {
    let mount = existing_volume(docker_name, &format!("/{SEED_ROOT}"), false);
    ContainerCreateBody {
        image: Some(pause::IMAGE.to_owned()),
        host_config: Some(HostConfig {
            mounts: Some(vec![mount]),
            network_mode: Some("none".to_owned()),
            ..Default::default()
        }),
        ..Default::default()
    }
}
