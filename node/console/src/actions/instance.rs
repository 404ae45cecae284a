//! Drains an instance, after showing what would happen, and activates it again.

use maud::{Markup, html};
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use super::Outcome;
use super::form::{Form, is_submitted};
use crate::api::{ApiCall, Result, ecs, quorate};
use crate::context::Context;
use crate::pages::instances::describe;
use crate::ui::format::{counted, number};
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{Tone, notice, shell};

const MOVES: &[Column] = &[
    ("After (s)", "/afterSeconds", Kind::Number),
    ("Move", "/action", Kind::Status),
    ("Service", "/serviceName", Kind::Text),
    ("Instance", "/containerInstanceArn", Kind::Arn),
    ("Task", "/taskArn", Kind::Arn),
];
const STAYING: &[Column] = &[
    ("Task", "/taskArn", Kind::Arn),
    ("Group", "/group", Kind::Text),
];
const SHORTFALLS_SHOWN: usize = 20;

pub(crate) fn state_call(cx: &Context, id: &str, status: &str) -> ApiCall {
    ecs(
        "UpdateContainerInstancesState",
        json!({"cluster": cx.cluster, "containerInstances": [id], "status": status}),
    )
}

pub(super) async fn drain(cx: &Context, id: &str) -> Result<Outcome> {
    describe(cx, id).await?;
    let forecast = quorate(
        "DescribePlan",
        json!({"cluster": cx.cluster, "drain": {"containerInstances": [id]}}),
    );
    let shown = if is_submitted(cx) {
        Markup::default()
    } else {
        match cx.send_if_allowed(forecast).await {
            Ok(forecast) => plan(cx, &forecast),
            Err(error) => notice(Tone::Warn, format!("There is no plan: {}", error.message)),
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
    let form = form.fields(html! { p { "The instance takes no more tasks, and those of services move to other instances." } });
    form.command(shell(
        &cx.cluster,
        &["quorate", "instance", "drain", id],
        &[],
    ))
    .send(cx, state_call(cx, id, "DRAINING"), "drain")
    .await
}

fn plan(cx: &Context, plan: &Value) -> Markup {
    let (moves, shortfalls, staying) = (
        list(plan, "/moves"),
        list(plan, "/shortfalls"),
        list(plan, "/left"),
    );
    let count = |action: &str| {
        counted(
            moves.iter().filter(|one| one["action"] == action).count() as f64,
            "task",
        )
    };
    html! {
        @if shortfalls.is_empty() && plan["settled"] == true { (notice(Tone::Good, format!("Everything fits: {} would start and {} would stop.", count("START"), count("STOP")))) }
        @if plan["settled"] == false { (notice(Tone::Warn, "The cluster would not settle. These are only the first moves.")) }
        @for one in shortfalls.iter().take(SHORTFALLS_SHOWN) { (notice(Tone::Bad, html! {
            strong { (counted(number(one, "/missingCount"), "task")) " of " (text(one, "/serviceName")) " would not fit. " } (text(one, "/messages/0"))
        })) }
        @if shortfalls.len() > SHORTFALLS_SHOWN { p.hint { "The same holds for " (counted((shortfalls.len() - SHORTFALLS_SHOWN) as f64, "other service")) "." } }
        (List::new(cx, "Plan", MOVES).show(moves.to_vec(), "No task would move."))
        @if !staying.is_empty() { (List::new(cx, "Tasks that would stay", STAYING).prefix("staying.").show(staying.to_vec(), "")) }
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
    .send(cx, state_call(cx, id, "ACTIVE"), "activate")
    .await
}
