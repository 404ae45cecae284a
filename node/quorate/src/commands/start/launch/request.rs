//! The image and the request of `quorate launch`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use quorate_agent::ImageFacts;
use quorate_client::Client;
use quorate_compose::{Build, repository_part};
use quorate_operations::{admin, secrets};
use quorate_resources::extensions::variable_secret;

use super::LaunchArgs;
use crate::commands::workloads::image::{self, build, push};
use crate::commands::workloads::owner::Intended;
use crate::commands::workloads::{owner, secret};
use crate::failure::{Exit, Failure};
use crate::response::Requests;

/// If an image exposes several ports, the first match in this list is assumed to serve HTTP.
const USUAL_PORTS: [u16; 5] = [80, 8080, 8000, 3000, 5000];

type Variables = BTreeMap<String, String>;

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

    /// The repository is `launch/NAME` for the default cluster, and `CLUSTER/launch/NAME` for other clusters. A key that may push
    /// to only one of the two repositories uses that repository.
    async fn repository(&self, client: &Client, name: &str) -> String {
        let cluster = crate::render::short(&self.cluster);
        let plain = format!("launch/{}", repository_part(name));
        let mut names = [format!("{}/{plain}", repository_part(cluster)), plain];
        if cluster == "default" {
            names.reverse();
        }
        for name in &names {
            let verdict = client.request(&owner::may_push(name)).await;
            if !verdict.is_ok_and(|it| !it.allowed) {
                return name.clone();
            }
        }
        names[0].clone()
    }

    /// Builds, pulls or pushes the image as needed. `quorate dev` shares the local Docker engine, so a local image is not pushed to it.
    async fn image(
        &self,
        client: &Client,
        name: &str,
        is_dev: bool,
    ) -> Result<(String, ImageFacts), Failure> {
        let repository = self.repository(client, name).await;
        let intended = Intended::Cluster(Some(&self.cluster));
        let mut image = self.source.clone();
        if let Some(context) = self.directory()? {
            intended.check_repository(client, &repository).await?;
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
                None => build::run(client, &sources, &repository, intended).await?,
            };
        }
        let mut facts = image::inspect_or_pull(client, &image)
            .await?
            .0
            .unwrap_or_default();
        if facts.local_id.take_if(|_| !is_dev).is_some() {
            image = format!(
                "{}@{}",
                image::uri(client, &repository).await?,
                Box::pin(push::push(client, &image, &repository, "latest", intended))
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

    /// The variables that the command line shows, and those whose values come from a file or from the shell.
    fn variables(&self) -> Result<(Variables, Variables), Failure> {
        let mut private = quorate_compose::read_env_files(&self.env_file).map_err(invalid)?;
        let mut plain = Variables::new();
        for given in &self.env {
            let (name, value) = given
                .split_once('=')
                .map_or((given.as_str(), None), |(name, value)| (name, Some(value)));
            plain.remove(name);
            private.remove(name);
            match (value, std::env::var(name)) {
                (Some(value), _) if !name.is_empty() => {
                    plain.insert(name.to_owned(), value.to_owned())
                }
                (None, Ok(value)) => private.insert(name.to_owned(), value),
                _ => {
                    return Err(invalid(format!(
                        "--env {given}: expected NAME=VALUE, or a variable that is set"
                    )));
                }
            };
        }
        // A secret cannot be empty, and PORT decides the container's port.
        plain.extend(private.extract_if(.., |name, value| value.is_empty() || name == "PORT"));
        Ok((plain, private))
    }

    /// Stores a variable's value as a secret, so that a read-only key cannot see it. Returns the reference to that version.
    async fn store(
        &self,
        client: &Client,
        service: &str,
        name: &str,
        value: &str,
    ) -> Result<String, Failure> {
        let prefix =
            quorate_services::launch_secrets_prefix(crate::render::short(&self.cluster), service);
        let id = variable_secret(&prefix, name);
        let stored = match client
            .request(&secrets::GetSecretValue {
                secret_id: id.clone(),
            })
            .await
        {
            Ok(found) if found.secret_string == value => Ok(secret::Version::of(found)),
            Ok(_) => secret::put(client, &id, value)
                .await
                .map(|stored| stored.value),
            Err(_) => secret::create(client, &id, value, Vec::new())
                .await
                .map(|stored| stored.value),
        };
        let stored = stored.map_err(|error| {
                Failure::from(error).next(format!(
                    "the value of {name} is stored as a secret, which needs a key of the cluster or an administrator's key. If the value is public, use --env {name}=VALUE"
                ))
            })?;
        Ok(stored.reference())
    }

    /// Resolves `--secret`. Each reference includes the secret's version, so that a new value changes the definition.
    async fn secrets(&self, client: &Client) -> Result<Vec<(String, String)>, Failure> {
        let mut all = Vec::new();
        for given in &self.secret {
            let (name, id) = given.split_once('=').unwrap_or((given, given));
            let found = client
                .request(&secrets::GetSecretValue {
                    secret_id: id.to_owned(),
                })
                .await;
            let found: secrets::GetSecretValueResponse = found.map_err(|error| {
                invalid(format!("--secret {name}: {error}"))
                    .next("give the name of a secret, not its value: see `quorate secret ls`")
            })?;
            all.push((name.to_owned(), secret::Version::of(found).reference()));
        }
        Ok(all)
    }

    /// Prepares the image, and translates the flags.
    pub(super) async fn request(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<admin::LaunchRequest, Failure> {
        let (environment, private) = self.variables()?;
        let mut secrets = self.secrets(client).await?;
        let is_dev = crate::dev::defaults::is_dev(client);
        let is_process = crate::dev::defaults::is_dev_without_docker(client, &self.cluster).await;
        let (image, facts) = match is_process {
            true => self.image_of_process()?,
            false => self.image(client, name, is_dev).await?,
        };
        for (variable, value) in &private {
            if secrets.iter().all(|(other, _)| other != variable) {
                secrets.push((
                    variable.clone(),
                    self.store(client, name, variable, value).await?,
                ));
            }
        }
        let named_port = self
            .container_port
            .or_else(|| environment.get("PORT")?.parse().ok());
        let container_port = match named_port {
            Some(given) => given,
            None => exposed_port(&facts.ports)?.unwrap_or(USUAL_PORTS[0]),
        };
        Ok(admin::LaunchRequest {
            cluster: Some(self.cluster.clone()),
            service: name.to_owned(),
            image,
            command: self.command.clone(),
            container_port,
            is_port_guessed: named_port.is_none(),
            unset: self.unset.clone(),
            reset: self.reset,
            environment,
            secrets,
            docker_labels: BTreeMap::from_iter(
                facts
                    .local_id
                    .map(|id| (quorate_resources::extensions::IMAGE_ID_LABEL.to_owned(), id)),
            ),
            volumes: self.volume.iter().cloned().chain(facts.volumes).collect(),
            memory: self.memory,
            count: self.count,
            health_path: self.health_path.clone(),
            host: self.host.clone(),
            port: self.port,
            tls: self.tls,
            is_dev,
            force: self.force,
            must_be_new: false,
        })
    }
}
