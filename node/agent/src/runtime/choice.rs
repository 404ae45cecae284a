//! Selects the runtime for this machine. Also has the Docker operations that the CLI needs: engine checks and image import and export.

use bytes::Bytes;

use super::docker::Docker;
use super::{Runtime, RuntimeError};
use crate::config::{AgentError, Config, RuntimeChoice};

/// The version of the Docker engine. Fails if no engine answers.
pub async fn engine_version(config: &Config) -> Result<String, AgentError> {
    Ok(Docker::connect(config)
        .await
        .map_err(docker_failed)?
        .version()
        .1)
}

/// What `doctor` and `join` report of a Docker engine that answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineHealth {
    /// The directories in which the engine keeps images and containers.
    pub directories: Vec<String>,
    /// Whether containers keep running while the engine restarts.
    pub has_live_restore: bool,
    /// A fault that keeps tasks from starting, followed by its fix; empty if there is none.
    pub problem: String,
    /// A condition that will become a fault; empty if there is none.
    pub warning: String,
    /// The features that tasks lack because of the engine's configuration, each with advice.
    pub limits: Vec<(&'static str, &'static str)>,
}

/// Makes the checks that an agent repeats while it runs.
pub async fn check_engine(config: &Config) -> Result<EngineHealth, AgentError> {
    let docker = Docker::connect(config).await.map_err(docker_failed)?;
    let health = docker.check_machine().await;
    Ok(EngineHealth {
        directories: docker.directories(),
        has_live_restore: docker.has_live_restore(),
        limits: docker.limits().await,
        problem: health.problem,
        warning: health.warning,
    })
}

/// Makes an image of one layer from a tar file of its root; `changes` are lines of a Dockerfile. For `quorate dev`, whose
/// sample comes from no registry.
pub async fn import_image(
    config: &Config,
    image: &str,
    changes: &[String],
    tar: Bytes,
) -> Result<(), AgentError> {
    let imported = async {
        Docker::connect(config)
            .await?
            .import(image, changes, tar)
            .await
    };
    imported.await.map_err(docker_failed)
}

/// Writes an image of the engine as a tar file. Returns whether the engine has it.
pub async fn export_image(
    config: &Config,
    image: &str,
    to: &mut impl std::io::Write,
) -> Result<bool, AgentError> {
    let exported = async { Docker::connect(config).await?.export(image, to).await };
    exported.await.map_err(docker_failed)
}

/// Removes an image that [`import_image`] made, unless a container still uses it.
pub async fn remove_image(config: &Config, image: &str) -> Result<(), AgentError> {
    let removed = async { Docker::connect(config).await?.remove_image(image).await };
    removed.await.map_err(docker_failed)
}

pub(crate) fn docker_failed(source: RuntimeError) -> AgentError {
    AgentError::Runtime {
        runtime: "docker",
        source,
    }
}

/// The selected runtime. For Docker, it holds the open connection.
pub(crate) enum Selected {
    Docker(Box<Docker>),
    Process,
}

/// Selects the runtime that `config` asks for, and connects to Docker if needed.
pub(crate) async fn select(config: &Config) -> Result<Selected, AgentError> {
    match config.runtime {
        RuntimeChoice::Process => Ok(Selected::Process),
        RuntimeChoice::Docker | RuntimeChoice::Auto => {
            let docker = Docker::connect(config).await.map_err(docker_failed)?;
            Ok(Selected::Docker(Box::new(docker)))
        }
    }
}

/// What an image declares.
#[derive(Debug, Default)]
pub struct ImageFacts {
    /// The paths that the image declares as volumes.
    pub volumes: Vec<String>,
    /// The exposed ports, each as `PORT/PROTOCOL`.
    pub ports: Vec<String>,
    /// The image id, if the image was built or loaded locally and so cannot be pulled by other machines.
    pub local_id: Option<String>,
    /// The digests under which the engine has pulled the image.
    pub digests: Vec<String>,
}

/// Inspects a local image. Returns `None` if there is no engine or the engine lacks the image.
pub async fn inspect_image(config: &Config, image: &str) -> Option<ImageFacts> {
    let (found, is_local) = Docker::connect(config)
        .await
        .ok()?
        .find_image(image)
        .await?;
    let declared = found.config.unwrap_or_default();
    Some(ImageFacts {
        volumes: declared.volumes.unwrap_or_default(),
        ports: declared.exposed_ports.unwrap_or_default(),
        local_id: found.id.filter(|_| is_local),
        digests: found
            .repo_digests
            .iter()
            .flatten()
            .filter_map(|it| Some(it.split_once('@')?.1.to_owned()))
            .collect(),
    })
}
