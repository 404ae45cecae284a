//! The steps of starting one container: fetch its secrets and files, pull its image, open its metadata endpoint, then hand it to the runtime.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_proto::agent::PinImage;
use quorate_proto::agent::request::Kind;
use quorate_resources::extensions::{PACKED_SECRET, PACKED_VALUE};
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use crate::connection::task_requests::NodeClient;
use crate::images::registry_proxy::ImageProxy;
use crate::runtime;
use crate::runtime::options::{Firelens, LogConfiguration};
use crate::runtime::{
    ContainerSpec, NetworkMode, Pulled, RegistryLogin, Runtime, StartError, Started,
};
use crate::s3::{S3, parse_environment_file};
use crate::tasks::firelens;
use crate::tasks::metadata::Endpoint;

/// Prepares and starts containers.
pub(crate) struct Launcher<R> {
    pub(crate) runtime: Arc<R>,
    pub(crate) node: NodeClient,
    pub(crate) metadata: Option<Arc<Endpoint>>,
    pub(crate) s3: Option<S3>,
    pub(crate) images: Option<Arc<ImageProxy>>,
}

impl<R: Runtime> Launcher<R> {
    /// A launcher that only pulls the images of tasks' successors.
    pub(crate) fn for_successors(&self) -> Self {
        Self {
            runtime: Arc::clone(&self.runtime),
            node: self.node.for_successors(),
            metadata: None,
            s3: None,
            images: self.images.clone(),
        }
    }

    /// Starts a container again that has ended, also after a reboot. That needs a node only for secrets that the machine no longer has.
    pub(crate) async fn restart(
        &self,
        mut spec: ContainerSpec,
        cancel: &CancellationToken,
    ) -> Result<Started, StartError> {
        if self.runtime.has_lost_files(&spec.tag.key) {
            let has_secret_files = spec
                .options
                .secrets
                .iter()
                .any(|it| it.name.starts_with('/'));
            if has_secret_files {
                tracing::warn!(container = %spec.tag.key, "the container's secret files were in memory, so it restarts only once a node answers; see the setting keep-secret-files");
            }
            let fetched = cancel
                .run_until_cancelled(Box::pin(self.resolve(&mut spec, has_secret_files)))
                .await;
            fetched.ok_or(StartError::Cancelled)??;
        }
        self.open_metadata(&mut spec).await?;
        self.claim_volume_copies(&spec).await?;
        if cancel.is_cancelled() {
            return Err(StartError::Cancelled);
        }
        if let Some(started) = self.runtime.restart(&spec).await? {
            return Ok(started);
        }
        // The assignment may be older than the volumes' first data. A missing volume must not be created empty.
        Arc::make_mut(&mut spec.task)
            .existing_volumes
            .clone_from(&spec.tag.sticky_volumes);
        self.start(spec, cancel).await
    }

    pub(crate) async fn start(
        &self,
        mut spec: ContainerSpec,
        cancel: &CancellationToken,
    ) -> Result<Started, StartError> {
        let prepared = cancel
            .run_until_cancelled(Box::pin(self.prepare(&mut spec)))
            .await;
        let pulled = prepared.ok_or(StartError::Cancelled)??;
        self.open_metadata(&mut spec).await?;
        self.claim_volume_copies(&spec).await?;
        let started = self.runtime.start(&spec, cancel).await?;
        Ok(Started {
            image_digest: pulled.digest,
            pull_ms: pulled.pull_ms,
            ..started
        })
    }

    /// Listens where the container reaches the metadata endpoint, and adds the URLs to its environment.
    async fn open_metadata(&self, spec: &mut ContainerSpec) -> Result<(), StartError> {
        if let Some(endpoint) = &self.metadata
            && let Some(route) = self.runtime.metadata_route(spec).await?
        {
            spec.resolved
                .environment
                .extend(endpoint.variables(&route, &spec.tag.key));
            if spec.task.options.has_task_role {
                let cannot = |why| {
                    StartError::CannotInitialize(format!(
                        "unable to serve the task role's credentials: {why}"
                    ))
                };
                let variable = endpoint.credentials_variable(&route, &spec.tag.key);
                spec.resolved.environment.extend(variable.map_err(cannot)?);
                Box::pin(endpoint.configure_sdk(&route, &self.node, spec))
                    .await
                    .map_err(cannot)?;
            }
        }
        Ok(())
    }

    /// Records beside the local copy of each sticky volume that a container will write to it. The *generation* names the copy, and the
    /// *epoch* numbers the cluster's decisions about the volume. Fails if a decision that is not older than the task's has replaced the
    /// copy, because the container would use stale data.
    async fn claim_volume_copies(&self, spec: &ContainerSpec) -> Result<(), StartError> {
        for (name, &generation) in &spec.task.volume_generations {
            let cannot =
                |why: String| StartError::CannotInitialize(format!("volume {name}: {why}"));
            let epoch = spec.task.volume_epochs.get(name).copied().unwrap_or(0);
            let mark = self
                .runtime
                .update_copy_mark(name, generation, move |mark| mark.before_start(epoch))
                .await;
            if mark
                .map_err(|error| cannot(runtime::with_causes(&error)))?
                .is_some_and(|it| it.is_superseded)
            {
                return Err(cannot(format!(
                    "generation {generation} on this machine was replaced by a newer copy. See: quorate volume ls"
                )));
            }
        }
        Ok(())
    }

    async fn prepare(&self, spec: &mut ContainerSpec) -> Result<Pulled, StartError> {
        self.read_environment_files(spec).await?;
        for volume in &spec.task.options.volumes {
            if let Some((image, proxy)) = volume.seed().zip(self.images.as_ref()) {
                let filled = self
                    .runtime
                    .seed(
                        spec,
                        volume,
                        proxy.layer(self.node.clone(), spec.tag.key.task, image.clone()),
                    )
                    .await;
                filled.map_err(|why| {
                    StartError::CannotInitialize(format!(
                        "cannot fill the volume {}: {why}",
                        volume.name
                    ))
                })?;
            }
        }
        self.provide_image(spec).await
    }

    /// Fetches the container's secrets, which include its registry's login, and pulls its image.
    pub(crate) async fn provide_image(
        &self,
        spec: &mut ContainerSpec,
    ) -> Result<Pulled, StartError> {
        self.resolve(spec, spec.options.has_secrets()).await?;
        match self.images.as_ref().filter(|_| spec.is_in_registry) {
            Some(proxy) => self.pull_from_cluster(spec, proxy).await,
            None => self.pull(spec).await,
        }
    }

    /// Fills in the container's secrets, and the configuration of its log router.
    async fn resolve(
        &self,
        spec: &mut ContainerSpec,
        needs_secrets: bool,
    ) -> Result<(), StartError> {
        if needs_secrets {
            let values = self.secrets(spec, &spec.tag.key.container).await?;
            apply_secrets(spec, &values)?;
        }
        if let Some(router) = spec.task.clone().firelens.as_ref() {
            self.configure_firelens(spec, router).await?;
        }
        Ok(())
    }

    /// A node resolves the tag and authorizes the pull. The engine then pulls that digest through the proxy.
    async fn pull_from_cluster(
        &self,
        spec: &mut ContainerSpec,
        proxy: &ImageProxy,
    ) -> Result<Pulled, StartError> {
        let (key, requested_image) = (&spec.tag.key, spec.image.clone());
        let failed = |why| StartError::CannotPull(format!("cannot pull {requested_image}: {why}"));
        let mut grant = self
            .node
            .request(key.task, Kind::Image(key.container.clone()))
            .await
            .map_err(failed)?;
        let [repository, digest, password] =
            ["repository", "digest", "token"].map(|name| grant.remove(name).unwrap_or_default());
        let port = proxy
            .port()
            .await
            .map_err(|error| failed(format!("cannot listen on loopback: {error}")))?;
        spec.image = format!("{}:{port}/{repository}@{digest}", runtime::REGISTRY_ADDRESS);
        spec.resolved.login = Some(RegistryLogin {
            username: "agent".to_owned(),
            password,
        });
        let pulled = self.runtime.pull(spec).await?;
        proxy.forget_layers(&repository).await;
        let names_digest = requested_image.contains('@');
        let is_already_pinned = spec.pinned_digest == digest;
        if spec.pins_digest && !is_already_pinned && !names_digest {
            return self.pin(spec, pulled).await;
        }
        Ok(pulled)
    }

    /// Pulls the image. The first task of a deployment to pull it pins the digest. A task that got a different digest pulls again.
    async fn pull(&self, spec: &mut ContainerSpec) -> Result<Pulled, StartError> {
        if !spec.pinned_digest.is_empty() {
            spec.image = runtime::with_digest(&spec.image, &spec.pinned_digest);
        }
        let pulled = self.runtime.pull(spec).await?;
        if !spec.pins_digest || !pulled.is_of_repository || spec.image.contains('@') {
            return Ok(pulled);
        }
        self.pin(spec, pulled).await
    }

    /// Proposes the pulled digest for the whole deployment. If another task has pinned a different digest first, pulls that one instead.
    async fn pin(&self, spec: &mut ContainerSpec, pulled: Pulled) -> Result<Pulled, StartError> {
        let pin = PinImage {
            container: spec.tag.key.container.clone(),
            digest: pulled.digest.clone(),
        };
        let answer = self
            .node
            .request(spec.tag.key.task, Kind::PinImage(pin))
            .await;
        let digest = answer
            .map_err(StartError::CannotPull)?
            .remove("digest")
            .unwrap_or_default();
        spec.image = runtime::with_digest(&spec.image, &digest);
        if digest == pulled.digest {
            Ok(pulled)
        } else {
            self.runtime.pull(spec).await
        }
    }

    async fn secrets(
        &self,
        spec: &ContainerSpec,
        container: &str,
    ) -> Result<BTreeMap<String, String>, StartError> {
        let values = self
            .node
            .request(spec.tag.key.task, Kind::Secrets(container.to_owned()))
            .await;
        values.map_err(|why| {
            StartError::CannotInitialize(format!("unable to pull secrets or registry auth: {why}"))
        })
    }

    async fn read_object(&self, arn: &str) -> Result<String, StartError> {
        let text = match &self.s3 {
            Some(s3) => s3.read(arn).await,
            None => Err("the agent has no s3-endpoint".to_owned()),
        };
        text.map_err(|why| StartError::CannotInitialize(format!("failed to download {arn}: {why}")))
    }

    /// As in ECS, `environment` wins over the files, and an earlier file over a later one.
    async fn read_environment_files(&self, spec: &mut ContainerSpec) -> Result<(), StartError> {
        for file in &spec.options.environment_files {
            for (name, value) in parse_environment_file(&self.read_object(&file.value).await?) {
                // The node fills these two in with its own region, which is only a default.
                let is_default = matches!(name.as_str(), "AWS_REGION" | "AWS_DEFAULT_REGION")
                    && spec.environment.get(&name).map(String::as_str)
                        == spec.tag.task_arn.split(':').nth(3);
                if is_default || !spec.environment.contains_key(&name) {
                    spec.resolved.environment.entry(name).or_insert(value);
                }
            }
        }
        Ok(())
    }

    /// Where the application itself can send logs. A Docker link would also give it the router's environment, secrets included.
    async fn router_address(&self, spec: &ContainerSpec, router: &Firelens) -> Option<String> {
        match spec.network {
            NetworkMode::Awsvpc(_) => Some("127.0.0.1".to_owned()),
            NetworkMode::Bridge => {
                let key = runtime::ContainerKey {
                    task: spec.tag.key.task,
                    container: router.router.clone(),
                };
                self.runtime
                    .details(&key)
                    .await?
                    .addresses
                    .into_iter()
                    .next()
            }
            NetworkMode::Host | NetworkMode::None => None,
        }
    }

    async fn configure_firelens(
        &self,
        spec: &mut ContainerSpec,
        router: &Firelens,
    ) -> Result<(), StartError> {
        if spec.options.uses_firelens()
            && let Some(host) = self.router_address(spec, router).await
        {
            let variables = [
                ("FLUENT_HOST", host.as_str()),
                ("FLUENT_PORT", firelens::FORWARD_PORT),
            ];
            for (name, value) in variables {
                spec.environment
                    .entry(name.to_owned())
                    .or_insert_with(|| value.to_owned());
            }
        }
        if spec.tag.key.container != router.router {
            return Ok(());
        }
        let mut outputs = firelens::Outputs::new();
        for (container, log) in &router.outputs {
            let values = if log.secret_options.is_empty() {
                BTreeMap::new()
            } else {
                self.secrets(spec, container).await?
            };
            outputs.insert(container.clone(), log_options(log, &values)?);
        }
        let (path, external) = firelens::paths(router);
        let text = firelens::configuration(router, spec, &outputs)
            .map_err(StartError::CannotInitialize)?;
        spec.resolved.files.insert(path.to_owned(), text);
        let options = &router.configuration.options;
        if options
            .get("config-file-type")
            .is_some_and(|kind| kind == "s3")
        {
            let text = self
                .read_object(options.get("config-file-value").map_or("", String::as_str))
                .await?;
            spec.resolved.files.insert(external.to_owned(), text);
        }
        Ok(())
    }
}

fn value_of<'a>(
    values: &'a BTreeMap<String, String>,
    reference: &str,
) -> Result<&'a String, StartError> {
    let value = values.get(reference);
    value.ok_or_else(|| {
        StartError::CannotInitialize(format!("the node sent no value for secret {reference}"))
    })
}

fn log_options(
    log: &LogConfiguration,
    values: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, StartError> {
    let mut options = log.options.clone();
    for secret in &log.secret_options {
        options.insert(
            secret.name.clone(),
            value_of(values, &secret.value_from)?.clone(),
        );
    }
    Ok(options)
}

/// Puts each value where the definition wants it. No error may quote a value.
fn apply_secrets(
    spec: &mut ContainerSpec,
    values: &BTreeMap<String, String>,
) -> Result<(), StartError> {
    #[derive(Deserialize)]
    struct Login {
        username: String,
        password: String,
    }
    let (options, resolved) = (&spec.options, &mut spec.resolved);
    for secret in &options.secrets {
        let value = value_of(values, &secret.value_from)?.clone();
        if secret.name.starts_with('/') {
            resolved.files.insert(secret.name.clone(), value);
            continue;
        }
        let refused =
            |why: &str| StartError::CannotInitialize(format!("secret {} {why}", secret.value_from));
        let mut variables: BTreeMap<String, String>;
        if secret.name == PACKED_SECRET {
            variables = serde_json::from_str(&value)
                .map_err(|_| refused("is not a JSON object of variables"))?;
            // A variable that was changed outside the Compose file keeps that value.
            variables.retain(|name, _| {
                let stated = spec.environment.get(name);
                stated.is_some_and(|stated| stated == PACKED_VALUE)
            });
        } else {
            variables = [(secret.name.clone(), value)].into();
        }
        if variables.values().any(|value| value.contains('\0')) {
            return Err(refused("contains a NUL byte, which a variable cannot hold"));
        }
        resolved.environment.extend(variables);
    }
    if let Some(log) = &options.log_configuration {
        resolved.log_options = Some(log_options(log, values)?);
    }
    if let Some(credentials) = &options.repository_credentials {
        let reference = &credentials.credentials_parameter;
        let Login { username, password } = serde_json::from_str(value_of(values, reference)?).map_err(|_| {
            StartError::CannotInitialize(format!("unable to get registry auth: secret {reference} is not a JSON object with username and password"))
        })?;
        resolved.login = Some(RegistryLogin { username, password });
    }
    Ok(())
}
