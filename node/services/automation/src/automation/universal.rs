//! Scheduler's universal targets, whose `Input` is a whole request.

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_resources::events::{EcsParameters, Target};
use quorate_services_base::json::text;
use quorate_services_base::request::validation;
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

/// Converts a universal target into the equivalent ECS target, for the checks that expect that form. Returns any other target unchanged.
pub(crate) fn as_task(target: &Target, input: &str) -> Target {
    let Ok(request) = request(&target.arn, input).map(|it| Value::Object(it.object().clone()))
    else {
        return target.clone();
    };
    let network = json!({"awsvpcConfiguration": {"SecurityGroups": request["networkConfiguration"]["awsvpcConfiguration"]["securityGroups"]}});
    let parameters = EcsParameters {
        task_definition_arn: text(&request["taskDefinition"]).to_owned(),
        task_count: None,
        launch_type: request["launchType"].as_str().map(str::to_owned),
        tags: request["tags"].as_array().map(|all| {
            all.iter()
                .map(|tag| {
                    ["key", "value"]
                        .map(|part| (part.to_owned(), text(&tag[part]).to_owned()))
                        .into()
                })
                .collect()
        }),
        others: [("NetworkConfiguration".to_owned(), network)]
            .into_iter()
            .collect(),
    };
    Target {
        arn: request["cluster"]
            .as_str()
            .filter(|name| !name.is_empty())
            .unwrap_or("default")
            .to_owned(),
        input: request.get("overrides").map(Value::to_string),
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
