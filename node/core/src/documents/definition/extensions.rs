//! Parses and validates the labels of [`quorate_resources::extensions`] in a task definition.

use quorate_resources::extensions::{
    CAPABILITY, Extensions, LABEL, OFFLINE_RESTART_LABEL, SEED_LABEL, WRITERS_LABEL,
};
use quorate_resources::task_definition::TaskDefinition;

use super::{DefinitionError, DefinitionSpec};
use crate::image_use::split_image;

impl DefinitionSpec {
    pub(super) fn read_extensions(
        &mut self,
        definition: &TaskDefinition,
    ) -> Result<(), DefinitionError> {
        let mut needs_capability = false;
        for container in &self.containers {
            if container
                .docker_labels
                .get(OFFLINE_RESTART_LABEL)
                .is_some_and(|it| it.parse::<bool>().is_err())
            {
                return Err(container.setting(format!(
                    "The label {OFFLINE_RESTART_LABEL} must be 'true' or 'false'."
                )));
            }
            let Some(text) = container.docker_labels.get(LABEL) else {
                continue;
            };
            let parsed: Extensions = serde_json::from_str(text).map_err(|error| {
                container.setting(format!("The label {LABEL} is invalid: {error}."))
            })?;
            needs_capability |= parsed.needs_capability();
        }
        for volume in &definition.volumes {
            let name = &volume.name;
            let invalid = |label, what| {
                Err(DefinitionError::Task(format!(
                    "The label {label} of volume '{name}' must be {what}."
                )))
            };
            match volume.label(SEED_LABEL) {
                Some(image) if split_image(image).is_some() && image.contains('@') => {
                    self.seed_images.push(image.to_owned());
                }
                Some(_) => {
                    return invalid(
                        SEED_LABEL,
                        "an image in the cluster's registry, with its digest",
                    );
                }
                None => {}
            }
            match volume.label(WRITERS_LABEL) {
                Some("many") => self.multi_writer_volumes.push(name.to_owned()),
                Some(_) => return invalid(WRITERS_LABEL, "'many'"),
                None => {}
            }
        }
        self.requires_attributes.extend(
            (needs_capability || !self.seed_images.is_empty()).then(|| CAPABILITY.to_owned()),
        );
        Ok(())
    }

    /// The extensions of the first container, which also apply to the whole task.
    #[must_use]
    pub fn extensions(&self) -> Extensions {
        self.containers
            .first()
            .map(|it| Extensions::of(&it.docker_labels))
            .unwrap_or_default()
    }

    /// The images of the containers, and the images that seed the volumes.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        self.containers
            .iter()
            .map(|it| &it.image)
            .chain(&self.seed_images)
    }
}
