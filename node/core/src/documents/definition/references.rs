//! Validates references between a definition's containers and to its volumes: each name must exist, and dependencies must have no cycle.
//!
//! Source of the rules: ECS, ContainerDefinition `dependsOn`, `links`, `mountPoints`, `volumesFrom`; TaskDefinition `volumes`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_resources::task_definition::{
    Condition, ContainerDefinition, Dependency, TaskDefinition, Volume,
};

use super::{DefinitionError, DefinitionSpec, NetworkMode};

/// Rejects a definition that refers to an unknown container or volume, or whose dependencies form a cycle.
pub(super) fn check(
    definition: &TaskDefinition,
    spec: &DefinitionSpec,
) -> Result<(), DefinitionError> {
    let volumes = volumes(&definition.volumes)?;
    for container in &definition.container_definitions {
        check_dependencies(container, spec)?;
        check_links(container, spec)?;
        check_volumes(container, &volumes, spec)?;
    }
    check_order(&definition.container_definitions)
}

/// Returns the volume names, which must be valid and unique.
fn volumes(volumes: &[Volume]) -> Result<BTreeSet<&str>, DefinitionError> {
    let mut names = BTreeSet::new();
    for Volume { name, .. } in volumes {
        let is_fit = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        if name.is_empty() || name.len() > 255 || !name.bytes().all(is_fit) {
            return Err(DefinitionError::Task(format!(
                "Invalid volume name '{name}': up to 255 letters, numbers, hyphens and underscores."
            )));
        }
        if !names.insert(name.as_str()) {
            return Err(DefinitionError::Task(format!(
                "Volume names must be unique: {name} is used more than once."
            )));
        }
    }
    Ok(names)
}

fn check_dependencies(
    container: &ContainerDefinition,
    spec: &DefinitionSpec,
) -> Result<(), DefinitionError> {
    for Dependency {
        container_name: other,
        condition,
    } in &container.depends_on
    {
        let mut containers = spec.containers.iter();
        let Some(found) = containers.find(|one| one.name == *other) else {
            return Err(refusal(
                container,
                format!("It depends on container '{other}', which does not exist."),
            ));
        };
        if other == &container.name {
            return Err(refusal(
                container,
                "A container can not depend on itself.".into(),
            ));
        }
        let must_end = matches!(condition, Condition::Complete | Condition::Success);
        if must_end && found.essential {
            return Err(refusal(
                container,
                format!(
                    "The condition {condition} can not be set on the essential container '{other}'."
                ),
            ));
        }
        if *condition == Condition::Healthy
            && found.health_check.is_none()
            && !quorate_resources::extensions::Extensions::of(&found.docker_labels)
                .image_health_check
        {
            return Err(refusal(
                container,
                format!("The condition HEALTHY needs a health check of container '{other}'."),
            ));
        }
    }
    Ok(())
}

/// Checks that each link (`NAME` or `NAME:ALIAS`) names another container, and that the network mode is `bridge`.
fn check_links(
    container: &ContainerDefinition,
    spec: &DefinitionSpec,
) -> Result<(), DefinitionError> {
    if !container.links.is_empty() && spec.network_mode != NetworkMode::Bridge {
        return Err(refusal(
            container,
            format!(
                "Links are not supported when networkMode={}.",
                spec.network_mode.as_str()
            ),
        ));
    }
    for link in &container.links {
        let name = link.split(':').next().unwrap_or_default();
        if name == container.name || !has(spec, name) {
            return Err(refusal(
                container,
                format!("It is linked to container '{name}', which does not exist."),
            ));
        }
    }
    Ok(())
}

fn check_volumes(
    container: &ContainerDefinition,
    volumes: &BTreeSet<&str>,
    spec: &DefinitionSpec,
) -> Result<(), DefinitionError> {
    let named = container.mount_points.iter();
    let mut named = named
        .map(|point| point.source_volume.as_str())
        .filter(|name| !name.is_empty());
    if let Some(unknown) = named.find(|name| !volumes.contains(name)) {
        return Err(DefinitionError::Task(format!(
            "Unknown volume '{unknown}'."
        )));
    }
    for source in volume_sources(container) {
        if source == container.name || !has(spec, source) {
            return Err(refusal(
                container,
                format!("It takes volumes from container '{source}', which does not exist."),
            ));
        }
    }
    Ok(())
}

fn refusal(container: &ContainerDefinition, why: String) -> DefinitionError {
    DefinitionError::Setting {
        container: container.name.clone(),
        why,
    }
}

fn volume_sources(container: &ContainerDefinition) -> impl Iterator<Item = &str> {
    let names = container
        .volumes_from
        .iter()
        .map(|from| from.source_container.as_str());
    names.filter(|name| !name.is_empty())
}

fn has(spec: &DefinitionSpec, name: &str) -> bool {
    spec.containers
        .iter()
        .any(|container| container.name == name)
}

/// Repeatedly removes the containers with no remaining dependency; any that are left form a cycle.
fn check_order(containers: &[ContainerDefinition]) -> Result<(), DefinitionError> {
    let mut waiting: BTreeMap<&str, BTreeSet<&str>> = containers
        .iter()
        .map(|container| {
            let others = container.depends_on.iter();
            let links = container
                .links
                .iter()
                .filter_map(|link| link.split(':').next());
            let sources = volume_sources(container);
            let is_routed = container.uses_firelens();
            let routers = containers.iter().filter(|one| {
                is_routed
                    && one.firelens_configuration.is_some()
                    && one.depends_on.is_empty()
                    && one.name != container.name
            });
            let others = others
                .map(|other| other.container_name.as_str())
                .chain(links)
                .chain(sources)
                .chain(routers.map(|one| one.name.as_str()));
            (container.name.as_str(), others.collect())
        })
        .collect();
    while let Some(free) = waiting
        .iter()
        .find(|(_, others)| others.iter().all(|other| !waiting.contains_key(other)))
        .map(|(name, _)| *name)
    {
        waiting.remove(free);
    }
    if waiting.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = waiting.into_keys().collect();
    Err(DefinitionError::Task(format!(
        "Containers depend on each other in a cycle: {}.",
        names.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The error, if any, for a definition with containers `a` (essential), `b` and `c`. `more` is added to `a`, and `of_task` to the task.
    fn refused(more: Value, of_task: Value) -> Option<String> {
        let mut first = json!({"name": "a", "image": "i", "memory": 8});
        let health_check = json!({"command": ["CMD", "true"]});
        let second = json!({"name": "b", "image": "i", "memory": 8, "essential": false, "healthCheck": health_check});
        let third = json!({"name": "c", "image": "i", "memory": 8, "essential": false, "dependsOn": [
            {"containerName": "a", "condition": "START"}
        ]});
        let add = |to: &mut Value, more: Value| {
            let to = to.as_object_mut().expect("it is an object");
            to.extend(more.as_object().cloned().expect("an object"));
        };
        add(&mut first, more);
        let mut definition = json!({"family": "f", "containerDefinitions": [first, second, third]});
        add(&mut definition, of_task);
        let document = definition.as_object().expect("it is an object");
        DefinitionSpec::parse(document)
            .err()
            .map(|error| error.to_string())
    }

    fn depends(on: &str, condition: &str) -> Value {
        json!({"dependsOn": [{"containerName": on, "condition": condition}]})
    }

    #[test]
    fn what_is_named_has_to_be_there() {
        let nothing = || json!({});
        let volumes = || json!({"volumes": [{"name": "data"}]});
        let fine = [
            (depends("b", "START"), nothing()),
            (depends("b", "HEALTHY"), nothing()),
            (depends("b", "SUCCESS"), nothing()),
            (json!({"links": ["b", "b:db"]}), nothing()),
            (
                json!({"mountPoints": [{"sourceVolume": "data", "containerPath": "/d"}]}),
                volumes(),
            ),
            (
                json!({"volumesFrom": [{"sourceContainer": "b"}]}),
                nothing(),
            ),
        ];
        for (more, of_task) in fine {
            assert_eq!(refused(more.clone(), of_task), None, "{more}");
        }
        let wrong = [
            (
                depends("x", "START"),
                nothing(),
                "depends on container 'x', which does not exist",
            ),
            (depends("a", "START"), nothing(), "can not depend on itself"),
            (
                json!({"links": ["x:db"]}),
                nothing(),
                "linked to container 'x'",
            ),
            (
                json!({"links": ["b"]}),
                json!({"networkMode": "host"}),
                "networkMode=host",
            ),
            (
                json!({"mountPoints": [{"sourceVolume": "x"}]}),
                volumes(),
                "Unknown volume 'x'.",
            ),
            (
                json!({"volumesFrom": [{"sourceContainer": "x"}]}),
                nothing(),
                "takes volumes from container 'x'",
            ),
            (
                nothing(),
                json!({"volumes": [{"name": "d"}, {"name": "d"}]}),
                "d is used more than once",
            ),
            (
                nothing(),
                json!({"volumes": [{"name": "a b"}]}),
                "Invalid volume name 'a b'",
            ),
        ];
        for (more, of_task, text) in wrong {
            let refused = refused(more.clone(), of_task).unwrap_or_default();
            assert!(refused.contains(text), "{more}: {refused}");
        }
    }

    #[test]
    fn waiting_comes_to_an_end() {
        let cycle = refused(depends("c", "START"), json!({}));
        assert_eq!(
            cycle.as_deref(),
            Some("Containers depend on each other in a cycle: a, c.")
        );
    }

    #[test]
    fn conditions_can_come_true() {
        let of_essential = json!({"containerDefinitions": [
            {"name": "a", "image": "i", "memory": 8},
            {"name": "b", "image": "i", "memory": 8, "dependsOn": [{"containerName": "a", "condition": "SUCCESS"}]},
        ]});
        let essential = refused(json!({}), of_essential).unwrap_or_default();
        assert!(
            essential.contains("SUCCESS can not be set on the essential container 'a'"),
            "{essential}"
        );
        let unchecked = json!({"containerDefinitions": [
            {"name": "a", "image": "i", "memory": 8},
            {"name": "b", "image": "i", "memory": 8, "dependsOn": [{"containerName": "a", "condition": "HEALTHY"}]},
        ]});
        let refused = refused(json!({}), unchecked).unwrap_or_default();
        assert!(
            refused.contains("HEALTHY needs a health check of container 'a'"),
            "{refused}"
        );
    }
}
