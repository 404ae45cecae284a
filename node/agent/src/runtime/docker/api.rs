//! The Docker client library, which no other file names, and how its errors are read.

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
    KillContainerOptionsBuilder, ListContainersOptionsBuilder, ListVolumesOptionsBuilder,
    LogsOptionsBuilder, RemoveContainerOptionsBuilder, RemoveImageOptions, RemoveVolumeOptions,
    StatsOptionsBuilder, StopContainerOptionsBuilder, UploadToContainerOptionsBuilder,
};
pub(super) use bollard::{Docker as Engine, body_full, body_try_stream};

use crate::runtime::{RuntimeError, with_causes};

/// The client encodes credentials as standard base64. The engine reads base64url, and pulls anonymously if that fails.
pub(super) fn with_url_safe_credentials(engine: Engine) -> Engine {
    engine.with_request_modifier(|mut request| {
        if let Some(value) = request.headers_mut().get_mut("x-registry-auth") {
            let text = value.to_str().unwrap_or_default();
            if let Ok(url_safe) = text.replace('+', "-").replace('/', "_").parse() {
                *value = url_safe;
            }
        }
        request
    })
}

pub(super) fn failed(doing: &'static str) -> impl FnOnce(EngineError) -> RuntimeError {
    move |error| RuntimeError::Docker {
        doing,
        message: text(&error),
    }
}

/// The engine's own words, without the client's around them.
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

/// 404: it is gone. 409: it does not run (signal), or it is being removed (remove).
pub(super) fn absent_is_fine(result: Result<(), EngineError>) -> Result<(), EngineError> {
    match result {
        Err(error) if is_status(&error, 404) || is_status(&error, 409) => Ok(()),
        other => other,
    }
}
