//! Drains an instance, after showing what would happen, and activates it again.

use maud::{Markup, html};
use quorate_operations::{admin, ecs};

use super::Outcome;
use super::form::{Form, is_submitted};
use crate::api::Result;
use crate::context::Context;
use crate::pages::instances::describe;
use crate::ui::format::counted;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{self, Tone, notice, shell};

const SHORTFALLS_SHOWN: usize = 20;

pub(crate) fn state_call(
    cx: &Context,
    id: &str,
    status: &str,
) -> ecs::UpdateContainerInstancesState {
    ecs::UpdateContainerInstancesState {
        cluster: cx.cluster.clone(),
        container_instances: vec![id.to_owned()],
        status: status.to_owned(),
    }
}

pub(super) async fn drain(cx: &Context, id: &str) -> Result<Outcome> {
    describe(cx, id).await?;
    let forecast = admin::DescribePlan {
        cluster: Some(cx.cluster.clone()),
        drain: Some(admin::PlannedDrain {
            container_instances: vec![id.to_owned()],
        }),
        ..Default::default()
    };
    let shown = if is_submitted(cx) {
        Markup::default()
    } else {
        match cx.send_if_allowed(forecast).await {
            Ok(forecast) => plan(cx, &forecast),
            Err(error) => notice(
                Tone::Warn,
                format!("The drain cannot be previewed: {}", error.message),
            ),
        }
    };
    let form = Form::new(
        "instances",
        format!("Drain {id}"),
        "Drain",
        cx.url(&["instances", id]),
    )
    .destructive()
    .before(shown);
    let form = form.fields(html! { p { "The instance will get no new tasks. The tasks of services will move to other instances where they can. A service whose data is on this instance stops last, and is down until you activate the instance." } });
    form.command(shell(
        &cx.cluster,
        &["quorate", "instance", "drain", id],
        &[],
    ))
    .send(cx, &state_call(cx, id, "DRAINING"), "drain")
    .await
}

fn plan(cx: &Context, plan: &admin::Plan) -> Markup {
    let (shortfalls, staying) = (&plan.shortfalls, &plan.left);
    let count = |action: &str| {
        counted(
            plan.moves.iter().filter(|one| one.action == action).count() as f64,
            "task",
        )
    };
    let moves = Columns::of(&plan.moves)
        .with("After (s)", Kind::Number, |it| it.after_seconds)
        .with("Move", Kind::Status, |it| &it.action)
        .with("Service", Kind::Text, |it| &it.service_name)
        .with("Instance", Kind::Arn, |it| &it.container_instance_arn)
        .with("Task", Kind::Arn, |it| &it.task_arn);
    let stays = Columns::of(staying)
        .with("Task", Kind::Arn, |it| &it.task_arn)
        .with("Group", Kind::Text, |it| &it.group);
    html! {
        @if shortfalls.is_empty() && plan.settled { (notice(Tone::Good, format!("Everything fits: {} would start and {} would stop.", count("START"), count("STOP")))) }
        @if !plan.settled { (notice(Tone::Warn, "The cluster would not settle. These are only the first moves.")) }
        @for one in shortfalls.iter().take(SHORTFALLS_SHOWN) { (notice(Tone::Bad, html! {
            strong { (counted(one.missing_count as f64, "task")) " of " (one.service_name) " would not fit. " } @if let Some(message) = one.messages.first() { "During the drain, the service would report: " (widgets::message(cx, message)) }
        })) }
        @if shortfalls.len() > SHORTFALLS_SHOWN { p.hint { "Tasks would also not fit for " (counted((shortfalls.len() - SHORTFALLS_SHOWN) as f64, "other service")) "." } }
        (List::new(cx, "Plan", moves).show("No task would move."))
        @if !staying.is_empty() { (List::new(cx, "Tasks that would stay", stays).prefix("staying.").show("")) }
    }
}

pub(super) async fn activate(cx: &Context, id: &str) -> Result<Outcome> {
    describe(cx, id).await?;
    let form = Form::new(
        "instances",
        format!("Activate {id}"),
        "Activate",
        cx.url(&["instances", id]),
    )
    .fields(html! { p { "The instance takes new tasks again." } });
    form.command(shell(
        &cx.cluster,
        &["quorate", "instance", "activate", id],
        &[],
    ))
    .send(cx, &state_call(cx, id, "ACTIVE"), "activate")
    .await
}
