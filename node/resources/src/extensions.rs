//! What Compose asks of a container and ECS has no member for. It is JSON in one Docker label, so a definition stays one that ECS's clients can copy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The container's label.
pub const LABEL: &str = "quorate.options";
/// The attribute of an agent that applies it, and [`SEED_LABEL`].
pub const CAPABILITY: &str = "quorate.capability.extensions";
/// On a Docker volume: an image in the cluster's registry, by digest. A new volume gets the directory [`SEED_ROOT`] of its one layer.
pub const SEED_LABEL: &str = "quorate.seed";
/// See [`SEED_LABEL`].
pub const SEED_ROOT: &str = "volume";
/// On a sticky volume, with the value `many`: the task may write beside others.
pub const WRITERS_LABEL: &str = "quorate.writers";
/// On a container, with any value: it is not created while its image declares a volume on which nothing is mounted.
pub const REQUIRE_MOUNTS_LABEL: &str = "quorate.require-mounts";
/// On any container of a task, with the value `false`: the agent does not restart the task while it reaches no leader.
pub const OFFLINE_RESTART_LABEL: &str = "quorate.offline-restart";
/// Ends the name of a sticky volume that only keeps services on one instance.
pub const COLOCATION_SUFFIX: &str = "_quorate-colocation";
/// The ports that a service with [`Extensions::optional_ports`] can publish.
pub const PORTS_MAX: usize = 128;

/// Declares a struct whose members are left out of JSON when they have their default.
macro_rules! sparse {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase", default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$field_doc])* #[serde(skip_serializing_if = "is_default")] pub $field: $type,)*
        }
    };
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

sparse! {
    /// The value of [`LABEL`]. It can get no further member, because released nodes and agents ignore the whole label if they do not know a member.
    /// A new option needs a label of its own.
    Extensions {
        /// A service's task that exits with 0 within so many seconds lowers the desired count, and is not replaced.
        completes_within: u32,
        /// A target group decides the health of a deployment's tasks only if an earlier task is healthy in it.
        optional_ports: bool,
        /// The image's `HEALTHCHECK` is the container's.
        image_health_check: bool,
        /// In place of those of the health check.
        health_timing: HealthTiming,
        /// The image's entry point and command are dropped.
        clears_entry_point: bool,
        /// In place of the image's.
        stop_signal: String,
        /// Further groups of the container's user.
        group_add: Vec<String>,
        /// The most processes.
        pids_limit: Option<i64>,
        /// By `containerPath`, the part of the volume that is mounted.
        sub_paths: BTreeMap<String, String>,
        /// By the path of a secret's file.
        file_modes: BTreeMap<String, FileMode>,
        /// They give the task its own address.
        own_names: Vec<String>,
        /// The DNS server also answers at 127.0.0.11, as Docker's does.
        docker_dns: bool,
    }
}

sparse! {
    /// Without ECS's ranges.
    HealthTiming {
        /// Between two checks.
        interval_ms: Option<u32>,
        /// Of one check.
        timeout_ms: Option<u32>,
        /// In which failures do not count.
        start_period_ms: Option<u32>,
        /// The failures in a row that make it unhealthy.
        retries: Option<u32>,
    }
}

sparse! {
    /// The permissions and the owner of a file.
    FileMode {
        /// The bits of 0o777 count.
        mode: u32,
        /// The user.
        uid: u32,
        /// The group.
        gid: u32,
    }
}

impl Extensions {
    /// Registration refuses a label that does not parse. One from before that has no effect.
    #[must_use]
    pub fn of(labels: &BTreeMap<String, String>) -> Self {
        Self::parse(labels.get(LABEL).map(String::as_str))
    }

    /// Like [`Self::of`], from the label's value.
    #[must_use]
    pub fn parse(label: Option<&str>) -> Self {
        label
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    /// Whether the container cannot work on an agent without [`CAPABILITY`].
    #[must_use]
    pub fn needs_capability(&self) -> bool {
        self.image_health_check || self.clears_entry_point || !self.sub_paths.is_empty()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_label_has_exactly_the_released_members() {
        let refusal = serde_json::from_str::<super::Extensions>(r#"{"x": 1}"#)
            .unwrap_err()
            .to_string();
        let members = Vec::from_iter(refusal.split('`').skip(3).step_by(2));
        assert_eq!(
            members.join(" "),
            "completesWithin optionalPorts imageHealthCheck healthTiming clearsEntryPoint stopSignal groupAdd pidsLimit subPaths fileModes ownNames dockerDns"
        );
    }
}
