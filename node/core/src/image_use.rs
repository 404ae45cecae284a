//! Finds the images that tasks and services use. `apply` depends on this logic, so changing it requires a new state version.

use std::collections::BTreeSet;

use quorate_bugs::{Bug, is_seeded};
use serde::{Deserialize, Serialize};

use crate::ids::DeploymentId;
use crate::state::{RegisteredDefinition, RolloutStatus, Service, ServiceStatus, State};

/// Images that were found unused in an earlier state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnusedImages {
    /// Pairs of a repository and a tag or digest.
    images: BTreeSet<(String, String)>,
    /// See [`revision_counts`].
    revisions: (u64, u64),
}

impl UnusedImages {
    /// Records that `images` are unused in `state`. Each image is a repository with a tag or digest.
    #[must_use]
    pub fn new(state: &State, images: BTreeSet<(String, String)>) -> Self {
        Self {
            images,
            revisions: revision_counts(state),
        }
    }

    pub(crate) fn are_unused(&self, state: &State) -> bool {
        let images = BTreeSet::from_iter(
            self.images
                .iter()
                .map(|(repository, reference)| (&**repository, &**reference)),
        );
        let mut is_used = revision_counts(state) != self.revisions;
        for_each_use(state, |image, digest, _| {
            is_used |= split_image(image).is_some_and(|(_, repository, reference)| {
                images.contains(&(repository, reference))
                    || digest.is_some_and(|digest| images.contains(&(repository, digest)))
            });
        });
        !is_used || is_seeded(Bug::UsedImageExpired)
    }
}

/// Counts all revisions ever registered, and the active revisions. While both counts are unchanged, a schedule that names only a
/// family resolves to the same revision.
fn revision_counts(state: &State) -> (u64, u64) {
    state
        .families
        .values()
        .fold((0, 0), |(all, active), family| {
            (all + family.last_revision, active + family.active_count)
        })
}

/// Whether Docker would treat this first component of an image name as a registry host.
#[must_use]
pub fn is_host(host: &str) -> bool {
    host.len() <= 255
        && (host.contains(['.', ':']) || host == "localhost")
        && host
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte))
}

/// The registry's host, the repository, and the digest or else the tag. `None` without a registry.
#[must_use]
pub fn split_image(image: &str) -> Option<(&str, &str, &str)> {
    let (host, path) = image.split_once('/').filter(|(host, _)| is_host(host))?;
    let (named, digest) = path
        .split_once('@')
        .map_or((path, None), |(named, digest)| (named, Some(digest)));
    let (repository, tag) = named.split_once(':').unwrap_or((named, "latest"));
    Some((host, repository, digest.unwrap_or(tag)))
}

type Visit<'a> = &'a mut dyn FnMut(&str, Option<&String>, &str);

/// Calls `visit` with each image, the digest that it meant when it was pulled, and its user. Rollback targets and hooks count.
pub fn for_each_use(state: &State, mut visit: impl FnMut(&str, Option<&String>, &str)) {
    let visit = &mut visit;
    for service in state
        .services()
        .filter(|it| it.status != ServiceStatus::Inactive)
    {
        of_service(visit, state, service);
    }
    for (key, pin) in state.image_pins() {
        visit(
            &pin.image,
            pin.digest.as_ref(),
            &format!("a version of {}", key.id),
        );
    }
    let mut seen = BTreeSet::new();
    for task in state.tasks().filter(|it| it.holds_resources()) {
        let service = task.service.as_ref().map(|it| &it.name);
        for container in task.containers.iter().filter(|it| {
            service.is_none() || seen.insert((&task.cluster, service, &it.image, &it.image_digest))
        }) {
            let user = service.map_or_else(
                || format!("task {}", task.id),
                |name| format!("service {}/{name}", task.cluster),
            );
            visit(&container.image, Some(&container.image_digest), &user);
        }
    }
    for task in state
        .waiting_tasks()
        .filter(|it| it.stopped.is_none() && it.new.service.is_none())
    {
        of_definition(
            visit,
            state.definition(&task.new.wish.definition),
            &format!("task {}", task.new.id),
        );
    }
}

fn of_definition(visit: Visit<'_>, definition: Option<&RegisteredDefinition>, user: &str) {
    for image in definition.iter().flat_map(|it| it.spec.images()) {
        visit(image, None, user);
    }
}

fn of_service(visit: Visit<'_>, state: &State, service: &Service) {
    let user = format!("service {}/{}", service.key.cluster, service.key.name);
    let current: Vec<DeploymentId> = service.deployments.iter().map(|it| it.id).collect();
    let earlier: Vec<_> = state
        .deployments_of(&service.key)
        .filter(|it| it.status == RolloutStatus::Successful && !current.contains(&it.id))
        .collect();
    // Also keep the latest deployment of a different definition, which a forced redeployment must not displace.
    let is_other = |id| {
        state.revision(id).map(|it| &it.spec.definition)
            != service.primary().map(|it| &it.definition)
    };
    let previous = [false, true].map(|only_other| {
        earlier
            .iter()
            .filter(|it| !only_other || is_other(it.id))
            .max_by_key(|it| it.created_at)
            .map(|it| it.id)
    });
    let ids = current
        .iter()
        .copied()
        .chain(service.completed)
        .chain(previous.into_iter().flatten());
    for revision in ids.filter_map(|id| state.revision(id)) {
        let user = if current.contains(&revision.id) {
            user.clone()
        } else {
            format!("rollback of {user}")
        };
        let definition = state.definition(&revision.spec.definition);
        for image in definition.iter().flat_map(|it| &it.spec.seed_images) {
            visit(image, None, &user);
        }
        let digests = state.image_digests_of_revision(revision);
        for container in definition.iter().flat_map(|it| &it.spec.containers) {
            visit(&container.image, digests.get(&container.name), &user);
        }
    }
    let of_hooks = service
        .spec
        .hooks
        .iter()
        .filter_map(|hook| hook.runs.as_ref()?.definition.as_ref());
    for id in of_hooks.chain(service.deployments.iter().map(|it| &it.definition)) {
        of_definition(visit, state.definition(id), &user);
    }
}
