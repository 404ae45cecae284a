//! Finds the data that Docker Compose has on this machine, and that a project's new volumes would miss.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;

use super::Project;
use quorate_resources::task_definition::STICKY_LABEL;

/// What the local Docker engine has, as `docker inspect` prints it.
#[derive(Default)]
pub struct Engine {
    /// The containers with the label of the Compose project.
    pub containers: Vec<InspectedContainer>,
    /// The existing volumes among [`Project::docker_volumes`].
    pub volumes: Vec<InspectedVolume>,
    /// Whether every instance of the cluster is on this machine.
    pub runs_all_tasks: bool,
    /// If the cluster has volumes of the project and runs none of its services: when it last changed the project, in seconds since the epoch.
    pub stopped_at: Option<f64>,
}

/// A directory that cannot be read from here is assumed to have data.
fn may_have_data(path: &str) -> bool {
    Path::new(path)
        .read_dir()
        .map_or(true, |mut it| it.next().is_some())
}

fn way_on(path: &str) -> String {
    format!(
        "to move the data in, mount a named volume that has `x-quorate: {{from: {path}}}`, and run `up` as root (see docs/how-to/compose.md)"
    )
}

/// A container of the local engine.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InspectedContainer {
    name: String,
    config: InspectedConfig,
    state: InspectedState,
    mounts: Vec<InspectedMount>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct InspectedConfig {
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct InspectedState {
    running: bool,
    started_at: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct InspectedMount {
    r#type: String,
    name: String,
    source: String,
    destination: String,
}

/// A volume of the local engine.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InspectedVolume {
    name: String,
    mountpoint: String,
    labels: BTreeMap<String, String>,
}

impl Project {
    /// The names that Docker Compose gives to the project's named volumes.
    pub fn docker_volumes(&self) -> impl Iterator<Item = &str> {
        self.docker_volumes.values().map(String::as_str)
    }

    /// The volume that a Compose service mounts at a path.
    fn volume_at(&self, service: &str, path: &str) -> Option<String> {
        let name = service.replace('.', "-");
        let container = self
            .services
            .iter()
            .find_map(|it| it.definition.container(&name))?;
        let point = container
            .mount_points
            .iter()
            .find(|it| Path::new(&it.container_path) == Path::new(path))?;
        Some(point.source_volume.clone())
    }

    /// The ways in which `new_volumes` would start with other data than the services had under Docker Compose.
    pub fn handover_risks(&self, new_volumes: &BTreeSet<String>, engine: &Engine) -> Vec<String> {
        let mut risks = Vec::new();
        let starts_empty = |name: &String| {
            new_volumes.contains(name)
                && self
                    .seeds
                    .get(name)
                    .is_none_or(|it| super::binds::is_empty(&it.path))
        };
        for (name, path) in self.imports.iter().filter(|it| starts_empty(it.0)) {
            risks.push(format!("volumes: {name} would start empty, because {} is missing or empty; correct or remove its x-quorate", path.display()));
        }
        for (name, in_docker) in self.docker_volumes.iter().filter(|it| starts_empty(it.0)) {
            let found = engine
                .volumes
                .iter()
                .find(|it| it.name == *in_docker && !it.labels.contains_key(STICKY_LABEL));
            let Some(path) = found
                .map(|it| &it.mountpoint)
                .filter(|it| may_have_data(it))
            else {
                continue;
            };
            let why = match name == in_docker {
                true if engine.runs_all_tasks => continue,
                true => "the task may be placed on another machine".to_owned(),
                false => format!("the cluster names the volume {name}"),
            };
            risks.push(format!("volumes: the data in this machine's Docker volume {in_docker} would be left behind, because {why}; {}", way_on(path)));
        }
        // A task's container inherits Compose's labels from an image that Compose has built.
        let is_task = |container: &InspectedContainer| {
            container
                .config
                .labels
                .keys()
                .any(|it| it.starts_with("org.quorate."))
        };
        for container in engine.containers.iter().filter(|it| !is_task(it)) {
            if container.state.running {
                risks.push(format!("services: Docker Compose still runs the container {}, which may write to the project's data; run `docker compose stop` first", container.name.trim_start_matches('/')));
            }
            let started = container.state.started_at.parse::<jiff::Timestamp>().ok();
            if started
                .zip(engine.stopped_at)
                .is_some_and(|(started, at)| started.as_second() > at as i64)
            {
                risks.push("volumes: Docker Compose has run this project since `quorate down`, so the cluster's volumes may have older data; to move the newer data in, delete those volumes first".to_owned());
            }
            let service = container
                .config
                .labels
                .get("com.docker.compose.service")
                .cloned()
                .unwrap_or_default();
            for mount in container.mounts.iter().filter(|it| it.r#type == "volume") {
                let InspectedMount {
                    name: old,
                    source: path,
                    destination: target,
                    ..
                } = mount;
                let new = self.volume_at(&service, target).filter(starts_empty);
                if new.is_some_and(|it| self.docker_volumes.get(&it) != Some(old))
                    && may_have_data(path)
                {
                    risks.push(format!("services.{service}.volumes: {target} would start empty, while Docker Compose has its data in the volume {old}; {}", way_on(path)));
                }
            }
        }
        risks
    }
}
