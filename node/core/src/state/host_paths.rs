//! Which instances have the host paths that a project mounts. Docker creates a missing path as an empty directory, so a task that
//! started on another machine would run without its files.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_resources::Resource;
use quorate_resources::profile::PATHS_CAPABILITY;
use serde::{Deserialize, Serialize};

use super::{Instance, InstanceStatus, RegisteredDefinition, State};
use crate::ids::{ClusterName, InstanceId};
use crate::table::Row;

/// The paths that the agents of a cluster must look for. The row's id is `CLUSTER/PROJECT`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WantedPaths {
    /// Absolute paths.
    pub paths: BTreeSet<String>,
}

/// What an agent has found at the wanted paths. The row's id is `CLUSTER/INSTANCE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundPaths {
    /// Every path that the agent has looked for.
    pub paths: BTreeMap<String, PathContent>,
    /// The paths that did not exist at an earlier look. Docker may have created them for a task.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub once_absent: BTreeSet<String>,
}

impl Resource for WantedPaths {
    const KIND: &'static str = "quorate:wanted-paths";
}

impl Resource for FoundPaths {
    const KIND: &'static str = "quorate:found-paths";
}

/// What a machine has at a path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathContent {
    /// Nothing.
    #[default]
    Absent,
    /// A directory without entries, which Docker may have created.
    Empty,
    /// A file, or a directory with entries.
    Filled,
}

/// A path that some instances have, so that a task runs only there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathNeed {
    path: String,
    holders: BTreeSet<InstanceId>,
}

impl PathNeed {
    /// Whether the instance may run the task. An agent that cannot look for paths is assumed to have them.
    #[must_use]
    pub fn is_met_by(&self, instance: &Instance) -> bool {
        self.holders.contains(&instance.id) || !instance.attributes.contains_key(PATHS_CAPABILITY)
    }
}

impl fmt::Display for PathNeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let holder = self
            .holders
            .first()
            .map(InstanceId::to_string)
            .unwrap_or_default();
        write!(
            f,
            "The instance lacks the files in {}, which container instance {holder} has.",
            self.path
        )
    }
}

impl State {
    /// The paths that the agents of a cluster must look for.
    #[must_use]
    pub fn wanted_paths(&self, cluster: &ClusterName) -> BTreeSet<String> {
        let prefix = format!("{cluster}/");
        let rows = self.table().resources(WantedPaths::KIND, &prefix);
        rows.filter_map(Row::read::<WantedPaths>)
            .flat_map(|it| it.paths)
            .collect()
    }

    /// What the instance's agent has last found.
    #[must_use]
    pub fn found_paths(&self, instance: &Instance) -> FoundPaths {
        self.table()
            .read(&format!("{}/{}", instance.cluster, instance.id))
            .unwrap_or_default()
    }

    /// The host paths that restrict where a definition runs. A path that no instance has restricts nothing, and is created.
    pub(crate) fn path_needs(
        &self,
        cluster: &ClusterName,
        definition: &RegisteredDefinition,
    ) -> Vec<PathNeed> {
        let Some(profile) = definition
            .features()
            .profile
            .as_ref()
            .filter(|it| !it.paths.is_empty())
        else {
            return Vec::new();
        };
        let instances = self
            .instances_in(cluster)
            .filter(|it| it.status != InstanceStatus::Inactive);
        let found = Vec::from_iter(instances.map(|it| (it.id, self.found_paths(it))));
        // A task that cannot choose its machine accepts an empty directory, which its operator may have created for it.
        let mut volumes = definition.spec.sticky_volumes.iter();
        let is_tied = definition.spec.stateful.is_some()
            || volumes.any(|it| self.volume_holder(cluster, it).is_some());
        let enough = if is_tied {
            PathContent::Empty
        } else {
            PathContent::Filled
        };
        let need = |path: &String| {
            // What the tasks themselves have created must not confine the other replicas. A single writer returns to its data anyway.
            let is_written = definition
                .features()
                .local_data
                .iter()
                .any(|it| it == path.trim_end_matches('/'));
            let counts = |of: &FoundPaths| match of.paths.get(path) {
                Some(PathContent::Filled) if !is_written => true,
                Some(PathContent::Filled | PathContent::Empty) => !of.once_absent.contains(path),
                Some(PathContent::Absent) | None => false,
            };
            if !found.iter().any(|(_, it)| counts(it)) {
                return None;
            }
            let content =
                |of: &FoundPaths| of.paths.get(path).copied().unwrap_or_default().min(enough);
            let best = found.iter().map(|(_, it)| content(it)).max()?;
            let holders = found
                .iter()
                .filter(|(_, it)| content(it) == best)
                .map(|(id, _)| *id);
            Some(PathNeed {
                path: path.clone(),
                holders: holders.collect(),
            })
        };
        profile.paths.iter().filter_map(need).collect()
    }
}
