//! Reads which volumes a task definition mounts, and how.

use std::collections::BTreeSet;

use quorate_resources::host_paths::is_system_path;
use serde_json::{Map, Value, json};

use super::features::{STICKY_LABEL, items, texts};

pub(super) fn is_read_only(containers: &[Value], volume: &str) -> bool {
    let mounts = containers
        .iter()
        .flat_map(|one| items(one.get("mountPoints")));
    mounts
        .filter(|mount| mount["sourceVolume"] == volume)
        .all(|mount| mount["readOnly"] == true)
}

/// The host paths, and the local Docker volumes that outlast the task and are not sticky, to which a container can write.
#[must_use]
pub fn local_data(document: &Map<String, Value>) -> Vec<String> {
    let containers = items(document.get("containerDefinitions"));
    let place = |volume: &Value| {
        let name = volume["name"]
            .as_str()
            .filter(|name| !is_read_only(containers, name))?;
        let docker = &volume["dockerVolumeConfiguration"];
        if let Some(path) = volume["host"]["sourcePath"]
            .as_str()
            .filter(|path| !path.is_empty())
        {
            let holds_data = !is_system_path(path.as_ref()) && !path.ends_with(".sock");
            return holds_data.then(|| path.trim_end_matches('/').to_owned());
        }
        // Another driver, or options such as an NFS server's address, put the data elsewhere.
        let is_on_disk = docker["driver"]
            .as_str()
            .is_none_or(|it| it.is_empty() || it == "local")
            && docker["driverOpts"]["type"]
                .as_str()
                .is_none_or(|it| it.is_empty() || it == "none");
        (docker["scope"] == "shared" && is_on_disk && docker["labels"][STICKY_LABEL] != "true")
            .then(|| format!("the Docker volume {name}"))
    };
    mounted_volumes(document)
        .into_iter()
        .filter_map(place)
        .collect()
}

/// The places of [`local_data`], and the shared Docker volumes elsewhere to which a container can write.
pub(super) fn written_data(document: &Map<String, Value>) -> BTreeSet<String> {
    let containers = items(document.get("containerDefinitions"));
    let volumes = mounted_volumes(document).into_iter();
    let shared = volumes.filter(|it| it["dockerVolumeConfiguration"]["scope"] == "shared");
    let names = shared
        .filter_map(|it| it["name"].as_str())
        .filter(|name| !is_read_only(containers, name));
    names
        .map(|name| format!("the Docker volume {name}"))
        .chain(local_data(document))
        .collect()
}

/// The volumes that some container mounts. Others have no effect.
pub(super) fn mounted_volumes(document: &Map<String, Value>) -> Vec<&Value> {
    let containers = items(document.get("containerDefinitions")).iter();
    let mounted: BTreeSet<&str> = containers
        .flat_map(|one| texts(&one["mountPoints"], "sourceVolume"))
        .collect();
    let volumes = items(document.get("volumes")).iter();
    volumes
        .filter(|volume| {
            volume["name"]
                .as_str()
                .is_some_and(|name| mounted.contains(name))
        })
        .collect()
}

/// Converts an S3 Files volume to EFS form. Operators mount and configure both alike, using the id at the end of the ARN.
pub(super) fn s3_files_as_efs(s3: &Value) -> Value {
    let text = |member: &str| s3[member].as_str().unwrap_or_default();
    let id = |member: &str| text(member).rsplit('/').next();
    json!({
        "fileSystemId": id("fileSystemArn"),
        "rootDirectory": text("rootDirectory"),
        "authorizationConfig": {"accessPointId": id("accessPointArn")},
    })
}
