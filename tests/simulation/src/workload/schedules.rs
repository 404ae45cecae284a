//! Creates the schedules of a plan, and an event rule. Each scheduled task has the time of its occurrence in its overrides.

use serde_json::json;

use super::setup::call;
use crate::api::Api;
use crate::plan::{SCHEDULES_BEGIN_MS, Schedules, WATCHED_BY_RULE};
use crate::world::clocks::BEGINNING_MS;

const ARN: &str = "arn:aws:ecs:us-east-1:000000000000";

/// Creates the schedules and the event rule, with their IAM role and task definition.
///
/// # Errors
/// Describes the call that failed.
pub async fn create_schedules(api: &dyn Api, schedules: Schedules) -> Result<(), String> {
    if schedules.count == 0 {
        return Ok(());
    }
    let trust = json!({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": ["scheduler.amazonaws.com", "events.amazonaws.com"]}}]});
    call(
        api,
        "iam",
        "CreateRole",
        json!({"RoleName": "timers", "AssumeRolePolicyDocument": trust.to_string()}),
    )
    .await?;
    call(api, "iam", "AttachRolePolicy", json!({"RoleName": "timers", "PolicyArn": "arn:aws:iam::aws:policy/service-role/AmazonEC2ContainerServiceEventsRole"})).await?;
    call(api, "ecs", "RegisterTaskDefinition", json!({"family": "job", "containerDefinitions": [{"name": "m0", "image": "run", "memory": 8, "stopTimeout": 1}]})).await?;
    let input = json!({"containerOverrides": [{"name": "m0", "environment": [{"name": "AT", "value": "<aws.scheduler.scheduled-time>"}]}]});
    for number in 0..schedules.count {
        let start_s = (BEGINNING_MS as u64 + SCHEDULES_BEGIN_MS + number * 60_000 / schedules.count)
            as f64
            / 1000.0;
        let schedule = json!({
            "Name": format!("s{number}"), "ClientToken": "once", "ScheduleExpression": "rate(1 minute)", "FlexibleTimeWindow": {"Mode": "OFF"},
            "StartDate": start_s, "EndDate": start_s + (schedules.minutes * 60 - 1) as f64,
            "Target": {
                "Arn": format!("{ARN}:cluster/default"), "RoleArn": "arn:aws:iam::000000000000:role/timers", "Input": input.to_string(),
                "EcsParameters": {"TaskDefinitionArn": format!("{ARN}:task-definition/job"), "Tags": [{"quorate:time-limit": "1s"}]},
            },
        });
        call(api, "scheduler", "CreateSchedule", schedule).await?;
    }
    create_rule(api).await
}

/// Creates a rule that starts a task whenever a watched task stops. The new task has the stopped task's ARN in its overrides.
async fn create_rule(api: &dyn Api) -> Result<(), String> {
    let started_by = WATCHED_BY_RULE.map(|prefix| json!({"prefix": prefix}));
    let pattern = json!({"detail": {"lastStatus": ["STOPPED"], "startedBy": started_by}});
    call(
        api,
        "events",
        "PutRule",
        json!({"Name": "stopped", "EventPattern": pattern.to_string()}),
    )
    .await?;
    let input = json!({"containerOverrides": [{"name": "m0", "environment": [{"name": "TASK", "value": "<task>"}]}]});
    let target = json!({
        "Id": "job", "Arn": format!("{ARN}:cluster/default"), "RoleArn": "arn:aws:iam::000000000000:role/timers",
        "InputTransformer": {"InputPathsMap": {"task": "$.detail.taskArn"}, "InputTemplate": input.to_string()},
        "EcsParameters": {"TaskDefinitionArn": format!("{ARN}:task-definition/job"), "Tags": [{"Key": "quorate:time-limit", "Value": "1s"}]},
    });
    call(
        api,
        "events",
        "PutTargets",
        json!({"Rule": "stopped", "Targets": [target]}),
    )
    .await?;
    Ok(())
}
