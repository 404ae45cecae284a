//! Creates a schedule; runs, pauses and resumes a schedule or a rule.

use maud::html;
use quorate_presentation::schedule::{DEFAULT_ROLE, default_role, name};
use quorate_responses::{admin, iam};
use serde_json::json;

use super::Outcome;
use super::form::{Form, text_field, value};
use super::launch::{Launch, needs_definition};
use crate::api::{ApiCall, Result, call, quorate};
use crate::context::Context;
use crate::pages::schedules::describe;
use crate::ui::widgets::shell;

pub(crate) fn run_call(cx: &Context) -> ApiCall {
    quorate("RunSchedule", json!({"source": cx.param("source")}))
}

pub(super) async fn run(cx: &Context) -> Result<Outcome> {
    let (name, back) = (
        name(&describe(cx).await?),
        cx.url(&["schedules", "runs"])
            .with("source", cx.param("source")),
    );
    let form = Form::new("schedules", format!("Run {name}"), "Run now", back).fields(
        html! { p { "This starts an extra run now. The next scheduled run does not change." } },
    );
    form.command(shell("", &["quorate", "schedule", "run", &name], &[]))
        .send(cx, run_call(cx), "run")
        .await
}

/// Builds the call that pauses or resumes a schedule or rule. `verb` is `pause` or `resume`.
pub(crate) async fn switch_call(cx: &Context, verb: &str) -> Result<ApiCall> {
    let (of_rule, state) = if verb == "pause" {
        ("DisableRule", "DISABLED")
    } else {
        ("EnableRule", "ENABLED")
    };
    let (kind, rest) = cx.param("source").split_once('/').unwrap_or_default();
    if kind == "rule" {
        return Ok(call("events", of_rule, json!({"Name": rest})));
    }
    let (group, name) = rest.split_once('/').unwrap_or_default();
    let mut schedule: serde_json::Value = cx
        .send_if_allowed(call(
            "scheduler",
            "GetSchedule",
            json!({"GroupName": group, "Name": name}),
        ))
        .await?;
    schedule["State"] = state.into();
    Ok(call("scheduler", "UpdateSchedule", schedule))
}

pub(super) async fn switch(cx: &Context, verb: &str) -> Result<Outcome> {
    let (label, text) = if verb == "pause" {
        (
            "Pause",
            "No run starts until you resume the schedule. Running tasks continue.",
        )
    } else {
        (
            "Resume",
            "The schedule will run again at its next scheduled time.",
        )
    };
    let (name, back) = (
        name(&describe(cx).await?),
        cx.url(&["schedules", "runs"])
            .with("source", cx.param("source")),
    );
    Form::new("schedules", format!("{label} {name}"), label, back)
        .fields(html! { p { (text) } })
        .command(shell("", &["quorate", "schedule", verb, &name], &[]))
        .send(cx, switch_call(cx, verb).await?, verb)
        .await
}

pub(crate) fn create_call() -> ApiCall {
    call("scheduler", "CreateSchedule", json!({"Name": "*"}))
}

async fn role_arn(cx: &Context, name: &str) -> Result<String> {
    let get = |role: &str| call("iam", "GetRole", json!({"RoleName": role}));
    if name == DEFAULT_ROLE && cx.check(&get(name)).await.is_err() {
        let own: iam::GetRoleResponse = cx.send(get(&admin::scheduler_role(&cx.cluster))).await?;
        return Ok(own.role.arn);
    }

    let found: iam::GetRoleResponse = match cx.send(get(name)).await {
        Err(error) if name == DEFAULT_ROLE && matches!(error.status, 400 | 404) => {
            let [role, policy] = default_role();
            let created = cx.send(call("iam", "CreateRole", role)).await?;
            cx.execute(call("iam", "PutRolePolicy", policy)).await?;
            created
        }
        other => other?,
    };
    Ok(found.role.arn)
}

pub(super) async fn create(cx: &Context) -> Result<Outcome> {
    let Some(launch) = Launch::read(cx).await? else {
        return Ok(needs_definition(cx, "schedules", "Create schedule"));
    };
    let [name, cron, zone, role] = [
        ("name", ""),
        ("cron", "0 3 * * ? *"),
        ("zone", "UTC"),
        ("role", DEFAULT_ROLE),
    ]
    .map(|(name, default)| value(cx, name, default));
    let fields = html! {
        (text_field("Name", "name", name, true, "Letters, digits, - _ and ."))
        (text_field("When", "cron", cron, true, "Minute, hour, day of month, month, day of week and year. Use ? for either the day of month or the day of week. Every 15 minutes: 0/15 * * * ? *"))
        (text_field("Time zone", "zone", zone, true, "Such as Europe/Berlin."))
        (launch.fields)
        (text_field("Role", "role", role, true, "The IAM role that starts the task. The default role is created if needed, and may start any task. A team gets its cluster's role instead."))
    };
    let network = &launch.network["awsvpcConfiguration"];
    let submit = async {
        let groups = network["securityGroups"]
            .as_array()
            .filter(|it| !it.is_empty());
        let network = (!network.is_null()).then(|| json!({"awsvpcConfiguration": {"Subnets": network["subnets"], "SecurityGroups": groups}}));
        let prefix = launch
            .arn
            .split_once("task-definition/")
            .unwrap_or_default()
            .0;
        let task = json!({"TaskDefinitionArn": format!("{prefix}task-definition/{}", launch.definition), "LaunchType": launch.launch_type, "NetworkConfiguration": network});
        let input = json!({
            "Name": name, "ScheduleExpression": format!("cron({cron})"), "ScheduleExpressionTimezone": zone, "FlexibleTimeWindow": {"Mode": "OFF"}, "ClientToken": launch.token,
            "Target": {"Arn": format!("{prefix}cluster/{}", cx.cluster), "RoleArn": role_arn(cx, role).await?, "EcsParameters": task},
        });
        cx.execute(ApiCall {
            input,
            ..create_call()
        })
        .await?;
        Ok(Outcome::Redirect(
            cx.url(&["schedules", "runs"])
                .with("source", format!("schedule/default/{name}"))
                .with("done", "schedule"),
        ))
    };
    let command = create_command(cx, &launch, name, cron, zone, role);
    Form::new(
        "schedules",
        "Create schedule".to_owned(),
        "Create",
        cx.url(&["schedules"]),
    )
    .fields(fields)
    .command(command)
    .run(cx, &[create_call()], submit)
    .await
}

/// The `quorate schedule create` command that is equivalent to the form.
fn create_command(
    cx: &Context,
    launch: &Launch,
    name: &str,
    cron: &str,
    zone: &str,
    role: &str,
) -> String {
    let network = &launch.network["awsvpcConfiguration"];
    let mut flags = vec![
        ("--cron", cron),
        ("--time-zone", zone),
        ("--role", if role == DEFAULT_ROLE { "" } else { role }),
    ];
    for (flag, member) in [
        ("--subnet", "subnets"),
        ("--security-group", "securityGroups"),
    ] {
        flags.extend(
            network[member]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| Some((flag, it.as_str()?))),
        );
    }
    shell(
        &cx.cluster,
        &[
            "quorate",
            "schedule",
            "create",
            if name.is_empty() { "NAME" } else { name },
            &launch.definition,
        ],
        &flags,
    )
}
