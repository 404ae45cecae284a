//! Compares and merges task definitions member by member. A *member* is one setting, such as an image, one environment variable or
//! one mount. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_resources::profile::{self, PIN_LABEL};
use quorate_resources::task_definition::TaskDefinition;
use serde::Deserialize;
use serde_json::Value;

pub(super) const CONTAINERS: &str = "containerDefinitions";
/// The objects and lists whose entries are separate members.
const NESTED: [&str; 8] = [
    CONTAINERS,
    "volumes",
    "environment",
    "secrets",
    "mountPoints",
    "portMappings",
    "dockerLabels",
    "linuxParameters",
];
/// The members whose values often contain passwords, and so are not shown.
const CONFIDENTIAL: [&str; 6] = [
    "environment",
    "command",
    "entryPoint",
    "healthCheck",
    "dockerLabels",
    "logConfiguration",
];

/// The keys that lead to a member. An item of a list is identified by its name, path or port.
pub(super) type Path = Vec<String>;
pub(super) type Members = BTreeMap<Path, Value>;

fn is_nested(path: &[String]) -> bool {
    match path {
        [] => true,
        [name] | [_, _, name] => NESTED.contains(&name.as_str()),
        [list, _] => list == CONTAINERS,
        _ => false,
    }
}

/// The members that identify an item in the lists of a task definition.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ItemKeys {
    container_port: Option<i64>,
    container_port_range: Option<String>,
    protocol: Option<String>,
    container_path: Option<String>,
    name: Option<String>,
}

fn key_of(item: &Value) -> String {
    let keys = ItemKeys::deserialize(item).unwrap_or_default();
    let protocol = keys.protocol.as_deref().unwrap_or("tcp");
    match (keys.container_port, keys.container_port_range) {
        (Some(port), _) => format!("{port}/{protocol}"),
        (None, Some(range)) => format!("{range:?}/{protocol}"),
        (None, None) => keys.container_path.or(keys.name).unwrap_or_default(),
    }
}

fn entries(value: &Value) -> Vec<(String, &Value)> {
    match value {
        Value::Object(all) => all
            .iter()
            .map(|(key, value)| (key.clone(), value))
            .collect(),
        Value::Array(all) => all.iter().map(|item| (key_of(item), item)).collect(),
        _ => Vec::new(),
    }
}

/// Whether the entry means the same as its absence. Tools that copy a described definition add such entries.
fn is_default(key: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(all) => all.is_empty() || key == "compatibilities",
        Value::Object(all) => all.is_empty(),
        _ => key == "cpu" && value == 0 || key == "essential" && value == true,
    }
}

pub(super) fn members(definition: &TaskDefinition) -> Members {
    let json = Value::Object(definition.to_object());
    let mut all = Members::new();
    let mut open = vec![(Path::new(), &json)];
    while let Some((path, value)) = open.pop() {
        if !is_nested(&path) {
            all.insert(path, value.clone());
            continue;
        }
        let set = entries(value)
            .into_iter()
            .filter(|(key, value)| !is_default(key, value));
        open.extend(set.map(|(key, value)| ([&path[..], &[key]].concat(), value)));
    }
    all
}

/// Adds the members of `from` at `paths` to `to`, unless `to` has them.
pub(super) fn with_members(
    to: &TaskDefinition,
    from: &TaskDefinition,
    paths: &[Path],
) -> TaskDefinition {
    let from = Value::Object(from.to_object());
    let mut to = Value::Object(to.to_object());
    for path in paths {
        copy(&from, &mut to, path);
    }
    serde_json::from_value(to).expect("each member keeps its place, and so its type")
}

fn copy(from: &Value, to: &mut Value, path: &[String]) {
    let Some((key, rest)) = path.split_first() else {
        return;
    };
    let Some((_, source)) = entries(from).into_iter().find(|it| it.0 == *key) else {
        return;
    };
    let start = match source {
        _ if rest.is_empty() => source.clone(),
        Value::Array(_) => Value::Array(Vec::new()),
        _ if from.is_array() => Value::from_iter([("name", key.as_str())]),
        _ => Value::Object(serde_json::Map::new()),
    };
    let target = match to {
        Value::Object(all) => all.entry(key).or_insert(start),
        Value::Array(all) => {
            let place = all
                .iter()
                .position(|it| key_of(it) == *key)
                .unwrap_or(all.len());
            all.extend((place == all.len()).then_some(start));
            &mut all[place]
        }
        _ => return,
    };
    copy(source, target, rest);
}

/// The members of `running` that no version of the file has set. `earlier` has the members of the file's earlier versions.
pub(super) fn foreign(running: &Members, earlier: &[Members], wanted: &Members) -> Vec<Path> {
    let is_of_removed_container = |path: &Path| {
        let name = [&path[..path.len().min(2)], &["name".to_owned()]].concat();
        !wanted.contains_key(&name) && earlier.iter().any(|it| it.contains_key(&name))
    };
    let is_of_file =
        |path: &Path| wanted.contains_key(path) || earlier.iter().any(|it| it.contains_key(path));
    running
        .keys()
        .filter(|path| {
            !is_of_file(path)
                && !is_label(path, profile::LABEL)
                && !is_pin(path)
                && !is_mount_guard(path)
                && !is_of_removed_container(path)
        })
        .cloned()
        .collect()
}

/// The members of `wanted` whose value in `running` comes from no version of the file.
pub(super) fn drifted(running: &Members, earlier: &[Members], wanted: &Members) -> Vec<Path> {
    if running.is_empty() || earlier.is_empty() {
        return Vec::new();
    }
    let has_drifted = |path: &&Path| {
        let mut versions = earlier.iter().chain([wanted]);
        path[0] != "volumes"
            && !is_pin(path)
            && !is_mount_guard(path)
            && versions.all(|version| version.get(*path) != running.get(*path))
    };
    wanted.keys().filter(has_drifted).cloned().collect()
}

fn is_label(path: &[String], name: &str) -> bool {
    matches!(path, [_, _, list, key] if list == "dockerLabels" && key == name)
}

/// Whether the member is the label of an image pin, which the cluster sets.
pub(super) fn is_pin(path: &[String]) -> bool {
    is_label(path, PIN_LABEL)
}

/// Whether the member is the label that `up` gives only to a single replica and to stateful replicas.
pub(super) fn is_mount_guard(path: &[String]) -> bool {
    is_label(path, REQUIRE_MOUNTS_LABEL)
}

/// Whether two definitions are equal apart from the labels of [`is_mount_guard`].
pub(super) fn are_equal_apart_from_guards(one: &Members, other: &Members) -> bool {
    let is_compared = |(path, _): &(&Path, &Value)| !is_mount_guard(path);
    one.iter()
        .filter(is_compared)
        .eq(other.iter().filter(is_compared))
}

/// Whether a description has the values that may be confidential. A plan ends up in the logs of pipelines, so it hides them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Values {
    Hidden,
    Shown,
}

/// The name of a member in messages, such as `web.environment.PORT`.
pub(super) fn name(path: &[String]) -> String {
    path[usize::from(path.first().is_some_and(|it| it == CONTAINERS))..].join(".")
}

/// A short form of a member's value, unless the value may be confidential.
fn shown(path: &[String], value: &Value, values: Values) -> Option<String> {
    if path
        .get(2)
        .is_some_and(|it| CONFIDENTIAL.contains(&it.as_str()))
    {
        return (values == Values::Shown)
            .then(|| format!("{:.200}", value.get("value").unwrap_or(value).to_string()));
    }
    match value {
        Value::String(text) => Some(format!("{text:.200}")),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => {
            let mount = quorate_resources::task_definition::MountPoint::deserialize(value).ok()?;
            let mode = if mount.read_only { " (read-only)" } else { "" };
            (!mount.source_volume.is_empty()).then(|| format!("{}{mode}", mount.source_volume))
        }
    }
}

/// Describes each member that differs, except for the labels of image pins.
pub(super) fn differences(before: &Members, after: &Members, values: Values) -> Vec<String> {
    let paths = BTreeSet::from_iter(before.keys().chain(after.keys()));
    let describe = |path: &Path| {
        if is_label(path, profile::LABEL) {
            let change = if before.contains_key(path) {
                "the limit on restarts, or the host paths that decide its machine, have changed"
            } else {
                "from now on, restarts, host names and health checks work as under Docker Compose"
            };
            return format!("{}: {change}", path[1]);
        }
        let change =
            match [before, after].map(|it| it.get(path).map(|value| shown(path, value, values))) {
                [Some(Some(old)), Some(Some(new))] => format!("{old} -> {new}"),
                [None, Some(Some(new))] => format!("set to {new}"),
                [None, _] => "added".to_owned(),
                [_, None] => "removed".to_owned(),
                _ => "changed".to_owned(),
            };
        format!("{}: {change}", name(path))
    };
    paths
        .into_iter()
        .filter(|path| before.get(*path) != after.get(*path) && !is_pin(path))
        .map(describe)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_members_that_the_file_never_set_are_kept() {
        let parse = |json: Value| serde_json::from_value::<TaskDefinition>(json).unwrap();
        let variable = |name: &str| json!({"name": name, "value": "secret"});
        let earlier = parse(
            json!({CONTAINERS: [{"name": "web", "image": "web:1", "environment": [variable("OLD")]}, {"name": "gone"}]}),
        );
        let running = parse(json!({"taskRoleArn": "role", CONTAINERS: [
            {"name": "web", "image": "web:2", "cpu": 0, "environment": [variable("OLD"), variable("EXTRA")]},
            {"name": "gone", "user": "1"},
            {"name": "sidecar", "image": "proxy", "essential": false}]}));
        let wanted = parse(
            json!({CONTAINERS: [{"name": "web", "image": "web:3", "environment": [variable("NEW")]}]}),
        );
        let kept = foreign(&members(&running), &[members(&earlier)], &members(&wanted));
        let wanted = with_members(&wanted, &running, &kept);
        let expected = [
            "gone.name: removed",
            "gone.user: removed",
            "web.environment.NEW: added",
            "web.environment.OLD: removed",
            "web.image: web:2 -> web:3",
        ];
        assert_eq!(
            differences(&members(&running), &members(&wanted), Values::Hidden),
            expected
        );
    }
}
