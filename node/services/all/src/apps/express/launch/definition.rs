//! The task definition of a launched service, and what it lacks of the running definition.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::documents::definition::features::is_set;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{ImagePin, InstanceStatus, RegisteredDefinition};
use quorate_core::table::RowKey;
use quorate_operations::admin::LaunchRequest;
use quorate_resources::Resource as _;
use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_resources::object;
use quorate_resources::profile::{self, PIN_LABEL, Profile};
use quorate_resources::task_definition::{
    ContainerDefinition, KeyValuePair, MountPoint, NetworkMode, Secret, TaskDefinition, Volume,
};
use quorate_services_base::context::Context;
use quorate_services_base::ownership;
use quorate_services_base::request::derived_id;
use quorate_services_ecs::ecs::express::definition::CONTAINER;
use serde_json::Map;
use serde_json::Value;

use crate::apps::express::{Express, row};
use crate::apps::image_pins;
use crate::apps::ingress::operations::usage;

const RESERVED_MIB: i64 = 64;
/// Bounds the work before the definition's size is checked.
const VOLUMES_MAX: usize = 100;

/// Maps container paths to volume names.
type Mounts = BTreeMap<String, String>;

/// `CLUSTER-SERVICE`. Two clusters can arrive at the same name, so a hash is added if another cluster owns that family.
pub(super) fn family(state: &State, key: &ServiceKey) -> String {
    available_family(state, key, &format!("{}-{}", key.cluster, key.name))
}

/// The name `plain`, with a hash if another cluster owns that family. Another cluster may own the name with the hash too.
pub(crate) fn available_family(state: &State, key: &ServiceKey, plain: &str) -> String {
    let mut name = plain.to_owned();
    let mut seed = format!("{}/{}", key.cluster, key.name);
    loop {
        match name.parse().map(|it| ownership::of_family(state, &it)) {
            Ok(owner) if owner.as_ref().is_none_or(|it| *it == key.cluster) => return name,
            Err(_) if name != plain => return name,
            _ => seed = derived_id("", seed),
        }
        name = format!("{plain:.240}{seed:.9}");
    }
}

/// A copy of the definition, or an empty definition.
pub(super) fn document(definition: Option<&RegisteredDefinition>) -> TaskDefinition {
    definition.map(|it| it.parsed().clone()).unwrap_or_default()
}

fn mounts_of(definition: &TaskDefinition) -> Mounts {
    let all = definition
        .container(CONTAINER)
        .into_iter()
        .flat_map(|main| &main.mount_points);
    all.map(|it| {
        (
            it.container_path.as_str().trim_end_matches('/').to_owned(),
            it.source_volume.clone(),
        )
    })
    .collect()
}

/// Stored data depends on this name, so it must never change.
fn volume_name(service: &str, path: &str) -> String {
    format!("{service}_{}", quorate_operations::project::unique(path))
}

/// The volumes of the running definition `before` are kept, so that a forgotten flag loses no data.
pub(super) fn mounts(
    state: &State,
    key: &ServiceKey,
    request: &LaunchRequest,
    before: &TaskDefinition,
) -> Result<Mounts, Exception> {
    if request.volumes.len() > VOLUMES_MAX {
        return Err(usage(format!(
            "A service can have at most {VOLUMES_MAX} volumes."
        )));
    }
    let mut all = mounts_of(before);
    // A deleted service may have left volumes named `SERVICE_data`, `SERVICE_data1` and so on, as older consoles name them.
    let newest = family(state, key)
        .parse()
        .ok()
        .and_then(|it| state.newest_definition(&it));
    let mut left = mounts_of(&document(newest));
    left.retain(|_, name| {
        name.trim_end_matches(|it: char| it.is_ascii_digit()) == format!("{}_data", key.name)
    });
    for given in &request.volumes {
        let (name, path) = given.split_once(':').unwrap_or(("", given));
        let path = path.trim_end_matches('/');
        if !path.starts_with('/') || path.contains(':') || name.contains(['/', '.', '~']) {
            return Err(usage(format!(
                "The volume {given:.256} must be /PATH or NAME:/PATH. `quorate up` can mount local directories."
            )));
        }
        let volume = all.entry(path.to_owned()).or_insert_with(|| {
            left.remove(path)
                .unwrap_or_else(|| volume_name(key.name.as_str(), path))
        });
        if !name.is_empty() {
            name.clone_into(volume);
        }
    }
    match all.keys().next() {
        Some(path) if request.count > Some(1) => Err(usage(format!(
            "The count must be 1, because the data of {path:.256} is on one machine."
        ))),
        _ => Ok(all),
    }
}

/// The input of RegisterTaskDefinition. Under `quorate dev` it uses bridge mode, because there may be no task network.
pub(super) fn build(
    state: &State,
    key: &ServiceKey,
    request: &LaunchRequest,
    mounts: &Mounts,
    before: &TaskDefinition,
) -> TaskDefinition {
    let mut variables = request.environment.clone();
    let runs_processes = request.is_dev
        && state.instances_in(&key.cluster).any(|it| {
            it.status != InstanceStatus::Inactive
                && it.attribute("quorate.runtime") == Some("process")
        });
    // The agent sets PORT to the host port of a process.
    if !runs_processes {
        variables
            .entry("PORT".to_owned())
            .or_insert_with(|| request.container_port.to_string());
    }
    let mut labels = request.docker_labels.clone();
    labels
        .entry(REQUIRE_MOUNTS_LABEL.to_owned())
        .or_insert_with(|| "true".to_owned());
    labels.insert(profile::LABEL.to_owned(), Profile::default().to_label());
    let container = ContainerDefinition {
        name: CONTAINER.to_owned(),
        image: request.image.clone(),
        command: request.command.clone(),
        docker_labels: labels,
        port_mappings: vec![quorate_services_ecs::ecs::express::definition::main_port(
            request.container_port.into(),
        )],
        memory: request.memory.map(i64::from),
        memory_reservation: request.memory.is_none().then_some(RESERVED_MIB),
        stop_timeout: Some(profile::STOP_TIMEOUT_S.into()),
        environment: variables
            .into_iter()
            .map(|(name, value)| KeyValuePair { name, value })
            .collect(),
        secrets: request
            .secrets
            .iter()
            .map(|(name, from)| Secret::new(name, from))
            .collect(),
        mount_points: mounts
            .iter()
            .map(|(path, volume)| MountPoint::new(volume, path, false))
            .collect(),
        ..ContainerDefinition::default()
    };
    let volumes = BTreeSet::from_iter(mounts.values())
        .into_iter()
        .map(|name| {
            before
                .volume(name)
                .cloned()
                .unwrap_or_else(|| Volume::sticky(name))
        });
    let is_first = before.container_definitions.is_empty();
    let usual_mode = if is_first && !request.is_dev {
        NetworkMode::Awsvpc
    } else {
        NetworkMode::Bridge
    };
    TaskDefinition {
        family: family(state, key),
        network_mode: Some(before.network_mode.unwrap_or(usual_mode)),
        container_definitions: vec![container],
        volumes: volumes.collect(),
        ..TaskDefinition::default()
    }
}

/// Labels the main container with its image pin. The image keeps its digest until its reference changes or the launch is forced.
pub(super) fn pin_image(
    cx: &Context<'_>,
    key: &ServiceKey,
    is_forced: bool,
    before: &TaskDefinition,
    definition: &mut TaskDefinition,
) {
    let owner = RowKey::new(Express::KIND, &row::id(key));
    let container = &mut definition.container_definitions[0];
    if !cx.state.is_migrated() || !image_pins::is_movable(container) {
        return;
    }
    let image = container.image.as_str();
    let old = before.container(CONTAINER).filter(|it| it.image == image);
    let kept = old.and_then(|it| {
        image_pins::label_of(it)
            .map(str::to_owned)
            .or_else(|| image_pins::adopted_label(cx.state, &owner, key, it))
    });
    let label = kept.filter(|it| !is_forced || !image_pins::may_have_moved(cx, it, image, None));
    let fresh = || {
        ImagePin::label(
            &owner,
            &format!("{:.9}", derived_id("", cx.request.to_string())),
        )
    };
    container.set_label(PIN_LABEL, label.unwrap_or_else(fresh));
}

/// Names what the registered definition `before` has and `after` lacks. It shows no value, because values can be secret.
pub(super) fn removed(before: &TaskDefinition, after: &TaskDefinition) -> Vec<String> {
    let old = before.container(CONTAINER).cloned().unwrap_or_default();
    let new = after.container(CONTAINER).cloned().unwrap_or_default();
    let mut all = lost_items("variable", &old.environment, &new.environment, |variable| {
        &variable.name
    });
    all.extend(lost_settings(&object(&old), &object(&new)));
    all.extend(lost_items("secret", &old.secrets, &new.secrets, |secret| {
        &secret.name
    }));
    all.extend(lost_items(
        "container",
        &before.container_definitions,
        &after.container_definitions,
        |container| &container.name,
    ));
    all.extend(lost_settings(&before.to_object(), &after.to_object()));
    all.extend(lost_items(
        "mount of the volume",
        &before.volumes,
        &after.volumes,
        |volume| &volume.name,
    ));
    all
}

fn lost_items<T>(what: &str, old: &[T], new: &[T], name: fn(&T) -> &String) -> Vec<String> {
    let kept = BTreeSet::from_iter(new.iter().map(name));
    let lost = old.iter().map(name).filter(|name| !kept.contains(name));
    lost.map(|name| format!("the {what} {name}")).collect()
}

/// The members that `old` sets and `new` does not, apart from the lists that [`lost_items`] compares.
fn lost_settings(old: &Map<String, Value>, new: &Map<String, Value>) -> Vec<String> {
    let lost = old
        .iter()
        .filter(|(member, value)| is_set(value) && !new.get(*member).is_some_and(is_set));
    lost.filter_map(|(member, _)| match member.as_str() {
        "environment" | "secrets" | "volumes" | "memoryReservation" => None,
        "memory" => Some("the memory limit".to_owned()),
        "command" => Some("the command".to_owned()),
        other => Some(format!("the setting {other}")),
    })
    .collect()
}
