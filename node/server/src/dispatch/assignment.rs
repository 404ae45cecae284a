//! Builds the assignments that agents receive. An assignment is a task's definition with the task's overrides and host ports
//! applied. This module does no I/O.

use std::collections::BTreeMap;

use prost::Message as _;
use quorate_core::balancing::Alias;
use quorate_core::documents::definition::features::ContainerFeatures;
use quorate_core::documents::{ContainerSpec, HealthCheck, NetworkMode, Overrides, Scheduling};
use quorate_core::ids::TaskId;
use quorate_core::state::health::steady_ms;
use quorate_core::state::{Confirmation, Container, PortBinding, Task};
use quorate_core::{ArnScope, State};
use quorate_proto::agent as wire;
use quorate_resources::extensions::{self, Extensions};
use quorate_resources::profile;
use quorate_resources::task_definition::{ContainerOptions, HostEntry, TaskOptions};
use quorate_services::TaskRoles;
use quorate_services::ecr::names::ImageName;

use super::delta::AssignmentDelta;

/// The encoded size at which a message is split into pieces. On a slow link, each piece must arrive well before the agent
/// considers the node silent.
pub(super) const PIECE_BYTES: usize = 32 << 10;
/// The most aliases in `/etc/hosts`, which bounds an assignment's size. Further aliases resolve only through DNS.
const ALIAS_HOSTS_MAX: usize = 500;

/// The messages that list every task that the agent must run or stop. `delta` must have been computed as if nothing had been sent yet.
pub(super) fn full_set(
    state: &State,
    arn_scope: &ArnScope,
    delta: &AssignmentDelta,
) -> Vec<wire::FullSet> {
    let mut pieces = pieces(state, arn_scope, &delta.assigned);
    if pieces.is_empty() {
        pieces.push(Vec::new());
    }
    let count = pieces.len();
    let messages = pieces
        .into_iter()
        .zip(1..)
        .map(|(assignments, number)| wire::FullSet {
            applied_index: state.applied_index(),
            assignments,
            more: number < count,
        });
    messages.collect()
}

/// Encodes `delta` in messages of bounded size. The first message names the forgotten tasks, because an agent acts on each
/// message as it arrives. It holds a new task back from a sticky volume only if it knows that the old task must stop.
pub(super) fn deltas(
    state: &State,
    arn_scope: &ArnScope,
    delta: &AssignmentDelta,
) -> Vec<wire::Delta> {
    let applied_index = state.applied_index();
    let mut forgotten: Vec<_> = delta.forgotten.iter().map(TaskId::to_string).collect();
    let mut pieces = pieces(state, arn_scope, &delta.assigned);
    if pieces.is_empty() && !forgotten.is_empty() {
        pieces.push(Vec::new());
    }
    let messages = pieces.into_iter().map(|assignments| wire::Delta {
        applied_index,
        assignments,
        forgotten_task_ids: std::mem::take(&mut forgotten),
    });
    messages.collect()
}

/// The assignments in groups of about [`PIECE_BYTES`]. Tasks of one definition follow each other and only the first carries it.
fn pieces(
    state: &State,
    arn_scope: &ArnScope,
    assigned: &[(TaskId, bool)],
) -> Vec<Vec<wire::Assignment>> {
    let mut tasks: Vec<&Task> = assigned
        .iter()
        .filter_map(|(id, _)| state.task(id))
        .collect();
    tasks.sort_by_key(|task| {
        (
            &task.definition,
            task.overrides.text(),
            task.service.as_ref().map(|member| member.deployment),
        )
    });
    let (mut pieces, mut bytes) = (Vec::new(), PIECE_BYTES);
    let mut previous: Option<wire::Assignment> = None;
    let mut hosts = BTreeMap::new();
    for task in tasks {
        let mut next = assignment(state, arn_scope, task, &mut hosts);
        if !previous
            .as_ref()
            .is_some_and(|previous| next.abbreviate(previous))
        {
            previous = Some(next.clone());
        }
        if bytes + next.encoded_len() > PIECE_BYTES {
            pieces.push(Vec::new());
            bytes = 0;
        }
        bytes += next.encoded_len();
        if let Some(piece) = pieces.last_mut() {
            piece.push(next);
        }
    }
    pieces
}

/// The parts of a task's assignment that the pull of its images needs. Every heartbeat repeats them, so they are kept small.
pub(super) fn for_pull(state: &State, arn_scope: &ArnScope, task: &Task) -> wire::Assignment {
    let whole = assignment(state, arn_scope, task, &mut BTreeMap::new());
    let container = |whole: wire::Container| {
        let all: ContainerOptions = serde_json::from_str(&whole.options_json).unwrap_or_default();
        let options = ContainerOptions {
            repository_credentials: all.repository_credentials,
            ..ContainerOptions::default()
        };
        wire::Container {
            name: whole.name,
            image: whole.image,
            options_json: to_json(&options),
            pins_digest: whole.pins_digest,
            pinned_digest: whole.pinned_digest,
            is_in_registry: whole.is_in_registry,
            ..wire::Container::default()
        }
    };
    wire::Assignment {
        task_id: whole.task_id,
        containers: whole.containers.into_iter().map(container).collect(),
        ..wire::Assignment::default()
    }
}

/// Builds one task's assignment. `hosts` caches the result of [`alias_hosts`] by namespace.
fn assignment(
    state: &State,
    arn_scope: &ArnScope,
    task: &Task,
    hosts: &mut BTreeMap<String, AliasHosts>,
) -> wire::Assignment {
    let definition = state
        .definition_of(task)
        .expect("revisions are never removed: Invariant::TaskRefersToWhatExists");
    let overrides = Overrides::parse(&task.overrides.object())
        .expect("overrides are parsed before a task is placed");
    let (launch, features) = (definition.launch(&overrides), definition.features());
    let containers = containers(
        state,
        arn_scope,
        task,
        &launch.containers,
        &features.containers,
        &overrides,
        hosts,
    );
    let tied = state
        .instance(&task.instance)
        .into_iter()
        .flat_map(|one| &one.sticky_volumes);
    let volumes = tied.filter(|(name, _)| definition.spec.sticky_volumes.contains(name));
    let existing = volumes.clone().filter(|(_, volume)| volume.has_data);
    let is_awaited = task.confirmation == Some(Confirmation::Awaited);
    wire::Assignment {
        task_id: task.id.to_string(),
        task_arn: arn_scope.task(&task.cluster, task.id),
        cluster_arn: arn_scope.cluster(&task.cluster),
        family: task.definition.family.to_string(),
        revision: task.definition.revision.to_string(),
        fencing_index: task.assigned_index,
        stop: task.must_stop(),
        network_mode: launch.network_mode.as_str().to_owned(),
        cpu_units: signed(launch.cpu_units),
        memory_mib: signed(launch.memory_mib),
        containers,
        group: task.group.clone(),
        incarnation: task.incarnation,
        known_status: task.last.as_str().to_owned(),
        repeats_previous: false,
        options_json: to_json(&task_options(state, task, &features.options, &overrides)),
        existing_volumes: existing.map(|(name, _)| name.clone()).collect(),
        volume_epochs: volumes
            .clone()
            .map(|(name, it)| (name.clone(), it.epoch))
            .collect(),
        volume_generations: volumes
            .map(|(name, it)| (name.clone(), it.generation))
            .collect(),
        confirm_after_ms: is_awaited.then(|| steady_ms(task)),
        service_name: task
            .service
            .as_ref()
            .map(|member| member.name.to_string())
            .unwrap_or_default(),
        launch_type: task.launch_type.clone(),
        address: task.address().map_or(0, u32::from),
        is_address_exclusive: task
            .network
            .as_ref()
            .is_some_and(|network| network.is_exclusive),
    }
}

/// The containers of a task's assignment. `hosts` keeps the result of [`alias_hosts`] by namespace.
fn containers(
    state: &State,
    arn_scope: &ArnScope,
    task: &Task,
    specs: &[ContainerSpec],
    features: &[ContainerFeatures],
    overrides: &Overrides,
    hosts: &mut BTreeMap<String, AliasHosts>,
) -> Vec<wire::Container> {
    let revision = task
        .service
        .as_ref()
        .and_then(|member| state.revision(member.deployment));
    let connect = revision.and_then(|revision| revision.spec.balancing.connect.as_ref());
    let aliases = connect.map(|connect| {
        &*hosts
            .entry(connect.namespace.clone())
            .or_insert_with(|| alias_hosts(state, &connect.namespace))
    });
    let digests = state.image_digests_of_task(task);
    let has_siblings = is_one_of_several(state, task);
    let containers = specs.iter().zip(&task.containers).enumerate();
    let containers = containers.map(|(place, (spec, placed))| {
        let mut container = container(arn_scope, task, spec, placed);
        if let Some(own) = features.get(place) {
            let mut options = container_options(own, overrides, &spec.name);
            if let Some(aliases) = aliases {
                add_hosts(&mut options, aliases, features);
            }
            container.options_json = to_json(&options);
            container.pins_digest = own.pins_image && revision.is_some()
                || state.image_pin(&task.cluster, spec).is_some();
        }
        container.is_in_registry = ImageName::in_registry(state, arn_scope, &spec.image).is_some();
        container.pinned_digest = digests.get(&spec.name).cloned().unwrap_or_default();
        if place == 0 && specs.iter().all(|it| it.hostname.is_empty()) {
            container.hostname = lasting_host_name(state, task).unwrap_or_default();
        }
        if has_siblings {
            remove_own_names(&mut container.docker_labels);
        }
        container
    });
    containers.collect()
}

/// Whether the task belongs to a project's service that has several replicas.
fn is_one_of_several(state: &State, task: &Task) -> bool {
    let service = task.service_key().and_then(|key| state.service(&key));
    let definition = state.definition(&task.definition);
    definition.is_some_and(|it| it.features().profile.is_some())
        && service.is_some_and(|it| it.spec.desired_count > 1)
}

/// Lets the service's names lead to all of its replicas, instead of to the task itself.
fn remove_own_names(labels: &mut BTreeMap<String, String>) {
    let mut options = Extensions::of(labels);
    if !options.own_names.is_empty() {
        options.own_names.clear();
        labels.insert(extensions::LABEL.to_owned(), options.to_label());
    }
}

/// The host name that a task shares with the tasks that it replaces, if it has one.
fn lasting_host_name(state: &State, task: &Task) -> Option<String> {
    state.profile_of(task)?;
    let service = state.service(&task.service_key()?)?;
    let shares_machine = state.definition(&task.definition)?.spec.network_mode == NetworkMode::Host;
    if shares_machine || service.spec.scheduling == Scheduling::Daemon {
        return None;
    }
    profile::host_name(
        service.key.name.as_str(),
        task.replica.map(|it| it.index),
        service.spec.desired_count,
    )
}

type AliasHosts = BTreeMap<String, std::net::Ipv4Addr>;

/// The aliases of a namespace that have no dot. A resolver tries its search domains first for those, so they go into `/etc/hosts`, as on ECS.
fn alias_hosts(state: &State, namespace: &str) -> AliasHosts {
    let all = state
        .services()
        .flat_map(|service| Alias::of_service(state, service));
    all.filter(|one| one.namespace == namespace && !one.spec.name.contains('.'))
        .take(ALIAS_HOSTS_MAX)
        .map(|one| (one.spec.name.clone(), one.spec.address()))
        .collect()
}

/// Adds `hosts` to a container's `extraHosts`. A name that any container of the task defines is skipped, because the containers
/// may share `/etc/hosts`.
fn add_hosts(options: &mut ContainerOptions, hosts: &AliasHosts, all: &[ContainerFeatures]) {
    let stated = || {
        all.iter()
            .flat_map(|container| &container.options.extra_hosts)
    };
    for (name, address) in hosts {
        if stated().all(|entry| entry.hostname != *name) {
            options.extra_hosts.push(HostEntry {
                hostname: name.clone(),
                ip_address: address.to_string(),
            });
        }
    }
}

fn task_options(
    state: &State,
    task: &Task,
    of_definition: &TaskOptions,
    overrides: &Overrides,
) -> TaskOptions {
    let mut options = of_definition.clone();
    if let Some(storage) = &overrides.ephemeral_storage {
        options.ephemeral_storage = storage.clone();
    }
    options.has_task_role = TaskRoles::has_task_role(state, task);
    if !options.has_task_role {
        return options;
    }
    let access = quorate_services::task_access::TaskAccess::of(state);
    if access.has_endpoints {
        // The keys of KMS and the file systems of EFS are only records here, so an application needs those of AWS.
        let names = quorate_services::ENDPOINT_NAMES
            .iter()
            .map(|(name, _)| *name);
        options.service_endpoints = names
            .filter(|name| !["KMS", "EFS"].contains(name))
            .map(str::to_owned)
            .collect();
    }
    options.has_identity_token = access.issuer.is_some();
    options
}

/// The options of the container `name`, with its override applied.
fn container_options(
    features: &ContainerFeatures,
    overrides: &Overrides,
    name: &str,
) -> ContainerOptions {
    let mut options = features.options.clone();
    let mut all = overrides.container_overrides.iter();
    if let Some(change) = all.find(|one| one.name.as_deref() == Some(name)) {
        if !change.environment_files.is_empty() {
            options
                .environment_files
                .clone_from(&change.environment_files);
        }
        // A variable from an env_file is a secret. The agent would let it win over the override.
        options.secrets.retain(|secret| {
            change
                .environment
                .iter()
                .all(|variable| secret.name != variable.name)
        });
    }
    options
}

/// Options that ask for nothing take no room in the assignment.
fn to_json<T: Default + PartialEq + serde::Serialize>(options: &T) -> String {
    if quorate_resources::is_default(options) {
        return String::new();
    }
    serde_json::to_string(options).expect("options have only string keys")
}

fn container(
    arn_scope: &ArnScope,
    task: &Task,
    spec: &ContainerSpec,
    placed: &Container,
) -> wire::Container {
    assert_eq!(
        spec.name, placed.name,
        "containers are kept in the definition's order"
    );
    wire::Container {
        name: spec.name.clone(),
        image: spec.image.clone(),
        entry_point: spec.entry_point.clone(),
        command: spec.command.clone(),
        environment: environment(arn_scope, task, &spec.environment),
        ports: placed.bindings.iter().map(port).collect(),
        cpu_units: signed(spec.cpu_units),
        memory_mib: signed(spec.memory_mib),
        memory_reservation_mib: signed(spec.memory_reservation_mib),
        essential: spec.essential,
        stop_timeout_s: signed(spec.stop_timeout_s),
        working_directory: spec.working_directory.clone(),
        user: spec.user.clone(),
        docker_labels: spec.docker_labels.clone(),
        privileged: spec.privileged,
        readonly_root: spec.readonly_root,
        container_arn: arn_scope.container(&task.cluster, task.id, placed.id),
        hostname: spec.hostname.clone(),
        health_check: spec.health_check.as_ref().map(health_check),
        gpus: signed(spec.gpus),
        ..wire::Container::default()
    }
}

fn health_check(check: &HealthCheck) -> wire::HealthCheck {
    wire::HealthCheck {
        command: check.command.clone(),
        interval_s: signed(check.interval_s),
        timeout_s: signed(check.timeout_s),
        retries: signed(check.retries),
        start_period_s: signed(check.start_period_s),
    }
}

/// The variables that ECS sets in every container, overridden by the definition's variables. The agent adds more.
fn environment(
    arn_scope: &ArnScope,
    task: &Task,
    stated: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let execution = format!("AWS_ECS_{}", task.launch_type);
    let ours = [
        ("AWS_EXECUTION_ENV", execution.as_str()),
        ("AWS_REGION", &arn_scope.region),
        ("AWS_DEFAULT_REGION", &arn_scope.region),
    ];
    let ours = ours.map(|(name, value)| (name.to_owned(), value.to_owned()));
    ours.into_iter()
        .chain(super::replicas::variables(task))
        .chain(stated.clone())
        .collect()
}

fn port(binding: &PortBinding) -> wire::PortMapping {
    wire::PortMapping {
        container_port: binding.container_port.into(),
        host_port: binding.host.port.into(),
        protocol: binding.host.protocol.as_str().to_owned(),
        name: binding.name.clone().unwrap_or_default(),
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
