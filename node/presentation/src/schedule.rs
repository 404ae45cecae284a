//! Schedules and rules, as DescribeSchedules returns them.

use serde_json::Value;

use crate::{list, short, text, time};

/// The name that `quorate schedule` takes.
pub fn name(schedule: &Value) -> String {
    let source = text(schedule, "/source");
    match source.split_once('/').unwrap_or_default() {
        ("rule", name) => format!("rule:{name}"),
        (_, name) => name.strip_prefix("default/").unwrap_or(name).to_owned(),
    }
}

/// What makes it fire.
pub fn when(schedule: &Value) -> String {
    let zone = Some(text(schedule, "/timeZone")).filter(|zone| zone != "UTC");
    let events = schedule["eventPattern"]
        .as_str()
        .map(|_| "on events".to_owned());
    let parts: Vec<String> = [Some(text(schedule, "/expression")), zone, events]
        .into_iter()
        .flatten()
        .filter(|part| !part.is_empty())
        .collect();
    parts.join(" ")
}

/// Its next occurrences.
pub fn next(schedule: &Value) -> String {
    let times: Vec<String> = list(schedule, "/next").iter().map(time).collect();
    if times.is_empty() && schedule["state"] == "ENABLED" && !schedule["expression"].is_null() {
        return "never".to_owned();
    }
    times.join(", ")
}

/// What a target starts or calls.
pub fn describe_target(target: &Value) -> String {
    let (arn, definition) = (
        text(target, "/Arn"),
        text(target, "/EcsParameters/TaskDefinitionArn"),
    );
    if definition.is_empty() {
        return format!(
            "API destination {}",
            arn.split('/').nth(1).unwrap_or_default()
        );
    }
    let tags = list(target, "/EcsParameters/Tags").iter().map(|tag| {
        text(tag, "/key") + &text(tag, "/Key") + "=" + &text(tag, "/value") + &text(tag, "/Value")
    });
    let policies = tags.filter_map(|tag| tag.strip_prefix("quorate:").map(str::to_owned));
    let parts: Vec<String> = [format!("{} in cluster {}", short(&definition), short(&arn))]
        .into_iter()
        .chain(policies)
        .collect();
    parts.join(", ")
}
