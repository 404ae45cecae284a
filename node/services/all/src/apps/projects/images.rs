//! Keeps the digests of a project's images from one version to the next. A service keeps its image until its
//! reference changes, or the user asks for a pull of that service.

use quorate_core::State;
use quorate_core::ids::ServiceKey;
use quorate_core::state::ImagePin;
use quorate_operations::project::{Service, Specification, Submission, Version};
use quorate_resources::profile::PIN_LABEL;
use quorate_resources::task_definition::{ContainerDefinition, TaskDefinition};
use quorate_services_base::context::Context;

use super::pass::{Flow, Pass};
use super::row::{History, Project};
use crate::apps::image_pins::{self, label_of};

fn containers_of(service: &Service) -> &[ContainerDefinition] {
    &service.definition.container_definitions
}

pub(super) fn containers(
    specification: &Specification,
) -> impl Iterator<Item = &ContainerDefinition> {
    specification.services.iter().flat_map(containers_of)
}

/// The label that a container keeps: its own from the newest version that has the same reference, or else that of another container
/// with this reference.
fn kept_label(
    state: &State,
    project: &Project,
    history: &History,
    family: &str,
    container: &ContainerDefinition,
) -> Option<String> {
    let earlier = || {
        let all = history.values().rev().flat_map(containers);
        all.filter(|it| it.image == container.image && label_of(it).is_some())
    };
    let own = earlier().find(|it| it.name == container.name);
    let adopted = || {
        let key = ServiceKey {
            cluster: project.cluster.clone(),
            name: family.parse().ok()?,
        };
        image_pins::adopted_label(state, &project.key(), &key, container)
    };
    let label = |it: &ContainerDefinition| label_of(it).map(str::to_owned);
    own.and_then(label)
        .or_else(adopted)
        .or_else(|| earlier().next().and_then(label))
}

/// A container of a specification that is to get the label of an image pin.
struct ContainerToPin {
    service_index: usize,
    container_index: usize,
    image: String,
    /// The label that the container can keep from an earlier deployment.
    kept_label: Option<String>,
}

/// Gives each container that the version deploys the label of its pin. A rollback keeps the labels that its specification has.
pub(super) fn label(
    cx: &Context<'_>,
    project: &Project,
    history: &History,
    (submission, version): (&Submission, &Version),
    specification: &mut Specification,
) {
    let fresh = ImagePin::label(&project.key(), &version.number.to_string());
    let mut to_pin = Vec::new();
    for (service_index, service) in specification.services.iter().enumerate() {
        let is_deployed = version.only.is_empty() || version.only.contains(&service.name);
        if !is_deployed {
            continue;
        }
        for (container_index, container) in containers_of(service).iter().enumerate() {
            let has_restored_label = version.restores.is_some() && label_of(container).is_some();
            if has_restored_label || !image_pins::is_movable(container) {
                continue;
            }
            to_pin.push(ContainerToPin {
                service_index,
                container_index,
                image: container.image.clone(),
                kept_label: kept_label(cx.state, project, history, &service.family, container),
            });
        }
    }
    for container in &to_pin {
        let image = &container.image;
        let kept = container.kept_label.as_ref().or_else(|| {
            to_pin
                .iter()
                .filter(|other| other.image == *image)
                .find_map(|other| other.kept_label.as_ref())
        });
        let service = &mut specification.services[container.service_index];
        let seen = submission.pulls.get(image);
        let is_pulled = seen.is_some() || submission.recreates(&service.name);
        // A pull replaces a pin only if the tag may now name another image.
        let label = match kept {
            Some(kept) if is_pulled && image_pins::may_have_moved(cx, kept, image, seen) => &fresh,
            Some(kept) => kept,
            None => &fresh,
        };
        service.definition.container_definitions[container.container_index]
            .set_label(PIN_LABEL, label);
    }
}

/// Describes, for each container that keeps its reference, how its image changes between two definitions.
pub(super) fn differences(
    state: &State,
    before: &TaskDefinition,
    after: &TaskDefinition,
) -> Vec<String> {
    let shown = |container: &ContainerDefinition| {
        image_pins::digest_of(state, container).map(|it| format!("{it:.19}"))
    };
    let describe = |new: &ContainerDefinition| {
        let old = before
            .container_definitions
            .iter()
            .find(|it| it.name == new.name && it.image == new.image)?;
        let name = new.name.as_str();
        match (shown(old), shown(new)) {
            _ if label_of(old) == label_of(new) => None,
            (Some(old), Some(new)) => Some(format!("{name}.image: {old} -> {new}")),
            (Some(old), None) => Some(format!("{name}.image: {old} -> what the tag means now")),
            (None, _) => Some(format!(
                "{name}.image: keeps its digest from now on, until you ask for a pull"
            )),
        }
    };
    after
        .container_definitions
        .iter()
        .filter_map(describe)
        .collect()
}

impl Pass<'_> {
    pub(super) fn ensure_pins(&mut self) -> Flow {
        let wanted = self.selected().into_iter().flat_map(containers_of);
        Ok(image_pins::create(
            &mut self.steps,
            &self.project.key(),
            &self.project.cluster,
            wanted,
        )?)
    }

    /// Deletes the pins that no kept version and no service needs.
    pub(super) fn prune_pins(&mut self) -> Flow {
        let state = self.steps.cx.state;
        let mut kept = image_pins::named_by(self.history.values().flat_map(containers));
        kept.extend(
            self.project
                .services(state)
                .flat_map(|it| image_pins::used_by(state, it, 0)),
        );
        Ok(image_pins::prune(
            &mut self.steps,
            &self.project.key(),
            &kept,
        )?)
    }
}
