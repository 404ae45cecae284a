//! The secrets, files and built images that the CLI uploads for a project: who owns them, and when they are deleted.

use std::collections::BTreeSet;

use quorate_core::restoration::Restoration;
use quorate_core::table::{RowKey, SECRET};
use quorate_operations as api;
use quorate_operations::project::{PROJECT_TAG, Specification, UPLOADS_PREFIX, repository_part};
use quorate_resources::task_definition::ContainerDefinition;
use quorate_services_base::records::{Record, Resource as _};
use quorate_services_base::shared_rows::image_rows::{self, Image, Repository};
use quorate_services_images::ecr::usage::Usage;

use super::directories::{digest, unwritten_seed};
use super::mounts::has_data;
use super::pass::{Flow, Pass};
use super::tag;

/// The number of unused builds that are kept in each repository.
const BUILDS_KEPT: usize = 3;
/// How long an upload is kept that no version names, because its `up` may still be running. Uploads are also kept this long after a
/// restore, when the state may not know their users.
const GRACE_MS: u64 = 86_400_000;

/// The `valueFrom` of each secret that a specification uses.
pub(super) fn secret_references(specification: &Specification) -> impl Iterator<Item = &str> {
    let containers = specification
        .services
        .iter()
        .flat_map(|it| &it.definition.container_definitions);
    containers
        .flat_map(ContainerDefinition::secret_references)
        .map(String::as_str)
}

/// The container images and the seeds of a specification.
pub(super) fn images(specification: &Specification) -> impl Iterator<Item = &str> {
    let containers = specification
        .services
        .iter()
        .flat_map(|it| &it.definition.container_definitions);
    containers.map(|it| it.image.as_str()).chain(
        specification
            .directories
            .values()
            .filter_map(|it| it.image.as_deref()),
    )
}

pub(super) fn files_repository(project: &str) -> String {
    format!("{UPLOADS_PREFIX}{}", repository_part(project))
}

/// The start of the names of the repositories that hold a project's builds.
pub(super) fn builds_prefix(project: &str) -> String {
    format!("compose/{}/", repository_part(project))
}

pub(super) fn secrets_prefix(project: &str) -> String {
    format!("compose/{project}/")
}

impl Pass<'_> {
    fn secrets(&self) -> Vec<RowKey> {
        let prefix = secrets_prefix(&self.project.name);
        let rows = self.steps.state.table().resources(SECRET, &prefix);
        rows.filter(|it| tag(&it.value.tags, PROJECT_TAG) == Some(&self.project.name))
            .map(|it| it.key.clone())
            .collect()
    }

    fn repositories(&self) -> Vec<RowKey> {
        let table = self.steps.state.table();
        let prefix = builds_prefix(&self.project.name);
        let files = table.get(&RowKey::new(
            Repository::KIND,
            &files_repository(&self.project.name),
        ));
        table
            .resources(Repository::KIND, &prefix)
            .chain(files)
            .map(|it| it.key.clone())
            .collect()
    }

    /// Gives the project's families, secrets and repositories to its cluster. What an administrator uploads has no owner at first.
    pub(super) fn claim_uploads(&mut self) -> Flow {
        for service in self.selected() {
            self.claim_family(service)?;
        }
        for (kind, keys) in [
            ("secret", self.secrets()),
            ("repository", self.repositories()),
        ] {
            for key in keys {
                // Another cluster must not be able to block `down` by creating something under the project's name.
                let is_foreign =
                    quorate_services_base::ownership::of_row(&self.steps.state, &key).is_some();
                if !(is_foreign && self.is_removal()) {
                    self.claim(&key, &format!("{kind} {}", key.id))?;
                }
            }
        }
        Ok(())
    }

    /// A plan comes before the uploads, and authorizing its launches needs the secrets that the submitter is going to create.
    pub(super) fn create_placeholder_secrets(&mut self) -> Flow {
        let prefix = secrets_prefix(&self.project.name);
        for name in secret_references(self.specification).filter(|it| it.starts_with(&prefix)) {
            if self
                .steps
                .state
                .table()
                .get(&RowKey::new(SECRET, name))
                .is_none()
            {
                self.steps.write(&api::secrets::CreateSecret {
                    name: name.to_owned(),
                    ..Default::default()
                })?;
            }
        }
        Ok(())
    }

    /// Deletes the uploads that no kept version needs. `down` keeps only built images.
    pub(super) fn prune_uploads(&mut self) -> Flow {
        let cx = self.steps.cx;
        let is_final = self.is_removal() && self.project.is_applying();
        if !is_final
            && Restoration::of(cx.state).is_some_and(|it| cx.now.since_ms(it.at) < GRACE_MS)
        {
            return Ok(());
        }
        if self.project.is_applying() {
            self.prune_secrets(is_final);
        }
        for key in Vec::from_iter(self.repositories().into_iter().filter(|it| self.owns(it))) {
            let mut all = Vec::from_iter(image_rows::all::<Image>(cx.state, &key.id));
            all.sort_by_key(|it| std::cmp::Reverse(it.data.pushed_at));
            let count = all.len();
            let unused = if all.is_empty() {
                all
            } else if key.id == files_repository(&self.project.name) {
                self.unused_seeds(all, is_final)
            } else {
                self.unused_builds(all)
            };
            for image in &unused {
                self.commit_if_full()?;
                self.steps.remove(&api::ecr::BatchDeleteImage {
                    repository_name: key.id.clone(),
                    image_ids: vec![api::ecr::ImageIdentifier {
                        image_digest: image.key.part.clone(),
                        ..Default::default()
                    }],
                });
            }
            if is_final && unused.len() == count {
                self.steps.remove(&api::ecr::DeleteRepository {
                    repository_name: key.id,
                });
            }
        }
        Ok(())
    }

    fn prune_secrets(&mut self, is_final: bool) {
        let owned = Vec::from_iter(self.secrets().into_iter().filter(|it| self.owns(it)));
        if owned.is_empty() {
            return;
        }
        let state = self.steps.cx.state;
        let references = BTreeSet::from_iter(
            self.history
                .values()
                .filter(|_| !is_final)
                .flat_map(secret_references),
        );
        let others = state.services().filter(|it| {
            it.key.cluster != self.project.cluster || !(is_final && self.project.has(it))
        });
        let deployed = Vec::from_iter(
            others
                .flat_map(|it| &it.deployments)
                .filter_map(|it| state.definition(&it.definition)),
        );
        for key in owned {
            // A secret that is newer than the submission belongs to the next `up`.
            let is_newer = state
                .table()
                .get(&key)
                .is_some_and(|it| it.version > self.project.work.table_revision);
            let is_used = references.iter().any(|it| it.contains(&key.id))
                || deployed
                    .iter()
                    .any(|it| it.document.text().contains(&key.id));
            if !is_used && (is_final || !is_newer) {
                self.list("remove", "secret", &key.id);
                self.steps.remove(&api::secrets::DeleteSecret {
                    secret_id: key.id.clone(),
                    force_delete_without_recovery: true,
                });
            }
        }
    }

    fn unused_builds(&self, mut all: Vec<Record<Image>>) -> Vec<Record<Image>> {
        let cx = self.steps.cx;
        let kept = BTreeSet::from_iter(self.history.values().flat_map(images).map(digest));
        all.retain(|it| !kept.contains(it.key.part.as_str()) && it.parent(cx.state).is_none());
        if all.len() > BUILDS_KEPT {
            let usage = Usage::of(cx);
            all.retain(|it| !usage.protects(it));
        }
        all.into_iter().skip(BUILDS_KEPT).collect()
    }

    /// A seed is needed while a kept version or a deployment would fill a volume from it. Once a service has written to a sticky
    /// volume, nothing fills that volume again.
    fn unused_seeds(&self, mut all: Vec<Record<Image>>, is_final: bool) -> Vec<Record<Image>> {
        let cx = self.steps.cx;
        let cluster = &self.project.cluster;
        let is_filled = |name: &str| {
            let is_directory = self
                .project
                .volumes
                .get(name)
                .is_some_and(super::row::Volume::is_directory);
            // An agent reports a seed together with the copy, so a volume without a report may still be unwritten.
            let is_reported = cx
                .state
                .volume_holder(cluster, name)
                .and_then(|it| it.current_record(name))
                .is_some_and(|it| it.bytes.is_some());
            has_data(cx.state, cluster, name)
                && is_reported
                && (!is_directory || unwritten_seed(cx.state, cluster, name).is_none())
        };
        let of_versions = self
            .history
            .values()
            .filter(|_| !is_final)
            .flat_map(|it| &it.directories);
        let mut seeds = Vec::from_iter(
            of_versions.filter_map(|(name, it)| Some((name.clone(), it.image.clone()?))),
        );
        for service in cx.state.services_in(cluster) {
            let deployments = service.deployments.iter().map(|it| it.id).chain(
                service
                    .completed
                    .filter(|_| !service.deployments.is_empty()),
            );
            let definitions = deployments
                .filter_map(|id| cx.state.definition(&cx.state.revision(id)?.spec.definition));
            for definition in definitions.filter(|it| !it.spec.seed_images.is_empty()) {
                let volumes = definition.parsed().volumes.iter();
                seeds.extend(
                    volumes
                        .filter_map(|volume| Some((volume.name.clone(), volume.seed()?.clone()))),
                );
            }
        }
        all.retain(|image| {
            let mut users = seeds
                .iter()
                .filter(|it| digest(&it.1) == image.key.part)
                .peekable();
            let is_recent = cx
                .now
                .since_ms(image.data.retagged_at.unwrap_or(image.data.pushed_at))
                < GRACE_MS;
            if users.peek().is_some() {
                users.all(|it| is_filled(&it.0))
            } else {
                is_final || !is_recent
            }
        });
        all
    }
}
