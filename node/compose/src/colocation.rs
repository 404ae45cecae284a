//! Keeps services that are connected by named volumes on one instance.
//!
//! A sticky volume is created on the instance of its first task. If services `a` and `b` start on different instances, a third
//! service that mounts the volumes of both can never be placed. To prevent that, connected services that have no volume in common
//! all mount one extra, empty sticky volume. A service that keeps data in a host path mounts the extra volume too, which pins it
//! to its instance.

use std::collections::BTreeSet;
use std::path::PathBuf;

use quorate_resources::task_definition;

use super::Service;
use quorate_resources::host_paths::is_system_path;
use quorate_resources::profile::{self, Profile};
use quorate_resources::task_definition::MountPoint;

const PATH: &str = "/.quorate-colocation";

fn sticky_volumes(service: &Service) -> BTreeSet<String> {
    service
        .definition
        .volumes
        .iter()
        .filter(|volume| volume.has_sticky_label())
        .map(|volume| volume.name.clone())
        .collect()
}

/// The volumes that are connected to `own` through services, directly or transitively, and those that all these services mount.
fn connected(own: &BTreeSet<String>, all: &[BTreeSet<String>]) -> [BTreeSet<String>; 2] {
    let (mut reached, mut common) = (own.clone(), own.clone());
    loop {
        let before = reached.len();
        for other in all {
            if !other.is_disjoint(&reached) {
                reached.extend(other.iter().cloned());
                common.retain(|name| other.contains(name));
            }
        }
        if reached.len() == before {
            return [reached, common];
        }
    }
}

/// Whether the services connected to the volumes in `own` have no volume in common.
fn may_be_split(own: &BTreeSet<String>, all: &[BTreeSet<String>]) -> bool {
    let [_, common] = connected(own, all);
    !own.is_empty() && common.is_empty()
}

/// Lists in each service's profile the host paths that its machine must have. Whichever service starts first chooses the machine
/// for the services that share its volumes, so their paths count too.
fn list_paths(services: &mut [Service]) {
    let volumes = Vec::from_iter(services.iter().map(sticky_volumes));
    // Devices and sockets exist only on some machines, although they hold no data.
    let is_needed = |(path, _): &(PathBuf, bool)| {
        may_hold_data(path)
            || ["/dev", "/run", "/var/run"]
                .iter()
                .any(|it| path.starts_with(it))
    };
    let paths = Vec::from_iter(
        services
            .iter()
            .map(|it| Vec::from_iter(mounted_paths(it).filter(is_needed))),
    );
    for (place, service) in services
        .iter_mut()
        .enumerate()
        .filter(|it| it.1.replicas.is_some())
    {
        let [reached, _] = connected(&volumes[place], &volumes);
        let together = (0..paths.len())
            .filter(|other| *other == place || !volumes[*other].is_disjoint(&reached));
        let profile = Profile {
            paths: together
                .flat_map(|other| &paths[other])
                .map(|(path, _)| path.display().to_string())
                .collect(),
            ..service.profile().unwrap_or_default()
        };
        service.definition.container_definitions[0].set_label(profile::LABEL, profile.to_label());
    }
}

/// Returns the host paths that the service mounts, each with whether it is writable. System paths that every machine has are excluded.
fn host_paths(service: &Service) -> Vec<(PathBuf, bool)> {
    mounted_paths(service)
        .filter(|it| may_hold_data(&it.0))
        .collect()
}

fn may_hold_data(path: &std::path::Path) -> bool {
    let is_socket_directory = path.parent().is_some_and(|it| it.ends_with("run"))
        && path.extension().is_none()
        && !path.ends_with("dbus")
        && !path.ends_with("udev");
    is_socket_directory || path.parent().is_some() && !is_system_path(path)
}

/// Every host path that the service mounts, and whether it can write there.
fn mounted_paths(service: &Service) -> impl Iterator<Item = (PathBuf, bool)> {
    service.definition.mount_points().filter_map(|point| {
        let volume = service.definition.volume(&point.source_volume)?;
        Some((volume.host_path()?.into(), !point.read_only))
    })
}

/// Sets `has_host_data` on services that share a host path to which at least one of them writes, so that they run together.
fn pin_sharers(services: &mut [Service]) {
    let all = Vec::from_iter(services.iter().map(host_paths));
    for (place, service) in services
        .iter_mut()
        .enumerate()
        .filter(|(_, it)| it.is_single() && !it.is_stateful())
    {
        let mut others = all[..place].iter().chain(&all[place + 1..]).flatten();
        service.has_host_data |= others.any(|(other, is_written)| {
            all[place].iter().any(|(own, writes)| {
                (*writes || *is_written) && (own.starts_with(other) || other.starts_with(own))
            })
        });
    }
}

pub(super) fn add_volume(project: &str, services: &mut [Service]) {
    pin_sharers(services);
    let name = project.to_owned() + quorate_resources::extensions::COLOCATION_SUFFIX;
    let all = Vec::from_iter(services.iter().map(|it| {
        BTreeSet::from_iter(
            sticky_volumes(it)
                .into_iter()
                .chain(it.has_host_data.then(|| name.clone())),
        )
    }));
    for (service, own) in services.iter_mut().zip(&all) {
        for volume in &mut service.definition.volumes {
            if all
                .iter()
                .filter(|names| names.contains(&volume.name))
                .count()
                > 1
            {
                volume.set_label(quorate_resources::extensions::WRITERS_LABEL, "many");
            }
        }
        if may_be_split(own, &all) || own.contains(&name) {
            service
                .definition
                .volumes
                .push(task_definition::Volume::sticky(&name));
            service.definition.container_definitions[0]
                .mount_points
                .push(MountPoint::new(&name, PATH, true));
        }
    }
    list_paths(services);
}
