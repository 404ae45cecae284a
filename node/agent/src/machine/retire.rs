//! What `quorate leave` needs from an agent's data directory and its Docker engine.

use crate::config::{AgentError, Config, RuntimeChoice};
use crate::connection::identity::Identity;
use crate::runtime::choice::docker_failed;
use crate::runtime::{Docker, Runtime as _};

/// The instance that this machine's agent is.
#[derive(Debug)]
pub struct LocalInstance {
    /// Its id. Empty if the agent has never registered.
    pub id: String,
    /// Its ECS cluster.
    pub cluster: String,
    /// The names in Docker of the copies of sticky volumes that it has.
    pub volumes: Vec<String>,
}

/// Describes the instance of `config`. Returns `None` if no agent has run in its data directory.
pub async fn local_instance(config: &Config) -> Result<Option<LocalInstance>, AgentError> {
    let Some(identity) = Identity::peek(&config.data_dir) else {
        return Ok(None);
    };
    let mut volumes = Vec::new();
    if identity.runtime() == Some(RuntimeChoice::Docker) {
        let docker = Docker::connect(config).await.map_err(docker_failed)?;
        let copies = docker.volume_copies(&[]).await.map_err(docker_failed)?;
        let of_others = docker
            .volumes_of_others(&identity.all())
            .await
            .map_err(docker_failed)?;
        volumes.extend(
            copies
                .into_iter()
                .map(|copy| copy.runtime_name)
                .filter(|name| !of_others.contains(name)),
        );
    }
    let mut completed = config.clone();
    if let Some(enrollment) =
        crate::connection::enrollment::Enrollment::open(&config.data_dir, None, &identity)?
    {
        enrollment.complete(&mut completed);
    }
    Ok(Some(LocalInstance {
        id: identity.instance_id().to_owned(),
        cluster: completed.cluster,
        volumes,
    }))
}

/// Deletes these Docker volumes. Their containers must have been removed.
pub async fn delete_volumes(config: &Config, names: &[String]) -> Result<(), AgentError> {
    let docker = Docker::connect(config).await.map_err(docker_failed)?;
    for name in names {
        docker.delete_volume(name).await.map_err(docker_failed)?;
    }
    Ok(())
}
