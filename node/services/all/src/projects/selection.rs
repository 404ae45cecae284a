//! `quorate up SERVICE`: a version that deploys only some services of the file.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_responses::project::{Service, Specification};
use quorate_services_base::json::{items, text};

use super::directories::Seeds;
use super::invalid;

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
