//! Refuses a `quorate.*` label that Quorate does not know, and a value that it would misread. A misspelt label would otherwise turn
//! off the protection that it asks for. Definitions that are already stored are not checked again.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_operations::project::SOURCE_LABEL;
use quorate_resources::extensions::{
    FOLLOW_DATA_LABEL, IMAGE_ID_LABEL, LABEL, OFFLINE_RESTART_LABEL, REQUIRE_MOUNTS_LABEL,
    SEED_LABEL, WRITERS_LABEL,
};
use quorate_resources::profile::{self, PIN_LABEL, Profile};
use quorate_resources::stateful;
use quorate_resources::task_definition::{STICKY_LABEL, TaskDefinition};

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
pub(super) fn check(definition: &TaskDefinition) -> Result<(), Exception> {
    for container in &definition.container_definitions {
        let owner = format!("container '{}'", container.name);
        own_labels(&container.docker_labels)
            .try_for_each(|(name, value)| OF_CONTAINERS.check(&owner, name, value))?;
        if let Some(label) = container.label(profile::LABEL) {
            serde_json::from_str::<Profile>(label).map_err(|why| {
                Exception::client(format!(
                    "The label {} of {owner} is invalid: {why}.",
                    profile::LABEL
                ))
            })?;
        }
    }
    for volume in &definition.volumes {
        let owner = format!("volume '{}'", volume.name);
        let mut labels =
            own_labels(volume.labels()).filter(|(name, _)| !name.starts_with(BACKUP_PREFIX));
        labels.try_for_each(|(name, value)| OF_VOLUMES.check(&owner, name, value))?;
    }
    Ok(())
}

fn own_labels(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    labels
        .iter()
        .filter(|(name, _)| name.trim_start().to_lowercase().starts_with(PREFIX))
        .map(|(name, value)| (name.as_str(), value.as_str()))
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
