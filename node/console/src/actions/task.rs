//! Stops a task.

use maud::html;
use serde_json::json;

use super::Outcome;
use super::form::{Form, text_field, value};
use crate::api::{ApiCall, Result, ecs};
use crate::context::Context;
use crate::pages::task::describe;
use crate::ui::widgets::shell;

pub(crate) fn stop_call(cx: &Context, id: &str, reason: &str) -> ApiCall {
    ecs(
        "StopTask",
        json!({"cluster": cx.cluster, "task": id, "reason": Some(reason).filter(|reason| !reason.is_empty())}),
    )
}

pub(super) async fn stop(cx: &Context, id: &str) -> Result<Outcome> {
    let is_replaced = describe(cx, id).await?.group.starts_with("service:");
    let reason = value(cx, "reason", "");
    let fields = html! {
        p { "Task " code { (id) } " gets SIGTERM, and SIGKILL after its stop timeout." @if is_replaced { " Its service starts another." } }
        (text_field("Reason", "reason", reason, false, "Optional. The stopped task shows it."))
    };
    let form = Form::new(
        "tasks",
        "Stop task".to_owned(),
        "Stop",
        cx.url(&["tasks", id]),
    )
    .destructive()
    .fields(fields);
    form.command(shell(
        &cx.cluster,
        &["quorate", "task", "stop", id],
        &[("--reason", reason)],
    ))
    .send(cx, stop_call(cx, id, reason), "stop")
    .await
}
