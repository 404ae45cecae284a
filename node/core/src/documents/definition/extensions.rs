//! Parses and validates the labels of [`quorate_resources::extensions`] in a task definition.

use quorate_resources::extensions::{
    CAPABILITY, Extensions, LABEL, OFFLINE_RESTART_LABEL, SEED_LABEL, WRITERS_LABEL,
};
use serde_json::{Map, Value};

use super::features::items;
use super::{DefinitionError, DefinitionSpec};
use crate::image_use::split_image;

impl DefinitionSpec {
    pub(super) fn read_extensions(
        &mut self,
        document: &Map<String, Value>,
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
        for volume in items(document.get("volumes")) {
            let (name, labels) = (
                volume["name"].as_str().unwrap_or_default(),
                &volume["dockerVolumeConfiguration"]["labels"],
            );
            let invalid = |label, what| {
                Err(DefinitionError::Task(format!(
                    "The label {label} of volume '{name}' must be {what}."
                )))
            };
            match labels[SEED_LABEL].as_str() {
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
            match labels[WRITERS_LABEL].as_str() {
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

/// Whether the labels request a sub-path mount. A sub-path is mounted by its host path, which another container could replace with a link.
pub(super) fn has_sub_paths(labels: &Value) -> bool {
    labels[LABEL]
        .as_str()
        .and_then(|text| serde_json::from_str::<Extensions>(text).ok())
        .is_some_and(|it| !it.sub_paths.is_empty())
}
