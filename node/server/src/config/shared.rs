//! The settings that a backup and an invitation carry, so that a restored or a new node needs no copy of a settings file.

use serde_json::{Map, Value};

use super::Config;

/// The settings that all nodes of a cluster share. Secrets, paths and programs to run are left out.
const KEYS: [&str; 24] = [
    "account",
    "audit-mib",
    "backup-encrypt",
    "backup-every",
    "backup-keep",
    "blob-reserve-mib",
    "cluster-name",
    "election",
    "give-up-after",
    "healthy-after",
    "heartbeat",
    "history",
    "history-mib",
    "logs-mib",
    "lost-after",
    "moves-per-minute",
    "queue-timeout",
    "region",
    "snapshot-every",
    "stopped-kept",
    "task-network-range",
    "task-subnet-prefix",
    "tls-name",
    "vxlan-port",
];

impl Config {
    /// The shared settings that differ from their defaults, as a JSON object of flags. Each value is a string or a list of strings.
    #[must_use]
    pub fn settings_for_backups(&self) -> String {
        let [own, defaults] = [self, &Self::default()].map(|it| serde_json::json!(it));
        let changed = KEYS.iter().filter(|key| own[key] != defaults[key]);
        let flag = |key: &&str| match &own[key] {
            value @ (Value::String(_) | Value::Array(_)) => ((*key).to_owned(), value.clone()),
            value => ((*key).to_owned(), value.to_string().into()),
        };
        Value::Object(changed.map(flag).collect()).to_string()
    }

    /// Parses the output of [`Self::settings_for_backups`]. Only shared settings are kept, so a backup cannot set any other flag.
    #[must_use]
    pub fn restored_settings(saved: &str) -> Map<String, Value> {
        let mut flags: Map<String, Value> = serde_json::from_str(saved).unwrap_or_default();
        flags.retain(|key, _| KEYS.contains(&key.as_str()));
        flags
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_has_the_shared_settings_that_were_changed_and_no_others() {
        let defaults = json!(Config::default());
        assert!(KEYS.iter().all(|key| defaults.get(key).is_some()));
        let config = Config {
            region: "eu-west-1".into(),
            vxlan_port: 4789,
            data_dir: "/elsewhere".into(),
            ..Config::default()
        };
        let restored = Config::restored_settings(&config.settings_for_backups());
        assert_eq!(
            Value::Object(restored),
            json!({"region": "eu-west-1", "vxlan-port": "4789"})
        );
        assert!(Config::restored_settings(r#"{"access-key": "A:B"}"#).is_empty());
    }
}
