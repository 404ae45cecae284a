//! Re-exports the Docker client library (bollard), so that no other file depends on it directly, and converts its errors.

pub(super) use bollard::auth::DockerCredentials;
pub(super) use bollard::container::LogOutput;
pub(super) use bollard::errors::Error as EngineError;
pub(super) use bollard::exec::{
    CreateExecOptions, ResizeExecOptions, StartExecOptions, StartExecResults,
};
pub(super) use bollard::models::{
    ContainerCreateBody, ContainerCreateResponse, ContainerInspectResponse, ContainerState,
    ContainerStateStatusEnum, ContainerSummary, ContainerSummaryStateEnum, CreateImageInfo,
    DeviceMapping, DeviceRequest, HealthConfig, HealthStatusEnum, HostConfig, HostConfigLogConfig,
    ImageInspect, Mount, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig,
    PortBinding, ResourcesUlimits, RestartPolicy, RestartPolicyNameEnum, SystemInfo,
    SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum, Volume as EngineVolume,
    VolumeCreateRequest,
};
pub(super) use bollard::query_parameters::{
    CreateContainerOptionsBuilder, CreateImageOptionsBuilder, EventsOptionsBuilder,
    ExportImageOptions, InspectContainerOptions, InspectImageOptions, KillContainerOptionsBuilder,
    ListContainersOptions, ListContainersOptionsBuilder, ListVolumesOptionsBuilder,
    LogsOptionsBuilder, RemoveContainerOptionsBuilder, RemoveImageOptions, RemoveVolumeOptions,
    StatsOptionsBuilder, StopContainerOptionsBuilder, UploadToContainerOptionsBuilder,
};
pub(super) use bollard::{Docker as Engine, body_full, body_try_stream};

use crate::runtime::{RuntimeError, with_causes};

/// The address of the engine: `configured`, else `DOCKER_HOST`, else the default socket. The client library's own default would
/// follow the user's Docker context, which can name an engine on another machine.
pub(super) fn host(configured: Option<&str>) -> String {
    let mut named = configured
        .map(str::to_owned)
        .into_iter()
        .chain(std::env::var("DOCKER_HOST").ok());
    named
        .find(|host| !host.is_empty())
        .unwrap_or_else(|| "unix:///var/run/docker.sock".to_owned())
}

/// Wraps an engine error. `doing` is a verb phrase that follows "cannot", such as "list containers".
pub(super) fn failed(doing: &'static str) -> impl FnOnce(EngineError) -> RuntimeError {
    move |error| RuntimeError::Docker {
        doing,
        message: text(&error),
    }
}

/// The engine's error message, without the client library's prefix.
pub(super) fn text(error: &EngineError) -> String {
    match error {
        EngineError::DockerResponseServerError { message, .. } => message.clone(),
        EngineError::DockerStreamError { error } => error.clone(),
        other => with_causes(other),
    }
}

pub(super) fn is_status(error: &EngineError, status: u16) -> bool {
    matches!(error, EngineError::DockerResponseServerError { status_code, .. } if *status_code == status)
}

/// Treats 404 (already gone) and 409 (not running, or already being removed) as success.
pub(super) fn absent_is_fine<T>(result: Result<T, EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if is_status(&error, 404) || is_status(&error, 409) => Ok(()),
        other => other.map(drop),
    }
}
