//! Translates between the members of an Express service and its task definition.

use quorate_aws::exception::Exception;
use quorate_core::documents::Protocol;
use quorate_core::ids::ServiceKey;
use quorate_core::state::TaskDefinition;
use quorate_services_base::json::items;
use serde_json::{Map, Value, json};

pub const CONTAINER: &str = "Main";
/// The members that have the same name in an Express request and in a task definition.
const OF_TASK: [&str; 4] = ["executionRoleArn", "taskRoleArn", "cpu", "memory"];
const OF_CONTAINER: [&str; 5] = [
    "image",
    "repositoryCredentials",
    "command",
    "environment",
    "secrets",
];

pub fn is_member(name: &str) -> bool {
    OF_TASK.contains(&name) || ["primaryContainer", "cpuArchitecture"].contains(&name)
}

fn copy(members: &[&str], from: &Value, to: &mut Value) {
    for member in members.iter().filter(|it| !from[it].is_null()) {
        to[member] = from[member].clone();
    }
}

fn logs(group: &Value, prefix: &Value, region: &str) -> Value {
    json!({"logDriver": "awslogs", "options": {"awslogs-group": group, "awslogs-stream-prefix": prefix, "awslogs-region": region}})
}

/// The input of RegisterTaskDefinition. What the request leaves out stays as it is in `before`.
pub fn from_request(
    key: &ServiceKey,
    region: &str,
    before: Option<&TaskDefinition>,
    request: &Map<String, Value>,
) -> Value {
    let (request, family) = (
        Value::from(request.clone()),
        format!("{:.100}-{:.150}", key.cluster.as_str(), key.name.as_str()),
    );
    let mut task = before.map_or_else(|| {
let logs = logs(&format!("/aws/ecs/{}/{}", key.cluster, key.name).into(), &"ecs".into(), region);
let main = json!({"name": CONTAINER, "portMappings": [{"name": "main", "containerPort": 80}], "logConfiguration": logs});
json!({"networkMode": "awsvpc", "requiresCompatibilities": ["FARGATE"], "cpu": "256", "memory": "512", "containerDefinitions": [main]})
}, |it| it.document.object().into());
    task["family"] = family.into();
    copy(&OF_TASK, &request, &mut task);
    if let Some(architecture) = request.get("cpuArchitecture") {
        task["runtimePlatform"] =
            json!({"cpuArchitecture": architecture, "operatingSystemFamily": "LINUX"});
    }
    let given = &request["primaryContainer"];
    for main in task["containerDefinitions"]
        .as_array_mut()
        .into_iter()
        .flatten()
        .filter(|it| it["name"] == CONTAINER)
    {
        copy(&OF_CONTAINER, given, main);
        if let Some(port) = given.get("containerPort") {
            main["portMappings"] = json!([{"name": "main", "containerPort": port}]);
        }
        if let Some(own) = given.get("awsLogsConfiguration") {
            main["logConfiguration"] = logs(&own["logGroup"], &own["logStreamPrefix"], region);
        }
    }
    task
}

/// Converts a task definition back into the members of an Express service.
pub(super) fn shown(definition: &TaskDefinition) -> Value {
    let task = Value::from(definition.document.object());
    let mut shown = json!({"cpuArchitecture": task["runtimePlatform"]["cpuArchitecture"]});
    copy(&OF_TASK, &task, &mut shown);
    if let Some(main) = items(&task["containerDefinitions"])
        .iter()
        .find(|it| it["name"] == CONTAINER)
    {
        let options = &main["logConfiguration"]["options"];
        let logs = options
            .get("awslogs-group")
            .zip(options.get("awslogs-stream-prefix"))
            .map(|(group, prefix)| json!({"logGroup": group, "logStreamPrefix": prefix}));
        shown["primaryContainer"] =
            json!({"containerPort": port(definition).ok(), "awsLogsConfiguration": logs});
        copy(
            &Vec::from_iter(OF_CONTAINER.into_iter().filter(|it| main[it] != json!([]))),
            main,
            &mut shown["primaryContainer"],
        );
    }
    shown
}

pub fn log_group(definition: &TaskDefinition) -> Option<String> {
    shown(definition)["primaryContainer"]["awsLogsConfiguration"]["logGroup"]
        .as_str()
        .map(str::to_owned)
}

pub fn port(definition: &TaskDefinition) -> Result<u16, Exception> {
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
