//! Container options that Compose needs and ECS lacks. They are stored as JSON in one Docker label, so ECS clients can still copy
//! the task definition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The Docker label that holds the options.
pub const LABEL: &str = "quorate.options";
/// The attribute of an agent that supports [`LABEL`] and [`SEED_LABEL`].
pub const CAPABILITY: &str = "quorate.capability.extensions";
/// A label on a Docker volume. It names, by digest, a single-layer image in the cluster's registry. A new volume is filled from that image.
pub const SEED_LABEL: &str = "quorate.seed";
/// The directory of the seed image that is copied into a new volume; see [`SEED_LABEL`].
pub const SEED_ROOT: &str = "volume";
/// A label on a sticky volume. With the value `many`, several tasks may write to the volume at once.
pub const WRITERS_LABEL: &str = "quorate.writers";
/// A container label. With the value `true`, the container is not created if its image declares a volume that has no mount.
pub const REQUIRE_MOUNTS_LABEL: &str = "quorate.require-mounts";
/// A label on any container of a task. With the value `false`, the agent does not restart the task while it cannot reach a leader.
pub const OFFLINE_RESTART_LABEL: &str = "quorate.offline-restart";
/// A label on any container of a task. With the value `false`, the task may start on a machine that lacks the files which it wrote
/// to a host path or a shared Docker volume.
pub const FOLLOW_DATA_LABEL: &str = "quorate.follow-data";
/// A container label with the id of an image that was built on the machine, so that a new build changes the definition.
pub const IMAGE_ID_LABEL: &str = "quorate.image-id";
/// The name suffix of a sticky volume whose only purpose is to keep services on one instance.
pub const COLOCATION_SUFFIX: &str = "_quorate-colocation";
/// The maximum number of ports that a service with [`Extensions::optional_ports`] can publish.
pub const PORTS_MAX: usize = 128;

/// The attribute of an agent that enforces `ephemeralStorage`.
pub const STORAGE_LIMIT_CAPABILITY: &str = "quorate.capability.storage-limit";
/// The attribute of an agent that replaces an [`argument_reference`], and decodes a file with [`BASE64_SUFFIX`].
pub const ARGUMENTS_CAPABILITY: &str = "quorate.capability.secret-arguments";
/// A secret whose variable starts with this is a word of a command, or the value of a label. It is not put into the container's environment.
pub const ARGUMENT_PREFIX: &str = "QUORATE_ARGUMENT_";
/// The secret that holds many variables as one JSON object. Each of them has the value [`PACKED_VALUE`] in the container's environment.
pub const PACKED_SECRET: &str = "QUORATE_ARGUMENT_VARIABLES";
/// Stands for a variable's value in [`PACKED_SECRET`].
pub const PACKED_VALUE: &str = "(secret)";

/// Follows the path of a secret file whose value is base64. The agent writes the decoded bytes to that path.
pub const BASE64_SUFFIX: &str = ":base64";

/// The word in a command, an entry point, a health check or a label that the agent replaces with the value of the secret `variable`.
#[must_use]
pub fn argument_reference(variable: &str) -> String {
    format!("{{{{{variable}}}}}")
}

/// The name of the secret that holds a variable's value. Characters that Secrets Manager refuses are written in hexadecimal.
#[must_use]
pub fn variable_secret(prefix: &str, variable: &str) -> String {
    let encoded = variable.bytes().map(|byte| match byte {
        b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' | b'.' => char::from(byte).to_string(),
        _ => format!("={byte:02x}"),
    });
    prefix.to_owned() + &String::from_iter(encoded)
}

/// Declares a struct whose members are left out of JSON when they have their default.
macro_rules! sparse {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase", default, deny_unknown_fields)]
        pub struct $name {
            $($(#[$field_doc])* #[serde(skip_serializing_if = "crate::is_default")] pub $field: $type,)*
        }
    };
}

sparse! {
    /// The value of [`LABEL`]. Never add a member: released nodes and agents ignore the whole label if it has an unknown member.
    /// A new option needs its own label.
    Extensions {
        /// A service's task that exits with code 0 within this many seconds lowers the desired count, and is not replaced.
        completes_within: u32,
        /// A target group decides the health of a deployment's tasks only if an earlier task is healthy in it.
        optional_ports: bool,
        /// Whether the container uses the image's `HEALTHCHECK`.
        image_health_check: bool,
        /// Overrides the timing of the health check.
        health_timing: HealthTiming,
        /// The image's entry point and command are dropped.
        clears_entry_point: bool,
        /// Overrides the image's stop signal.
        stop_signal: String,
        /// Further groups of the container's user.
        group_add: Vec<String>,
        /// The maximum number of processes.
        pids_limit: Option<i64>,
        /// By `containerPath`, the part of the volume that is mounted.
        sub_paths: BTreeMap<String, String>,
        /// The permissions of secret files, by path.
        file_modes: BTreeMap<String, FileMode>,
        /// Host names that resolve to the task's own address.
        own_names: Vec<String>,
        /// The DNS server also answers at 127.0.0.11, as Docker's does.
        docker_dns: bool,
    }
}

sparse! {
    /// The timing of a health check, without ECS's limits on the values.
    HealthTiming {
        /// The time between two checks.
        interval_ms: Option<u32>,
        /// The timeout of one check.
        timeout_ms: Option<u32>,
        /// The initial period in which failures do not count.
        start_period_ms: Option<u32>,
        /// The number of consecutive failures that make the container unhealthy.
        retries: Option<u32>,
    }
}

sparse! {
    /// The permissions and the owner of a file.
    FileMode {
        /// The permission bits. Only the bits in 0o777 are used.
        mode: u32,
        /// The user.
        uid: u32,
        /// The group.
        gid: u32,
    }
}

impl Extensions {
    /// Reads the options from a container's labels. Registration rejects an invalid label. An invalid label that predates this
    /// check is ignored.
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

    /// The value of [`LABEL`].
    #[must_use]
    pub fn to_label(&self) -> String {
        crate::Document::of(self).text().to_owned()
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
