//! Seeds a new volume with its initial content. The engine unpacks the archive into a container that never runs, so it cannot
//! reach the host.
//!
//! A marker file is written before the volume is created, and removed once the content is on disk. An existing volume is filled
//! again if its marker still exists. The module `reseed` replaces the content of an unwritten sticky volume.

use std::path::PathBuf;

use bytes::Bytes;
use futures::stream::BoxStream;
use quorate_resources::extensions::SEED_ROOT;

use super::api::{
    ContainerCreateBody, CreateContainerOptionsBuilder, EngineError, HostConfig, Mount,
    UploadToContainerOptionsBuilder, body_try_stream, is_status, text,
};
use super::reseed::blocking;
use super::sticky::{find_copy, generation_of};
use super::volumes::{existing_volume, name_in_task};
use super::{Docker, pause};
use crate::runtime::options::Volume;
use crate::runtime::{Archive, ContainerSpec, SEED_GONE};

const UNPACK_LIMIT: std::time::Duration = std::time::Duration::from_hours(6);
/// The name that `quorate up` gives to the file in a single-file volume.
const SINGLE_FILE: &str = "file";

type Content = BoxStream<'static, std::io::Result<Bytes>>;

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
                generation_of(spec, &volume.name),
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

    /// Fills a new volume, or replaces the content of an unwritten sticky volume.
    pub(super) async fn provide_seed(
        &self,
        spec: &ContainerSpec,
        volume: &Volume,
        archive: Archive,
    ) -> Result<(), String> {
        let digest = volume
            .seed()
            .and_then(|it| it.split_once('@'))
            .unwrap_or_default()
            .1;
        let is_shared = volume
            .docker_volume_configuration
            .as_ref()
            .is_some_and(|it| it.scope == "shared");
        // A volume that has held data is never created again.
        if !spec.task.existing_volumes.contains(&volume.name) {
            let _turn = self.seeding[usize::from(!is_shared)].lock().await;
            let (name, exists) = self
                .locate(spec, volume, is_shared)
                .await
                .map_err(|error| text(&error))?;
            if !exists || self.is_half_filled(&name) {
                let is_released = volume.is_sticky() && generation_of(spec, &volume.name) > 1;
                let seed = match archive.await {
                    Err(why) if why == SEED_GONE && is_released => None,
                    content => Some((digest, content?)),
                };
                return Box::pin(self.fill(spec, volume, &name, is_shared, seed)).await;
            }
        }
        if !volume.is_sticky() {
            return Ok(());
        }
        let replaced = Box::pin(self.reseed(spec, &volume.name, digest, archive)).await;
        replaced.map_err(|error| error.to_string())
    }

    /// Creates a volume with the seed that has this digest and content, or empty.
    async fn fill(
        &self,
        spec: &ContainerSpec,
        volume: &Volume,
        name: &str,
        is_shared: bool,
        seed: Option<(&str, Content)>,
    ) -> Result<(), String> {
        let marker = self.marker(name);
        quorate_files::write_private(&marker, b"").map_err(|error| error.to_string())?;
        self.provide_volume(spec, volume).await?;
        self.remove_unpacker(name).await;
        if volume.is_sticky() {
            self.with_seed_record(name, |copy| copy.clear()).await?;
        }
        let (digest, content) = seed.unzip();
        if let Some(content) = content {
            let mount = existing_volume(name, &format!("/{SEED_ROOT}"), false);
            self.unpack(name, mount, content).await?;
        }
        if volume.is_sticky() {
            let digest = digest.unwrap_or_default().to_owned();
            self.with_seed_record(name, move |copy| copy.record_new(&digest))
                .await?;
        }
        let finish = move || {
            if is_shared {
                rustix::fs::sync();
            }
            std::fs::remove_file(&marker)?;
            std::fs::File::open(marker.with_file_name(""))?.sync_all()
        };
        blocking(finish).await.map_err(|error| error.to_string())
    }

    /// Gives a single-file volume an empty file, if the volume was released and its seed is gone.
    pub(super) async fn provide_single_file(
        &self,
        volume: &Volume,
        docker_name: &str,
        part: &str,
    ) -> Result<(), String> {
        if part != SINGLE_FILE || !volume.is_sticky() || volume.seed().is_none() {
            return Ok(());
        }
        self.with_seed_record(docker_name, |copy| copy.provide_file(SINGLE_FILE))
            .await
    }

    pub(super) async fn remove_unpacker(&self, docker_name: &str) {
        let _ = self.remove_holder(&container_of(docker_name)).await;
    }

    /// Unpacks a volume's seed into `mount`.
    pub(super) async fn unpack(
        &self,
        docker_name: &str,
        mount: Mount,
        content: Content,
    ) -> Result<(), String> {
        {
            let _turn = self.networks.acquire().await;
            self.provide_pause_image()
                .await
                .map_err(|error| error.to_string())?;
        }
        let body = holder_body(mount);
        let container = container_of(docker_name);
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
        self.remove_unpacker(docker_name).await;
        unpacked.map_err(|error| text(&error))
    }

    /// Removes the leftovers of an interrupted seeding. Call this before removing the volume.
    pub(super) async fn abandon_seed(&self, docker_name: &str) {
        if std::fs::remove_file(self.marker(docker_name)).is_ok() {
            self.remove_unpacker(docker_name).await;
        }
    }
}

fn container_of(volume: &str) -> String {
    format!("{volume}.seed")
}

/// Describes the container that mounts a volume while the archive is unpacked into it.
fn holder_body(mount: Mount) -> ContainerCreateBody {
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
