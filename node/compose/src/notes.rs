//! Collects the Compose keys that are not applied as written, and classifies each as harmless or as a risk.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::item::Item;

/// Keys that can be ignored without losing data or reachability. Any other unhandled key, such as a misspelt key, is a risk.
const HARMLESS: &str = "annotations attach attachable blkio_config cache_from cache_to cgroup cgroup_parent consistency cpu_count cpu_percent cpu_period cpu_quota \
    cpu_rt_period cpu_rt_runtime cpu_shares cpuset develop dns_opt domainname driver_opts enable_ipv4 enable_ipv6 gw_priority interface_name ipam ipv6_address isolation labels \
    link_local_ips mac_address mem_swappiness memswap_limit mode nocopy oom_kill_disable oom_score_adj placement platform platforms priority propagation \
    provenance pull_policy recursive restart_policy rollback_config sbom selinux shm_size start_interval storage_opt tags ulimits update_config userns_mode uts";

/// The differences between a Compose file and what is deployed. Each note has the form `KEY: REASON`.
#[derive(Clone, Default)]
pub struct Notes {
    pub harmless: BTreeSet<String>,
    /// Differences that can lose data or leave a service unreachable.
    pub risks: BTreeSet<String>,
}

/// Whether removing at most one letter from `key` and from `x-quorate` makes them equal.
fn is_misspelt_extension(key: &str) -> bool {
    let own = super::domains::KEY;
    let shortened = |text: &str| {
        let bytes = text.to_ascii_lowercase().into_bytes();
        let mut all = BTreeSet::from_iter(
            (0..bytes.len()).map(|at| [&bytes[..at], &bytes[at + 1..]].concat()),
        );
        all.insert(bytes);
        all
    };
    key.len() <= own.len() + 1 && !shortened(key).is_disjoint(&shortened(own))
}

impl Notes {
    pub(super) fn differs(&mut self, item: &Item, why: impl std::fmt::Display) {
        self.harmless.insert(item.error(why));
    }

    pub(super) fn risk(&mut self, item: &Item, why: impl std::fmt::Display) {
        self.risks.insert(item.error(why));
    }

    /// Adds a note for each key that is still in `item` after translation. Extension keys, which start with `x-`, are ignored.
    pub(super) fn rest(&mut self, mut item: Item) {
        let misplaced = item.take(super::domains::KEY);
        if !misplaced.value.is_null() {
            self.differs(
                &misplaced,
                "applied only in a service or a top-level volume",
            );
        }
        let keys = match &item.value {
            Value::Null => return,
            Value::Object(members) => Vec::from_iter(
                members
                    .keys()
                    .filter(|key| !key.starts_with("x-") || is_misspelt_extension(key))
                    .cloned(),
            ),
            _ => return self.risk(&item, "expected a mapping"),
        };
        for key in keys {
            match item.take(&key) {
                left if left.value.is_null()
                    || left.value == false
                    || left.value == ""
                    || left.value.as_array().is_some_and(Vec::is_empty) => {}
                left if key.starts_with("x-") => {
                    self.differs(&left, "ignored, but looks like x-quorate");
                }
                left if key == "runtime" && left.value == "runc" => {}
                left if HARMLESS.split(' ').any(|it| it == key) => {
                    self.differs(&left, "not applied");
                }
                left => self.risk(&left, "not supported, or misspelt"),
            }
        }
    }

    pub fn all(&self) -> Vec<&str> {
        self.harmless
            .union(&self.risks)
            .map(String::as_str)
            .collect()
    }

    /// Renders the harmless notes on one line, grouped by reason.
    pub fn in_one_line(&self) -> String {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (key, reason) in self.harmless.iter().filter_map(|it| it.split_once(": ")) {
            by_reason
                .entry(reason)
                .or_default()
                .push(key.trim_start_matches("services."));
        }
        Vec::from_iter(
            by_reason
                .iter()
                .map(|(reason, keys)| format!("{} ({reason})", keys.join(", "))),
        )
        .join("; ")
    }
}
