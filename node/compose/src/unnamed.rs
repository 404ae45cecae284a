//! Handles anonymous volumes, volumes that an image declares, and `volumes_from`. Compose keeps their data when it replaces a container.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::item::{Item, Result};
use super::merge::clean;
use super::push;

/// Internal keys of an anonymous mount: the service that owns the volume, and whether the service's image declares the volume.
pub(super) const OWNER: &str = "x-owner";
pub(super) const IS_OF_IMAGE: &str = "x-image";

/// The data directories of well-known database images. They are hard-coded because this machine may not have the image to inspect.
fn database_directories(service: &Value) -> Option<Vec<&str>> {
    let image = service["image"]
        .as_str()?
        .split('@')
        .next()?
        .trim_start_matches("docker.io/")
        .trim_start_matches("library/");
    let (name, tag) = image.split_once(':').unwrap_or((image, ""));
    let is_before_18 = tag
        .split(['.', '-'])
        .next()
        .and_then(|it| it.parse::<u32>().ok())
        .is_some_and(|major| major < 18);
    Some(match name {
        "postgres" | "postgis/postgis" => {
            let declared = if is_before_18 {
                "/var/lib/postgresql/data"
            } else {
                "/var/lib/postgresql"
            };
            let own = service["environment"]["PGDATA"].as_str().filter(|it| {
                !targets(service)
                    .iter()
                    .any(|above| Path::new(it).starts_with(above))
            });
            own.into_iter().chain([declared]).collect()
        }
        "mysql" | "mariadb" => vec!["/var/lib/mysql"],
        "mongo" => vec!["/data/db", "/data/configdb"],
        "couchdb" => vec!["/opt/couchdb/data"],
        "cassandra" => vec!["/var/lib/cassandra"],
        _ => return None,
    })
}

fn targets(service: &Value) -> Vec<String> {
    let in_memory = list(service, "/tmpfs")
        .iter()
        .filter_map(|it| Some(it.as_str()?.split(':').next()?.to_owned()));
    list(service, "/volumes")
        .iter()
        .map(|it| text(it, "/target"))
        .chain(in_memory)
        .collect()
}

/// Adds the image's volumes and the mounts of `volumes_from` to each service's `volumes`.
pub(super) fn add_volumes(
    services: &mut BTreeMap<String, Item>,
    of_images: &BTreeMap<String, BTreeSet<String>>,
) -> Result<()> {
    for (name, service) in services.iter_mut() {
        add_image_volumes(&mut service.value, of_images.get(&name.replace('.', "-")));
        for mount in service.value["volumes"]
            .as_array_mut()
            .into_iter()
            .flatten()
        {
            mount[OWNER] = name.as_str().into();
        }
    }
    // The loop removes `volumes_from` from each service, so it looks for that key in a copy.
    let originals = services.clone();
    for service in services.values_mut() {
        for from in service.take("volumes_from").items() {
            let written = from.required()?;
            let (name, mode) = written.split_once(':').unwrap_or((&written, ""));
            let other = originals
                .get(name)
                .filter(|other| other.value["volumes_from"].is_null())
                .ok_or_else(|| {
                    from.error("expected an enabled service that has no volumes_from itself")
                })?;
            for mut mount in list(&other.value, "/volumes").iter().cloned() {
                if mode == "ro" {
                    mount["read_only"] = true.into();
                }
                inherit_mount(&mut service.value, mount);
            }
            push(&mut service.value["links"], name.into());
        }
    }
    Ok(())
}

/// Adds an anonymous volume for each directory that the image declares, unless the service already mounts something there.
fn add_image_volumes(service: &mut Value, of_image: Option<&BTreeSet<String>>) {
    let taken = targets(service);
    let mut declared = BTreeSet::new();
    for path in of_image.into_iter().flatten() {
        declared.insert(clean(Path::new(path)));
    }
    for path in database_directories(service).unwrap_or_default() {
        let has_mount_at_or_below = taken
            .iter()
            .any(|target| Path::new(target).starts_with(path));
        if !has_mount_at_or_below {
            declared.insert(clean(Path::new(path)));
        }
    }
    for path in &declared {
        let is_taken = taken
            .iter()
            .any(|target| Path::new(target) == path.as_path());
        if path.is_absolute() && !is_taken {
            push(
                &mut service["volumes"],
                json!({"type": "volume", "target": path, IS_OF_IMAGE: true}),
            );
        }
    }
}

/// Adds a mount of `volumes_from` to a service. At the same target, the mount replaces a volume that an image declares, and
/// gives way to any other mount.
fn inherit_mount(service: &mut Value, mount: Value) {
    if let Some(mounts) = service["volumes"].as_array_mut() {
        mounts.retain(|own| {
            let is_replaced = own["target"] == mount["target"] && own[IS_OF_IMAGE] == true;
            !is_replaced
        });
    }
    if !targets(service).contains(&text(&mount, "/target")) {
        push(&mut service["volumes"], mount);
    }
}
