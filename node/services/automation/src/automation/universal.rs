//! Scheduler's universal targets, whose `Input` is a whole request.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_resources::events::{EcsParameters, Target};
use quorate_services_base::request::validation;
use serde::Deserialize;
use serde_json::{Value, json};

pub const PREFIX: &str = "arn:aws:scheduler:::aws-sdk:";
pub(crate) const RUN_TASK: &str = "arn:aws:scheduler:::aws-sdk:ecs:runTask";
pub(crate) const UPDATE_SERVICE: &str = "arn:aws:scheduler:::aws-sdk:ecs:updateService";

/// The validated request. Scheduler has its members in Pascal case.
pub fn request(arn: &str, input: &str) -> Result<Input, Exception> {
    let operation = match arn {
        RUN_TASK => "RunTask",
        UPDATE_SERVICE => "UpdateService",
        _ => {
            return Err(Exception::unsupported(
                "A universal target other than ecs:runTask and ecs:updateService",
            ));
        }
    };
    let (model, invalid) = (quorate_services_ecs::ecs::model::ecs(), |why: &str| {
        validation(format!("Invalid RequestJson provided. Reason {why}"))
    });
    let mut request =
        quorate_aws::model::parse(input.as_bytes()).map_err(|why| invalid(why.message()))?;
    model.correct_case(operation, &mut request);
    if let Some((member, _)) = model.unknown_member(operation, &request) {
        return Err(invalid(&format!(
            "The field {member} is not supported by {operation}."
        )));
    }
    model
        .validate_input(operation, &request)
        .map_err(|why| invalid(why.message()))?;
    Input::parse(Some(model), operation, request.to_string().as_bytes())
}

/// The members of RunTask that decide which permissions a target needs.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RunTask {
    cluster: String,
    task_definition: String,
    launch_type: Option<String>,
    network_configuration: Network,
    overrides: Option<Value>,
    tags: Option<Vec<Tag>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Network {
    awsvpc_configuration: Awsvpc,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Awsvpc {
    security_groups: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Tag {
    key: String,
    value: String,
}

/// Converts a universal target into the equivalent ECS target, for the checks that expect that form. Returns any other target unchanged.
pub(crate) fn as_task(target: &Target, input: &str) -> Target {
    let Ok(request) = request(&target.arn, input).and_then(Input::read::<RunTask>) else {
        return target.clone();
    };
    let groups = request
        .network_configuration
        .awsvpc_configuration
        .security_groups;
    let network = json!({"awsvpcConfiguration": {"SecurityGroups": groups}});
    let pair = |tag: Tag| [("key".to_owned(), tag.key), ("value".to_owned(), tag.value)].into();
    let parameters = EcsParameters {
        task_definition_arn: request.task_definition,
        task_count: None,
        launch_type: request.launch_type,
        tags: request
            .tags
            .map(|tags| tags.into_iter().map(pair).collect()),
        others: [("NetworkConfiguration".to_owned(), network)]
            .into_iter()
            .collect(),
    };
    let cluster = match request.cluster.as_str() {
        "" => "default",
        name => name,
    };
    Target {
        arn: cluster.to_owned(),
        input: request.overrides.as_ref().map(Value::to_string),
        ecs_parameters: Some(parameters),
        ..target.clone()
    }
}

/// The ECS target that is equivalent to `target` with its stored input.
pub fn launched_by(target: Target) -> Target {
    as_task(&target, target.input.as_deref().unwrap_or_default())
}

/// Checks that a run's `input` names the same resources as the stored input, because only the stored input was authorized.
pub(crate) fn check_fixed(target: &Target, input: &str) -> Result<(), Exception> {
    let launch = |it: Target| {
        (
            it.arn,
            it.ecs_parameters
                .map(|ecs| (ecs.task_definition_arn, ecs.others)),
        )
    };
    if launch(as_task(target, input)) != launch(launched_by(target.clone())) {
        return Err(validation(
            "A context attribute must be inside a string, and cannot name the cluster, the task definition or a security group.",
        ));
    }
    Ok(())
}
