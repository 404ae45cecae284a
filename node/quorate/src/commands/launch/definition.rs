//! The image and the task definition of `quorate launch`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_agent::ImageFacts;
use quorate_client::Client;
use quorate_compose::{Build, repository_part};
use quorate_resources::extensions::REQUIRE_MOUNTS_LABEL;
use quorate_responses::{ecs, secrets};
use serde_json::{Value, json};

use super::{LaunchArgs, say};
use crate::commands::image::{self, build, push};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

/// If an image exposes several ports, the first match in this list is assumed to serve HTTP.
const USUAL_PORTS: [u16; 5] = [80, 8080, 8000, 3000, 5000];
const RESERVED_MIB: u32 = 64;

fn invalid(what: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, what.into())
}

fn exposed_port(ports: &[String]) -> Result<Option<u16>, Failure> {
    let all = BTreeSet::from_iter(
        ports
            .iter()
            .filter_map(|it| it.trim_end_matches("/tcp").parse::<u16>().ok()),
    );
    match USUAL_PORTS.into_iter().find(|it| all.contains(it)) {
        None if all.len() > 1 => Err(invalid(format!("the image exposes the ports {all:?}"))
            .next("choose one with --container-port")),
        usual => Ok(usual.or(all.first().copied())),
    }
}

impl LaunchArgs {
    fn directory(&self) -> Result<Option<PathBuf>, Failure> {
        let path = Path::new(&self.source);
        if path.join("Dockerfile").is_file() {
            return Ok(Some(path.canonicalize()?));
        }
        if self.source.starts_with(['.', '/']) || self.source.ends_with('/') {
            return Err(invalid(format!(
                "{} is not a directory with a Dockerfile",
                self.source
            ))
            .next("for a Compose file, use `quorate up`"));
        }
        Ok(None)
    }

    pub(super) fn service_name(&self) -> Result<String, Failure> {
        let source = self
            .directory()?
            .map_or_else(|| self.source.clone(), |it| it.display().to_string());
        let last = source
            .rsplit('/')
            .next()
            .and_then(|it| it.split([':', '@']).next())
            .unwrap_or_default();
        self.name
            .clone()
            .or_else(|| quorate_compose::project_name(last).ok())
            .ok_or_else(|| invalid("name the service with --name"))
    }

    /// Builds, pulls or pushes the image as needed. `quorate dev` shares the local Docker engine, so a local image is not pushed to it.
    async fn image(
        &self,
        client: &Client,
        name: &str,
        is_dev: bool,
    ) -> Result<(String, ImageFacts), Failure> {
        let (repository, mut image) = (
            format!("launch/{}", repository_part(name)),
            self.source.clone(),
        );
        if let Some(context) = self.directory()? {
            let sources = Build {
                repository: repository.clone(),
                context,
                dockerfile: "Dockerfile".into(),
                ..Build::default()
            };
            image = match build::existing(client, &sources)
                .await?
                .filter(|_| !self.force)
            {
                Some(found) => found,
                None => build::run(client, &sources, &repository).await?,
            };
        }
        let mut facts = image::inspect_or_pull(client, &image)
            .await?
            .unwrap_or_default();
        if facts.local_id.take_if(|_| !is_dev).is_some() {
            image = format!(
                "{}@{}",
                image::uri(client, &repository).await?,
                Box::pin(push::push(client, &image, &repository, "latest"))
                    .await?
                    .digest
            );
        }
        Ok((image, facts))
    }

    /// The process runtime cannot run images, so only the sample application or an explicit local command is accepted.
    fn image_of_process(&self) -> Result<(String, ImageFacts), Failure> {
        if self.command.is_empty()
            && self.source.split(':').next() != Some(crate::dev::sample::IMAGE)
        {
            let what = format!(
                "{} needs Docker, and this `quorate dev` runs tasks as processes",
                self.source
            );
            return Err(Failure::new(Exit::Failed, what).next(
                "start `quorate dev` as a user who can use Docker, or launch quorate/sample-app",
            ));
        }
        Ok((self.source.clone(), ImageFacts::default()))
    }

    fn variables(&self) -> Result<BTreeMap<String, String>, Failure> {
        let mut all = quorate_compose::read_env_files(&self.env_file).map_err(invalid)?;
        for given in &self.env {
            let pair = given
                .split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .or_else(|| Some((given.clone(), std::env::var(given).ok()?)));
            all.extend([pair.filter(|it| !it.0.is_empty()).ok_or_else(|| {
                invalid(format!(
                    "--env {given}: expected NAME=VALUE, or a variable that is set"
                ))
            })?]);
        }
        Ok(all)
    }

    /// Resolves `--secret`. Each reference includes the secret's version, so that a new value changes the definition.
    async fn secrets(&self, client: &Client) -> Result<Vec<Value>, Failure> {
        let mut all = Vec::new();
        for given in &self.secret {
            let (name, id) = given.split_once('=').unwrap_or((given, given));
            let found = client
                .call_service("secretsmanager", "GetSecretValue", json!({"SecretId": id}))
                .await;
            let found: secrets::GetSecretValueResponse = found
                .map_err(|error| {
                    invalid(format!("--secret {name}: {error}"))
                        .next("give the name of a secret, not its value: see `quorate secret ls`")
                })?
                .typed()?;
            all.push(
                json!({"name": name, "valueFrom": format!("{}:::{}", found.arn, found.version_id)}),
            );
        }
        Ok(all)
    }

    /// Maps container paths to volume names. The service's existing volumes are kept, so that a forgotten flag loses no data.
    fn volumes(
        &self,
        name: &str,
        declared: &[String],
        before: &[ecs::MountPoint],
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut all = BTreeMap::from_iter(
            before
                .iter()
                .map(|it| (it.container_path.clone(), it.source_volume.clone())),
        );
        for given in self.volume.iter().chain(declared) {
            let (own, path) = given
                .trim_end_matches('/')
                .split_once(':')
                .unwrap_or(("", given.trim_end_matches('/')));
            if !path.starts_with('/') || path.contains(':') || own.contains(['/', '.', '~']) {
                return Err(
                    invalid(format!("--volume {given}: expected /PATH or NAME:/PATH"))
                        .next("`quorate up` can mount local directories"),
                );
            }
            let volume = all
                .entry(path.to_owned())
                .or_insert_with(|| format!("{name}_{}", repository_part(path)));
            if !own.is_empty() {
                own.clone_into(volume);
            }
        }
        match all.keys().next() {
            Some(path) if self.count > 1 => Err(invalid(format!(
                "--count must be 1, because the data of {path} is on one machine"
            ))),
            _ => Ok(all),
        }
    }

    /// Builds the task definition. Under `quorate dev` it uses bridge mode, because there may be no task network.
    pub(super) async fn definition(
        &self,
        client: &Client,
        name: &str,
        before: &ecs::TaskDefinition,
        is_dev: bool,
    ) -> Result<Value, Failure> {
        let (mut variables, secrets, old) = (
            self.variables()?,
            self.secrets(client).await?,
            before
                .container_definitions
                .first()
                .cloned()
                .unwrap_or_default(),
        );
        let is_process = crate::dev::defaults::is_dev_without_docker(client, &self.cluster).await;
        let (image, facts) = match is_process {
            true => self.image_of_process()?,
            false => self.image(client, name, is_dev).await?,
        };
        let port = match self
            .container_port
            .or_else(|| variables.get("PORT")?.parse().ok())
        {
            Some(given) => given,
            None => exposed_port(&facts.ports)?.unwrap_or(USUAL_PORTS[0]),
        };
        // The agent sets PORT to the host port of a process.
        if !is_process {
            variables
                .entry("PORT".to_owned())
                .or_insert_with(|| port.to_string());
        }
        let mounts = self.volumes(name, &facts.volumes, &old.mount_points)?;
        say(&format!(
            "port {port}{}",
            String::from_iter(
                mounts
                    .iter()
                    .map(|(path, volume)| format!("; {path} is kept in the volume {volume}"))
            )
        ));
        let sticky =
            json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
        let mut labels = BTreeMap::from([(REQUIRE_MOUNTS_LABEL, "true".to_owned())]);
        labels.extend(facts.local_id.map(|id| (image::LOCAL_ID_LABEL, id)));
        let container = json!({
            "name": "Main", "image": image, "command": self.command, "portMappings": [{"name": "main", "containerPort": port}], "secrets": secrets,
            "memory": self.memory, "memoryReservation": self.memory.is_none().then_some(RESERVED_MIB), "stopTimeout": 10,
            "environment": Vec::from_iter(variables.iter().map(|(name, value)| json!({"name": name, "value": value}))),
            "mountPoints": Vec::from_iter(mounts.iter().map(|(path, volume)| json!({"containerPath": path, "sourceVolume": volume}))),
            "dockerLabels": labels,
        });
        let volumes = Vec::from_iter(
            BTreeSet::from_iter(mounts.values())
                .iter()
                .map(|it| json!({"name": it, "dockerVolumeConfiguration": sticky})),
        );
        let mode = match &*before.network_mode {
            "" if is_dev => "bridge",
            "" => "awsvpc",
            kept => kept,
        };
        Ok(
            json!({"family": format!("{}-{name}", crate::render::short(&self.cluster)), "networkMode": mode, "containerDefinitions": [container], "volumes": volumes}),
        )
    }
}
