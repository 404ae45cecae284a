//! `quorate up SERVICE`: a version that deploys only some services of the file.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_responses::project::{Service, Specification, Version};
use quorate_services_base::json::{items, text};

use super::directories::Seeds;
use super::invalid;
use super::row::{History, Project};

fn volume_names(service: &Service) -> impl Iterator<Item = &str> {
    items(&service.definition["volumes"])
        .iter()
        .map(|it| text(&it["name"]))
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
    seeds: &mut Seeds,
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
    seeds
        .missing
        .retain(|it| specification.directories.contains_key(it));
    seeds
        .refilled
        .retain(|it| specification.directories.contains_key(it));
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
    let mut names = project.uncertain.get(&applied).cloned().unwrap_or_default();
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

/// Says what the newest version leaves out, if it is a rollback to a version with uncertain services.
pub(super) fn rollback_note(project: &Project) -> Option<String> {
    let target = project.versions.first()?.restores?;
    let names =
        Vec::from_iter(project.uncertain.get(&target)?.iter().map(String::as_str)).join(", ");
    Some(format!(
        "This rollback removes no service, and does not change these services: {names}. Version {target} did not deploy them, and their state at that time is not known. To restore every service, choose a version of the whole project with --to."
    ))
}
