//! Creates a schedule; runs, pauses and resumes a schedule or a rule.

use maud::html;
use quorate_operations::Request as _;
use quorate_operations::{admin, events, scheduler};
use quorate_presentation::schedule::name;

use super::Outcome;
use super::form::{Form, text_field, value};
use super::launch::{LaunchFields, needs_definition};
use crate::api::Result;
use crate::context::Context;
use crate::pages::schedules::describe;
use crate::ui::widgets::shell;

pub(crate) fn run_call(cx: &Context) -> admin::RunSchedule {
    admin::RunSchedule {
        source: cx.param("source").to_owned(),
    }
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
        .send(cx, &run_call(cx), "run")
        .await
}

/// Builds the call that pauses or resumes a schedule or rule. `verb` is `pause` or `resume`.
pub(crate) async fn switch_call(cx: &Context, verb: &str) -> Result<quorate_operations::Call> {
    let is_enabled = verb != "pause";
    let (kind, rest) = cx.param("source").split_once('/').unwrap_or_default();
    if kind == "rule" {
        return Ok(if is_enabled {
            events::EnableRule {
                name: rest.to_owned(),
            }
            .to_call()
        } else {
            events::DisableRule {
                name: rest.to_owned(),
            }
            .to_call()
        });
    }
    let (group, name) = rest.split_once('/').unwrap_or_default();
    let schedule = cx
        .send_if_allowed(scheduler::GetSchedule {
            group_name: group.to_owned(),
            name: name.to_owned(),
        })
        .await?;
    Ok(schedule.with_state(is_enabled).to_call())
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

/// The call of Scheduler that a user must be allowed, to create a schedule.
pub(crate) fn create_call() -> scheduler::CreateSchedule {
    scheduler::CreateSchedule {
        name: "*".into(),
        ..Default::default()
    }
}

pub(super) async fn create(cx: &Context) -> Result<Outcome> {
    let Some(launch) = LaunchFields::read(cx).await? else {
        return Ok(needs_definition(cx, "schedules", "Create schedule"));
    };
    let [name, cron, zone, role] = [
        ("name", ""),
        ("cron", "0 3 * * *"),
        ("zone", "UTC"),
        ("role", ""),
    ]
    .map(|(name, default)| value(cx, name, default));
    let fields = html! {
        (text_field("Name", "name", name, true, "Letters, digits, - _ and ."))
        (text_field("When", "cron", cron, true, "Minute, hour, day of month, month and day of week, as in a crontab. Every 15 minutes: */15 * * * *. AWS's six fields work too."))
        (text_field("Time zone", "zone", zone, true, "Such as Europe/Berlin."))
        (launch.fields)
        (text_field("Role", "role", role, false, "The IAM role that starts the task. The default, quorate-scheduler, is created if needed, and may start any task. A team gets its cluster's role instead."))
    };
    let ids = |field| {
        Vec::from_iter(
            value(cx, field, "")
                .split([',', ' '])
                .filter(|it| !it.is_empty())
                .map(str::to_owned),
        )
    };
    let request = admin::TaskScheduleRequest {
        name: name.to_owned(),
        cluster: Some(cx.cluster.clone()),
        task_definition: launch.definition.clone(),
        expression: admin::cron_expression(cron),
        time_zone: Some(zone.to_owned()),
        subnets: ids("subnets"),
        security_groups: ids("groups"),
        role: (!role.is_empty()).then(|| role.to_owned()),
        client_token: Some(launch.token.clone()),
        ..Default::default()
    };
    let submit = async {
        cx.send(admin::CreateTaskSchedule(request.clone())).await?;
        Ok(Outcome::Redirect(
            cx.url(&["schedules", "runs"])
                .with("source", format!("schedule/default/{name}"))
                .with("done", "schedule"),
        ))
    };
    let command = create_command(cx, &request, cron);
    Form::new(
        "schedules",
        "Create schedule".to_owned(),
        "Create",
        cx.url(&["schedules"]),
    )
    .fields(fields)
    .command(command)
    .run(cx, &[create_call().to_call()], submit)
    .await
}

/// The `quorate schedule create` command that is equivalent to the form.
fn create_command(cx: &Context, request: &admin::TaskScheduleRequest, cron: &str) -> String {
    let mut flags = vec![
        ("--cron", cron),
        (
            "--time-zone",
            request.time_zone.as_deref().unwrap_or_default(),
        ),
        ("--role", request.role.as_deref().unwrap_or_default()),
    ];
    flags.extend(request.subnets.iter().map(|it| ("--subnet", it.as_str())));
    flags.extend(
        request
            .security_groups
            .iter()
            .map(|it| ("--security-group", it.as_str())),
    );
    let name = if request.name.is_empty() {
        "NAME"
    } else {
        &request.name
    };
    shell(
        &cx.cluster,
        &[
            "quorate",
            "schedule",
            "create",
            name,
            &request.task_definition,
        ],
        &flags,
    )
}
