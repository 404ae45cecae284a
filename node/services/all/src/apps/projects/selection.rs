//! `quorate up SERVICE`: a version that deploys only some services of the file.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_operations::project::{Service, Specification, Version};

use super::directories::Seeds;
use super::invalid;
use super::row::{History, Project};

fn volume_names(service: &Service) -> impl Iterator<Item = &str> {
    service.definition.volumes.iter().map(|it| it.name.as_str())
}

fn drop_unused_directories(specification: &mut Specification) {
    let used = BTreeSet::from_iter(specification.services.iter().flat_map(volume_names));
    specification
        .directories
        .retain(|name, _| used.contains(name.as_str()));
}

/// Reduces a specification to the named services and their dependencies, and returns the names of all of them. A service that shares
/// an edited directory with them is included, because its next task would otherwise restore the old content.
pub(super) fn select(
    specification: &mut Specification,
    names: &BTreeSet<String>,
    seeds: &Seeds,
) -> Result<BTreeSet<String>, Exception> {
    let services = &specification.services;
    if let Some(name) = names
        .iter()
        .find(|name| services.iter().all(|it| it.name != **name))
    {
        return Err(invalid(format!(
            "The project has no enabled service {name:.255}."
        )));
    }
    let mut selected = BTreeSet::new();
    let mut open = Vec::from_iter(names);
    while let Some(name) = open.pop() {
        for service in services
            .iter()
            .filter(|it| it.name == *name && selected.insert(name.clone()))
        {
            open.extend(service.depends_on.iter().map(|it| &it.name));
            for volume in volume_names(service).filter(|it| seeds.refilled.contains(*it)) {
                open.extend(
                    services
                        .iter()
                        .filter(|it| volume_names(it).any(|it| it == volume))
                        .map(|it| &it.name),
                );
            }
        }
    }
    specification
        .services
        .retain(|it| selected.contains(&it.name));
    drop_unused_directories(specification);
    Ok(selected)
}

/// Completes a specification of some services with the other services of `newest`, the last version that was applied.
pub(super) fn add_unselected(mut newest: Specification, specification: &mut Specification) {
    for service in std::mem::take(&mut specification.services) {
        match newest
            .services
            .iter_mut()
            .find(|it| it.name == service.name)
        {
            Some(old) => *old = service,
            None => newest.services.push(service),
        }
    }
    newest.networks.append(&mut specification.networks);
    newest.directories.append(&mut specification.directories);

    specification.services = newest.services;
    specification.networks = newest.networks;
    specification.directories = newest.directories;
    drop_unused_directories(specification);
}

/// What a specification says about a service, including the content of its directories.
fn content<'a>(
    specification: &'a Specification,
    name: &str,
) -> Option<(&'a Service, Vec<&'a str>)> {
    let service = specification.services.iter().find(|it| it.name == name)?;
    let directories = volume_names(service).filter_map(|it| specification.directories.get(it));
    Some((
        service,
        directories.map(|it| it.fingerprint.as_str()).collect(),
    ))
}

/// The services that a new version does not deploy, and that may run differently than its specification says. A version that failed
/// or was superseded has deployed an unknown part of its changes.
pub(super) fn uncertain(
    project: &Project,
    history: &History,
    version: &Version,
    specification: &Specification,
) -> BTreeSet<String> {
    if version.only.is_empty() {
        return BTreeSet::new();
    }
    let applied = project
        .applied_versions(history)
        .next()
        .map_or(0, |(it, _)| it.number);
    // The version that made a service uncertain may have left the history.
    let inherited = project.uncertain.range(applied..).flat_map(|it| it.1);
    let mut names = BTreeSet::from_iter(inherited.cloned());
    for (_, earlier) in history.range(applied..) {
        let all = earlier
            .services
            .iter()
            .chain(&specification.services)
            .map(|it| &it.name);
        names.extend(
            all.filter(|it| content(earlier, it) != content(specification, it))
                .cloned(),
        );
    }
    &names - &version.only
}

/// The services to which a rollback to `target` is limited. Empty if the rollback restores the whole project.
pub(super) fn restorable(
    project: &Project,
    target: &Version,
    stored: &Specification,
) -> BTreeSet<String> {
    let uncertain = project.uncertain.get(&target.number);
    let has_baseline = project
        .versions
        .iter()
        .any(|it| it.number <= target.number && project.is_baseline(it));
    if has_baseline && uncertain.is_none() {
        return BTreeSet::new();
    }
    let names = stored.services.iter().map(|it| it.name.clone());
    names
        .filter(|name| uncertain.is_none_or(|it| !it.contains(name)))
        .collect()
}

/// Limits the seeds to the volumes of the services in `only`.
pub(super) fn limit_seeds(
    specification: &Specification,
    only: &BTreeSet<String>,
    seeds: &mut Seeds,
) {
    let selected = specification
        .services
        .iter()
        .filter(|it| only.contains(&it.name));
    let used = BTreeSet::from_iter(selected.flat_map(volume_names));
    seeds.missing.retain(|it| used.contains(it.as_str()));
    seeds.refilled.retain(|it| used.contains(it.as_str()));
}
