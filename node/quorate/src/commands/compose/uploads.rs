//! Compares a project's secrets and directories with what the cluster has stored, and uploads the differences.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, client_token};
use quorate_compose::{Project, Service, repository_part};
use quorate_presentation::{list, text};
use quorate_responses::project::{
    Action, Change, PROJECT_TAG, Specification, Submission, UPLOADS_PREFIX,
};
use quorate_responses::secrets::GetSecretValueResponse;
use serde_json::json;

use super::{Result, watch};
use crate::commands::image::{self, files::Files};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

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

/// Where a container definition refers to secrets.
const SECRET_LISTS: [&str; 2] = ["/secrets", "/logConfiguration/secretOptions"];
/// Variables from an `env_file` are secrets, so a project can have hundreds.
const READS_AT_ONCE: usize = 16;

/// Replaces a secret's name with one version of the secret. A new value therefore changes the task definition, and a rollback
/// gets the old value.
fn pin_secret(specification: &mut Specification, name: &str, stored: &GetSecretValueResponse) {
    let containers = specification
        .services
        .iter_mut()
        .filter_map(|it| it.definition["containerDefinitions"].as_array_mut())
        .flatten();
    for container in containers {
        for pointer in SECRET_LISTS {
            let secrets = container
                .pointer_mut(pointer)
                .and_then(serde_json::Value::as_array_mut)
                .into_iter()
                .flatten();
            for secret in secrets.filter(|it| it["valueFrom"] == name) {
                secret["valueFrom"] = format!("{}:::{}", stored.arn, stored.version_id).into();
            }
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
            .flat_map(|it| list(&it.definition, "/containerDefinitions"));
        let used = BTreeSet::from_iter(
            containers
                .flat_map(|it| {
                    SECRET_LISTS
                        .into_iter()
                        .flat_map(move |pointer| list(it, pointer))
                })
                .map(|it| text(it, "/valueFrom")),
        );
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
                    pin_secret(specification, name, &stored);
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

    async fn secret(&self, name: &str) -> Result<Option<GetSecretValueResponse>> {
        let call = |operation| {
            self.client
                .call_service("secretsmanager", operation, json!({"SecretId": name}))
        };
        let described = match call("DescribeSecret").await {
            Err(error) if error.code() == Some("ResourceNotFoundException") => return Ok(None),
            Err(error) if error.code() == Some("AccessDeniedException") => {
                return Err(self.explain_denial(error.into()).await);
            }
            other => other?,
        };
        let project = &self.project.name;
        if !list(&described, "/Tags").contains(&json!({"Key": PROJECT_TAG, "Value": project})) {
            let what =
                format!("the secret {name} exists and does not belong to the project {project}");
            return Err(Failure::new(Exit::Failed, what).next("choose another --project-name"));
        }
        Ok(Some(call("GetSecretValue").await?.typed()?))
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
            let (operation, mut body) = match exists {
                true => ("PutSecretValue", json!({"SecretId": name})),
                false => (
                    "CreateSecret",
                    json!({"Name": name, "Tags": [{"Key": PROJECT_TAG, "Value": self.project.name}]}),
                ),
            };
            body["SecretString"] = self.project.secrets[*name].as_str().into();
            body["ClientRequestToken"] = client_token().into();
            let stored = self
                .client
                .call_service("secretsmanager", operation, body)
                .await?;
            pin_secret(specification, name, &stored.typed()?);
        }
        Ok(())
    }
}
