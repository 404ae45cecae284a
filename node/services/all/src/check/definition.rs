//! Checks a task definition with the code that registers and runs it.

use quorate_core::documents::Features;
use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::json::text;
use quorate_services_ecs::ecs::definitions;
use quorate_services_ecs::ecs::model;
use serde_json::{Map, Value, json};

use super::{Report, SupportLevel};

const REGISTER: &str = "RegisterTaskDefinition";

/// `document` is the input of RegisterTaskDefinition.
#[must_use]
pub fn definition(document: Map<String, Value>) -> Report {
    let document = Value::Object(document);
    let family = text(&document["family"]);
    let mut report = Report::new(
        &format!("task definition {family}"),
        SupportLevel::Works,
        "",
    );
    if family.parse::<quorate_core::ids::Family>().is_err() {
        report.add(
            "family",
            SupportLevel::Refused,
            "A family name can have up to 255 letters, numbers, hyphens and underscores.",
        );
    }
    add(&mut report, document, true);
    report
}

/// Adds the findings for a task definition. Unsupported features are found even if `is_complete` is false.
fn add(report: &mut Report, mut document: Value, is_complete: bool) {
    if let Some((member, _)) = model::ecs().unknown_member(REGISTER, &document) {
        report.add(&member, SupportLevel::NoEffect, "ECS has no such member.");
    }
    let validated = model::validate_input(REGISTER, &document);
    model::prune_input(REGISTER, &mut document);
    let Value::Object(members) = document else {
        return;
    };
    let parsed = validated.and_then(|()| definitions::parse(&members));
    if let Err(why) = parsed.and_then(|definition| definitions::validate(&definition))
        && is_complete
    {
        report.add(REGISTER, SupportLevel::Refused, why.message());
    }
    let features = match TaskDefinition::from_object(&members) {
        Ok(definition) => Features::of(&definition),
        Err(_) if is_complete => return,
        Err(why) => {
            return report.add(
                REGISTER,
                SupportLevel::NotChecked,
                format!("The definition cannot be read: {why}."),
            );
        }
    };
    if let Some(what) = &features.unsupported {
        report.add(
            what,
            SupportLevel::Refused,
            "The definition is registered, but no task or service starts with it.",
        );
    }
    // A role is applied if it exists.
    for what in features
        .not_applied(|_| true)
        .into_iter()
        .filter(|what| !what.ends_with("RoleArn"))
    {
        report.add(what, SupportLevel::NoEffect, "Agents ignore this setting.");
    }
}

/// Undoes Terraform's encoding, in which a block is a list of at most one item and an absent value is an empty value.
fn unwrapped(value: &Value) -> Value {
    match value {
        Value::Array(items) if items.first().is_none_or(Value::is_object) => {
            items.first().map_or(Value::Null, unwrapped)
        }
        Value::Object(members) => members
            .iter()
            .map(|(name, it)| (name.clone(), unwrapped(it)))
            .filter(|(_, it)| !it.is_null() && it != "" && it != 0)
            .collect(),
        other => other.clone(),
    }
}

/// Adds the findings for the `values` of an `aws_ecs_task_definition` resource.
pub(super) fn add_of_terraform(report: &mut Report, values: &Value) {
    let containers = serde_json::from_str::<Value>(text(&values["container_definitions"])).ok();
    if containers.is_none() {
        report.add(
            "container_definitions",
            SupportLevel::NotChecked,
            "The value is known only after the apply. Check the Terraform state, or check the task definition separately.",
        );
    }
    let volumes = quorate_services_base::json::items(&values["volume"])
        .iter()
        .map(unwrapped)
        .map(|mut it| {
            if let Some(members) = it.as_object_mut() {
                let renamed = [
                    (
                        "host",
                        members
                            .remove("host_path")
                            .map(|path| json!({"sourcePath": path})),
                    ),
                    ("configuredAtLaunch", members.remove("configure_at_launch")),
                ];
                members.extend(
                    renamed
                        .into_iter()
                        .filter_map(|(name, value)| Some((name.to_owned(), value?))),
                );
            }
            it
        });
    let names = [
        "family",
        "cpu",
        "memory",
        "network_mode",
        "ipc_mode",
        "pid_mode",
        "requires_compatibilities",
        "runtime_platform",
        "ephemeral_storage",
        "proxy_configuration",
        "enable_fault_injection",
    ];
    let mut document = unwrapped(
        &names
            .into_iter()
            .map(|name| (name, values[name].clone()))
            .collect(),
    );
    (document["volumes"], document["containerDefinitions"]) =
        (volumes.collect(), containers.into());
    model::ecs().correct_case(REGISTER, &mut document);
    // A plan lacks the values that are unknown, and AWS has validated a state.
    add(report, document, false);
}
