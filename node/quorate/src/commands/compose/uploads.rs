//! Compares a project's secrets and directories with what the cluster has stored, and uploads the differences.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::Client;
use quorate_compose::{Project, Service, repository_part};
use quorate_operations::project::{
    Action, Change, PROJECT_TAG, Specification, Submission, UPLOADS_PREFIX,
};
use quorate_operations::secrets;
use quorate_operations::secrets::GetSecretValueResponse;
use quorate_resources::task_definition::ContainerDefinition;

use super::{Result, watch};
use crate::commands::workloads::image;
use crate::commands::workloads::image::files::Files;
use crate::commands::workloads::secret;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

pub(super) struct Uploads<'a> {
    client: &'a Client,
    project: &'a Project,
    repository: String,
    /// The images in the repository, as `URI@DIGEST`, by tag.
    stored: BTreeMap<String, String>,
    /// The directories that have been read, by volume name.
    files: BTreeMap<String, Files>,
    /// The secrets whose values have to be stored, each with whether the secret exists.
    secrets: BTreeMap<&'a String, bool>,
}

/// Variables from an `env_file` are secrets, so a project can have hundreds.
const READS_AT_ONCE: usize = 16;

/// Replaces a secret's name with one version of the secret. A new value therefore changes the task definition, and a rollback
/// gets the old value.
fn pin_secret(specification: &mut Specification, name: &str, version: &secret::Version) {
    let containers = specification
        .services
        .iter_mut()
        .flat_map(|service| &mut service.definition.container_definitions);
    for container in containers {
        let of_log = container
            .log_configuration
            .iter_mut()
            .flat_map(|log| &mut log.secret_options);
        for secret in container
            .secrets
            .iter_mut()
            .chain(of_log)
            .filter(|secret| secret.value_from == name)
        {
            secret.value_from = version.reference();
        }
    }
}

impl<'a> Uploads<'a> {
    /// Puts what is already stored into the specification. Only the secrets of `selected` services will be uploaded.
    pub(super) async fn compare(
        client: &'a Client,
        project: &'a Project,
        selected: &[&Service],
        specification: &mut Specification,
    ) -> Result<Self> {
        let mut uploads = Self {
            client,
            project,
            repository: format!("{UPLOADS_PREFIX}{}", repository_part(&project.name)),
            stored: BTreeMap::new(),
            files: BTreeMap::new(),
            secrets: BTreeMap::new(),
        };
        let containers = selected
            .iter()
            .flat_map(|it| &it.definition.container_definitions);
        let used = BTreeSet::from_iter(containers.flat_map(ContainerDefinition::secret_references));
        let mut found = Vec::new();
        for names in Vec::from_iter(project.secrets.keys()).chunks(READS_AT_ONCE) {
            found.extend(
                futures::future::try_join_all(names.iter().map(|name| uploads.secret(name)))
                    .await?,
            );
        }
        for ((name, value), stored) in project.secrets.iter().zip(found) {
            match stored {
                Some(stored) if stored.secret_string == *value => {
                    pin_secret(specification, name, &secret::Version::of(stored));
                }
                other => uploads
                    .secrets
                    .extend(used.contains(name).then_some((name, other.is_some()))),
            }
        }
        if !project.seeds.is_empty() {
            let uri = image::uri(client, &uploads.repository).await?;
            let images = image::stored(client, &uploads.repository).await?;
            for image in images.iter().filter(|it| it.status == "AVAILABLE") {
                uploads.stored.extend(
                    image
                        .tags
                        .iter()
                        .map(|tag| (tag.clone(), format!("{uri}@{}", image.digest))),
                );
            }
        }
        for (volume, seed) in project.seeds.iter().filter(|_| !uploads.stored.is_empty()) {
            let files = if seed.is_data {
                Files::read_if_small(seed)
            } else {
                Files::read(seed).ok()
            };
            uploads.files.extend(files.map(|it| (volume.clone(), it)));
        }
        uploads.set_images(specification);
        Ok(uploads)
    }

    /// Replaces a denial with its cause, if another cluster has the project's name. The exit code stays that of the denial.
    async fn explain_denial(&self, denial: Failure) -> Failure {
        // A plan for `down` needs no specification, and changes nothing.
        let probe = Submission {
            name: self.project.name.clone(),
            written_name: self.project.written_name.clone(),
            action: Action::Down,
            ..Submission::default()
        };
        match Box::pin(watch::plan(self.client, &probe)).await {
            Err(refusal)
                if refusal
                    .to_string()
                    .contains("Another cluster has a project") =>
            {
                refusal.coded(denial.code)
            }
            _ => denial,
        }
    }

    fn project_tag(&self) -> secrets::Tag {
        secrets::Tag {
            key: PROJECT_TAG.to_owned(),
            value: self.project.name.clone(),
        }
    }

    async fn secret(&self, name: &str) -> Result<Option<GetSecretValueResponse>> {
        let described = match self
            .client
            .request(&secrets::DescribeSecret {
                secret_id: name.to_owned(),
            })
            .await
        {
            Err(error) if error.code() == Some("ResourceNotFoundException") => return Ok(None),
            Err(error) if error.code() == Some("AccessDeniedException") => {
                return Err(self.explain_denial(error.into()).await);
            }
            other => other?,
        };
        let project = &self.project.name;
        if !described.tags.contains(&self.project_tag()) {
            let what =
                format!("the secret {name} exists and does not belong to the project {project}");
            return Err(Failure::new(Exit::Failed, what).next("choose another --project-name"));
        }
        Ok(Some(
            self.client
                .request(&secrets::GetSecretValue {
                    secret_id: name.to_owned(),
                })
                .await?,
        ))
    }

    fn set_images(&self, specification: &mut Specification) {
        for (volume, directory) in &mut specification.directories {
            directory.image = self
                .files
                .get(volume)
                .and_then(|it| self.stored.get(&it.tag))
                .cloned();
        }
    }

    /// Reads the directories of the `wanted` volumes, and returns the plan's lines for everything that will be uploaded.
    pub(super) fn plan(&mut self, wanted: &BTreeSet<String>) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        let mut tags = BTreeSet::from_iter(self.stored.keys().cloned());
        for (volume, seed) in self.project.seeds.iter().filter(|it| wanted.contains(it.0)) {
            let files = self
                .files
                .remove(volume)
                .map_or_else(|| Files::read(seed), Ok)?;
            if tags.insert(files.tag.clone()) {
                changes.push(Change::new("send", "files", &seed.path.to_string_lossy()));
            }
            self.files.insert(volume.clone(), files);
        }
        for (name, exists) in &self.secrets {
            changes.push(Change::new(
                if *exists { "update" } else { "create" },
                "secret",
                name,
            ));
        }
        Ok(changes)
    }

    /// Uploads what [`Self::plan`] has listed, and puts it into the specification.
    pub(super) async fn send(
        &mut self,
        wanted: &BTreeSet<String>,
        specification: &mut Specification,
    ) -> Result<()> {
        for files in wanted.iter().filter_map(|it| self.files.get(it)) {
            if self.stored.contains_key(&files.tag) {
                continue;
            }
            let digest = files.push(self.client, &self.repository).await?;
            let uri = image::uri(self.client, &self.repository).await?;
            self.stored
                .insert(files.tag.clone(), format!("{uri}@{digest}"));
        }
        self.set_images(specification);
        for (name, exists) in &self.secrets {
            let value = &self.project.secrets[*name];
            let version = match exists {
                true => secret::put(self.client, name, value).await?,
                false => secret::create(self.client, name, value, vec![self.project_tag()]).await?,
            };
            pin_secret(specification, name, &version.value);
        }
        Ok(())
    }
}
