//! Checks that refuse a definition at registration because no agent could ever run it as written.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::features::{Features, STICKY_LABEL, is_set, items, parse_port_range, texts};
use super::{DefinitionError, DefinitionSpec, NetworkMode};

/// The most host ports per task, including ranges. Ten tasks with this many ports fit into one log entry.
pub const PORTS_MAX: usize = 512;

pub(super) fn check(
    document: &Map<String, Value>,
    spec: &DefinitionSpec,
    features: &Features,
) -> Result<(), DefinitionError> {
    let containers = items(document.get("containerDefinitions"));
    for (container, parsed) in containers.iter().zip(&spec.containers) {
        check_container(container, spec.network_mode).map_err(|why| parsed.setting(why))?;
    }
    let volumes = items(document.get("volumes"));
    volumes
        .iter()
        .try_for_each(check_volume)
        .and_then(|()| check_firelens(containers))
        .and_then(|()| check_secret_files(containers))
        .and_then(|()| check_ports(spec, features))
        .map_err(DefinitionError::Task)
}

fn check_container(container: &Value, mode: NetworkMode) -> Result<(), String> {
    for range in texts(&container["portMappings"], "containerPortRange") {
        if !range.is_empty() && parse_port_range(range).is_none() {
            return Err(format!(
                "Invalid 'containerPortRange' {range}: expected FIRST-LAST, between 1 and 65535."
            ));
        }
    }
    for limit in items(container.get("ulimits")) {
        // -1 is unlimited.
        let value = |member: &str| {
            limit[member]
                .as_i64()
                .filter(|value| *value >= 0)
                .unwrap_or(i64::MAX)
        };
        if value("softLimit") > value("hardLimit") {
            return Err(format!(
                "The soft limit of ulimit {} exceeds its hard limit.",
                limit["name"]
            ));
        }
    }
    for mount in items(container.get("mountPoints"))
        .iter()
        .filter(|one| is_set(one))
    {
        if !is_set(&mount["sourceVolume"]) || !is_set(&mount["containerPath"]) {
            return Err("A mount point needs 'sourceVolume' and 'containerPath'.".into());
        }
    }
    let period = container["restartPolicy"]["restartAttemptPeriod"].as_i64();
    if container["restartPolicy"]["enabled"] == true
        && period.is_some_and(|s| !(60..=1800).contains(&s))
    {
        return Err("'restartAttemptPeriod' must be between 60 and 1800 seconds.".into());
    }
    if container["startTimeout"]
        .as_i64()
        .is_some_and(|seconds| seconds < 0)
    {
        return Err("'startTimeout' must not be negative.".into());
    }
    if container["disableNetworking"] == true
        && (mode == NetworkMode::Awsvpc || is_set(&container["portMappings"]))
    {
        return Err(
            "'disableNetworking' cannot be used with port mappings or networkMode=awsvpc.".into(),
        );
    }
    for file in texts(&container["environmentFiles"], "value") {
        check_s3_arn(file)?;
    }
    let mut names: BTreeSet<&str> = texts(&container["environment"], "name").collect();
    match texts(&container["secrets"], "name").find(|name| !names.insert(name)) {
        Some(name) => Err(format!(
            "The secret name must be unique and not shared with any new or existing environment variables set on the container, such as '{name}'."
        )),
        None => Ok(()),
    }
}

/// Checks that `arn` names an S3 object.
///
/// # Errors
/// The message for the caller.
pub fn check_s3_arn(arn: &str) -> Result<(), String> {
    let object = arn
        .strip_prefix("arn:")
        .and_then(|rest| rest.split_once(":s3:::"));
    match object.and_then(|(_, path)| path.split_once('/')) {
        Some((bucket, key)) if !bucket.is_empty() && !key.is_empty() => Ok(()),
        _ => Err(format!(
            "Invalid S3 object '{arn}': expected arn:aws:s3:::BUCKET/KEY."
        )),
    }
}

fn check_volume(volume: &Value) -> Result<(), String> {
    let name = volume["name"].as_str().unwrap_or_default();
    let kinds = [
        "host",
        "dockerVolumeConfiguration",
        "efsVolumeConfiguration",
        "s3filesVolumeConfiguration",
        "configuredAtLaunch",
    ];
    if kinds.iter().filter(|kind| is_set(&volume[**kind])).count() > 1 {
        return Err(format!(
            "Volume '{name}' can have only one of {}.",
            kinds.join(", ")
        ));
    }
    let docker = &volume["dockerVolumeConfiguration"];
    if docker["labels"][STICKY_LABEL] == "true" && docker["scope"] != "shared" {
        return Err(format!(
            "Volume '{name}' has the label {STICKY_LABEL}, which needs the scope 'shared'."
        ));
    }
    let mut roots = kinds
        .iter()
        .filter_map(|kind| volume[*kind]["rootDirectory"].as_str());
    if roots.any(|root| root.split('/').any(|part| part == "..")) {
        return Err(format!(
            "The rootDirectory of volume '{name}' must not contain '..'."
        ));
    }
    Ok(())
}

/// `volumesFrom` takes every mount of its source, so it would hand secret files to a container that did not ask for them.
fn check_secret_files(containers: &[Value]) -> Result<(), String> {
    let is_file = |secret: &Value| {
        secret["name"]
            .as_str()
            .is_some_and(|name| name.starts_with('/'))
    };
    let has_files = |name: &&Value| {
        containers
            .iter()
            .any(|one| one["name"] == **name && items(one.get("secrets")).iter().any(is_file))
    };
    let sources = containers
        .iter()
        .flat_map(|one| items(one.get("volumesFrom")));
    match sources.map(|from| &from["sourceContainer"]).find(has_files) {
        Some(name) => Err(format!(
            "Container {name} has secret files and cannot be a source of 'volumesFrom'. Mount its volumes by name."
        )),
        None => Ok(()),
    }
}

fn check_firelens(containers: &[Value]) -> Result<(), String> {
    let is_routed = |one: &Value| one["logConfiguration"]["logDriver"] == "awsfirelens";
    let routers: Vec<&Value> = containers
        .iter()
        .filter(|one| is_set(&one["firelensConfiguration"]))
        .collect();
    match routers.as_slice() {
        [] if containers.iter().any(is_routed) => {
            Err("When the awsfirelens log driver is specified, one container must have a firelensConfiguration.".into())
        }
        [_, _, ..] => Err("Only one container can have a firelensConfiguration.".into()),
        _ => Ok(()),
    }
}

fn check_ports(spec: &DefinitionSpec, features: &Features) -> Result<(), String> {
    let single = spec.containers.iter().flat_map(|one| &one.ports);
    let ranges = features.containers.iter().flat_map(|one| &one.range_ports);
    let count = single.clone().count() + ranges.clone().count();
    if count > PORTS_MAX {
        return Err(format!(
            "A task can map at most {PORTS_MAX} ports, ranges included. Use networkMode host for a larger range."
        ));
    }
    let shares_network = matches!(spec.network_mode, NetworkMode::Host | NetworkMode::Awsvpc);
    let of_ranges = ranges
        .filter(|_| shares_network)
        .map(|port| (port.container_port, port.protocol));
    let mut fixed = single
        .map(|port| (port.host_port, port.protocol))
        .chain(of_ranges);
    let mut taken = BTreeSet::new();
    match fixed.find(|port| port.0 != 0 && !taken.insert(*port)) {
        Some((port, protocol)) => Err(format!(
            "{} host port '{port}' is mapped multiple times in task.",
            protocol.as_str().to_uppercase()
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The refusal of two containers that both have `members`.
    fn refusal(members: &Value) -> String {
        let containers = ["a", "b"].map(|name| {
            let mut container = json!({"name": name, "image": "i", "memory": 8});
            container
                .as_object_mut()
                .unwrap()
                .extend(members.as_object().unwrap().clone());
            container
        });
        let document = json!({"containerDefinitions": containers});
        let parsed = DefinitionSpec::parse(document.as_object().unwrap());
        parsed
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn a_definition_that_can_never_run_is_refused() {
        let cases = [
            (
                json!({"portMappings": [{"containerPort": 1, "hostPort": 80}]}),
                "TCP host port '80' is mapped multiple times",
            ),
            (
                json!({"portMappings": [{"containerPortRange": "1-257"}]}),
                "at most 512 ports",
            ),
            (
                json!({"portMappings": [{"containerPortRange": "9-1"}]}),
                "expected FIRST-LAST",
            ),
            (
                json!({"ulimits": [{"name": "nofile", "softLimit": 9, "hardLimit": 1}]}),
                "exceeds its hard limit",
            ),
            (
                json!({"restartPolicy": {"enabled": true, "restartAttemptPeriod": 5}}),
                "between 60 and 1800",
            ),
            (
                json!({"environmentFiles": [{"type": "s3", "value": "a.env"}]}),
                "arn:aws:s3:::BUCKET/KEY",
            ),
            (
                json!({"logConfiguration": {"logDriver": "awsfirelens"}}),
                "must have a firelensConfiguration",
            ),
            (
                json!({"firelensConfiguration": {"type": "fluentbit"}}),
                "Only one container",
            ),
            (
                json!({"environment": [{"name": "A"}], "secrets": [{"name": "A", "valueFrom": "a"}]}),
                "such as 'A'",
            ),
        ];
        for (members, expected) in cases {
            let found = refusal(&members);
            assert!(found.contains(expected), "{members}: {found}");
        }
        assert_eq!(
            refusal(&json!({"portMappings": [{"containerPortRange": "1-256"}]})),
            ""
        );
        assert_eq!(
            refusal(&json!({"ulimits": [{"name": "core", "softLimit": 0, "hardLimit": -1}]})),
            ""
        );
    }
}
