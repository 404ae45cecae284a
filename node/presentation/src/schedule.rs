//! Schedules and rules, as DescribeSchedules returns them.

use quorate_operations::admin;
use quorate_resources::events::Target;

use crate::{short, time};

/// The name that `quorate schedule` takes.
pub fn name(schedule: &admin::Schedule) -> String {
    match schedule.source.split_once('/').unwrap_or_default() {
        ("rule", name) => format!("rule:{name}"),
        (_, name) => name.strip_prefix("default/").unwrap_or(name).to_owned(),
    }
}

/// Describes the schedule's triggers: its expression with the time zone, and events.
pub fn when(schedule: &admin::Schedule) -> String {
    let zone = schedule.time_zone.clone().filter(|zone| zone != "UTC");
    let events = schedule
        .event_pattern
        .as_ref()
        .map(|_| "on events".to_owned());
    let parts: Vec<String> = [schedule.expression.clone(), zone, events]
        .into_iter()
        .flatten()
        .filter(|part| !part.is_empty())
        .collect();
    parts.join(" ")
}

/// Lists the schedule's next occurrences.
pub fn next(schedule: &admin::Schedule) -> String {
    let times: Vec<String> = schedule.next.iter().copied().map(time).collect();
    if times.is_empty() && schedule.state == "ENABLED" && schedule.expression.is_some() {
        return "never".to_owned();
    }
    times.join(", ")
}

/// What a target starts or calls.
pub fn describe_target(target: &Target) -> String {
    let arn = &target.arn;
    let Some(ecs) = &target.ecs_parameters else {
        return format!(
            "API destination {}",
            arn.split('/').nth(1).unwrap_or_default()
        );
    };
    // A rule's tags have capitalized members, and a schedule's do not.
    let tags = ecs.tags.iter().flatten().filter_map(|tag| {
        let member = |names: [&str; 2]| names.into_iter().find_map(|name| tag.get(name));
        Some(format!(
            "{}={}",
            member(["key", "Key"])?,
            member(["value", "Value"])?
        ))
    });
    let policies = tags.filter_map(|tag| tag.strip_prefix("quorate:").map(str::to_owned));
    let parts: Vec<String> = [format!(
        "{} in cluster {}",
        short(&ecs.task_definition_arn),
        short(arn)
    )]
    .into_iter()
    .chain(policies)
    .collect();
    parts.join(", ")
}
