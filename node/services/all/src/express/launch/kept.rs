//! Carries over what a later launch omits, so that a forgotten flag removes no secret, variable or limit.

use quorate_aws::exception::Exception;
use quorate_resources::extensions::IMAGE_ID_LABEL;
use quorate_responses::admin::LaunchRequest;
use quorate_services_base::json::{items, text};
use serde_json::Value;

use super::definition::main_container;
use crate::ingress::operations::usage;

/// Fills in the request from `before`, the definition that the service runs.
pub(super) fn complete_request(
    request: &mut LaunchRequest,
    before: &Value,
) -> Result<(), Exception> {
    let old = main_container(before);
    let pairs = |list: &str, value: &str| {
        Vec::from_iter(
            items(&old[list])
                .iter()
                .map(|it| (text(&it["name"]).to_owned(), text(&it[value]).to_owned())),
        )
    };
    let (variables, secrets) = (pairs("environment", "value"), pairs("secrets", "valueFrom"));
    let is_given = |name: &String| {
        request.environment.contains_key(name) || request.secrets.iter().any(|it| it.0 == *name)
    };
    if let Some(name) = request.unset.iter().find(|name| is_given(name)) {
        return Err(usage(format!("{name:.128} cannot be both set and unset.")));
    }
    if request.reset || old.is_null() {
        return Ok(());
    }
    // PORT follows the container's port.
    let is_kept = |(name, _): &(String, String)| {
        name != "PORT" && !is_given(name) && !request.unset.contains(name)
    };
    let variables = Vec::from_iter(variables.into_iter().filter(is_kept));
    let secrets = Vec::from_iter(secrets.into_iter().filter(is_kept));
    request.environment.extend(variables);
    // The order stays, so that repeating a launch changes nothing.
    let position = |name: &str| {
        items(&old["secrets"])
            .iter()
            .position(|it| it["name"] == name)
            .unwrap_or(usize::MAX)
    };
    request.secrets.extend(secrets);
    request.secrets.sort_by_key(|(name, _)| position(name));
    request.memory = request
        .memory
        .or_else(|| old["memory"].as_u64()?.try_into().ok());
    if request.command.is_empty() {
        request.command = items(&old["command"])
            .iter()
            .map(|word| text(word).to_owned())
            .collect();
    }
    let old_port = old["portMappings"][0]["containerPort"]
        .as_u64()
        .and_then(|port| port.try_into().ok());
    if let Some(port) = old_port.filter(|_| {
        request.is_port_guessed && repository(&request.image) == repository(text(&old["image"]))
    }) {
        request.container_port = port;
    }
    for (name, value) in old["dockerLabels"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|it| it.0 != IMAGE_ID_LABEL && it.0 != quorate_resources::profile::PIN_LABEL)
    {
        request
            .docker_labels
            .entry(name.clone())
            .or_insert_with(|| text(value).to_owned());
    }
    Ok(())
}

fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':')
        .filter(|(_, tag)| !tag.contains('/'))
        .map_or(name, |(name, _)| name)
}

/// Adds the members, containers and volumes of `before` for which `launch` has no flag, such as roles and a CPU limit.
pub(super) fn complete_definition(definition: &mut Value, before: &Value) {
    fn add_missing(new: &mut Value, old: &Value) {
        for (member, value) in old.as_object().into_iter().flatten() {
            if new.get(member).is_none() {
                new[member] = value.clone();
            }
        }
    }
    add_missing(
        &mut definition["containerDefinitions"][0],
        main_container(before),
    );
    add_missing(definition, before);
    for list in ["containerDefinitions", "volumes"] {
        let Some(own) = definition[list].as_array_mut() else {
            continue;
        };
        let is_missing = |old: &&Value| own.iter().all(|new| new["name"] != old["name"]);
        // A volume that only the main container mounted has been renamed by the request.
        let is_used = |old: &&Value| {
            let mut others = items(&before["containerDefinitions"])
                .iter()
                .filter(|it| *it != main_container(before));
            list != "volumes"
                || others.any(|it| {
                    items(&it["mountPoints"])
                        .iter()
                        .any(|mount| mount["sourceVolume"] == old["name"])
                })
        };
        let missing = Vec::from_iter(
            items(&before[list])
                .iter()
                .filter(is_missing)
                .filter(is_used)
                .cloned(),
        );
        own.extend(missing);
    }
}
