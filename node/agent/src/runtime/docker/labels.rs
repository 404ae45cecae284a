//! Converts a container's `Tag` to Docker labels and back. Also sets the task definition's labels and the labels that Amazon's agent sets.

use std::collections::HashMap;

use crate::runtime::{ContainerKey, ContainerSpec, ContainerTag, Port, Protocol, TaskId};

/// The owning instance. This label identifies the containers that an agent manages.
pub(super) const INSTANCE: &str = "org.quorate.instance-id";
pub(super) const TASK: &str = "org.quorate.task-id";
const TASK_ARN: &str = "org.quorate.task-arn";
/// Set on a task's containers, but not on its holder (the pause container that owns the shared namespaces).
pub(super) const CONTAINER: &str = "org.quorate.container-name";
const FENCING: &str = "org.quorate.fencing";
const ESSENTIAL: &str = "org.quorate.essential";
const STOP_TIMEOUT: &str = "org.quorate.stop-timeout-s";
const PORTS: &str = "org.quorate.ports";
const GPUS: &str = "org.quorate.gpus";
const DEPENDS_ON: &str = "org.quorate.depends-on";
const RESTART_POLICY: &str = "org.quorate.restart-policy";
const STICKY_VOLUMES: &str = "org.quorate.sticky-volumes";
const ORDERED: &str = "org.quorate.ordered";
pub(super) const SERVICE: &str = "org.quorate.service";
const MULTILINE_PATTERN: &str = "org.quorate.multiline-pattern";
/// The task's `ephemeralStorage`, if it has one.
pub(super) const STORAGE_GIB: &str = "org.quorate.storage-gib";
/// The memory that the whole task has reserved.
pub(super) const RESERVED_MIB: &str = "org.quorate.reserved-mib";
/// Set on a holder that must stay even while no container of its task runs.
pub(super) const KEPT: &str = "org.quorate.kept";
/// On the holder: the task's address on the task network.
pub(super) const ADDRESS: &str = "org.quorate.address";
/// On the holder: the DNS server also answers at 127.0.0.11.
pub(super) const DOCKER_DNS: &str = "org.quorate.docker-dns";
/// On a container that only keeps a volume in use: the Docker name of that volume.
pub(super) const KEEPS_VOLUME: &str = "org.quorate.keeps-volume";
const ECS_TASK_ARN: &str = "com.amazonaws.ecs.task-arn";
const ECS_CONTAINER: &str = "com.amazonaws.ecs.container-name";
const ECS_CLUSTER: &str = "com.amazonaws.ecs.cluster";
const ECS_FAMILY: &str = "com.amazonaws.ecs.task-definition-family";
const ECS_REVISION: &str = "com.amazonaws.ecs.task-definition-version";
/// The container name that Amazon's agent gives to a pause container.
const ECS_PAUSE: &str = "~internal~ecs~pause";

/// A container's labels. The agent's labels override those of the task definition.
pub(super) fn labels(spec: &ContainerSpec) -> HashMap<String, String> {
    let tag = &spec.tag;
    let ports = tag.ports.iter().map(|port| format!("{}:{port}", port.host));
    let ours = [
        (INSTANCE, tag.instance_id.clone()),
        (TASK, tag.key.task.to_string()),
        (TASK_ARN, tag.task_arn.clone()),
        (CONTAINER, tag.key.container.clone()),
        (FENCING, tag.fencing.to_string()),
        (ESSENTIAL, tag.essential.to_string()),
        (STOP_TIMEOUT, tag.stop_timeout_s.to_string()),
        (PORTS, ports.collect::<Vec<_>>().join(",")),
        (GPUS, tag.gpus.join(",")),
        (DEPENDS_ON, tag.depends_on.join(",")),
        (
            RESTART_POLICY,
            serde_json::json!(tag.restart_policy).to_string(),
        ),
        (STICKY_VOLUMES, tag.sticky_volumes.join(",")),
        (ORDERED, tag.is_ordered.to_string()),
        (SERVICE, tag.service.clone()),
        (
            RESERVED_MIB,
            spec.task
                .memory_mib
                .max(spec.task.container_memory_mib)
                .to_string(),
        ),
        (MULTILINE_PATTERN, tag.multiline_pattern.clone()),
        (ECS_TASK_ARN, tag.task_arn.clone()),
        (ECS_CONTAINER, tag.key.container.clone()),
        (ECS_CLUSTER, tag.cluster_arn.clone()),
        (ECS_FAMILY, tag.family.clone()),
        (ECS_REVISION, tag.revision.clone()),
    ];
    let storage_gib = spec.task.options.ephemeral_storage.size_gib;
    let user_labels = spec.labels.clone().into_iter();
    user_labels
        .chain((storage_gib > 0).then(|| (STORAGE_GIB.to_owned(), storage_gib.to_string())))
        .chain(ours.map(|(name, value)| (name.to_owned(), value)))
        .collect()
}

/// The labels of a task's holder.
pub(super) fn of_network(tag: &ContainerTag) -> HashMap<String, String> {
    let ours = [
        (INSTANCE, tag.instance_id.clone()),
        (TASK, tag.key.task.to_string()),
        (TASK_ARN, tag.task_arn.clone()),
        (ECS_TASK_ARN, tag.task_arn.clone()),
        (ECS_CONTAINER, ECS_PAUSE.to_owned()),
        (ECS_CLUSTER, tag.cluster_arn.clone()),
        (ECS_FAMILY, tag.family.clone()),
        (ECS_REVISION, tag.revision.clone()),
    ];
    ours.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Parses the tag that `labels` wrote. Returns `None` if a required label is missing or invalid.
pub(super) fn tag(labels: &HashMap<String, String>) -> Option<ContainerTag> {
    let text = |name: &str| labels.get(name).cloned();
    Some(ContainerTag {
        key: ContainerKey {
            task: TaskId::parse(&text(TASK)?)?,
            container: text(CONTAINER)?,
        },
        task_arn: text(TASK_ARN)?,
        cluster_arn: text(ECS_CLUSTER)?,
        family: text(ECS_FAMILY)?,
        revision: text(ECS_REVISION)?,
        instance_id: text(INSTANCE)?,
        fencing: text(FENCING)?.parse().ok()?,
        essential: text(ESSENTIAL)?.parse().ok()?,
        stop_timeout_s: text(STOP_TIMEOUT)?.parse().ok()?,
        ports: text(PORTS)?.split(',').filter_map(port).collect(),
        // Containers of older agents do not have these.
        gpus: list(&text(GPUS).unwrap_or_default()),
        depends_on: list(&text(DEPENDS_ON).unwrap_or_default()),
        restart_policy: text(RESTART_POLICY).and_then(|json| serde_json::from_str(&json).ok()),
        is_ordered: text(ORDERED).is_some_and(|value| value == "true"),
        service: text(SERVICE).unwrap_or_default(),
        multiline_pattern: text(MULTILINE_PATTERN).unwrap_or_default(),
        sticky_volumes: list(&text(STICKY_VOLUMES).unwrap_or_default()),
    })
}

fn list(text: &str) -> Vec<String> {
    let ids = text.split(',').filter(|id| !id.is_empty());
    ids.map(str::to_owned).collect()
}

fn port(text: &str) -> Option<Port> {
    let (host, rest) = text.split_once(':')?;
    let (container, protocol) = rest.split_once('/')?;
    let protocol = if protocol == "udp" {
        Protocol::Udp
    } else {
        Protocol::Tcp
    };
    Some(Port {
        container: container.parse().ok()?,
        host: host.parse().ok()?,
        protocol,
    })
}

/// Whether a container is a volume keeper. A task could set the keeper label itself, but only task containers have [`TASK`].
pub(super) fn is_keeper(labels: &HashMap<String, String>) -> bool {
    labels.contains_key(KEEPS_VOLUME) && !labels.contains_key(TASK)
}
