//! Finds the project that a command means, and the services that its arguments name.

use std::path::PathBuf;

use clap::Args;
use quorate_client::Client;
use quorate_compose::{Selection, Sources};
use quorate_operations::project::{Project, ServiceState};
use quorate_operations::{ecs, project};
use quorate_resources::task_definition::TaskDefinition;

use super::{Result, invalid, refusal};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;
use crate::target::{Target, TargetArgs};

#[derive(Args, Debug, Default)]
pub(crate) struct ProjectArgs {
    /// A Compose file (repeatable). Later files override earlier files [default: COMPOSE_FILE, or compose.yaml and
    /// compose.override.yaml in this directory or a parent]
    #[arg(long = "file", short, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Base directory for relative paths [default: the directory of the first Compose file]
    #[arg(long, value_name = "DIRECTORY")]
    project_directory: Option<PathBuf>,
    /// Name of the project [default: COMPOSE_PROJECT_NAME, the file's `name`, or the directory's name]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
    /// File with variables to substitute in the Compose file (repeatable) [default: .env in the project directory]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
}

impl ProjectArgs {
    /// Reads the Compose files, beginning with `first`.
    pub(super) fn sources(&self, first: Option<PathBuf>) -> Result<Sources> {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Sources::read(Selection {
            files: first.into_iter().chain(self.files.clone()).collect(),
            directory: PathBuf::new(),
            project_directory: self.project_directory.clone(),
            env_files: self.env_file.clone(),
            name: self.project_name.clone(),
            variables: variables.collect(),
        })
        .map_err(invalid)
    }

    /// The project without its services. With `--project-name`, no Compose file is needed.
    pub(super) fn named(&self, first: Option<PathBuf>) -> Result<quorate_compose::Project> {
        if let Some(name) = &self.project_name {
            return quorate_compose::Project::named(name).map_err(invalid);
        }
        let sources = self.sources(first).map_err(|it| {
            it.next("run this in the project's directory, or name the project with -p")
        })?;
        let mut project = quorate_compose::Project::default();
        project.name = sources.name;
        project.written_name = sources.written_name;
        Ok(project)
    }

    /// Fails if only the directory's name links these files to the deployed project. A name given with -p is taken as meant.
    pub(super) async fn check_origin(&self, client: &Client, first: Option<PathBuf>) -> Result<()> {
        if self.project_name.is_some() {
            return Ok(());
        }
        let Ok(own) = self.sources(first)?.translate(&Default::default()) else {
            return Ok(());
        };
        let deployed = describe(client, &own.name).await?.unwrap_or_default();
        let mut origins = deployed
            .versions
            .iter()
            .map(|it| &it.origin)
            .filter(|it| !it.directory.is_empty());
        match origins.next().filter(|_| own.is_other_application(&super::engine::machine_name(), &deployed)) {
            Some(origin) => Err(invalid(format!("nothing was changed: the project {} was deployed from {origin}, and this directory seems to hold another application", deployed.written_name))
                .next(format!("if you mean that project, add -p {}", deployed.written_name))),
            None => Ok(()),
        }
    }

    pub(super) async fn deployed(&self, client: &Client) -> Result<Project> {
        let named = self.named(None)?;
        // A directory whose name differs only in its spelling holds another project.
        let is_meant = |it: &Project| {
            self.project_name.is_some()
                || it.written_name.is_empty()
                || it.written_name == named.written_name
        };
        describe(client, &named.name)
            .await?
            .filter(is_meant)
            .ok_or_else(|| {
                Failure::new(
                    Exit::NotFound,
                    format!("there is no project {}", named.written_name),
                )
                .next("`quorate project ls` lists the projects that your key may see, and `quorate up` deploys a new project")
            })
    }
}

pub(super) async fn describe(client: &Client, name: &str) -> Result<Option<Project>> {
    let mut found = client
        .request(&project::DescribeProjects(project::Query {
            name: Some(name.to_owned()),
            ..Default::default()
        }))
        .await
        .map_err(refusal)?;
    Ok(found.projects.pop())
}

/// The definition that a service runs. It is empty if the service is not deployed.
pub(super) async fn definition(
    client: &Client,
    service: Option<&ServiceState>,
) -> Result<TaskDefinition> {
    let Some(arn) = service.and_then(|it| it.task_definition.as_ref()) else {
        return Ok(TaskDefinition::default());
    };
    match client
        .request(&ecs::DescribeTaskDefinition {
            task_definition: arn.clone(),
            ..Default::default()
        })
        .await
    {
        Err(error) if error.code() == Some("ClientException") => Ok(TaskDefinition::default()),
        other => Ok(other?.task_definition.definition),
    }
}

pub(super) fn container_name(service: &str) -> String {
    service.replace('.', "-")
}

/// Finds a service by its name in the file. With `network_mode: service:NAME`, that is a container of another service.
pub(super) async fn service<'a>(
    client: &Client,
    project: &'a Project,
    name: &str,
) -> Result<&'a ServiceState> {
    if let Some(found) = project.services.iter().find(|it| it.name == name) {
        return Ok(found);
    }
    for service in &project.services {
        let containers = definition(client, Some(service))
            .await?
            .container_definitions;
        if containers.iter().any(|it| it.name == container_name(name)) {
            return Ok(service);
        }
    }
    Err(Failure::new(
        Exit::NotFound,
        format!("the project {} has no service {name}", project.name),
    )
    .next("`quorate ps` lists its services"))
}

/// The flags that say where `logs`, `exec` and `cp` look for a name.
#[derive(Args, Debug)]
pub(crate) struct Scope {
    /// Name of the container
    #[arg(long, short)]
    container: Option<String>,
    /// Name or ARN of the cluster [default: default, or the cluster of the Compose project]
    #[arg(long)]
    cluster: Option<String>,
    /// Name of the Compose project [default: the project in this directory]
    #[arg(long, short, value_name = "NAME")]
    project_name: Option<String>,
}

/// The name of the ECS service, or the id of a job's task.
fn target_name(service: &ServiceState) -> &str {
    service
        .task
        .as_ref()
        .filter(|_| service.is_job)
        .unwrap_or(&service.family)
}

impl Scope {
    async fn project(&self, client: &Client) -> Result<Project> {
        let args = ProjectArgs {
            project_name: self.project_name.clone(),
            ..ProjectArgs::default()
        };
        let project = args.deployed(client).await?;
        if self
            .cluster
            .as_ref()
            .is_some_and(|it| short(it) != project.cluster)
        {
            return Err(invalid(format!(
                "the project {} is in the cluster {}",
                project.name, project.cluster
            )));
        }
        Ok(project)
    }

    fn in_cluster(&self, cluster: &str, name: &str) -> TargetArgs {
        TargetArgs {
            target: name.to_owned(),
            container: self.container.clone(),
            cluster: cluster.to_owned(),
        }
    }

    pub(crate) async fn all_targets(&self, client: &Client) -> Result<Vec<TargetArgs>> {
        let project = self.project(client).await?;
        Ok(project
            .services
            .iter()
            .map(|it| self.in_cluster(&project.cluster, target_name(it)))
            .collect())
    }

    /// A service of this directory's project takes precedence over a service or task of the cluster, unless `--cluster` is given.
    pub(crate) async fn target(&self, client: &Client, name: &str) -> Result<TargetArgs> {
        if self.project_name.is_some() {
            return self
                .in_project(client, &self.project(client).await?, name)
                .await;
        }
        let plain = self.in_cluster(self.cluster.as_deref().unwrap_or("default"), name);
        let found = match plain.resolve(client).await {
            Err(failure) if failure.code == Exit::Unreachable as u8 => return Err(failure),
            other => other.ok(),
        };
        let Ok(project) = self.project(client).await else {
            return Ok(plain);
        };
        let is_member = project.services.iter().any(|it| it.name == name);
        match found {
            Some(Target::Service(_)) if self.cluster.is_some() => Ok(plain),
            Some(_) if !is_member => Ok(plain),
            _ => self.in_project(client, &project, name).await,
        }
    }

    async fn in_project(
        &self,
        client: &Client,
        project: &Project,
        name: &str,
    ) -> Result<TargetArgs> {
        let failure = match service(client, project, name).await {
            Ok(found) if found.is_job && found.task.is_none() => {
                return Err(Failure::new(
                    Exit::NotFound,
                    format!("the project has no record of a task of the job {name}"),
                )
                .next("`quorate task ls --status all` lists the recent tasks"));
            }
            Ok(found) => {
                let mut target = self.in_cluster(&project.cluster, target_name(found));
                target.container.get_or_insert_with(|| container_name(name));
                return Ok(target);
            }
            Err(failure) => failure,
        };
        // A service that has been removed still has its logs.
        for other in [&format!("{}-{}", project.name, container_name(name)), name] {
            let target = self.in_cluster(&project.cluster, other);
            if target.resolve(client).await.is_ok() {
                return Ok(target);
            }
        }
        Err(failure)
    }
}
