//! Decides which [`ImagePin`] a container of a project or of a launched service uses, and creates and deletes the pins.
//!
//! A pin's label ends with a *token*. A requested pull gets a new token, and so a new task definition, which a rollback can undo.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_core::state::ImagePin;
use quorate_core::table::RowKey;
use quorate_resources::extensions::IMAGE_ID_LABEL;
use quorate_resources::profile::PIN_LABEL;
use quorate_resources::task_definition::ContainerDefinition;
use quorate_services_base::access;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::shared_rows::image_rows;
use quorate_services_images::ecr::access::needs_to_pull;
use quorate_services_images::ecr::names::ImageName;

use crate::apps::steps::Steps;

/// Starts the token of a pin that takes over the digest which follows, from a deployment that had no pin.
const ADOPTED: &str = "running-";

/// Whether the container's image is named by a tag that a registry can move.
pub(crate) fn is_movable(container: &ContainerDefinition) -> bool {
    !container.image.contains('@') && container.label(IMAGE_ID_LABEL).is_none()
}

pub(crate) fn label_of(container: &ContainerDefinition) -> Option<&str> {
    container.label(PIN_LABEL)
}

fn key_of(container: &ContainerDefinition) -> Option<RowKey> {
    ImagePin::key(label_of(container)?, &container.image)
}

/// What the tag means now, if the image is in the cluster's registry and the caller may pull it.
fn in_registry(cx: &Context<'_>, image: &str) -> Option<String> {
    let name = ImageName::in_registry(cx.state, cx.arn_scope, image)?;
    let mut needs = needs_to_pull(cx.state, cx.arn_scope, image).into_iter();
    let found = image_rows::image(cx.state, name.repository, name.reference)?;
    needs
        .all(|need| access::check(cx, need).is_ok())
        .then_some(found.key.part)
}

/// The digest that a label stands for, as far as that is settled.
fn digest_with(state: &State, label: &str, image: &str) -> Option<String> {
    let pin = ImagePin::key(label, image).and_then(|key| Record::<ImagePin>::at(state, &key));
    let adopted = label.rsplit('/').next()?.strip_prefix(ADOPTED);
    pin.and_then(|it| it.data.digest)
        .or(adopted.map(str::to_owned))
}

/// The digest that the container runs, as far as that is settled.
pub(crate) fn digest_of(state: &State, container: &ContainerDefinition) -> Option<String> {
    digest_with(state, label_of(container)?, &container.image)
}

/// The label that keeps the digest with which a service last ran this container without a pin.
pub(crate) fn adopted_label(
    state: &State,
    owner: &RowKey,
    service: &ServiceKey,
    container: &ContainerDefinition,
) -> Option<String> {
    let revisions = state
        .deployments_of(service)
        .filter_map(|it| state.revision(it.id));
    let digests = revisions.filter_map(|revision| {
        let mut all = state
            .definition(&revision.spec.definition)?
            .spec
            .containers
            .iter();
        let same = all.find(|it| it.name == container.name && it.image == container.image)?;
        let digest = revision.image_digests.get(&same.name)?;
        (!same.docker_labels.contains_key(PIN_LABEL)).then_some((revision.created_at, digest))
    });
    let (_, digest) = digests.max()?;
    Some(ImagePin::label(owner, &format!("{ADOPTED}{digest}")))
}

/// Whether a pull could give another image than the pin `label` has. `seen` has the digests that the client found for the tag.
pub(crate) fn may_have_moved(
    cx: &Context<'_>,
    label: &str,
    image: &str,
    seen: Option<&BTreeSet<String>>,
) -> bool {
    digest_with(cx.state, label, image).is_some_and(|digest| match in_registry(cx, image) {
        Some(now) => now != digest,
        None => seen.is_none_or(|all| !all.contains(&digest)),
    })
}

/// Creates the pins that the containers name and that do not exist yet.
pub(crate) fn create<'a>(
    steps: &mut Steps<'_>,
    owner: &RowKey,
    cluster: &ClusterName,
    containers: impl Iterator<Item = &'a ContainerDefinition>,
) -> Result<(), Exception> {
    let named = BTreeMap::from_iter(containers.filter_map(|it| Some((key_of(it)?, it))));
    let mut changes = Changes::default();
    for (key, container) in named.into_iter().filter(|(key, _)| key.part("") == *owner) {
        let stored = Record::<ImagePin>::at(&steps.state, &key);
        if stored
            .as_ref()
            .is_some_and(|it| it.data.cluster == *cluster)
        {
            continue;
        }
        let image = &container.image;
        let pin = ImagePin {
            cluster: cluster.clone(),
            image: image.to_owned(),
            digest: digest_of(&steps.state, container).or_else(|| in_registry(steps.cx, image)),
        };
        changes.put(&match stored {
            Some(of_former_cluster) => of_former_cluster.replaced(pin),
            None => Record::with_key(key, pin),
        });
    }
    steps.apply_changes(changes)
}

/// Deletes the owner's pins that none of `kept` names.
pub(crate) fn prune(
    steps: &mut Steps<'_>,
    owner: &RowKey,
    kept: &BTreeSet<RowKey>,
) -> Result<(), Exception> {
    let mut changes = Changes::default();
    for row in steps
        .state
        .image_pins_of(owner)
        .filter(|it| !kept.contains(&it.key))
    {
        changes.delete_key(row.key.clone());
    }
    steps.apply_changes(changes)
}

/// The pins that these containers name.
pub(crate) fn named_by<'a>(
    containers: impl Iterator<Item = &'a ContainerDefinition>,
) -> BTreeSet<RowKey> {
    containers.filter_map(key_of).collect()
}

/// The pins that the service runs, or that a failed deployment would return to. `past` more deployments are included.
pub(crate) fn used_by(
    state: &State,
    service: &quorate_core::state::Service,
    past: usize,
) -> BTreeSet<RowKey> {
    let current = service
        .deployments
        .iter()
        .map(|it| it.id)
        .chain(service.completed);
    let ids = current.chain(
        state
            .deployments_of(&service.key)
            .take(past)
            .map(|it| it.id),
    );
    let definitions = ids.filter_map(|id| state.definition(&state.revision(id)?.spec.definition));
    let containers = definitions.flat_map(|it| &it.spec.containers);
    containers
        .filter_map(|it| ImagePin::key(it.docker_labels.get(PIN_LABEL)?, &it.image))
        .collect()
}
