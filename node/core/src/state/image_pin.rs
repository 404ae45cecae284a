//! The digest that a container runs. ECS records it for one deployment. A *pin* records it for all tasks of a project or of a launched
//! service, until the user asks for a pull.
//!
//! A container names its pin with a label. The pin's owner creates the row, and the first pull of the image fills in the digest.

use std::collections::BTreeMap;

use quorate_resources::profile::PIN_LABEL;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{RegisteredDefinition, Revision, State, Task};
use crate::documents::ContainerSpec;
use crate::ids::ClusterName;
use crate::table::{Row, RowKey};

/// The kinds of the rows that own pins, by the first word of the label.
const OWNERS: [(&str, &str); 2] = [
    ("project", "quorate:project"),
    ("launch", "ecs:express-service"),
];
const PART_PREFIX: &str = "image/";

/// What an image's tag meant when it was first pulled. It is a part of its owner's row, and is deleted with that row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePin {
    /// Only this cluster's tasks read or fill the pin.
    pub cluster: ClusterName,
    /// The reference, as the definition has it.
    pub image: String,
    /// `None` until the image has been pulled.
    pub digest: Option<String>,
}

impl ImagePin {
    /// The label for a pin of the row `owner`. Each requested pull has a new `token`, which must not contain a slash.
    #[must_use]
    pub fn label(owner: &RowKey, token: &str) -> String {
        let word = OWNERS
            .iter()
            .find(|it| it.1 == owner.kind)
            .map_or("", |it| it.0);
        format!("{word}/{}/{token}", owner.id)
    }

    /// The key of the pin that a container with this label and this image uses.
    #[must_use]
    pub fn key(label: &str, image: &str) -> Option<RowKey> {
        let (word, rest) = label.split_once('/')?;
        let (id, token) = rest.rsplit_once('/')?;
        let (_, kind) = OWNERS.iter().find(|it| it.0 == word)?;
        let hash = u64::from_be_bytes(*Sha256::digest(image).first_chunk()?);
        Some(RowKey::new(kind, id).part(&format!("{PART_PREFIX}{token}/{hash:016x}")))
    }
}

impl State {
    /// The rows of an owner's pins.
    pub fn image_pins_of<'a>(&'a self, owner: &RowKey) -> impl Iterator<Item = &'a Row> + use<'a> {
        self.table().parts(owner, PART_PREFIX)
    }

    /// Every pin, with the key of its row.
    pub(crate) fn image_pins(&self) -> impl Iterator<Item = (&RowKey, ImagePin)> {
        let owners = OWNERS
            .iter()
            .flat_map(|(_, kind)| self.table().resources(kind, ""));
        let rows = owners.flat_map(|owner| self.image_pins_of(&owner.key));
        rows.filter_map(|row| Some((&row.key, row.read()?)))
    }

    /// The pin that a container uses in `cluster`, with its row.
    #[must_use]
    pub fn image_pin(
        &self,
        cluster: &ClusterName,
        container: &ContainerSpec,
    ) -> Option<(&Row, ImagePin)> {
        let key = ImagePin::key(container.docker_labels.get(PIN_LABEL)?, &container.image)?;
        let row = self.table().get(&key)?;
        let pin: ImagePin = row.read()?;
        (pin.cluster == *cluster && pin.image == container.image).then_some((row, pin))
    }

    /// The digests that are settled for the containers of a definition, by container name. `revision` is that of a service's task.
    #[must_use]
    pub fn image_digests(
        &self,
        cluster: &ClusterName,
        definition: &RegisteredDefinition,
        revision: Option<&Revision>,
    ) -> BTreeMap<String, String> {
        let mut digests = revision
            .map(|it| it.image_digests.clone())
            .unwrap_or_default();
        for container in &definition.spec.containers {
            if let Some(digest) = self
                .image_pin(cluster, container)
                .and_then(|(_, pin)| pin.digest)
            {
                digests.insert(container.name.clone(), digest);
            }
        }
        digests
    }

    /// The digests that are settled for the tasks of a service's revision, by container name.
    #[must_use]
    pub fn image_digests_of_revision(&self, revision: &Revision) -> BTreeMap<String, String> {
        let definition = self.definition(&revision.spec.definition);
        definition
            .map(|it| self.image_digests(&revision.service.cluster, it, Some(revision)))
            .unwrap_or_default()
    }

    /// The digests that are settled for a task, by container name.
    #[must_use]
    pub fn image_digests_of_task(&self, task: &Task) -> BTreeMap<String, String> {
        let revision = task
            .service
            .as_ref()
            .and_then(|it| self.revision(it.deployment));
        let definition = self.definition(&task.definition);
        definition
            .map(|it| self.image_digests(&task.cluster, it, revision))
            .unwrap_or_default()
    }
}
