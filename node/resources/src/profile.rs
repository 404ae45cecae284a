//! Marks the tasks of `quorate up` and `quorate launch`. They behave as containers do under Docker Compose, where other tasks behave as
//! on ECS.
//!
//! | Behaviour | Where it is decided |
//! | --- | --- |
//! | An image keeps its digest until a pull is requested. | `quorate_core::state::ImagePin` |
//! | A single replica, and each stateful replica, keeps its host name. | [`host_name`] |
//! | An implicit health check never stops a task. | `quorate_core::balancing::TaskTarget` |
//! | A task that stops first does not wait for its connections. | `apply/proxies.rs` of `quorate_core` |
//! | A limit on restarts is obeyed, and no old image returns to upgraded data. | `state/restarts.rs` and `apply/exits.rs` of `quorate_core` |
//! | A task runs where its host paths exist. | `quorate_core::state::PathNeed` |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The label of a task's first container that holds the [`Profile`] as JSON.
pub const LABEL: &str = "quorate.profile";
/// The container label that names the record of the container's image digest.
pub const PIN_LABEL: &str = "quorate.image-pin";
/// The attribute of an agent that reports which host paths exist.
pub const PATHS_CAPABILITY: &str = "quorate.capability.host-paths";
/// Compose's default `stop_grace_period`.
pub const STOP_TIMEOUT_S: u32 = 10;
/// Why a failed deployment was not rolled back, and how to go on.
pub const NEWER_DATA_ADVICE: &str = "The deployment is not rolled back, because the new image has run on the service's data and may have \
    converted it. Deploy a version that works. To return to the old image, first restore the data if it was converted \
    (`quorate volume restore`), and then roll back.";
/// The longest host name that Linux accepts as a DNS label.
const HOST_NAME_MAX: usize = 63;

/// The value of [`LABEL`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Profile {
    /// How often a task that has failed is replaced. `None` means without limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarts_max: Option<u32>,
    /// The host paths that this service mounts, and those of the services that must run on its machine.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub paths: BTreeSet<String>,
}

impl Profile {
    /// Reads the label's value. Registration rejects an invalid label.
    #[must_use]
    pub fn parse(label: Option<&str>) -> Option<Self> {
        serde_json::from_str(label?).ok()
    }

    /// The label's value.
    #[must_use]
    pub fn to_label(&self) -> String {
        serde_json::to_value(self).unwrap_or_default().to_string()
    }
}

/// The host name of a service's task, unless the task's address names it. Applications such as RabbitMQ keep their data in a directory
/// that is named after the host, so this function must never change.
#[must_use]
pub fn host_name(service: &str, replica: Option<u32>, desired_count: u64) -> Option<String> {
    if let Some(index) = replica {
        return Some(format!("replica-{index}"));
    }
    let name = format!("{service:.HOST_NAME_MAX$}")
        .to_lowercase()
        .replace('_', "-");
    (desired_count <= 1).then(|| name.trim_matches('-').to_owned())
}

#[cfg(test)]
mod tests {
    use super::host_name;

    #[test]
    fn only_a_task_with_an_identity_has_a_lasting_host_name() {
        assert_eq!(
            host_name("shop-Task_Queue", None, 1).unwrap(),
            "shop-task-queue"
        );
        assert_eq!(host_name("shop-db", Some(2), 3).unwrap(), "replica-2");
        assert_eq!(host_name("shop-web", None, 2), None);
        let long = "a".repeat(62) + "-b";
        assert_eq!(host_name(&long, None, 1).unwrap(), "a".repeat(62));
    }
}
