//! The log viewer. The page is rendered with the newest lines, and its script polls for more with a pagination token.

use jiff::Timestamp;
use maud::{Markup, html};
use quorate_operations::admin;
use quorate_presentation::short_task;
use quorate_resources::span::Span;

use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::ui::ansi;
use crate::ui::format::counted;
use crate::ui::widgets::{card, hidden};

const TAIL_LINES: usize = 200;
const LINE_BYTES_MAX: usize = 4000;
/// The size limit of one response's HTML. Older lines are skipped and counted.
const BYTES_MAX: usize = 200_000;
const DOWNLOAD_BYTES_MAX: usize = 16 << 20;
const DOWNLOAD_PAGES_MAX: usize = 50;
/// The query parameters that filter lines: a regex (`q`), a task id prefix (`of`) and a time range.
const FILTERS: [&str; 4] = ["q", "of", "from", "to"];
/// How far back a service's logs are read by default, so that its stopped tasks do not fill the pagination token.
const SERVICE_SPAN_MS: i64 = 86_400_000;

/// Renders the log viewer for `name`. `member` is `service` or `task`.
pub(super) async fn viewer(cx: &Context, member: &str, name: &str) -> Markup {
    if cx.at.is_some() {
        return card(
            "Logs",
            "",
            html! { p.empty { "Logs are not part of the history. " a href=(cx.here().without("at")) { "Show the current logs" } "." } },
        );
    }
    let first = if cx.request.is_refresh {
        Ok(Markup::default())
    } else {
        read(cx, member, name, "").await
    };
    let here = FILTERS
        .iter()
        .fold(cx.here().without("before"), |url, name| url.without(name));
    let part = |path: &[&str]| {
        FILTERS.iter().fold(
            cx.url(path).with("cluster", &cx.cluster).with(member, name),
            |url, name| url.with(name, cx.param(name)),
        )
    };
    let next = (cx.param("to").is_empty() && cx.param("before").is_empty())
        .then(|| part(&["parts", "logs"]));
    let tools = html! {
        @if next.is_none() { a href=(cx.here().without("before").without("to")) { "Follow" } }
        a href=(part(&["parts", "download", &format!("{name}.log")])) { "Download" }
    };
    let body = html! {
        form.range action=(here.path()) {
            (hidden(&here))
            label { "Search" input type="search" name="q" value=(cx.param("q")) placeholder="Regular expression" aria-label="Search the logs"; }
            @if member == "service" { label { "Task" input name="of" value=(cx.param("of")) placeholder="The start of its id"; } }
            @for (label, name) in [("From", "from"), ("To", "to")] { label { (label) input name=(name) value=(cx.param(name)) placeholder="2h, or 2026-01-31 18:00"; } }
            button { "Show" }
        }
        div.logs data-keep="logs" data-follow=[next] tabindex="0" role="log" aria-label="Log lines" aria-live="off" {
            (first.unwrap_or_else(|error| html! { p.empty data-error { (error.message) } }))
        }
    };
    card("Logs", tools, body)
}

fn member(cx: &Context) -> &'static str {
    if cx.param("task").is_empty() {
        "service"
    } else {
        "task"
    }
}

pub(crate) async fn next(cx: &Context) -> Result<Markup> {
    read(
        cx,
        member(cx),
        cx.param(member(cx)),
        cx.request
            .form
            .as_ref()
            .map_or("", |form| form.get("token")),
    )
    .await
}

/// Parses a query parameter as a time or an age. Returns milliseconds since 1970.
fn moment(cx: &Context, parameter: &str) -> Result<Option<i64>> {
    let text = cx.param(parameter).trim();
    let in_utc = || {
        text.parse::<jiff::civil::DateTime>()
            .and_then(|it| jiff::tz::Offset::UTC.to_timestamp(it))
    };
    let ago = || {
        let now = Timestamp::from_second(cx.clock_s as i64).ok()?;
        now.checked_sub(Span::parse_age(text)?.duration()).ok()
    };
    let time = (!text.is_empty())
        .then(|| {
            text.parse::<Timestamp>()
                .or_else(|_| in_utc())
                .or_else(|error| ago().ok_or(error))
        })
        .transpose();
    Ok(time.map_err(|_| ApiError::invalid("The time is not valid. Enter an age such as 15m or 2d, or a date and time in UTC such as 2026-01-31 18:00."))?.map(Timestamp::as_millisecond))
}

fn request(cx: &Context, member: &str, name: &str) -> Result<admin::ReadTaskLogs> {
    let end = moment(cx, "before")?.or(moment(cx, "to")?);
    let usual = if member == "service" {
        end.unwrap_or((cx.clock_s * 1000.0) as i64) - SERVICE_SPAN_MS
    } else {
        0
    };
    let mut input = admin::ReadTaskLogs {
        start_time: moment(cx, "from")?.unwrap_or(usual),
        cluster: Some(cx.cluster.clone()),
        task: cx.param("of").trim().to_owned(),
        grep: cx.param("q").to_owned(),
        accepts_partial: true,
        end_time: end,
        ..Default::default()
    };
    name.clone_into(if member == "service" {
        &mut input.service
    } else {
        &mut input.task
    });
    Ok(input)
}

pub(crate) async fn download(cx: &Context) -> Result<String> {
    let (mut input, mut text) = (
        request(cx, member(cx), cx.param(member(cx)))?,
        String::new(),
    );
    for _ in 0..DOWNLOAD_PAGES_MAX {
        let page: admin::LogPage = cx.send(input.clone()).await?;
        text.extend(page.warnings.iter().map(|it| format!("{it}\n")));
        text.extend(page.events.iter().map(|it| {
            format!(
                "{:.3} {}/{} {}\n",
                time_of(it.timestamp),
                short_task(&it.task_id),
                it.container,
                ansi::plain(&it.message)
            )
        }));
        if !page.has_more {
            return Ok(text);
        }
        if text.len() > DOWNLOAD_BYTES_MAX {
            break;
        }
        input.next_token = Some(page.next_token);
    }
    Ok(text + "The download has reached its size limit. Use quorate logs to see all lines.\n")
}

fn time_of(ms: i64) -> Timestamp {
    Timestamp::from_millisecond(ms).unwrap_or_default()
}

async fn read(cx: &Context, member: &str, name: &str, token: &str) -> Result<Markup> {
    let mut input = request(cx, member, name)?;
    input.tail = Some(TAIL_LINES as u32);
    input.next_token = (!token.is_empty()).then(|| token.to_owned());
    Ok(lines(
        cx,
        &cx.send_if_allowed(input).await?,
        member == "service",
    ))
}

fn lines(cx: &Context, response: &admin::LogPage, names_tasks: bool) -> Markup {
    let (events, mut bytes) = (&response.events, 0);
    let newest = events
        .iter()
        .rev()
        .map(|event| line(cx, event, names_tasks))
        .take_while(|line| {
            bytes += line.0.len();
            bytes <= BYTES_MAX
        });
    let newest: Vec<Markup> = newest.collect();
    let has_older =
        cx.request.form.is_none() && (events.len() == TAIL_LINES || newest.len() < events.len());
    // Pages overlap by one millisecond, unless all lines of this page are from the same millisecond.
    let before = events
        .get(events.len() - newest.len())
        .zip(events.last())
        .filter(|_| has_older)
        .map(|(first, last)| time_of(first.timestamp.min(last.timestamp - 1)));
    html! {
        @if let Some(time) = before { div.note { a href=(cx.here().with("before", time.to_string())) { "Older lines" } } }
        @for warning in &response.warnings { div.note { (warning) } }
        @if newest.len() < events.len() { div.note { (counted((events.len() - newest.len()) as f64, "line")) " skipped. Use quorate logs to see all lines." } }
        @for line in newest.iter().rev() { (line) }
        input type="hidden" value=(response.next_token);
    }
}

fn line(cx: &Context, event: &admin::LogEvent, names_task: bool) -> Markup {
    let time = time_of(event.timestamp);
    let task = &event.task_id;
    html! { div.stderr[event.is_stderr] {
        time title=(time.to_string()) { (time.strftime("%T").to_string()) }
        b title=(task) { @if names_task { a.task-id href=(cx.url(&["tasks", task])) { (short_task(task)) } "/" } (event.container) }
        span { (ansi::coloured(&event.message, LINE_BYTES_MAX)) }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_flood_is_cut_to_its_newest_lines() {
        let events: Vec<_> = (0..1000)
            .map(|number| json!({"message": format!("{number} {}", "<".repeat(5000))}))
            .collect();
        let cx = Context::new(crate::Request {
            path: String::new(),
            query: Default::default(),
            form: Some(Default::default()),
            principal: String::new(),
            csrf: String::new(),
            now_s: 0.0,
            version: String::new(),
            is_refresh: false,
            nodes: Vec::new(),
            api: std::sync::Arc::new(|_| unreachable!()),
        });
        let shown = lines(
            &cx,
            &quorate_operations::read(json!({"events": events})).unwrap(),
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
