//! Builds a project's images, reads the volumes that they declare, and deletes old builds.

use std::collections::{BTreeMap, BTreeSet};

use quorate_compose::IMAGE_SOURCE;
use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_responses::ecs;
use serde_json::{Value, json};

use super::volumes::mounts;
use super::{Applier, Result};
use crate::commands::image::{self, build};
use crate::response::Typed;

/// The number of unused images that are kept in each repository.
const BUILDS_KEPT: usize = 3;

pub(super) struct Image {
    name: String,
    /// The image's ports and volumes. `None` if this machine cannot read the image.
    facts: Option<quorate_agent::ImageFacts>,
}

/// Whether the definition was written without regard to its images' volumes.
fn is_unchecked(definition: &ecs::TaskDefinition) -> bool {
    let containers = &definition.container_definitions;
    !containers.is_empty()
        && containers
            .iter()
            .all(|it| !it.docker_labels.contains_key(REQUIRE_MOUNTS_LABEL))
}

impl Applier<'_> {
    /// Builds or inspects every image. Returns the volume paths that the images declare, by container, and a list of risks. Paths
    /// from the previous revision are kept, because this machine may lack an image that an earlier `up` on another machine could
    /// read.
    pub(in super::super) async fn ensure_images(
        &mut self,
        rebuilds: bool,
        is_dry_run: bool,
    ) -> Result<(BTreeMap<String, BTreeSet<String>>, Vec<String>)> {
        let mut risks = Vec::new();
        let mut volumes = BTreeMap::<_, BTreeSet<_>>::new();
        for service in &self.project.services {
            let before = self.newest(&service.family).await?.task_definition;
            let is_unchecked = service.is_single() && is_unchecked(&before);
            for container in service
                .definition
                .clone()
                .typed::<ecs::TaskDefinition>()?
                .container_definitions
            {
                if !self.images.contains_key(&container.image) {
                    let name = self
                        .built(&container.image, rebuilds, is_dry_run)
                        .await?
                        .unwrap_or_else(|| container.image.clone());
                    // A new image is pulled for inspection, because the Compose file may rely on the volumes that it declares.
                    let pulls = !is_dry_run
                        && service.replicas == Some(1)
                        && (is_unchecked
                            || before
                                .container_definitions
                                .iter()
                                .all(|it| it.image != name));
                    self.images.insert(
                        container.image.clone(),
                        Image {
                            facts: if pulls {
                                image::inspect_or_pull(self.client, &name).await?
                            } else {
                                image::inspect(self.client, &name).await?
                            },
                            name,
                        },
                    );
                }
                let Image { name, facts } = &self.images[&container.image];
                // The instance would refuse the new task only after the old one has stopped.
                if is_unchecked
                    && facts.is_none()
                    && !self.project.builds.contains_key(&container.image)
                {
                    let why = "if the image declares a VOLUME that the Compose file lacks, the service will be down until it is rolled back";
                    risks.push(format!(
                        "services.{}: this machine cannot read {name}, and {why}",
                        service.name
                    ));
                }
                volumes
                    .entry(container.name)
                    .or_default()
                    .extend(facts.iter().flat_map(|it| it.volumes.clone()));
            }
            for ((container, path), (_, source)) in mounts(&before) {
                volumes
                    .entry(container)
                    .or_default()
                    .extend((source == IMAGE_SOURCE).then_some(path));
            }
        }
        Ok((volumes, risks))
    }

    async fn built(
        &mut self,
        name: &str,
        rebuilds: bool,
        is_dry_run: bool,
    ) -> Result<Option<String>> {
        let Some(sources) = self.project.builds.get(name) else {
            return Ok(None);
        };
        if !rebuilds
            && !sources.is_forced
            && let Some(found) = build::existing(self.client, sources).await?
        {
            return Ok(Some(found));
        }
        self.list_change("build", "image", name);
        if is_dry_run {
            return Ok(None);
        }
        build::run(self.client, sources, name).await.map(Some)
    }

    pub(super) fn set_image(&self, container: &mut Value) {
        let Some(image) = container["image"]
            .as_str()
            .and_then(|it| self.images.get(it))
        else {
            return;
        };
        container["image"] = image.name.as_str().into();
        if let Some(id) = image.facts.as_ref().and_then(|it| it.local_id.as_ref()) {
            container["dockerLabels"][image::LOCAL_ID_LABEL] = id.as_str().into();
        }
    }

    /// Deletes unused images from the registry. `quorate down` keeps built images, but deletes uploaded copies of local files.
    pub(super) async fn prune_images(&self) -> Result<()> {
        let files = self.files_repository();
        let wanted = Vec::from_iter(
            self.images
                .values()
                .map(|it| &it.name)
                .chain(self.seeds.values().map(|it| &it.image)),
        );
        for (repository, kept) in self
            .project
            .builds
            .values()
            .map(|it| (&it.repository, BUILDS_KEPT))
            .chain([(&files, 0)])
            .filter(|_| !self.is_plan)
        {
            let all = match image::stored(self.client, repository).await {
                // An older cluster has no registry.
                Err(_) if self.project.services.is_empty() => continue,
                other => other?,
            };
            let unused = Vec::from_iter(
                all.iter()
                    .filter(|it| {
                        it.used_by.is_empty()
                            && !wanted.iter().any(|name| name.ends_with(&it.digest))
                    })
                    .skip(kept),
            );
            for image in &unused {
                self.call("ecr:BatchDeleteImage", json!({"repositoryName": repository, "imageIds": [{"imageDigest": image.digest}]})).await?;
            }
            if !all.is_empty() && unused.len() == all.len() {
                self.call(
                    "ecr:DeleteRepository",
                    json!({"repositoryName": repository}),
                )
                .await?;
            }
        }
        Ok(())
    }
}
