//! Describes what each kept version of a project runs, and how it differs from the version before it.

use std::collections::BTreeSet;

use quorate_core::State;
use quorate_operations::project::{Service, Specification, Version};

use super::images;
use super::merge::{self, Values, members};
use super::row::History;
use crate::apps::image_pins;

pub(super) fn add_details(state: &State, history: &History, versions: &mut [Version]) {
    for version in versions {
        let Some(specification) = history.get(&version.number) else {
            continue;
        };
        for container in images::containers(specification) {
            let digest = image_pins::digest_of(state, container).map(|it| format!("@{it}"));
            let image = format!("{}{}", container.image.as_str(), digest.unwrap_or_default());
            version.images.insert(container.name.clone(), image);
        }
        if let Some((_, before)) = history.range(..version.number).next_back() {
            version.changes = differences(state, before, specification);
        }
    }
}

fn differences(state: &State, before: &Specification, after: &Specification) -> Vec<String> {
    let names = BTreeSet::from_iter(
        before
            .services
            .iter()
            .chain(&after.services)
            .map(|it| &it.name),
    );
    let of_service = |name: &String| match [before, after]
        .map(|all| all.services.iter().find(|it| it.name == *name))
    {
        [Some(old), Some(new)] => service_differences(state, old, new),
        [None, _] => vec![format!("{name}: added")],
        [_, None] => vec![format!("{name}: removed")],
    };
    let has_other_files = |volume: &&String| {
        let [old, new] =
            [before, after].map(|it| it.directories.get(*volume).map(|it| &it.fingerprint));
        old.is_some() && old != new
    };
    let files = after
        .directories
        .iter()
        .filter(|it| has_other_files(&it.0))
        .map(|(_, it)| format!("{}: changed", it.path));
    names
        .into_iter()
        .flat_map(of_service)
        .chain(files)
        .collect()
}

fn service_differences(state: &State, old: &Service, new: &Service) -> Vec<String> {
    let mut all = merge::differences(
        &members(&old.definition),
        &members(&new.definition),
        Values::Shown,
    );
    all.extend(images::differences(state, &old.definition, &new.definition));
    if let Some((from, to)) = old.replicas.zip(new.replicas).filter(|it| it.0 != it.1) {
        all.push(format!("{}.replicas: {from} -> {to}", new.name));
    }
    let others = [
        ("ports", old.ports != new.ports),
        ("domains", old.domains != new.domains),
        ("networks", old.networks != new.networks),
        ("schedules", old.schedules != new.schedules),
    ];
    all.extend(
        others
            .iter()
            .filter(|it| it.1)
            .map(|it| format!("{}.{}: changed", new.name, it.0)),
    );
    all
}
