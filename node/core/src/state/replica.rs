//! The replicas of a stateful service. A replica is an index with its own sticky volumes, and has at most one live task.

use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};
use quorate_resources::stateful::{REPLICAS_MAX, RouteCheck, split_volume_name, volume_name};
use serde::{Deserialize, Serialize};

use super::health::{is_healthy, unhealthy_at};
use super::{DesiredStatus, Instance, RegisteredDefinition, Service, ServiceStatus, State, Task};
use crate::documents::Document;
use crate::ids::{ClusterName, DeploymentId, InstanceId, ServiceKey};
use crate::time::Millis;

/// The identity of a stateful service's task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// The index, from 0.
    pub index: u32,
    /// The service's desired count when the task was placed.
    pub count: u32,
}

/// What the scheduler remembers about a replica from one of its tasks to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    /// The deployment of the replica's next task.
    pub deployment: DeploymentId,
    /// The service's lead deployment when the replica was last seen healthy.
    pub healthy_during: Option<DeploymentId>,
    /// Whether the replica's newest task has been healthy for `healthy-after`. The next task then starts without a backoff.
    pub was_steady: bool,
}

/// Whether a replica is available, or why it is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaStatus {
    /// The replica has no live task.
    Missing,
    /// The task's instance does not report, so the task may or may not run.
    Unreachable,
    /// The task has been told to stop, or a volume job is about to stop it.
    Stopping,
    /// The task has not been healthy yet.
    Starting,
    /// The task fails its health checks.
    Unhealthy,
    /// The task runs and passes its health checks.
    Healthy,
}

impl fmt::Display for ReplicaStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "missing",
            Self::Unreachable => "unreachable",
            Self::Stopping => "stopping",
            Self::Starting => "starting",
            Self::Unhealthy => "unhealthy",
            Self::Healthy => "healthy",
        })
    }
}

/// The DNS name that every service has.
#[must_use]
pub fn service_host(key: &ServiceKey) -> String {
    format!("{}.{}.internal", key.name, key.cluster).to_lowercase()
}

/// The DNS name of one replica.
#[must_use]
pub fn replica_host(key: &ServiceKey, index: u32) -> String {
    format!("replica-{index}.{}", service_host(key))
}

impl Task {
    /// The index of the task's replica. Any other task counts as replica 0, because it mounts the same volumes.
    #[must_use]
    pub fn replica_index(&self) -> u32 {
        self.replica.map_or(0, |it| it.index)
    }
}

impl Service {
    /// The desired number of replicas, if the service is stateful.
    #[must_use]
    pub fn replica_count(&self) -> u32 {
        self.spec.desired_count.min(REPLICAS_MAX.into()) as u32
    }
}

impl RegisteredDefinition {
    /// The definition with the names of one replica's sticky volumes. Its status and tags are not kept up to date.
    /// Panics unless `index` is below [`REPLICAS_MAX`], which `apply` ensures for every task.
    #[must_use]
    pub fn of_replica(&self, index: u32) -> &Self {
        match index {
            0 => self,
            _ => self
                .feature_cache
                .replica(index, || self.with_volumes_of(index)),
        }
    }

    fn with_volumes_of(&self, index: u32) -> Self {
        let rename = |name: &mut String| {
            if self.spec.sticky_volumes.contains(name) {
                *name = volume_name(name, index);
            }
        };
        let mut definition = self.parsed().clone();
        for volume in &mut definition.volumes {
            rename(&mut volume.name);
        }
        for mount in definition
            .container_definitions
            .iter_mut()
            .flat_map(|container| &mut container.mount_points)
        {
            rename(&mut mount.source_volume);
        }
        let mut spec = Arc::clone(&self.spec);
        for name in &mut Arc::make_mut(&mut spec).sticky_volumes {
            *name = volume_name(name, index);
        }
        Self {
            document: Document::new(&definition.to_object()),
            spec,
            feature_cache: Default::default(),
            ..self.clone()
        }
    }

    /// The check that decides which replicas get the service's traffic.
    #[must_use]
    pub fn route_check(&self) -> Option<&RouteCheck> {
        self.spec.stateful.as_ref()?.route_check.as_ref()
    }
}

impl State {
    /// The definition as the task runs it, with the names of its replica's volumes.
    #[must_use]
    pub fn definition_of(&self, task: &Task) -> Option<&RegisteredDefinition> {
        Some(
            self.definition(&task.definition)?
                .of_replica(task.replica_index()),
        )
    }

    /// The definition of the service's primary deployment, if the service is active and stateful.
    #[must_use]
    pub fn stateful_definition(&self, service: &Service) -> Option<&RegisteredDefinition> {
        self.definition(&service.primary()?.definition)
            .filter(|it| it.spec.stateful.is_some() && service.status == ServiceStatus::Active)
    }

    /// The live task of a replica.
    #[must_use]
    pub fn replica_task<'a>(&'a self, service: &'a Service, index: u32) -> Option<&'a Task> {
        self.live_tasks_of(&service.key)
            .find(|task| task.replica_index() == index && !is_overlooked(task))
    }

    /// The lowest index without a live task.
    #[must_use]
    pub fn next_replica(&self, service: &Service) -> Option<u32> {
        (0..REPLICAS_MAX).find(|index| self.replica_task(service, *index).is_none())
    }

    /// The status of a replica at `now`.
    #[must_use]
    pub fn replica_status(&self, service: &Service, index: u32, now: Millis) -> ReplicaStatus {
        let Some(task) = self.replica_task(service, index) else {
            return ReplicaStatus::Missing;
        };
        if task.lost_at.is_some()
            || !self
                .instance(&task.instance)
                .is_some_and(Instance::is_reporting)
        {
            ReplicaStatus::Unreachable
        } else if task.desired == DesiredStatus::Stopped || self.has_held_volume(task) {
            ReplicaStatus::Stopping
        } else if is_healthy(task, now) {
            ReplicaStatus::Healthy
        } else if unhealthy_at(task, 0).is_some() {
            ReplicaStatus::Unhealthy
        } else {
            ReplicaStatus::Starting
        }
    }

    /// Whether the replica is known to pass its route check.
    #[must_use]
    pub fn is_routed(&self, service: &Service, index: u32) -> bool {
        self.replica_task(service, index)
            .is_some_and(|it| it.is_routed)
            && self.replica_status(service, index, self.now()) != ReplicaStatus::Unreachable
    }

    /// The first replica besides `index` that is unavailable. A replica above the desired count matters only while it stops.
    #[must_use]
    pub fn other_unavailable(
        &self,
        service: &Service,
        index: u32,
        now: Millis,
    ) -> Option<(u32, ReplicaStatus)> {
        let count = service.replica_count();
        let surplus = self
            .live_tasks_of(&service.key)
            .map(Task::replica_index)
            .filter(|it| *it >= count);
        (0..count)
            .chain(surplus)
            .filter(|other| *other != index && !is_seeded(Bug::SecondReplicaStopped))
            .map(|other| (other, self.replica_status(service, other, now)))
            .find(|(other, status)| {
                *status == ReplicaStatus::Stopping
                    || *other < count && *status != ReplicaStatus::Healthy
            })
    }

    /// If the task is a healthy or routed replica, the other replica whose outage forbids stopping or pausing the task now.
    #[must_use]
    pub fn stop_obstacle(&self, task: &Task, now: Millis) -> Option<(u32, ReplicaStatus)> {
        let index = task.replica?.index;
        let service = self
            .service(&task.service_key()?)
            .filter(|it| it.spec.desired_count > 0)?;
        self.stateful_definition(service)?;
        self.other_unavailable(service, index, now).filter(|_| {
            match self.replica_status(service, index, now) {
                ReplicaStatus::Healthy => true,
                ReplicaStatus::Starting | ReplicaStatus::Unhealthy => task.is_routed,
                ReplicaStatus::Missing | ReplicaStatus::Unreachable | ReplicaStatus::Stopping => {
                    false
                }
            }
        })
    }

    /// The instance that holds a replica's volumes.
    #[must_use]
    pub fn replica_holder(&self, service: &Service, index: u32) -> Option<&Instance> {
        let deployments = service.deployments.iter();
        let definitions = deployments.filter_map(|it| self.definition(&it.definition));
        let mut names = definitions.flat_map(|it| &it.spec.sticky_volumes);
        names.find_map(|name| self.volume_holder(&service.key.cluster, &volume_name(name, index)))
    }

    /// The instances that a replica must not be placed on, each with the index of the replica that is there.
    #[must_use]
    pub fn other_replicas(&self, service: &Service, index: u32) -> Vec<(InstanceId, u32)> {
        // If one machine has the volumes of two replicas, the replica that starts first may run there.
        let own = self.replica_holder(service, index).map(|it| it.id);
        let holders = (0..service.replica_count())
            .filter_map(|other| Some((self.replica_holder(service, other)?.id, other)))
            .filter(|(id, _)| Some(*id) != own);
        let tasks = self
            .live_tasks_of(&service.key)
            .map(|it| (it.instance, it.replica_index()));
        tasks
            .chain(holders)
            .filter(|(_, other)| *other != index)
            .collect()
    }

    /// The stateful service that a sticky volume belongs to, and the index of its replica.
    #[must_use]
    pub fn replica_of_volume<'a>(
        &'a self,
        cluster: &'a ClusterName,
        name: &str,
    ) -> Option<(&'a Service, u32)> {
        let (declared, index) = split_volume_name(name);
        let mounts =
            |it: &RegisteredDefinition| it.spec.sticky_volumes.iter().any(|it| it == declared);
        let service = self
            .services_in(cluster)
            .find(|it| self.stateful_definition(it).is_some_and(mounts))?;
        Some((service, index))
    }

    /// The names of the volumes that replicas above 0 have for a declared volume, including replicas that were scaled in.
    #[must_use]
    pub fn replica_volumes(&self, cluster: &ClusterName, declared: &str) -> Vec<String> {
        let all = self
            .instances_in(cluster)
            .flat_map(|it| it.sticky_volumes.keys());
        let mut names = Vec::from_iter(
            all.filter(|it| *it != declared && split_volume_name(it).0 == declared)
                .cloned(),
        );
        names.sort();
        names
    }

    /// The address of `SERVICE.CLUSTER.internal` while any deployment of the service has a route check.
    pub(crate) fn routed_address(&self, service: &Service) -> Option<Ipv4Addr> {
        let mut definitions = service
            .deployments
            .iter()
            .filter_map(|it| self.definition(&it.definition));
        service
            .stable_address
            .filter(|_| definitions.any(|it| it.route_check().is_some()))
    }
}

/// Whether the seeded bug [`Bug::ReplicaStartedTwice`] treats the task as ended.
pub(super) fn is_overlooked(task: &Task) -> bool {
    is_seeded(Bug::ReplicaStartedTwice)
        && task.replica.is_some()
        && task.desired == DesiredStatus::Stopped
}
