//! Finds the CPU architectures for which the cluster's registry has a task's images.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_resources::Resource;
use quorate_resources::images::{Image, RegistrySettings, Tag};

use super::rules::ARCHITECTURE;
use crate::State;
use crate::ids::DeploymentId;
use crate::image_use::split_image;
use crate::state::{Instance, RegisteredDefinition, Revision};
use crate::table::RowKey;

/// An instance with this attribute runs images of any architecture, for example through qemu-user.
const EMULATION_ATTRIBUTE: &str = "quorate.emulation";

/// An image of the cluster's registry, and the architectures that it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePlatforms {
    image: String,
    architectures: BTreeSet<String>,
}

impl ImagePlatforms {
    /// The images of `definition` whose architectures are known. `pinned` has the digests that a deployment runs, by container.
    pub(crate) fn of(
        state: &State,
        definition: &RegisteredDefinition,
        pinned: &BTreeMap<String, String>,
    ) -> Vec<Self> {
        let containers = definition.spec.containers.iter();
        containers
            .filter_map(|it| Self::of_image(state, &it.image, pinned.get(&it.name)))
            .collect()
    }

    /// The images of a deployment whose architectures are known.
    pub(crate) fn of_deployment(state: &State, id: DeploymentId) -> Vec<Self> {
        let of_revision = |it: &Revision| {
            Some(Self::of(
                state,
                state.definition(&it.spec.definition)?,
                &state.image_digests_of_revision(it),
            ))
        };
        state.revision(id).and_then(of_revision).unwrap_or_default()
    }

    fn of_image(state: &State, image: &str, pinned: Option<&String>) -> Option<Self> {
        let (host, repository, reference) = split_image(image)?;
        let reference = pinned.map_or(reference, String::as_str);
        let tag = part::<Tag>(state, repository, reference);
        let digest = tag.as_ref().map_or(reference, |it| it.digest.as_str());
        let platforms = part::<Image>(state, repository, digest)?.platforms?;
        let settings: RegistrySettings =
            state.table().read(RegistrySettings::ID).unwrap_or_default();
        let is_ours = settings.has_host(host, &platforms.registry_id)
            || state.nodes().any(|node| node.api_address == host);
        is_ours.then(|| Self {
            image: image.to_owned(),
            architectures: platforms.architectures,
        })
    }

    /// Whether the instance can run the image. An instance of an unknown architecture is assumed to.
    pub(crate) fn runs_on(&self, instance: &Instance) -> bool {
        let runnable = match instance.attribute(ARCHITECTURE) {
            Some("x86_64") => ["amd64", "386"],
            Some("arm64") => ["arm64", "arm"],
            _ => return true,
        };
        runnable.iter().any(|it| self.architectures.contains(*it))
            || instance.attribute(EMULATION_ATTRIBUTE) == Some("true")
    }
}

impl fmt::Display for ImagePlatforms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // BuildKit lists attestations as the architecture `unknown`.
        let names = self.architectures.iter().filter(|it| *it != "unknown");
        let names = Vec::from_iter(names.map(String::as_str)).join(" and ");
        write!(
            f,
            "The image {} is built for {names}, and not for the instance's CPU architecture.",
            self.image
        )
    }
}

fn part<T: Resource>(state: &State, repository: &str, name: &str) -> Option<T> {
    state
        .table()
        .get(&RowKey::new(T::KIND, repository).part(name))?
        .read()
}
