//! The Docker runtime. A container's state is kept only in its labels. Its name is derived from the task id and the container
//! name, so it cannot be created twice. A *holder* is the pause container that owns a task's shared namespaces (see `network`). A
//! *keeper* is an idle container that protects a volume from pruning (see `volume_guard`).

pub(super) mod access;
mod api;
mod auth;
mod cgroup_usage;
mod changes;
mod create;
mod disk_pressure;
mod events;
mod eviction;
pub(super) mod fault_targets;
mod faults;
mod freezer;
mod gpus;
mod health;
mod image_cleanup;
mod image_store;
mod images;
mod labels;
mod listing;
mod marks;
mod memory_pressure;
mod metadata;
mod modes;
mod network;
mod pause;
mod probe_container;
mod quiet;
mod reference;
mod reseed;
mod reserves;
mod seed;
mod seed_record;
mod seed_tree;
mod shares;
mod sticky;
mod task_cgroup;
mod task_files;
mod task_network;
pub(super) mod volume_access;
mod volume_guard;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ipnet::Ipv4Net;
use quorate_proto::agent::{MachineHealth, VolumeCopy};
use quorate_resources::copy_mark::{self, CopyMark};
use tokio::sync::{Mutex, Notify, OnceCell, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

pub(crate) use reference::with_digest;

use super::{
    ContainerDetails, ContainerKey, ContainerSpec, ListedContainer, MetadataRoute, NetworkMode,
    Pulled, Release, Runtime, RuntimeError, StartError, Started, StopSignal, TaskId,
};
use crate::config::Config;
use crate::network::{NetworkMember, TaskNetwork};
use crate::tasks::firelens;
use api::{
    ContainerCreateResponse, ContainerInspectResponse, ContainerStateStatusEnum,
    CreateContainerOptionsBuilder, Engine, EngineError, KillContainerOptionsBuilder,
    RemoveContainerOptionsBuilder, SystemInfo, absent_is_fine, failed, is_status, text,
};
use create::Prepared;
use image_cleanup::PulledImages;
use listing::Inspected;
use modes::Mode;
use task_files::TaskFiles;

/// The limit on concurrent container starts. More concurrency does not raise the engine's throughput, and makes the first
/// container start about as late as the last.
const STARTS_AT_ONCE: u32 = 4;
/// Time for a volume driver or a network file system to provide a container's volumes.
const PREPARE_WAIT: Duration = Duration::from_secs(180);

/// The capabilities that every Docker engine supports.
const CAPABILITIES: [&str; 12] = [
    copy_mark::CAPABILITY,
    quorate_resources::extensions::CAPABILITY,
    "ecs.capability.pid-ipc-namespace-sharing",
    "quorate.capability.docker-options",
    "quorate.capability.exec-user",
    "quorate.capability.log-drivers",
    "quorate.capability.probes",
    quorate_resources::sites::PULL_CAPABILITY,
    "quorate.capability.registry-credentials",
    "quorate.capability.ulimits",
    "quorate.capability.volume-copies",
    "quorate.capability.volumes",
];

/// The capabilities that need the engine's files.
const LOCAL_CAPABILITIES: [&str; 2] = [
    "quorate.capability.volume-backups",
    quorate_resources::extensions::STORAGE_LIMIT_CAPABILITY,
];

/// A connection to a Docker engine.
pub(crate) struct Docker {
    engine: Engine,
    info: Box<SystemInfo>,
    config: Config,
    /// This machine's address on the default bridge, with the bridge's prefix.
    bridge: Option<Ipv4Net>,
    task_network: Option<Arc<TaskNetwork>>,
    /// Absent where a task cannot get a cgroup of its own.
    cgroups: Option<task_cgroup::Driver>,
    /// Set once the cgroup of all tasks has been limited, to the error if that failed.
    reserve_error: OnceCell<Option<String>>,
    evictions: eviction::Evictions,
    task_files: TaskFiles,
    pulls: images::Pulls,
    digest_pull_failed_at: parking_lot::Mutex<Option<tokio::time::Instant>>,
    registry_auth: Option<String>,
    pulled_images: PulledImages,
    starts: Semaphore,
    /// Held while a volume is filled: one for the shared volumes, and one for those of tasks.
    seeding: [Mutex<()>; 2],
    /// Held while the holder of a task's namespaces is created.
    networks: Semaphore,
    /// Cached inspection results, by container id.
    inspected: Mutex<BTreeMap<String, Inspected>>,
    /// How often each container has died or was signalled since it was last seen running. See [`Self::has_exited_unlisted`].
    maybe_exited: parking_lot::Mutex<BTreeMap<String, u64>>,
    /// `None` until the engine has been quiet once.
    count: parking_lot::Mutex<Option<quiet::Count>>,
}

impl Docker {
    /// Connects to `docker-host`, else to `DOCKER_HOST`, else to the default socket. Negotiates the API version.
    pub(crate) async fn connect(config: &Config) -> Result<Self, RuntimeError> {
        let (engine, info) = changes::negotiate(config).await?;
        Ok(Self {
            bridge: metadata::bridge(&engine).await,
            task_network: None,
            reserve_error: OnceCell::new(),
            evictions: eviction::Evictions::default(),
            cgroups: task_cgroup::Driver::of(&info),
            task_files: TaskFiles::new(config, Mode::all_of(&info).contains(&Mode::SeLinux)),
            engine,
            info,
            config: config.clone(),
            pulls: images::Pulls::default(),
            digest_pull_failed_at: parking_lot::Mutex::default(),
            registry_auth: config.registry_auth.clone(),
            pulled_images: PulledImages::load(config.data_dir.join("images.json")),
            starts: Semaphore::new(STARTS_AT_ONCE as usize),
            networks: Semaphore::new(1),
            inspected: Mutex::default(),
            maybe_exited: parking_lot::Mutex::default(),
            count: parking_lot::Mutex::default(),
            seeding: Default::default(),
        })
    }

    pub(crate) fn volume_access(&self) -> volume_access::VolumeAccess {
        volume_access::VolumeAccess(self.engine.clone())
    }

    pub(crate) fn access(&self) -> super::access::ContainerAccess {
        super::access::ContainerAccess::Docker(access::DockerAccess(
            self.engine.clone(),
            Default::default(),
        ))
    }

    /// With network mode `none`, the metadata endpoint can listen only in a namespace that exists before the container, and only as root.
    fn shares_none_network(&self, spec: &ContainerSpec) -> bool {
        spec.network == NetworkMode::None && self.cgroups.is_some()
    }

    /// Creates what the container needs on this machine.
    async fn prepare(&self, spec: &ContainerSpec) -> Result<Prepared, StartError> {
        let cannot = |error: std::io::Error| StartError::CannotInitialize(error.to_string());
        let (key, setup) = (&spec.tag.key, &spec.task);
        if spec.options.extensions.image_health_check && spec.health_check.is_none() {
            Box::pin(self.require_health_check(&spec.image))
                .await
                .map_err(StartError::CannotCreate)?;
        }
        Box::pin(self.require_mounts(spec))
            .await
            .map_err(StartError::CannotCreate)?;
        let mut prepared =
            Prepared {
                mounts: self.mounts(spec).await?,
                shares_none_network: self.shares_none_network(spec),
                resolver: self.resolver().await,
                open_files: self.open_files(),
                processes: self.task_processes(),
                oom_score: self.oom_score(spec),
                has_gpu_driver: crate::machine::gpus::has_driver(),
                can_read_local_logs: self.is_local()
                    && self.info.docker_root_dir.as_ref().is_some_and(|root| {
                        std::fs::read_dir(format!("{root}/containers")).is_ok()
                    }),
                ..Prepared::default()
            };
        prepared
            .mounts
            .extend(self.task_files.write_secrets(spec).map_err(cannot)?);
        prepared
            .mounts
            .extend(self.task_files.token_mount(spec).map_err(cannot)?);
        if let Some(router) = &setup.firelens {
            let directory = self.task_files.socket_directory(key.task).map_err(cannot)?;
            prepared.firelens_socket = Some(directory.join(firelens::SOCKET_NAME));
            if router.router == key.container {
                prepared
                    .mounts
                    .push(volumes::bind(&directory, firelens::SOCKET_DIRECTORY, false));
            }
        }
        prepared.cgroup_parent = self.create_cgroup(spec).await.map_err(cannot)?;
        Ok(prepared)
    }

    /// Creates the container unless it exists. Returns its id, and whether it has been started before.
    async fn create(
        &self,
        spec: &ContainerSpec,
        prepared: Prepared,
    ) -> Result<(String, bool), StartError> {
        let mut body = create::body(spec, prepared);
        self.yield_to_image(spec, body.env.get_or_insert_default())
            .await?;
        let name = container_name(&spec.tag.key);
        let options = CreateContainerOptionsBuilder::default().name(&name).build();
        let made = Box::pin(self.engine.create_container(Some(options), body)).await;
        self.created_or_existing(made, &name, &spec.tag.instance_id)
            .await
    }

    /// Handles the result of a create request. After a name conflict, returns the existing container if it belongs to this instance.
    async fn created_or_existing(
        &self,
        made: Result<ContainerCreateResponse, EngineError>,
        name: &str,
        instance_id: &str,
    ) -> Result<(String, bool), StartError> {
        match made {
            Ok(created) => return Ok((created.id, false)),
            Err(error) if is_status(&error, 409) => {}
            Err(error) => return Err(StartError::CannotCreate(text(&error))),
        }
        let found = self
            .engine
            .inspect_container(name, None)
            .await
            .map_err(|error| StartError::CannotCreate(text(&error)))?;
        let found_labels = found
            .config
            .as_ref()
            .and_then(|config| config.labels.as_ref());
        let owner = found_labels.and_then(|labels| labels.get(labels::INSTANCE));
        if owner.is_none_or(|owner| owner != instance_id) {
            return Err(StartError::CannotCreate(format!(
                "the name {name} is taken by a container of another instance"
            )));
        }
        let is_fresh = found
            .state
            .as_ref()
            .is_some_and(|state| state.status == Some(ContainerStateStatusEnum::CREATED));
        Ok((found.id.unwrap_or_else(|| name.to_owned()), !is_fresh))
    }
}

impl Runtime for Docker {
    fn version(&self) -> (&'static str, String) {
        (
            "docker",
            self.info.server_version.clone().unwrap_or_default(),
        )
    }

    async fn list(&self, instances: &[String]) -> Result<Vec<ListedContainer>, RuntimeError> {
        let summaries = self.summaries().await?;
        if !network::unused(&summaries, instances).is_empty() {
            // Remove holders before their tasks are reported as ended, because other tasks then get their ports.
            self.remove_unused_holders(instances).await?;
        }
        let mut entries = Vec::new();
        for summary in summaries {
            let entry = self.describe(summary).await?;
            entries.extend(entry.filter(|entry| instances.contains(&entry.tag.instance_id)));
        }
        self.inspected
            .lock()
            .await
            .retain(|id, _| entries.iter().any(|entry| entry.runtime_id == *id));
        let tasks = entries.iter().map(|entry| entry.tag.key.task);
        self.evictions.note_listing(&tasks.collect());
        Ok(entries)
    }

    async fn start(
        &self,
        spec: &ContainerSpec,
        cancel: &CancellationToken,
    ) -> Result<Started, StartError> {
        // Prepare before taking a start permit, because a hung network file system must not block other tasks.
        let prepared = cancel
            .run_until_cancelled(Box::pin(timeout(PREPARE_WAIT, self.prepare(spec))))
            .await;
        let prepared = prepared.ok_or(StartError::Cancelled)?.map_err(|_| {
            StartError::CannotInitialize(format!(
                "the container's volumes were not ready after {PREPARE_WAIT:?}"
            ))
        })??;
        let turn = cancel.run_until_cancelled(self.starts.acquire()).await;
        let _turn = turn
            .ok_or(StartError::Cancelled)?
            .expect("the semaphore is never closed");
        self.share(spec).await?;
        Box::pin(self.require_sole_writer(spec)).await?;
        let (runtime_id, has_been_started) = self.create(spec, prepared).await?;
        if !has_been_started
            && let Err(error) = Box::pin(self.start_on_volumes(spec, &runtime_id)).await
        {
            // The container never ran, so it has nothing worth keeping. If this removal fails, a later cleanup removes it.
            let _ = self.remove(&runtime_id).await;
            return Err(StartError::CannotStart(error.to_string()));
        }
        Ok(Started {
            runtime_id,
            ..Started::default()
        })
    }

    async fn signal(&self, runtime_id: &str, signal: StopSignal) -> Result<(), RuntimeError> {
        let name = match signal {
            StopSignal::Kill => "SIGKILL".to_owned(),
            StopSignal::Stop => match self.engine.inspect_container(runtime_id, None).await {
                Ok(found) => stop_signal(found),
                Err(error) => {
                    return absent_is_fine::<()>(Err(error)).map_err(failed("inspect a container"));
                }
            },
        };
        self.note_possible_exit(runtime_id);
        let options = KillContainerOptionsBuilder::default().signal(&name).build();
        absent_is_fine(self.engine.kill_container(runtime_id, Some(options)).await)
            .map_err(failed("signal a container"))
    }

    async fn remove(&self, runtime_id: &str) -> Result<(), RuntimeError> {
        let options = RemoveContainerOptionsBuilder::default().v(true).build();
        let removed = self
            .engine
            .remove_container(runtime_id, Some(options))
            .await;
        absent_is_fine(removed).map_err(failed("remove a container"))
    }

    async fn watch(&self, wakeup: Arc<Notify>) -> ! {
        Box::pin(self.seed_pauser().resume_recorded()).await;
        tokio::select! {
            never = self.watch_events(wakeup) => never,
            never = Box::pin(self.clean_images()) => never,
            never = Box::pin(self.relieve_disk()) => never,
            never = Box::pin(self.relieve_memory()) => never,
            never = Box::pin(self.maintain_network()) => never,
        }
    }

    fn is_disk_full(&self) -> bool {
        self.evictions.is_disk_full.load(Ordering::Relaxed)
    }

    fn usable_gpus(&self) -> BTreeSet<String> {
        self.found_gpus()
    }

    async fn is_quiet(&self) -> bool {
        self.may_skip_listing().await
    }

    async fn running_among(
        &self,
        _: &[String],
        runtime_ids: &[&String],
    ) -> Result<BTreeSet<String>, RuntimeError> {
        // The engine lists a container as running while it handles its exit. An inspection waits for that.
        let mut running = BTreeSet::new();
        for id in runtime_ids {
            match self.engine.inspect_container(id, None).await {
                Ok(found)
                    if found
                        .state
                        .as_ref()
                        .is_some_and(|it| it.running == Some(true)) =>
                {
                    running.insert((*id).clone());
                }
                Err(error) if !is_status(&error, 404) => {
                    return Err(failed("inspect a container")(error));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(running)
    }

    async fn check_machine(&self) -> MachineHealth {
        let mut health = Box::pin(self.faults()).await;
        if health.warning.is_empty() {
            let of_probes = self.task_network.as_ref().and_then(|it| it.warning());
            health.warning = of_probes
                .or_else(|| self.limit_warning())
                .or_else(|| self.gpu_warning())
                .unwrap_or_default();
        }
        health
    }

    async fn volume_copies(&self, names: &[String]) -> Result<Vec<VolumeCopy>, RuntimeError> {
        Box::pin(self.list_copies(names)).await
    }

    async fn measure_volume(&self, runtime_name: &str) -> Option<(u64, i64)> {
        Box::pin(self.measure(runtime_name)).await
    }

    async fn update_copy_mark(
        &self,
        name: &str,
        generation: u64,
        change: impl FnOnce(CopyMark) -> CopyMark + Send + 'static,
    ) -> Result<Option<CopyMark>, RuntimeError> {
        Box::pin(self.update_mark(name, generation, change)).await
    }

    async fn delete_volume_copy(&self, name: &str, generation: u64) -> Result<(), RuntimeError> {
        Box::pin(self.delete_copy(name, generation)).await
    }

    async fn keep_volume_copies(
        &self,
        instance_id: &str,
        copies: &[VolumeCopy],
    ) -> Result<(), RuntimeError> {
        Box::pin(self.sync_keepers(instance_id, copies)).await
    }

    fn has_lost_files(&self, key: &ContainerKey) -> bool {
        !self.task_files.has_secrets(key)
    }

    fn network(&self) -> Option<Arc<dyn NetworkMember>> {
        self.task_network.clone().map(|network| network as _)
    }

    fn capabilities(&self) -> Vec<String> {
        let files = [
            "quorate.capability.firelens",
            "quorate.capability.secret-files",
        ];
        let files = files.into_iter().filter(|_| TaskFiles::has_tmpfs());
        let cgroup = self.cgroups.map(|_| "quorate.capability.task-cgroup");
        let efs = self.config.efs.keys().map(|id| format!("quorate.efs.{id}"));
        CAPABILITIES
            .into_iter()
            .chain(files)
            .chain(cgroup)
            .chain(LOCAL_CAPABILITIES.into_iter().filter(|_| self.is_local()))
            .map(str::to_owned)
            .chain([quorate_resources::extensions::ARGUMENTS_CAPABILITY.to_owned()])
            .chain(efs)
            .collect()
    }

    async fn seed(
        &self,
        spec: &ContainerSpec,
        volume: &super::options::Volume,
        archive: super::Archive,
    ) -> Result<(), String> {
        Box::pin(self.provide_seed(spec, volume, archive)).await
    }

    async fn pull(&self, spec: &ContainerSpec) -> Result<Pulled, StartError> {
        Box::pin(self.provide(spec)).await
    }

    async fn restart(&self, spec: &ContainerSpec) -> Result<Option<Started>, StartError> {
        let cannot = |error| StartError::CannotStart(text(&error));
        // A reboot removes the task's cgroup, and the engine would recreate it without limits.
        let cgroup = self.create_cgroup(spec).await;
        cgroup.map_err(|error| StartError::CannotStart(error.to_string()))?;
        let runtime_id = match self
            .engine
            .inspect_container(&container_name(&spec.tag.key), None)
            .await
        {
            Err(error) if is_status(&error, 404) => return Ok(None),
            found => found.map_err(cannot)?.id.unwrap_or_default(),
        };
        let written = self.task_files.write_secrets(spec);
        written.map_err(|error| StartError::CannotInitialize(error.to_string()))?;
        let mounted = timeout(PREPARE_WAIT, self.require_shares(spec)).await;
        mounted.map_err(|_| {
            StartError::CannotInitialize(format!("a share did not answer within {PREPARE_WAIT:?}"))
        })??;
        let _turn = self.starts.acquire().await;
        self.share(spec).await?;
        Box::pin(self.require_sole_writer(spec)).await?;
        let started = Box::pin(self.start_on_volumes(spec, &runtime_id)).await;
        started.map_err(|error| StartError::CannotStart(error.to_string()))?;
        self.inspected.lock().await.remove(&runtime_id);
        Ok(Some(Started {
            runtime_id,
            ..Started::default()
        }))
    }

    async fn release(&self, task: TaskId, stage: Release) -> Result<(), RuntimeError> {
        self.evictions.note_end(task);
        self.remove_holder(&network::name(&task)).await?;
        if !self.task_files.has_directory(task) {
            return Ok(());
        }
        let system = |source| RuntimeError::System {
            doing: "remove the files and the cgroup of a task".to_owned(),
            source,
        };
        self.task_files.remove_secrets(task).map_err(system)?;
        let cgroup = match self.cgroups {
            Some(driver) => driver.remove(task).await,
            None => Ok(()),
        };
        // Right after the task's end the engine may not have removed the containers' own cgroups yet.
        if stage == Release::Removed {
            self.remove_volumes(task).await?;
            cgroup
                .and_then(|()| self.task_files.remove_directory(task))
                .map_err(system)?;
        }
        Ok(())
    }

    fn unreleased(&self) -> Vec<TaskId> {
        self.task_files.tasks()
    }

    async fn metadata_route(
        &self,
        spec: &ContainerSpec,
    ) -> Result<Option<MetadataRoute>, StartError> {
        self.route(spec).await
    }

    async fn metadata_routes(&self) -> Vec<MetadataRoute> {
        self.routes().await
    }

    async fn details(&self, key: &ContainerKey) -> Option<ContainerDetails> {
        Box::pin(self.inspect_details(key)).await
    }

    async fn stats(&self, key: &ContainerKey) -> Option<serde_json::Value> {
        self.sample_stats(key).await
    }
}

fn container_name(key: &ContainerKey) -> String {
    format!("quorate-{}-{}", key.task, key.container)
}

fn stop_signal(found: ContainerInspectResponse) -> String {
    let signal = found
        .config
        .and_then(|config| config.stop_signal)
        .filter(|signal| !signal.is_empty());
    signal.unwrap_or_else(|| "SIGTERM".to_owned())
}
