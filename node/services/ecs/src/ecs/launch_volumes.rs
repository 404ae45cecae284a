//! Validates `volumeConfigurations` for RunTask, StartTask and services. A volume with `configuredAtLaunch` is a Docker volume
//! that lives as long as its task. Settings that need data to exist before or after the task are therefore rejected.

use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_core::state::RegisteredDefinition;
use serde::Deserialize;
use serde_json::Value;

use super::refusals;

/// The member of a request, and of a revision's document.
pub(crate) const MEMBER: &str = "volumeConfigurations";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    name: String,
    #[serde(rename = "managedEBSVolume")]
    volume: EbsVolume,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EbsVolume {
    snapshot_id: String,
    termination_policy: TerminationPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TerminationPolicy {
    delete_on_termination: Option<bool>,
}

/// Rejects a configuration that names no volume of `definition`, or asks for what such a volume cannot do.
pub(crate) fn check(
    definition: &RegisteredDefinition,
    given: Option<&Value>,
) -> Result<(), Exception> {
    for item in given.and_then(Value::as_array).into_iter().flatten() {
        let configuration =
            Configuration::deserialize(item).map_err(|error| unreadable(MEMBER, &error))?;
        if !names_volume(definition, item) {
            return Err(Exception::invalid_parameter(format!(
                "The task definition has no volume {:?} with configuredAtLaunch.",
                configuration.name
            )));
        }
        let ebs = configuration.volume;
        if !ebs.snapshot_id.is_empty() {
            return Err(refusals::unsupported("snapshotId of a managedEBSVolume"));
        }
        if ebs.termination_policy.delete_on_termination == Some(false) {
            return Err(refusals::unsupported(
                "deleteOnTermination=false of a managedEBSVolume",
            ));
        }
    }
    Ok(())
}

/// Whether `configuration` is for a volume that `definition` leaves to be configured at launch.
pub(crate) fn names_volume(definition: &RegisteredDefinition, configuration: &Value) -> bool {
    let volume = configuration["name"]
        .as_str()
        .and_then(|name| definition.parsed().volume(name));
    volume.is_some_and(|volume| volume.configured_at_launch)
}
