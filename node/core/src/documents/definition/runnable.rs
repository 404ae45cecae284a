//! Checks that refuse a definition at registration because no agent could ever run it as written.

use std::collections::BTreeSet;

use quorate_resources::task_definition::{
    ContainerDefinition, STICKY_LABEL, Secret, TaskDefinition, Volume,
};

use super::features::{Features, parse_port_range, says_something};
use super::{DefinitionError, DefinitionSpec, NetworkMode};

/// The most host ports per task, including ranges. Ten tasks with this many ports fit into one log entry.
pub const PORTS_MAX: usize = 512;

pub(super) fn check(
    definition: &TaskDefinition,
    spec: &DefinitionSpec,
    features: &Features,
) -> Result<(), DefinitionError> {
    let containers = &definition.container_definitions;
    for (container, parsed) in containers.iter().zip(&spec.containers) {
        check_container(container, spec.network_mode).map_err(|why| parsed.setting(why))?;
    }
    let volumes = &definition.volumes;
    volumes
        .iter()
        .try_for_each(check_volume)
        .and_then(|()| check_firelens(containers))
        .and_then(|()| check_secret_files(containers))
        .and_then(|()| check_ports(spec, features))
        .map_err(DefinitionError::Task)
}

fn check_container(container: &ContainerDefinition, mode: NetworkMode) -> Result<(), String> {
    for range in container
        .port_mappings
        .iter()
        .map(|mapping| &mapping.container_port_range)
    {
        if !range.is_empty() && parse_port_range(range).is_none() {
            return Err(format!(
                "Invalid 'containerPortRange' {range}: expected FIRST-LAST, between 1 and 65535."
            ));
        }
    }
    for limit in &container.ulimits {
        // -1 is unlimited.
        let value = |stated: i64| if stated < 0 { i64::MAX } else { stated };
        if value(limit.soft_limit) > value(limit.hard_limit) {
            return Err(format!(
                "The soft limit of ulimit {:?} exceeds its hard limit.",
                limit.name
            ));
        }
    }
    for mount in container
        .mount_points
        .iter()
        .filter(|mount| says_something(*mount))
    {
        if mount.source_volume.is_empty() || mount.container_path.is_empty() {
            return Err("A mount point needs 'sourceVolume' and 'containerPath'.".into());
        }
    }
    let restart = container
        .restart_policy
        .as_ref()
        .filter(|policy| policy.enabled);
    if restart
        .and_then(|policy| policy.restart_attempt_period)
        .is_some_and(|seconds| !(60..=1800).contains(&seconds))
    {
        return Err("'restartAttemptPeriod' must be between 60 and 1800 seconds.".into());
    }
    if container.start_timeout.is_some_and(|seconds| seconds < 0) {
        return Err("'startTimeout' must not be negative.".into());
    }
    if container.disable_networking
        && (mode == NetworkMode::Awsvpc || says_something(&container.port_mappings))
    {
        return Err(
            "'disableNetworking' cannot be used with port mappings or networkMode=awsvpc.".into(),
        );
    }
    for file in &container.environment_files {
        check_s3_arn(&file.value)?;
    }
    let mut names: BTreeSet<&String> = container
        .environment
        .iter()
        .map(|variable| &variable.name)
        .collect();
    for Secret { name, .. } in &container.secrets {
        if !names.insert(name) {
            return Err(format!(
                "The secret name must be unique and not shared with any new or existing environment variables set on the container, such as '{name}'."
            ));
        }
    }
    Ok(())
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

fn check_volume(volume: &Volume) -> Result<(), String> {
    let name = &volume.name;
    let kinds = [
        ("host", volume.host_path().is_some()),
        (
            "dockerVolumeConfiguration",
            says_something(&volume.docker_volume_configuration),
        ),
        (
            "efsVolumeConfiguration",
            says_something(&volume.efs_volume_configuration),
        ),
        (
            "s3filesVolumeConfiguration",
            says_something(&volume.s3files_volume_configuration),
        ),
        ("configuredAtLaunch", volume.configured_at_launch),
    ];
    if kinds.iter().filter(|(_, is_set)| *is_set).count() > 1 {
        return Err(format!(
            "Volume '{name}' can have only one of {}.",
            kinds.map(|(member, _)| member).join(", ")
        ));
    }
    if volume.has_sticky_label() && !volume.is_shared() {
        return Err(format!(
            "Volume '{name}' has the label {STICKY_LABEL}, which needs the scope 'shared'."
        ));
    }
    let of_efs = volume
        .efs_volume_configuration
        .iter()
        .map(|efs| &efs.root_directory);
    let of_s3 = volume
        .s3files_volume_configuration
        .iter()
        .map(|s3| &s3.root_directory);
    if of_efs
        .chain(of_s3)
        .any(|root| root.split('/').any(|part| part == ".."))
    {
        return Err(format!(
            "The rootDirectory of volume '{name}' must not contain '..'."
        ));
    }
    Ok(())
}

/// `volumesFrom` takes every mount of its source, so it would hand secret files to a container that did not ask for them.
fn check_secret_files(containers: &[ContainerDefinition]) -> Result<(), String> {
    let has_files = |name: &&String| {
        containers
            .iter()
            .any(|one| one.name == **name && one.secrets.iter().any(Secret::is_file))
    };
    let sources = containers.iter().flat_map(|one| &one.volumes_from);
    match sources.map(|from| &from.source_container).find(has_files) {
        Some(name) => Err(format!(
            "Container {name:?} has secret files and cannot be a source of 'volumesFrom'. Mount its volumes by name."
        )),
        None => Ok(()),
    }
}

fn check_firelens(containers: &[ContainerDefinition]) -> Result<(), String> {
    let routers = containers
        .iter()
        .filter(|one| one.firelens_configuration.is_some());
    match routers.count() { 0 if containers.iter().any(ContainerDefinition::uses_firelens) => {
            Err("When the awsfirelens log driver is specified, one container must have a firelensConfiguration.".into())
        }
        2.. => Err("Only one container can have a firelensConfiguration.".into()),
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
    use serde_json::{Value, json};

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
