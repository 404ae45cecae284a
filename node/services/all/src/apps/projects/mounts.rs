//! Records which data each container mounts, and finds the edits after which a container would see other data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::state::{CopyStatus, ServiceStatus};
use quorate_operations::project::{PROJECT_TAG, SOURCE_LABEL, Service};
use quorate_resources::extensions::COLOCATION_SUFFIX;
use quorate_resources::host_paths::is_system_path;
use quorate_resources::task_definition;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::records::Record;
use serde::{Deserialize, Serialize};

use super::pass::Pass;
use super::row::{Project, Volume};
use super::tag;

/// The start of the paths at which Quorate mounts volumes for its own purposes.
const INTERNAL_PATH: &str = "/.quorate-";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Mount {
    pub(super) container: String,
    pub(super) path: String,
    /// The name of the volume, or the path on the instance.
    pub(super) source: String,
    pub(super) sub_path: Option<String>,
    pub(super) storage: Storage,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Storage {
    Sticky,
    /// A writable path of the instance, or a network volume. The cluster cannot tell whether it has data.
    Outside,
    /// Anything that holds no data of the service, such as the copy of a read-only directory.
    Disposable,
}

/// The sticky volumes of a task definition, by name.
pub(super) fn sticky_volumes(
    definition: &TaskDefinition,
) -> impl Iterator<Item = (String, Volume)> {
    let sticky = definition
        .volumes
        .iter()
        .filter(|volume| volume.has_sticky_label() && !volume.name.ends_with(COLOCATION_SUFFIX));
    sticky.map(|volume| {
        let source = volume.label(SOURCE_LABEL).unwrap_or_default().to_owned();
        let is_external = volume.docker().is_none_or(|docker| !docker.autoprovision);
        (
            volume.name.clone(),
            Volume {
                source,
                is_external,
                had_data: false,
            },
        )
    })
}

pub(super) fn volumes_of<'a>(
    services: impl IntoIterator<Item = &'a Service>,
) -> BTreeMap<String, Volume> {
    services
        .into_iter()
        .flat_map(|it| sticky_volumes(&it.definition))
        .collect()
}

pub(super) fn containers(definition: &TaskDefinition) -> impl Iterator<Item = &str> {
    definition
        .container_definitions
        .iter()
        .map(|it| it.name.as_str())
}

pub(super) fn of(definition: &TaskDefinition) -> Vec<Mount> {
    let mut all = Vec::new();
    for container in &definition.container_definitions {
        let sub_paths = container.extensions().sub_paths;
        for point in &container.mount_points {
            let volume = definition.volume(&point.source_volume);
            let source = volume.map_or("", |volume| volume.host_path().unwrap_or(&volume.name));
            all.push(Mount {
                container: container.name.clone(),
                path: point.container_path.trim_end_matches('/').to_owned(),
                source: source.trim_end_matches('/').to_owned(),
                sub_path: sub_paths.get(&point.container_path).cloned(),
                storage: match volume {
                    Some(volume) if volume.has_sticky_label() => Storage::Sticky,
                    Some(volume) if !point.read_only && outlasts_task(volume) => Storage::Outside,
                    _ => Storage::Disposable,
                },
            });
        }
    }
    all.retain(|it| !it.path.starts_with(INTERNAL_PATH));
    all
}

fn outlasts_task(volume: &task_definition::Volume) -> bool {
    if let Some(path) = volume.host_path() {
        return !is_system_path(Path::new(path));
    }
    let kind = volume
        .docker()
        .and_then(|docker| docker.driver_opts.get("type"));
    volume.is_shared() && kind.is_none_or(|kind| kind != "tmpfs")
}

/// The mounts of `running` that give each task an empty volume of its own, and that `wanted` turns into sticky volumes.
pub(super) fn made_sticky(running: &TaskDefinition, wanted: &TaskDefinition) -> Vec<Mount> {
    let is_of_task = |mount: &Mount| {
        running
            .volume(&mount.source)
            .is_some_and(|volume| volume.docker().is_none())
    };
    let new_mounts = of(wanted);
    let becomes_sticky = |old: &Mount| {
        new_mounts.iter().any(|new| {
            new.container == old.container && new.path == old.path && new.storage == Storage::Sticky
        })
    };
    let mut mounts = of(running);
    mounts
        .retain(|old| old.storage == Storage::Disposable && is_of_task(old) && becomes_sticky(old));
    mounts
}

/// Whether a task has run with the sticky volume, or a machine has a copy that the next task would get.
pub(super) fn has_data(state: &State, cluster: &ClusterName, name: &str) -> bool {
    if state
        .replica_volumes(cluster, name)
        .iter()
        .any(|it| has_data(state, cluster, it))
    {
        return true;
    }
    match state.volume_holder(cluster, name) {
        Some(holder) => holder.sticky_volumes[name].has_data,
        None => state
            .instances_in(cluster)
            .flat_map(|it| it.volume_copies.iter())
            .any(|it| it.name == name && it.status == CopyStatus::Present && !it.is_retired),
    }
}

/// Names a service or another project that uses one of the project's volumes.
pub(super) fn other_user(state: &State, project: &Project, name: &str) -> Option<String> {
    let mut others = state
        .services_in(&project.cluster)
        .filter(|it| it.status == ServiceStatus::Active && !project.has(it));
    let service = others.find(|it| {
        it.deployments
            .iter()
            .filter_map(|it| state.definition(&it.definition))
            .any(|it| it.spec.sticky_volumes.iter().any(|it| it == name))
    });
    let is_user = |it: &Project| {
        it.name != project.name
            && it.cluster == project.cluster
            && it.volumes.get(name).is_some_and(|it| !it.is_external)
    };
    service
        .map(|it| format!("the service {}", it.key.name))
        .or_else(|| {
            Record::<Project>::list(state, "")
                .find(|it| is_user(&it.data))
                .map(|it| format!("the project {}", it.id()))
        })
}

/// Says how the data of `old` would be hidden. `before` and `wanted` are all mounts of the project before and after the change.
/// `is_kept` tells whether the container of `old` remains.
pub(super) fn hidden(
    old: &Mount,
    before: &BTreeSet<Mount>,
    wanted: &[Mount],
    is_kept: bool,
) -> Option<String> {
    let Mount {
        container,
        path,
        source,
        ..
    } = old;
    let place = if source.starts_with('/') {
        format!("the instance's directory {source}")
    } else {
        format!("the volume {source}")
    };
    let mut added = wanted
        .iter()
        .filter(|it| it.storage != Storage::Disposable && !before.contains(it));
    if !is_kept {
        let new = added
            .find(|it| it.path == *path)
            .filter(|_| wanted.iter().all(|it| it.source != *source))?;
        return Some(format!(
            "services.{}.volumes: {path} would not show the data of the removed service {container}, which stays in {place}. If you renamed the service, restore its old name, or mount {source} there.",
            new.container
        ));
    }
    let same = wanted
        .iter()
        .find(|it| (&it.container, &it.path, &it.source) == (container, path, source));
    let (path, advice) = match same {
        None => (
            path,
            "To keep using that data, keep the current mount. If the change is intended, add --accept-risks",
        ),
        Some(it) if it.sub_path != old.sub_path => (
            path,
            "Restore the mount's subpath. If the mount is a single file, create an empty file at its local path",
        ),
        Some(_) => {
            let is_new_place = |it: &Mount| {
                before
                    .iter()
                    .all(|old| (&old.container, &old.path) != (container, &it.path))
            };
            let inner = added.find(|it| {
                it.container == *container
                    && it.path != *path
                    && Path::new(&it.path).starts_with(path)
                    && is_new_place(it)
            })?;
            (
                &inner.path,
                "Remove the new mount, or first copy the data out with `quorate cp`",
            )
        }
    };
    Some(format!(
        "services.{container}.volumes: {path} would no longer show the data that was written there, which stays in {place}. {advice}."
    ))
}

impl Project {
    fn record_mounts(&mut self, definition: &TaskDefinition) {
        self.mounts
            .retain(|it| containers(definition).all(|name| name != it.container));
        self.mounts.extend(
            of(definition)
                .into_iter()
                .filter(|it| it.storage != Storage::Disposable),
        );
        for (name, volume) in sticky_volumes(definition) {
            let had_data = self.volumes.get(&name).is_some_and(|it| it.had_data);
            self.volumes.insert(name, Volume { had_data, ..volume });
        }
    }

    /// Records what the services mount now, which `quorate deploy` or a rollback may have changed.
    pub(super) fn record_volumes(&mut self, state: &State) {
        let running = self
            .services(state)
            .filter_map(|it| state.definition(&it.primary()?.definition));
        for definition in Vec::from_iter(running) {
            self.record_mounts(definition.parsed());
        }
        for (name, volume) in &mut self.volumes {
            volume.had_data = volume.had_data || has_data(state, &self.cluster, name);
        }
    }

    /// Reads the mounts of a project that has no row yet from its task definitions, which outlast the `down` of earlier releases.
    pub(super) fn adopt_volumes(&mut self, state: &State) {
        let name = self.name.clone();
        for (family, _) in state
            .families()
            .filter(|it| it.0.as_str().starts_with(&name))
        {
            let is_foreign = quorate_services_base::ownership::of_family(state, family)
                .is_some_and(|it| it != self.cluster);
            let own = state
                .definitions_of(family)
                .filter(|it| !is_foreign && tag(&it.tags, PROJECT_TAG) == Some(&name));
            if let Some(newest) = own.max_by_key(|it| it.id.revision) {
                self.record_mounts(newest.parsed());
            }
        }
        self.record_volumes(state);
    }
}

impl Pass<'_> {
    pub(super) fn record_mounts(&mut self, definition: &TaskDefinition) {
        self.project.record_mounts(definition);
    }

    /// The sticky volumes of the selected services that have no data.
    pub(super) fn new_volumes(&self) -> BTreeSet<String> {
        volumes_of(self.selected())
            .into_keys()
            .filter(|name| !has_data(self.steps.cx.state, &self.project.cluster, name))
            .collect()
    }

    /// Adds to the plan each sticky volume that is refilled, is new to the project, or has lost its data.
    pub(super) fn list_new_volumes(&mut self) {
        let new = self.new_volumes();
        for name in volumes_of(self.selected()).into_keys() {
            let path = self
                .specification
                .directories
                .get(&name)
                .filter(|it| !it.is_empty)
                .map(|it| &it.path);
            let is_new = new.contains(&name);
            let mut is_lost = false;
            if let Some(volume) = self.project.volumes.get_mut(&name)
                && volume.had_data
                && is_new
            {
                // A volume that has lost its data starts again as a new volume.
                volume.had_data = false;
                is_lost = true;
            }
            let is_known = self.project.volumes.contains_key(&name) && !is_lost;
            let is_refilled = self.project.work.refilled.contains(&name);
            let (action, detail) = if is_refilled && let Some(path) = path {
                (
                    "update",
                    format!("no service has written to it, so it gets the content of {path}"),
                )
            } else if is_known {
                continue;
            } else if !is_new {
                ("attach", "it already has data".to_owned())
            } else if let Some(path) = path {
                ("create", format!("it gets the content of {path}"))
            } else {
                (
                    "create",
                    "it starts empty, unless its machine already has a Docker volume of this name"
                        .to_owned(),
                )
            };
            self.list(action, "volume", &name).push(detail);
        }
    }

    /// Forgets the volumes that have no data and no service.
    pub(super) fn forget_unused_volumes(&mut self) {
        let state = &self.steps.state;
        let wanted = volumes_of(&self.specification.services);
        let Project {
            volumes,
            mounts,
            cluster,
            ..
        } = &mut self.project;
        volumes.retain(|name, _| wanted.contains_key(name) || has_data(state, cluster, name));
        mounts.retain(|it| it.storage != Storage::Sticky || volumes.contains_key(&it.source));
    }
}
