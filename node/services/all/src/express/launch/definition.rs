//! The task definition of a launched service, and what it lacks of the running definition.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::ServiceKey;
use quorate_core::state::{ImagePin, InstanceStatus, TaskDefinition};
use quorate_core::table::RowKey;
use quorate_resources::Resource as _;
use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_resources::profile::{self, PIN_LABEL, Profile};
use quorate_responses::admin::LaunchRequest;
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_base::ownership;
use quorate_services_base::request::derived_id;
use quorate_services_ecs::ecs::express::definition::CONTAINER;
use serde_json::{Value, json};

use crate::express::{Express, row};
use crate::image_pins;
use crate::ingress::operations::usage;

const RESERVED_MIB: u32 = 64;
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

/// The definition as JSON, or null.
pub(super) fn document(definition: Option<&TaskDefinition>) -> Value {
    definition.map(|it| it.document.object()).into()
}

pub(super) fn main_container(definition: &Value) -> &Value {
    items(&definition["containerDefinitions"])
        .iter()
        .find(|it| it["name"] == CONTAINER)
        .unwrap_or(&Value::Null)
}

fn mounts_of(definition: &Value) -> Mounts {
    let all = items(&main_container(definition)["mountPoints"]).iter();
    all.map(|it| {
        (
            text(&it["containerPath"]).trim_end_matches('/').to_owned(),
            text(&it["sourceVolume"]).to_owned(),
        )
    })
    .collect()
}

/// Stored data depends on this name, so it must never change.
fn volume_name(service: &str, path: &str) -> String {
    format!("{service}_{}", quorate_responses::project::unique(path))
}

/// The volumes of the running definition `before` are kept, so that a forgotten flag loses no data.
pub(super) fn mounts(
    state: &State,
    key: &ServiceKey,
    request: &LaunchRequest,
    before: &Value,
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
    before: &Value,
) -> Value {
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
    let container = json!({
        "name": CONTAINER, "image": request.image, "command": request.command, "dockerLabels": labels,
        "portMappings": [{"name": "main", "containerPort": request.container_port}],
        "memory": request.memory, "memoryReservation": request.memory.is_none().then_some(RESERVED_MIB), "stopTimeout": profile::STOP_TIMEOUT_S,
        "environment": Vec::from_iter(variables.iter().map(|(name, value)| json!({"name": name, "value": value}))),
        "secrets": Vec::from_iter(request.secrets.iter().map(|(name, from)| json!({"name": name, "valueFrom": from}))),
        "mountPoints": Vec::from_iter(mounts.iter().map(|(path, volume)| json!({"containerPath": path, "sourceVolume": volume}))),
    });
    let sticky =
        json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
    let volumes = BTreeSet::from_iter(mounts.values())
        .into_iter()
        .map(|name| {
            let kept = items(&before["volumes"])
                .iter()
                .find(|it| it["name"] == **name);
            kept.cloned()
                .unwrap_or_else(|| json!({"name": name, "dockerVolumeConfiguration": sticky}))
        });
    let mode = before["networkMode"]
        .as_str()
        .unwrap_or(if request.is_dev || !before.is_null() {
            "bridge"
        } else {
            "awsvpc"
        });
    json!({"family": family(state, key), "networkMode": mode, "containerDefinitions": [container], "volumes": Vec::from_iter(volumes)})
}

/// Labels the main container with its image pin. The image keeps its digest until its reference changes or the launch is forced.
pub(super) fn pin_image(
    cx: &Context<'_>,
    key: &ServiceKey,
    is_forced: bool,
    before: &Value,
    definition: &mut Value,
) {
    let owner = RowKey::new(Express::KIND, &row::id(key));
    let container = &mut definition["containerDefinitions"][0];
    if !cx.state.is_migrated() || !image_pins::is_movable(container) {
        return;
    }
    let image = text(&container["image"]);
    let old = Some(main_container(before)).filter(|it| it["image"] == image);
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
    container["dockerLabels"][PIN_LABEL] = label.unwrap_or_else(fresh).into();
}

/// Names what the registered definition `before` has and `after` lacks. It shows no value, because values can be secret.
pub(super) fn removed(before: &Value, after: &Value) -> Vec<String> {
    const LISTS: [(&str, &str); 4] = [
        ("environment", "variable"),
        ("secrets", "secret"),
        ("volumes", "mount of the volume"),
        ("containerDefinitions", "container"),
    ];
    let is_set = quorate_core::documents::definition::features::is_set;
    let mut all = Vec::new();
    for (old, new) in [
        (main_container(before), main_container(after)),
        (before, after),
    ] {
        for (member, value) in old.as_object().into_iter().flatten() {
            if let Some((_, what)) = LISTS.iter().find(|it| it.0 == member) {
                let kept =
                    BTreeSet::from_iter(items(&new[member]).iter().map(|it| text(&it["name"])));
                let names = items(value).iter().map(|it| text(&it["name"]));
                all.extend(
                    names
                        .filter(|it| !kept.contains(it))
                        .map(|it| format!("the {what} {it}")),
                );
            } else if is_set(value) && !is_set(&new[member]) {
                match member.as_str() {
                    "memoryReservation" => {}
                    "memory" => all.push("the memory limit".to_owned()),
                    "command" => all.push("the command".to_owned()),
                    other => all.push(format!("the setting {other}")),
                }
            }
        }
    }
    all
}
