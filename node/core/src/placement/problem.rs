//! The input and the result of placement.

use std::collections::BTreeSet;

use super::ImagePlatforms;
use crate::documents::definition::features::S3_CAPABILITY;
use crate::documents::{Launch, NetworkMode, Overrides, PortSpec};
use crate::ids::{ClusterName, InstanceId};
use crate::migrate::ReplayRule;
use crate::network::{NetworkNeed, NetworkRequest, TaskNetwork};
use crate::placement::{Constraint, Refusal, Rules};
use crate::state::{
    COPIES_CAPABILITY, DataHome, HostPort, Instance, InstanceStatus, PathNeed,
    RegisteredDefinition, State, VolumeBlock,
};

/// A placement problem: `count` tasks of one kind, in one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Problem<'a> {
    /// The state, with all existing reservations.
    pub state: &'a State,
    /// The tasks' cluster.
    pub cluster: &'a ClusterName,
    /// What each task needs.
    pub need: &'a Need,
    /// The task group. Placement spreads tasks of the same group.
    pub group: &'a str,
    /// Constraints and strategies.
    pub rules: &'a Rules,
    /// The seed of the strategy `random`.
    pub seed: u64,
    /// The number of tasks to place.
    pub count: usize,
}

/// The requirements of one task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Need {
    /// CPU units.
    pub cpu_units: u64,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// GPUs.
    pub gpus: u64,
    /// Its ports, over all containers, in order.
    pub ports: Vec<PortSpec>,
    /// Attributes that the instance must have, by name.
    pub attributes: Vec<String>,
    /// Its images from the cluster's registry, whose architectures are known.
    pub platforms: Vec<ImagePlatforms>,
    /// Its host paths that only some instances have.
    pub paths: Vec<PathNeed>,
    /// Its sticky volumes that are tied already, each with the instance that holds it.
    pub volumes: Vec<(String, InstanceId)>,
    /// Its sticky volumes that must start empty, each with an instance whose agent would use an old copy instead.
    pub old_copies: Vec<(String, InstanceId)>,
    /// The instances of the other replicas of its stateful service, each with that replica's index.
    pub other_replicas: Vec<(InstanceId, u32)>,
    /// Its sticky volumes that are not tied and exist already, each with the instances that have the newest copy.
    pub unclaimed_copies: Vec<(String, Vec<InstanceId>)>,
    /// Set while one of the task's sticky volumes cannot be used on any instance.
    pub volume_block: Option<VolumeBlock>,
    /// Set for the single writer of a host path or a shared Docker volume that has run before.
    pub data_home: Option<DataHome>,
    /// Instances to use only if no other instance can run the task.
    pub avoided: BTreeSet<InstanceId>,
    /// Set for an `awsvpc` task, which needs a free address if its instance is on the task network.
    pub network: Option<NetworkNeed>,
    /// The other cluster whose instances run the task if it is a Fargate task. See [`State::fargate_host`].
    pub fargate_host: Option<ClusterName>,
    /// Whether the instance must keep the task from reaching the outside.
    pub confinement: Confinement,
}

/// What a restore drill demands of a task's instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Confinement {
    /// The cluster is not a drill, or the drill allows every address.
    #[default]
    Unneeded,
    /// The instance must filter the task's traffic.
    Required,
    /// The task shares its machine's network, where its traffic cannot be told from the machine's.
    Impossible,
}

impl Need {
    /// The requirements of a launch. `attributes` comes from its definition.
    #[must_use]
    pub fn new(launch: &Launch, attributes: &[String]) -> Self {
        Self {
            cpu_units: launch.cpu_reserved(),
            memory_mib: launch.memory_reserved(),
            gpus: launch.gpus_reserved(),
            ports: launch
                .containers
                .iter()
                .flat_map(|container| container.ports.clone())
                .collect(),
            attributes: attributes.to_vec(),
            platforms: Vec::new(),
            paths: Vec::new(),
            volumes: Vec::new(),
            old_copies: Vec::new(),
            other_replicas: Vec::new(),
            unclaimed_copies: Vec::new(),
            volume_block: None,
            data_home: None,
            avoided: BTreeSet::new(),
            network: None,
            fargate_host: None,
            confinement: Confinement::Unneeded,
        }
    }

    /// The current requirements of a task of `definition` in `cluster`, with these overrides and this network.
    #[must_use]
    pub fn of(
        state: &State,
        cluster: &ClusterName,
        definition: &RegisteredDefinition,
        overrides: &Overrides,
        network: &NetworkRequest,
    ) -> Self {
        let mut need = Self::new(&definition.launch(overrides), &[]);
        need.attributes
            .extend(definition.required_attributes().cloned());
        if overrides.has_environment_files() {
            need.attributes.push(S3_CAPABILITY.to_owned());
        }
        for name in &definition.spec.sticky_volumes {
            need.add_volume(
                state,
                cluster,
                name,
                definition.writes_alone(name, overrides),
            );
        }
        need.platforms = ImagePlatforms::of(
            state,
            definition,
            &state.image_digests(cluster, definition, None),
        );
        need.paths = state.path_needs(cluster, definition);
        need.avoided = state.avoided_by(&definition.id);
        need.confinement = match (state.confinement(), definition.spec.network_mode) {
            (None, _) => Confinement::Unneeded,
            (Some(_), NetworkMode::Host) => Confinement::Impossible,
            (Some(_), NetworkMode::Awsvpc | NetworkMode::Bridge | NetworkMode::None) => {
                Confinement::Required
            }
        };
        need.fargate_host = Some(state.fargate_host(cluster))
            .filter(|host| host != cluster && definition.features().is_confined);
        if definition.spec.network_mode == NetworkMode::Awsvpc
            && state.follows(ReplayRule::TaskNetwork)
        {
            let network = NetworkNeed::of(
                state,
                need.fargate_host.as_ref().unwrap_or(cluster),
                network,
            );
            if network.is_exclusive() {
                need.ports.clear();
            }
            need.network = Some(network);
        }
        need
    }

    /// Adds what a sticky volume demands of the instance.
    pub fn add_volume(
        &mut self,
        state: &State,
        cluster: &ClusterName,
        name: &str,
        is_writer: bool,
    ) {
        if self.volume_block.is_none() {
            self.volume_block = state.volume_block(cluster, name, is_writer);
        }
        let Some(holder) = state.volume_holder(cluster, name) else {
            let unclaimed = state.unclaimed_copies(cluster, name);
            if !unclaimed.is_empty() {
                self.unclaimed_copies.push((
                    name.to_owned(),
                    unclaimed.iter().map(|(one, _)| one.id).collect(),
                ));
            }
            let stale = state
                .instances_in(cluster)
                .filter(|one| one.would_reuse_copy(name));
            return self
                .old_copies
                .extend(stale.map(|one| (name.to_owned(), one.id)));
        };
        self.volumes.push((name.to_owned(), holder.id));
        if holder.sticky_volumes[name].generation > 1 {
            self.attributes.push(COPIES_CAPABILITY.to_owned());
        }
    }
}

/// The result of placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The placements. There may be fewer than requested.
    pub placed: Vec<Placement>,
    /// If some tasks were not placed, the reason for each instance, ordered by instance id.
    pub refused: Vec<Refused>,
}

/// Where one task goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Its instance.
    pub instance: InstanceId,
    /// The host port of each of [`Need::ports`], in order.
    pub ports: Vec<HostPort>,
    /// Its address and security groups.
    pub network: Option<Box<TaskNetwork>>,
}

/// An instance that cannot accept another task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The container instance.
    pub instance: InstanceId,
    /// The reason.
    pub why: Refusal,
}

impl<'a> Problem<'a> {
    /// The cluster whose instances it is placed on.
    pub(super) fn host(&self) -> &'a ClusterName {
        let is_fargate =
            |one: &Constraint| matches!(one, Constraint::Capacity(pool) if pool.is_fargate());
        self.need
            .fargate_host
            .as_ref()
            .filter(|_| self.rules.constraints.iter().any(is_fargate))
            .unwrap_or(self.cluster)
    }

    /// The cluster's instances by id, without those that were deregistered.
    pub(super) fn live(&self) -> impl Iterator<Item = &'a Instance> + use<'a> {
        self.state
            .instances_in(self.host())
            .filter(|instance| instance.status != InstanceStatus::Inactive)
    }
}

/// An instance, and what this plan has put on it so far.
pub(super) struct Candidate<'a> {
    pub(super) instance: &'a Instance,
    pub(super) cpu_units_free: u64,
    pub(super) memory_mib_free: u64,
    pub(super) gpus_free: u64,
    /// Tasks of the problem's group, this plan's included.
    pub(super) same_group: u32,
    /// The number of tasks that this plan has placed on the instance.
    pub(super) planned: u32,
    /// The ports that this plan has assigned, in addition to the instance's reserved ports.
    pub(super) ports_taken: BTreeSet<HostPort>,
    pub(super) cursor: u16,
    /// Tasks of this plan, each of which took the next free address if it needs one.
    pub(super) addresses_taken: usize,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(instance: &'a Instance, same_group: u32) -> Self {
        Self {
            instance,
            cpu_units_free: instance.cpu_units_free(),
            memory_mib_free: instance.memory_mib_free(),
            gpus_free: instance.gpus_free(),
            same_group,
            planned: 0,
            ports_taken: BTreeSet::new(),
            cursor: instance.dynamic_cursor,
            addresses_taken: 0,
        }
    }

    /// Places a task on the instance, and subtracts its resources.
    pub(super) fn take(&mut self, need: &Need, ports: Vec<HostPort>) -> Placement {
        self.cpu_units_free -= need.cpu_units;
        self.memory_mib_free -= need.memory_mib;
        self.gpus_free -= need.gpus;
        self.same_group += 1;
        self.planned += 1;
        self.ports_taken.extend(&ports);
        let range = self.instance.dynamic_ports;
        let last_dynamic = ports
            .iter()
            .map(|host| host.port)
            .rfind(|port| (range.first..=range.last).contains(port));
        self.cursor = last_dynamic.unwrap_or(self.cursor);
        let network = need
            .network
            .as_ref()
            .and_then(|need| need.on(self.instance, self.addresses_taken));
        self.addresses_taken += 1;
        Placement {
            network,
            instance: self.instance.id,
            ports,
        }
    }
}
