//! Finds the places to which the containers of a task definition can write.

use std::collections::BTreeSet;

use quorate_resources::host_paths::is_system_path;
use quorate_resources::task_definition::{TaskDefinition, Volume};

/// The host paths, and the local Docker volumes that outlast the task and are not sticky, to which a container can write.
#[must_use]
pub fn local_data(definition: &TaskDefinition) -> Vec<String> {
    written_volumes(definition)
        .filter_map(local_place)
        .collect()
}

/// The places of [`local_data`], and the shared Docker volumes elsewhere to which a container can write.
#[must_use]
pub fn written_data(definition: &TaskDefinition) -> BTreeSet<String> {
    let shared = written_volumes(definition).filter(|volume| volume.is_shared());
    shared
        .map(docker_place)
        .chain(local_data(definition))
        .collect()
}

fn written_volumes(definition: &TaskDefinition) -> impl Iterator<Item = &Volume> {
    definition
        .mounted_volumes()
        .filter(|volume| !definition.is_read_only(&volume.name))
}

fn local_place(volume: &Volume) -> Option<String> {
    if let Some(path) = volume.host_path() {
        let holds_data = !is_system_path(path.as_ref()) && !path.ends_with(".sock");
        return holds_data.then(|| path.trim_end_matches('/').to_owned());
    }
    let docker = volume.docker()?;
    // Another driver, or options such as an NFS server's address, put the data elsewhere.
    let is_on_disk = matches!(docker.driver.as_str(), "" | "local")
        && docker
            .driver_opts
            .get("type")
            .is_none_or(|kind| matches!(kind.as_str(), "" | "none"));
    (volume.is_shared() && is_on_disk && !volume.is_sticky()).then(|| docker_place(volume))
}

fn docker_place(volume: &Volume) -> String {
    format!("the Docker volume {}", volume.name)
}
