//! Refuses a `quorate.*` label that Quorate does not know, and a value that it would misread. A misspelt label would otherwise turn
//! off the protection that it asks for. Definitions that are already stored are not checked again.

use quorate_aws::exception::Exception;
use quorate_core::documents::definition::features::STICKY_LABEL;
use quorate_resources::extensions::{
    FOLLOW_DATA_LABEL, IMAGE_ID_LABEL, LABEL, OFFLINE_RESTART_LABEL, REQUIRE_MOUNTS_LABEL,
    SEED_LABEL, WRITERS_LABEL,
};
use quorate_resources::profile::{self, PIN_LABEL, Profile};
use quorate_resources::stateful;
use quorate_responses::project::SOURCE_LABEL;
use quorate_services_base::json::{items, text};
use serde_json::{Map, Value};

const PREFIX: &str = "quorate.";
/// The backup settings check their own names and values.
const BACKUP_PREFIX: &str = "quorate.backup.";

/// The labels of a container or a volume.
struct Known {
    /// Their values are `true` or `false`.
    switches: &'static [&'static str],
    /// Their values are checked where they are parsed.
    others: &'static [&'static str],
}

const OF_CONTAINERS: Known = Known {
    switches: &[
        FOLLOW_DATA_LABEL,
        OFFLINE_RESTART_LABEL,
        REQUIRE_MOUNTS_LABEL,
        stateful::LABEL,
    ],
    others: &[
        LABEL,
        stateful::ROUTE_CHECK_LABEL,
        stateful::PRIVATE_PORTS_LABEL,
        IMAGE_ID_LABEL,
        PIN_LABEL,
        profile::LABEL,
        SOURCE_LABEL,
    ],
};
const OF_VOLUMES: Known = Known {
    switches: &[STICKY_LABEL],
    others: &[SEED_LABEL, WRITERS_LABEL, SOURCE_LABEL],
};

/// Checks the input of RegisterTaskDefinition.
pub(super) fn check(definition: &Map<String, Value>) -> Result<(), Exception> {
    let list = |member: &str| definition.get(member).map_or(&[][..], items);
    for container in list("containerDefinitions") {
        let owner = format!("container '{}'", text(&container["name"]));
        own_labels(&container["dockerLabels"])
            .try_for_each(|(name, value)| OF_CONTAINERS.check(&owner, name, value))?;
        if let Some(label) = container["dockerLabels"][profile::LABEL].as_str() {
            serde_json::from_str::<Profile>(label).map_err(|why| {
                Exception::client(format!(
                    "The label {} of {owner} is invalid: {why}.",
                    profile::LABEL
                ))
            })?;
        }
    }
    for volume in list("volumes") {
        let owner = format!("volume '{}'", text(&volume["name"]));
        let docker = &volume["dockerVolumeConfiguration"];
        let mut labels =
            own_labels(&docker["labels"]).filter(|(name, _)| !name.starts_with(BACKUP_PREFIX));
        labels.try_for_each(|(name, value)| OF_VOLUMES.check(&owner, name, value))?;
        if docker["labels"][STICKY_LABEL] == "true" && docker["scope"] != "shared" {
            return Err(Exception::client(format!(
                "The label {STICKY_LABEL} of {owner} needs the scope 'shared'. A volume with the scope 'task' is deleted with its task."
            )));
        }
    }
    Ok(())
}

fn own_labels(labels: &Value) -> impl Iterator<Item = (&str, &str)> {
    let all = labels.as_object().into_iter().flatten();
    all.filter(|(name, _)| name.trim_start().to_lowercase().starts_with(PREFIX))
        .map(|(name, value)| (name.as_str(), text(value)))
}

impl Known {
    fn check(&self, owner: &str, name: &str, value: &str) -> Result<(), Exception> {
        if self.others.contains(&name)
            || self.switches.contains(&name) && matches!(value, "true" | "false")
        {
            return Ok(());
        }
        if self.switches.contains(&name) {
            return Err(Exception::client(format!(
                "The label {name} of {owner} must be 'true' or 'false', not '{value:.64}'."
            )));
        }
        let known = [self.switches, self.others].concat().join(", ");
        Err(Exception::client(format!(
            "The label '{name:.128}' of {owner} is unknown. Names that start with {PREFIX} are reserved, and these are known there: {known}."
        )))
    }
}
