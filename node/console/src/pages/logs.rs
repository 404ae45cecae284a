//! The log viewer. The page has the newest lines, and its script asks for the next ones with their token.

use jiff::Timestamp;
use maud::{Markup, html};
use quorate_responses::admin;
use serde_json::json;

use crate::api::{Result, quorate};
use crate::context::Context;
use crate::ui::format::{counted, visible};
use crate::ui::widgets::{card, hidden};

const TAIL_LINES: usize = 200;
const LINE_CHARACTERS_MAX: usize = 4000;
/// Of the markup of one response. Older lines are skipped, and counted.
const BYTES_MAX: usize = 200_000;
/// Of a service, so that its ended tasks do not fill the token.
const SERVICE_SPAN_S: f64 = 86_400.0;

/// `member` is `service` or `task`.
pub(super) async fn viewer(cx: &Context, member: &str, name: &str) -> Markup {
    if cx.at.is_some() {
        return card(
            "Logs",
            "",
            html! { p.empty { "Logs are not part of the history. " a href=(cx.here().without("at")) { "Show them as they are now" } "." } },
        );
    }
    let (grep, here) = (cx.param("q"), cx.here().without("q"));
    let first = if cx.request.is_refresh {
        Ok(Markup::default())
    } else {
        read(cx, member, name, "").await
    };
    let tools = html! { form.filter action=(here.path()) {
        (hidden(&here))
        input type="search" name="q" value=(grep) placeholder="Regular expression" aria-label="Search the logs";
    } };
    let next = cx
        .url(&["parts", "logs"])
        .with("cluster", &cx.cluster)
        .with(member, name)
        .with("q", grep);
    card(
        "Logs",
        tools,
        html! {
            div.logs data-keep="logs" data-follow=(next) tabindex="0" role="log" aria-label="Log lines" aria-live="off" {
                (first.unwrap_or_else(|error| html! { p.empty data-error { (error.message) } }))
            }
        },
    )
}

pub(crate) async fn next(cx: &Context) -> Result<Markup> {
    let member = if cx.param("task").is_empty() {
        "service"
    } else {
        "task"
    };
    read(
        cx,
        member,
        cx.param(member),
        cx.request
            .form
            .as_ref()
            .map_or("", |form| form.get("token")),
    )
    .await
}

async fn read(cx: &Context, member: &str, name: &str, token: &str) -> Result<Markup> {
    let mut input = json!({"cluster": cx.cluster, member: name, "grep": cx.param("q"), "tail": TAIL_LINES, "acceptsPartial": true});
    if member == "service" {
        input["startTime"] = (((cx.clock_s - SERVICE_SPAN_S) * 1000.0) as i64).into();
    }
    if !token.is_empty() {
        input["nextToken"] = token.into();
    }
    Ok(lines(
        &cx.send_if_allowed(quorate("ReadTaskLogs", input)).await?,
        member == "service",
    ))
}

fn lines(response: &admin::LogPage, names_tasks: bool) -> Markup {
    let (events, mut bytes) = (&response.events, 0);
    let newest = events
        .iter()
        .rev()
        .map(|event| line(event, names_tasks))
        .take_while(|line| {
            bytes += line.0.len();
            bytes <= BYTES_MAX
        });
    let newest: Vec<Markup> = newest.collect();
    html! {
        @for warning in &response.warnings { div.note { (warning) } }
        @if newest.len() < events.len() { div.note { (counted((events.len() - newest.len()) as f64, "line")) " skipped. quorate logs prints all." } }
        @for line in newest.iter().rev() { (line) }
        input type="hidden" value=(response.next_token);
    }
}

fn line(event: &admin::LogEvent, names_task: bool) -> Markup {
    let time = Timestamp::from_millisecond(event.timestamp).unwrap_or_default();
    let task = &event.task_id;
    html! { div.stderr[event.is_stderr] {
        time title=(time.to_string()) { (time.strftime("%T").to_string()) }
        b title=(task) { @if names_task { (task.get(task.len().saturating_sub(6)..).unwrap_or_default()) "/" } (event.container) }
        span { (visible(&event.message, LINE_CHARACTERS_MAX)) }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_cut_to_its_newest_lines() {
        let events: Vec<_> = (0..1000)
            .map(|number| json!({"message": format!("{number} {}", "<".repeat(5000))}))
            .collect();
        let shown = lines(
            &quorate_responses::read(json!({"events": events})).unwrap(),
            true,
        )
        .0;
        assert!(
            shown.len() < BYTES_MAX + 200
                && shown.contains("<span>999 &lt;")
                && shown.contains("988 lines skipped"),
            "{shown:.200}"
        );
    }
}
