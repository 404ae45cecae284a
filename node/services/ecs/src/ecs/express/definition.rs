//! Translates between the members of an Express service and its task definition.

use quorate_aws::exception::Exception;
use quorate_core::documents::Protocol;
use quorate_core::ids::ServiceKey;
use quorate_core::state::RegisteredDefinition;
use quorate_resources::task_definition::{
    ContainerDefinition, KeyValuePair, LogConfiguration, NetworkMode, PortMapping,
    RepositoryCredentials, RuntimePlatform, Secret, TaskDefinition,
};
use serde::{Deserialize, Serialize};

pub const CONTAINER: &str = "Main";
/// The members of an Express service that go into its task definition.
const MEMBERS: [&str; 6] = [
    "executionRoleArn",
    "taskRoleArn",
    "cpu",
    "memory",
    "primaryContainer",
    "cpuArchitecture",
];

/// The [`MEMBERS`] of a request or a response.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Members {
    execution_role_arn: Option<String>,
    task_role_arn: Option<String>,
    cpu: Option<String>,
    memory: Option<String>,
    cpu_architecture: Option<String>,
    primary_container: Option<PrimaryContainer>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct PrimaryContainer {
    image: Option<String>,
    repository_credentials: Option<RepositoryCredentials>,
    command: Option<Vec<String>>,
    environment: Option<Vec<KeyValuePair>>,
    secrets: Option<Vec<Secret>>,
    container_port: Option<i64>,
    aws_logs_configuration: Option<Logs>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Logs {
    log_group: String,
    log_stream_prefix: String,
}

pub fn is_member(name: &str) -> bool {
    MEMBERS.contains(&name)
}

fn logs(group: &str, prefix: &str, region: &str) -> LogConfiguration {
    LogConfiguration::awslogs(group, prefix).with_option("awslogs-region", region)
}

/// The only port mapping of the main container.
pub fn main_port(port: i64) -> PortMapping {
    PortMapping {
        name: Some("main".to_owned()),
        container_port: Some(port),
        ..PortMapping::default()
    }
}

fn replace<T>(member: &mut T, given: Option<T>) {
    if let Some(value) = given {
        *member = value;
    }
}

fn unless_empty<T: Clone + Default + PartialEq>(member: &T) -> Option<T> {
    (!quorate_resources::is_default(member)).then(|| member.clone())
}

fn first_definition(key: &ServiceKey, region: &str) -> TaskDefinition {
    let main = ContainerDefinition {
        name: CONTAINER.to_owned(),
        port_mappings: vec![main_port(80)],
        log_configuration: Some(logs(
            &format!("/aws/ecs/{}/{}", key.cluster, key.name),
            "ecs",
            region,
        )),
        ..ContainerDefinition::default()
    };
    TaskDefinition {
        network_mode: Some(NetworkMode::Awsvpc),
        requires_compatibilities: vec!["FARGATE".to_owned()],
        cpu: "256".to_owned(),
        memory: "512".to_owned(),
        container_definitions: vec![main],
        ..TaskDefinition::default()
    }
}

/// The definition to register. What the request leaves out stays as it is in `before`.
pub fn from_request(
    key: &ServiceKey,
    region: &str,
    before: Option<&RegisteredDefinition>,
    request: Members,
) -> TaskDefinition {
    let mut task = before.map_or_else(
        || first_definition(key, region),
        |before| before.parsed().clone(),
    );
    task.family = format!("{:.100}-{:.150}", key.cluster.as_str(), key.name.as_str());
    replace(&mut task.execution_role_arn, request.execution_role_arn);
    replace(&mut task.task_role_arn, request.task_role_arn);
    replace(&mut task.cpu, request.cpu);
    replace(&mut task.memory, request.memory);
    if let Some(cpu_architecture) = request.cpu_architecture {
        task.runtime_platform = RuntimePlatform {
            cpu_architecture,
            operating_system_family: "LINUX".to_owned(),
        };
    }
    let main = task
        .container_definitions
        .iter_mut()
        .find(|container| container.name == CONTAINER);
    if let Some((main, given)) = main.zip(request.primary_container) {
        replace(&mut main.image, given.image);
        replace(
            &mut main.repository_credentials,
            given.repository_credentials.map(Some),
        );
        replace(&mut main.command, given.command);
        replace(&mut main.environment, given.environment);
        replace(&mut main.secrets, given.secrets);
        replace(
            &mut main.port_mappings,
            given.container_port.map(|port| vec![main_port(port)]),
        );
        if let Some(own) = given.aws_logs_configuration {
            main.log_configuration = Some(logs(&own.log_group, &own.log_stream_prefix, region));
        }
    }
    task
}

/// Converts a task definition back into the members of an Express service.
pub(super) fn shown(definition: &RegisteredDefinition) -> Members {
    let task = definition.parsed();
    let primary_container = task.container(CONTAINER).map(|main| PrimaryContainer {
        image: Some(main.image.clone()),
        repository_credentials: main.repository_credentials.clone(),
        command: unless_empty(&main.command),
        environment: unless_empty(&main.environment),
        secrets: unless_empty(&main.secrets),
        container_port: port(definition).ok().map(i64::from),
        aws_logs_configuration: logs_of(main),
    });
    Members {
        execution_role_arn: unless_empty(&task.execution_role_arn),
        task_role_arn: unless_empty(&task.task_role_arn),
        cpu: unless_empty(&task.cpu),
        memory: unless_empty(&task.memory),
        cpu_architecture: unless_empty(&task.runtime_platform.cpu_architecture),
        primary_container,
    }
}

fn logs_of(container: &ContainerDefinition) -> Option<Logs> {
    Some(Logs {
        log_group: container.log_option("awslogs-group")?.to_owned(),
        log_stream_prefix: container.log_option("awslogs-stream-prefix")?.to_owned(),
    })
}

pub fn log_group(definition: &RegisteredDefinition) -> Option<String> {
    Some(logs_of(definition.parsed().container(CONTAINER)?)?.log_group)
}

pub fn port(definition: &RegisteredDefinition) -> Result<u16, Exception> {
    match definition
        .spec
        .containers
        .iter()
        .find(|it| it.name == CONTAINER)
        .map(|it| &it.ports[..])
    {
        Some([only]) if only.protocol == Protocol::Tcp => Ok(only.container_port),
        _ => Err(Exception::invalid_parameter(
            "The task definition must have a container named Main with a single TCP port mapping.",
        )),
    }
}
