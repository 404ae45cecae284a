//! Starts a run of a schedule or rule now.

use maud::html;
use quorate_presentation::schedule::name;
use serde_json::json;

use super::Outcome;
use super::form::Form;
use crate::api::{ApiCall, Result, quorate};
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
    let form = Form::new("schedules", format!("Run {name}"), "Run now", back)
        .fields(html! { p { "This adds a run, and leaves the next occurrence as it is." } });
    form.command(shell("", &["quorate", "schedule", "run", &name], &[]))
        .send(cx, run_call(cx), "run")
        .await
}
