//! Records what each checkout has submitted, including the variables of its env files. Such files are seldom in Git, so another
//! checkout's copy may be outdated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_operations::project::{Action, Origin, Specification};
use quorate_services_base::context::Context;

use super::merge::members;
use super::mounts;
use super::risks::deployed_by;
use super::row::{Checkout, History, Project};

const CHECKOUTS_KEPT: usize = 8;

/// Remembers what this checkout has submitted, for the checks of later submissions.
pub(super) fn record(cx: &Context<'_>, project: &mut Project, specification: &Specification) {
    let only = &project.versions[0].only;
    let fingerprints = specification
        .directories
        .iter()
        .filter(|it| it.1.is_empty || !it.1.fingerprint.is_empty());
    let mut checkout = Checkout {
        origin: specification.origin.clone(),
        deployed: deployed_by(
            specification
                .services
                .iter()
                .filter(|it| only.is_empty() || only.contains(&it.name)),
        ),
        fingerprints: fingerprints
            .map(|(name, it)| (name.clone(), it.fingerprint.clone()))
            .collect(),
        variables: specification.variables.clone(),
        env_file_keys: BTreeMap::new(),
        permissions: specification
            .directories
            .iter()
            .map(|(name, it)| (name.clone(), it.permissions.clone()))
            .collect(),
    };
    // Services that this submission did not deploy still run with the variables and files of the last submission.
    if let Some(last) = project.checkouts.first().filter(|_| !only.is_empty()) {
        let set = last
            .variables
            .iter()
            .filter(|it| *it.1 == quorate_operations::project::Variable::Set);
        checkout
            .variables
            .extend(set.map(|(name, it)| (name.clone(), *it)));
        checkout
            .origin
            .files
            .extend(last.origin.files.iter().cloned());
    }
    for old in Vec::from_iter(
        project
            .checkouts
            .extract_if(.., |it| it.origin.is_same_checkout(&specification.origin)),
    ) {
        checkout.env_file_keys.extend(old.env_file_keys);
        checkout
            .deployed
            .extend(old.deployed.into_iter().filter(|it| {
                !only.is_empty()
                    && (project.service(cx.state, it).is_some() || project.domains.contains_key(it))
            }));
    }
    project.checkouts.insert(0, checkout);
    project.checkouts.truncate(CHECKOUTS_KEPT);
    record_keys(project, specification);
}

/// Names the `env_file` that set the variable at `path`, which is a member of a task definition. Returns `None` if the variable has
/// another source, or if the checkout `own` set it.
pub(super) fn foreign_source(
    project: &Project,
    history: &History,
    own: &Origin,
    path: &[String],
) -> Option<String> {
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
        let origin = &checkout.origin;
        return (!origin.is_same_checkout(own)).then(|| format!("an env_file in {origin}"));
    }
    // A rollback brings back a variable that was removed. No checkout owns that variable.
    let sets_it = |it: &&Specification| {
        it.services.iter().any(|it| {
            members(&it.definition).keys().any(
                |set| matches!(&set[..], [_, owner, _, name] if (owner, name) == (container, key)),
            )
        })
    };
    let was_rolled_back = project
        .versions
        .iter()
        .any(|it| it.action == Action::Rollback);
    (was_rolled_back
        && history
            .values()
            .filter(sets_it)
            .any(|it| has_key(&it.env_file_keys)))
    .then(|| "the env_file of a version that a rollback restored".to_owned())
}

/// Assigns the new keys of the deployed services to the newest checkout, and forgets the keys that those services have lost.
/// Each key is stored once, so that more checkouts do not make the row larger.
fn record_keys(project: &mut Project, specification: &Specification) {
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
        for (container, keys) in &mut checkout.env_file_keys {
            if !is_deployed(container) {
                continue;
            }
            let Some(submitted) = unassigned.get_mut(container) else {
                keys.clear();
                continue;
            };
            // The checkout keeps the keys that are still submitted, so those keys need no new owner.
            keys.retain(|key| submitted.contains(key));
            submitted.retain(|key| !keys.contains(key));
        }
        checkout.env_file_keys.retain(|_, keys| !keys.is_empty());
    }
    let newest = &mut project.checkouts[0].env_file_keys;
    for (container, keys) in unassigned.into_iter().filter(|it| !it.1.is_empty()) {
        newest.entry(container).or_default().extend(keys);
    }
}
