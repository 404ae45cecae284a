//! Gives an unwritten copy of a sticky volume the content of another seed, also while other containers have the copy mounted.
//!
//! The new seed is unpacked beside the copy. Containers that can write to the copy are paused for the last check and the renames.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_resources::extensions::SEED_ROOT;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::api::{
    ContainerInspectResponse, ContainerSummaryStateEnum, EngineError, EngineVolume,
    ListContainersOptionsBuilder, is_status, text,
};
use super::marks::MarkFile;
use super::seed_record::{InUse, LockedCopy, SeededCopy, with_parents};
use super::sticky::{find_copy, generation_of};
use super::volume_guard::can_write;
use super::{Docker, volumes};
use crate::runtime::{Archive, ContainerSpec, SEED_GONE};
use crate::volumes::pause::Pauser;

/// The longest pause of other containers. A replacement that takes longer continues at the next start.
const PAUSE_LIMIT_S: u64 = 60;

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

fn engine_failed(error: EngineError) -> io::Error {
    io::Error::other(text(&error))
}

impl Docker {
    pub(super) fn seeded_copy(&self, volume: &EngineVolume) -> Option<SeededCopy> {
        SeededCopy::of(volume).filter(|_| self.is_local())
    }

    /// Runs `work` under the lock of a copy, if that copy can have a record.
    pub(super) async fn with_seed_record(
        &self,
        docker_name: &str,
        work: impl FnOnce(LockedCopy) -> io::Result<()> + Send + 'static,
    ) -> Result<(), String> {
        let volume = self.engine.inspect_volume(docker_name).await;
        let Some(copy) = self.seeded_copy(&volume.map_err(|error| text(&error))?) else {
            return Ok(());
        };
        blocking(move || work(copy.lock()?))
            .await
            .map_err(|error| error.to_string())
    }

    /// The seed to report for a copy. A copy with more than `entries_max` entries is not examined again.
    pub(super) async fn unwritten_seed(
        &self,
        volume: &EngineVolume,
        entries_max: usize,
    ) -> Option<String> {
        // A copy that is being filled still needs its seed, so it must not pass for written.
        if self.is_half_filled(&volume.name) {
            return Some(String::new());
        }
        let copy = self.seeded_copy(volume)?;
        blocking(move || Ok(copy.unwritten_seed(entries_max)))
            .await
            .ok()?
    }

    pub(super) fn seed_pauser(&self) -> Pauser {
        Pauser {
            docker: self.volume_access(),
            docker_host: self.config.docker_host.clone().unwrap_or_default(),
            record: self.config.data_dir.join("paused-for-seed"),
            sends_keepalives: false,
        }
    }

    /// Replaces the content of the sticky volume's existing copy, if the copy is unwritten and has another seed.
    pub(super) async fn reseed(
        &self,
        spec: &ContainerSpec,
        name: &str,
        digest: &str,
        archive: Archive,
    ) -> io::Result<()> {
        let found = find_copy(&self.engine, name, generation_of(spec, name)).await;
        let Ok(volume) = found.map_err(engine_failed)? else {
            return Ok(());
        };
        let is_outdated = |copy: &SeededCopy| copy.record().is_some_and(|it| !it.holds(digest));
        let Some(copy) = self.seeded_copy(&volume).filter(is_outdated) else {
            return Ok(());
        };
        let _turn = self.seeding[0].lock().await;
        let epoch = spec.task.volume_epochs.get(name).copied().unwrap_or(0);
        let mark = MarkFile::of(&volume, &self.config.data_dir).read()?;
        if mark.is_some_and(|it| it.before_start(epoch).is_superseded)
            || !is_outdated(&copy)
            || self.unwritten_seed(&volume, usize::MAX).await.is_none()
        {
            return Ok(());
        }
        let content = match archive.await {
            Err(why) if why == SEED_GONE => return Ok(()),
            content => content.map_err(io::Error::other)?,
        };
        let staging = copy.staging();
        let replace = async {
            self.remove_unpacker(&volume.name).await;
            let own = copy.clone();
            let locked =
                blocking(move || own.lock().and_then(|it| own.create_staging().map(|()| it)))
                    .await?;
            let mount = volumes::bind(&staging, &format!("/{SEED_ROOT}"), false);
            self.unpack(&volume.name, mount, content)
                .await
                .map_err(io::Error::other)?;
            match self.replace(&volume, locked, digest.to_owned()).await {
                Err(error) if copy.record().is_none_or(|it| it.holds(&it.digest)) => {
                    warn!(volume = name, %error, "the volume keeps its earlier files until the next start of a task");
                    Ok(())
                }
                result => result,
            }
        };
        let result = Box::pin(replace).await;
        let _ = blocking(move || {
            copy.lock()
                .and_then(|_lock| quorate_files::remove_dir(&staging))
        })
        .await;
        result
    }

    async fn replace(
        &self,
        volume: &EngineVolume,
        locked: LockedCopy,
        digest: String,
    ) -> io::Result<()> {
        let Some(replacement) = blocking(move || locked.prepare_replacement()).await? else {
            return Ok(());
        };
        let (writers, mounted) = self.running_users(volume).await?;
        let ids = writers.clone();
        let commit = async move {
            // The thread outlives this future, and must stop when the pause ends.
            let ended = CancellationToken::new();
            let _end = ended.clone().drop_guard();
            let proceed = move || {
                if ended.is_cancelled() {
                    Err(io::ErrorKind::Interrupted.into())
                } else {
                    Ok(())
                }
            };
            blocking(move || {
                let open_files = open_for_writing(&ids)?;
                replacement.commit(
                    &digest,
                    &InUse {
                        mounted,
                        open_files,
                    },
                    proceed,
                )
            })
            .await
        };
        if writers.is_empty() {
            return commit.await;
        }
        let too_long = format!(
            "the files could not be replaced within {PAUSE_LIMIT_S} s. Stop the other tasks that mount the volume"
        );
        self.seed_pauser()
            .during(&writers, PAUSE_LIMIT_S, too_long, commit)
            .await
            .map(drop)
    }

    /// The running containers that can write to the volume, and the value of [`InUse::mounted`].
    async fn running_users(
        &self,
        volume: &EngineVolume,
    ) -> io::Result<(Vec<String>, BTreeSet<PathBuf>)> {
        let root = Path::new(&volume.mountpoint);
        let options = ListContainersOptionsBuilder::default().build();
        let mut writers = Vec::new();
        let mut mounted = BTreeSet::new();
        let mut running = self.corrected_list(options).await.map_err(engine_failed)?;
        running.retain(|it| it.state != Some(ContainerSummaryStateEnum::EXITED));
        for container in running {
            let id = container.id.clone().unwrap_or_default();
            let mut is_user = false;
            for mount in container.mounts.iter().flatten() {
                let part = Path::new(mount.source.as_deref().unwrap_or_default())
                    .strip_prefix(root)
                    .ok();
                is_user |= part.is_some() || mount.name.as_ref() == Some(&volume.name);
                mounted.extend(
                    part.filter(|_| mount.rw != Some(false))
                        .into_iter()
                        .flat_map(with_parents),
                );
            }
            if !is_user {
                continue;
            }
            match self.engine.inspect_container(&id, None).await {
                Err(error) if is_status(&error, 404) => continue,
                found => mounted.extend(mount_points(&found.map_err(engine_failed)?, root)),
            }
            if container.state != Some(ContainerSummaryStateEnum::RUNNING) {
                return Err(io::Error::other(format!(
                    "the container {id:.12} is paused or restarting"
                )));
            }
            writers.extend(can_write(&container, volume).then_some(id));
        }
        Ok((writers, mounted))
    }

    /// Starts a container while the content of none of its volumes is being replaced, and records the mount points that the start creates.
    pub(super) async fn start_on_volumes(&self, spec: &ContainerSpec, id: &str) -> io::Result<()> {
        let mut locks = Vec::new();
        // Every start takes the locks in the order of the names.
        for name in BTreeSet::from_iter(&spec.tag.sticky_volumes) {
            let found = find_copy(&self.engine, name, generation_of(spec, name)).await;
            let copy = found
                .map_err(engine_failed)?
                .ok()
                .and_then(|it| self.seeded_copy(&it));
            let Some(copy) = copy.filter(|it| it.record().is_some()) else {
                continue;
            };
            let container = self.engine.inspect_container(id, None).await;
            let paths = mount_points(&container.map_err(engine_failed)?, &copy.0);
            locks.push(
                blocking(move || {
                    let locked = copy.lock()?;
                    locked
                        .expect_mount_points(paths)
                        .or_else(|_| locked.forget())?;
                    Ok(locked)
                })
                .await?,
            );
        }
        self.engine
            .start_container(id, None)
            .await
            .map(drop)
            .map_err(engine_failed)
    }
}

/// The paths in the volume at `root` that Docker creates for the container if they are absent: those of its mounts and its working directory.
fn mount_points(container: &ContainerInspectResponse, root: &Path) -> BTreeSet<PathBuf> {
    let mounts = container.mounts.iter().flatten();
    let tmpfs = container
        .host_config
        .iter()
        .flat_map(|it| it.tmpfs.iter().flatten());
    let targets = mounts
        .clone()
        .filter_map(|it| it.destination.as_deref())
        .chain(tmpfs.map(|(path, _)| path.as_str()))
        .chain(
            container
                .config
                .as_ref()
                .and_then(|it| it.working_dir.as_deref()),
        )
        .chain(["/etc/hosts", "/etc/hostname", "/etc/resolv.conf"]);
    let mut paths = BTreeSet::new();
    for (source, destination) in
        mounts.filter_map(|it| it.source.as_ref().zip(it.destination.as_ref()))
    {
        let Ok(part) = Path::new(source).strip_prefix(root) else {
            continue;
        };
        let nested = targets
            .clone()
            .filter_map(|it| Path::new(it).strip_prefix(destination).ok());
        for below in nested.filter(|it| !it.as_os_str().is_empty()) {
            paths.extend(with_parents(&part.join(below)));
        }
    }
    paths
}

/// The device and inode of each file that these paused containers have open or mapped for writing.
fn open_for_writing(containers: &[String]) -> io::Result<BTreeSet<(u64, u64)>> {
    let mut files = BTreeSet::new();
    let mut unseen = BTreeSet::from_iter(containers);
    for process in fs::read_dir("/proc")?.flatten().map(|it| it.path()) {
        let cgroups = fs::read_to_string(process.join("cgroup")).unwrap_or_default();
        let Some(id) = containers.iter().find(|id| cgroups.contains(*id)) else {
            continue;
        };
        unseen.remove(id);
        for link in
            fs::read_dir(process.join("fd"))?.chain(fs::read_dir(process.join("map_files"))?)
        {
            let link = link?;
            // The mode of the link shows how the file was opened.
            if link.metadata()?.mode() & 0o200 != 0 {
                let file = fs::metadata(link.path())?;
                files.insert((file.dev(), file.ino()));
            }
        }
    }
    match unseen.first() {
        Some(id) => Err(io::Error::other(format!(
            "the agent cannot see the processes of the container {id:.12}"
        ))),
        None => Ok(files),
    }
}
