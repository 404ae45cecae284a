//! Tracks which checkout set each variable of an `env_file`. Such files are seldom in Git, so another checkout's copy may be outdated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_responses::project::{Origin, Specification};

use super::merge::members;
use super::mounts;
use super::row::{History, Project};

/// The checkout whose `env_file` set the variable at `path`, which is a member of a task definition.
pub(super) fn origin_of<'a>(
    project: &'a Project,
    history: &'a History,
    path: &[String],
) -> Option<&'a Origin> {
    let [_, container, _, key] = path else {
        return None;
    };
    let has_key = |all: &BTreeMap<String, BTreeSet<String>>| {
        all.get(container).is_some_and(|keys| keys.contains(key))
    };
    if let Some(checkout) = project
        .checkouts
        .iter()
        .find(|it| has_key(&it.env_file_keys))
    {
        return Some(&checkout.origin);
    }
    // A rollback brings back a variable that its checkout has removed.
    let sets_it = |it: &&Specification| {
        it.services
            .iter()
            .any(|it| members(&it.definition).contains_key(path))
    };
    history
        .values()
        .rfind(sets_it)
        .filter(|it| has_key(&it.env_file_keys))
        .map(|it| &it.origin)
}

/// Assigns the new keys of the deployed services to the newest checkout, and forgets the keys that those services have lost.
/// Each key is stored once, so that more checkouts do not make the row larger.
pub(super) fn record_keys(project: &mut Project, specification: &Specification) {
    let only = &project.versions[0].only;
    let selected = specification
        .services
        .iter()
        .filter(|it| only.contains(&it.name));
    let containers =
        BTreeSet::from_iter(selected.flat_map(|it| mounts::containers(&it.definition)));
    let is_deployed = |container: &str| only.is_empty() || containers.contains(container);
    let mut unassigned = specification.env_file_keys.clone();
    unassigned.retain(|container, _| is_deployed(container));
    for checkout in &mut project.checkouts {
        checkout.env_file_keys.retain(|container, keys| {
            if is_deployed(container) {
                keys.retain(|key| {
                    unassigned
                        .get_mut(container)
                        .is_some_and(|it| it.remove(key))
                });
            }
            !keys.is_empty()
        });
    }
    let newest = &mut project.checkouts[0].env_file_keys;
    for (container, keys) in unassigned.into_iter().filter(|it| !it.1.is_empty()) {
        newest.entry(container).or_default().extend(keys);
    }
}
