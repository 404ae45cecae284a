//! The trait that every container runtime implements. Methods with a default are for features that a runtime need not have.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, ready};
use std::net::IpAddr;
use std::sync::Arc;

use quorate_proto::agent::{MachineHealth, VolumeCopy};
use quorate_resources::copy_mark::CopyMark;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{
    ContainerKey, ContainerSpec, ListedContainer, ListedState, RuntimeError, StartError, Started,
    StopSignal, TaskId,
};
use crate::network::NetworkMember;

/// An image that is on this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pulled {
    /// Its manifest's digest; empty for an image that was built here.
    pub digest: String,
    /// Whether the digest is of the repository that the container names, so that other machines can pull it.
    pub is_of_repository: bool,
    /// Unix milliseconds at which a pull began and ended; absent if there was none.
    pub pull_ms: Option<(i64, i64)>,
}

/// How much of a task is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// The task's containers have ended. Remove its shared namespaces, secret files and cgroup.
    Ended,
    /// The task's containers were removed. Also remove its task-scoped volumes.
    Removed,
}

/// Where the metadata endpoint has to listen for a container to reach it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetadataRoute {
    /// On an address of this machine.
    Address(IpAddr),
    /// On loopback in a task's own network namespace.
    Namespace {
        /// The task.
        task: TaskId,
        /// A process in that namespace.
        pid: i64,
    },
}

/// What the metadata endpoint shows of a container beyond what the agent tracks.
#[derive(Clone, Debug, Default)]
pub struct ContainerDetails {
    /// The runtime's id for the container.
    pub id: Option<String>,
    /// The runtime's name for the container.
    pub name: Option<String>,
    /// The reference of its image.
    pub image: Option<String>,
    /// The id of its image.
    pub image_id: Option<String>,
    /// All its labels.
    pub labels: BTreeMap<String, String>,
    /// The creation time in RFC 3339 format.
    pub created_at: Option<String>,
    /// The start time in RFC 3339 format; `None` before the container starts.
    pub started_at: Option<String>,
    /// Its IPv4 addresses.
    pub addresses: Vec<String>,
}

/// Runs containers and their health checks. Every method is idempotent.
pub trait Runtime: Send + Sync + 'static {
    /// The runtime's name (`docker` or `process`) and version.
    fn version(&self) -> (&'static str, String);

    /// Every container of the given instances, in any state.
    fn list(
        &self,
        instances: &[String],
    ) -> impl Future<Output = Result<Vec<ListedContainer>, RuntimeError>> + Send;

    /// Creates the container unless it exists, and starts it unless it has run. `cancel` has effect only until the container exists.
    fn start(
        &self,
        spec: &ContainerSpec,
        cancel: &CancellationToken,
    ) -> impl Future<Output = Result<Started, StartError>> + Send;

    /// Sends a signal. Succeeds if the container has already exited.
    fn signal(
        &self,
        runtime_id: &str,
        signal: StopSignal,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Removes a stopped container and its files. Succeeds if the container does not exist.
    fn remove(&self, runtime_id: &str) -> impl Future<Output = Result<(), RuntimeError>> + Send;

    /// Notifies whenever a container's state or health may have changed. Runs until dropped. It may miss events, because the agent also polls.
    fn watch(&self, wakeup: Arc<Notify>) -> impl Future<Output = !> + Send;

    /// Whether the runtime answers, and has announced every change of its containers through [`Self::watch`], as far as it can tell.
    /// The agent then skips a periodic listing. After `false`, the agent lists the containers.
    fn is_quiet(&self) -> impl Future<Output = bool> + Send {
        ready(false)
    }

    /// The ids of the running containers, covering at least the given ids. A runtime whose listing can lag must inspect each container.
    fn running_among(
        &self,
        instances: &[String],
        _runtime_ids: &[&String],
    ) -> impl Future<Output = Result<BTreeSet<String>, RuntimeError>> + Send {
        async {
            let listed = self.list(instances).await?.into_iter();
            let running = listed.filter(|one| one.state == ListedState::Running);
            Ok(running.map(|one| one.runtime_id).collect())
        }
    }

    /// Whether the disk is so full that the containers of ended tasks must not be kept.
    fn is_disk_full(&self) -> bool {
        false
    }

    /// The ids of the machine's GPUs that this runtime can give to tasks.
    fn usable_gpus(&self) -> BTreeSet<String> {
        crate::machine::gpus::found()
    }

    /// Checks for faults of the machine that can exist while the runtime still responds.
    fn check_machine(&self) -> impl Future<Output = MachineHealth> + Send {
        ready(MachineHealth::default())
    }

    /// The copies of sticky volumes, without their sizes. A volume with one of these `names` is sticky whatever its labels say.
    fn volume_copies(
        &self,
        _names: &[String],
    ) -> impl Future<Output = Result<Vec<VolumeCopy>, RuntimeError>> + Send {
        ready(Ok(Vec::new()))
    }

    /// A copy's bytes on disk, and when a file in it was last written, in Unix milliseconds.
    fn measure_volume(
        &self,
        _runtime_name: &str,
    ) -> impl Future<Output = Option<(u64, i64)>> + Send {
        ready(None)
    }

    /// Changes the mark of a copy atomically and durably, and returns the new mark; `None` if the copy does not exist.
    fn update_copy_mark(
        &self,
        _name: &str,
        _generation: u64,
        _change: impl FnOnce(CopyMark) -> CopyMark + Send + 'static,
    ) -> impl Future<Output = Result<Option<CopyMark>, RuntimeError>> + Send {
        ready(Ok(None))
    }

    /// Deletes a copy with its data, unless a running container uses it. Succeeds if the copy does not exist.
    fn delete_volume_copy(
        &self,
        _name: &str,
        _generation: u64,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send {
        ready(Ok(()))
    }

    /// Protects these copies from the engine's prune commands, and ends the instance's protection of any other copy.
    fn keep_volume_copies(
        &self,
        _instance_id: &str,
        _copies: &[VolumeCopy],
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send {
        ready(Ok(()))
    }

    /// Whether the files of [`Resolved`](super::Resolved) that an ended container had are gone, as after a reboot.
    fn has_lost_files(&self, _key: &ContainerKey) -> bool {
        false
    }

    /// The runtime's handle to the task network, if it can give tasks addresses.
    fn network(&self) -> Option<Arc<dyn NetworkMember>> {
        None
    }

    /// The capability attributes, which say which task definition fields this runtime supports.
    fn capabilities(&self) -> Vec<String> {
        Vec::new()
    }

    /// Creates a volume of the task with this content, or replaces the content of a sticky volume that nothing has written to.
    fn seed(
        &self,
        _spec: &ContainerSpec,
        _volume: &super::options::Volume,
        _archive: super::Archive,
    ) -> impl Future<Output = Result<(), String>> + Send {
        ready(Err("this runtime has no volumes".to_owned()))
    }

    /// Makes the container's image available. Dropping the future abandons the pull.
    fn pull(
        &self,
        _spec: &ContainerSpec,
    ) -> impl Future<Output = Result<Pulled, StartError>> + Send {
        ready(Ok(Pulled::default()))
    }

    /// Starts an ended container again. `None`: the runtime only reset it, and `start` has to follow.
    fn restart(
        &self,
        _spec: &ContainerSpec,
    ) -> impl Future<Output = Result<Option<Started>, StartError>> + Send {
        ready(Err(StartError::CannotStart(
            "this runtime does not restart containers".to_owned(),
        )))
    }

    /// Removes a task's resources other than its containers.
    fn release(
        &self,
        _task: TaskId,
        _stage: Release,
    ) -> impl Future<Output = Result<(), RuntimeError>> + Send {
        ready(Ok(()))
    }

    /// The tasks of which [`Self::release`] may have something to remove, including those of an earlier agent.
    fn unreleased(&self) -> Vec<TaskId> {
        Vec::new()
    }

    /// How the container will reach the metadata endpoint; `None` if it cannot.
    fn metadata_route(
        &self,
        _spec: &ContainerSpec,
    ) -> impl Future<Output = Result<Option<MetadataRoute>, StartError>> + Send {
        ready(Ok(None))
    }

    /// The routes that containers of an earlier agent may be using.
    fn metadata_routes(&self) -> impl Future<Output = Vec<MetadataRoute>> + Send {
        ready(Vec::new())
    }

    /// A container's details for the metadata endpoint.
    fn details(
        &self,
        _key: &ContainerKey,
    ) -> impl Future<Output = Option<ContainerDetails>> + Send {
        ready(None)
    }

    /// A container's resource usage in the format of Docker's stats API.
    fn stats(&self, _key: &ContainerKey) -> impl Future<Output = Option<serde_json::Value>> + Send {
        ready(None)
    }
}
