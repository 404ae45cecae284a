//! Small components: badges, bars, cards, notices, facts and commands.

use maud::{Markup, Render, html};
use quorate_presentation::{short, short_task, time};

use super::format::{age, visible, words};
use crate::api::Result;
use crate::context::{Context, DEFAULT_CLUSTER};
use crate::url::Url;

/// The severity of a status, which decides its colour. The most severe comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Bad,
    Warn,
    Busy,
    Good,
    Plain,
}

impl Tone {
    /// The tone of any service's status, which may be in upper or lower case.
    pub(crate) fn of(status: &str) -> Self {
        match words(status).as_str() {
            "Failed" | "Failing" | "Exited" | "Backup failed" | "Backup overdue"
            | "Backup unreadable" | "No backup" | "Deployment failed" | "Rollback failed"
            | "Unhealthy" | "Alarm" | "Disconnected" | "Runtime down" | "Unreachable"
            | "Timed out" | "Expired" | "Blocked" | "Impaired" | "Silent" | "Backup missing"
            | "Backup unreachable" | "No route" | "Not restored" | "Original running"
            | "Two clusters" => Self::Bad,
            "Degraded"
            | "Changed"
            | "Check backups"
            | "Copy not confirmed"
            | "Incomplete"
            | "Not verified"
            | "Standby"
            | "Unknown volume"
            | "Stuck"
            | "Rolled back"
            | "Expiring"
            | "Disk filling"
            | "Old"
            | "Paused"
            | "Draining"
            | "Rollback requested"
            | "Rollback in progress"
            | "Rollback successful"
            | "Candidate"
            | "Skipped"
            | "Missed"
            | "Active impaired"
            | "Unavailable"
            | "Lose" => Self::Warn,
            "Applying" | "Started" | "Deploying" | "Scaling" | "In progress" | "Inprogress"
            | "Pending" | "Provisioning" | "Activating" | "Deactivating" | "Stopping"
            | "Initial" | "Waiting" | "Learner" | "Updated" | "Pending validation" => Self::Busy,
            "Applied" | "Stable" | "Completed" | "Backed up" | "Healthy" | "Running" | "Active"
            | "Successful" | "Succeeded" | "Enabled" | "Leader" | "Issued" | "Ok" | "Created"
            | "Best" | "Start" | "Passed" => Self::Good,
            _ => Self::Plain,
        }
    }

    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warn => "warn",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Plain => "plain",
        }
    }
}

pub(crate) fn badge(status: &str) -> Markup {
    html! { @if !matches!(status, "" | "UNKNOWN") { span.badge.(Tone::of(status).class()) { (words(status)) } } }
}

/// A progress bar. It is an SVG, because the content security policy forbids inline styles.
pub(crate) fn bar(percent: f64, tone: Tone) -> Markup {
    html! { svg.bar.(tone.class()) aria-hidden="true" { rect width=(format!("{:.0}%", percent.clamp(0.0, 100.0))) height="100%" {} } }
}

/// How full a resource is.
pub(crate) fn gauge(percent: f64) -> Markup {
    html! { span.gauge { (bar(percent, if percent >= 90.0 { Tone::Warn } else { Tone::Busy })) span { (format!("{percent:.0}%")) } } }
}

/// The age of a time in seconds since 1970.
pub(crate) fn moment(cx: &Context, seconds: impl Into<Option<f64>>) -> Markup {
    html! { @if let Some(at) = seconds.into() { time datetime=(time(at)) title=(time(at)) { (age(cx.clock_s - at)) } } }
}

/// The end of an ARN, as a link if it has a page.
pub(crate) fn resource(cx: &Context, arn: &str) -> Markup {
    html! { @if let Some(link) = cx.link_to(arn) { a href=(link) { (if arn.contains(":task/") { short_task(arn) } else { short(arn) }) } } @else { (short(arn)) } }
}

/// Text in which each `task ID` is a link, and each command between backticks is code.
pub(crate) fn prose(cx: &Context, text: &str) -> Markup {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    html! { @for (place, part) in text.split(|it| is_paired && it == '`').enumerate() {
        @if place % 2 == 1 { code { (part) } } @else { (with_task_links(cx, part)) }
    } }
}

fn with_task_links(cx: &Context, text: &str) -> Markup {
    html! { @for (place, part) in text.split_inclusive("ask ").enumerate() {
        @let (id, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_hexdigit).count());
        @if place > 0 && id.len() == 32 { a.task-id href=(cx.url(&["tasks", id])) { (short_task(id)) } (rest) } @else { (part) }
    } }
}

/// A whole message of the API, which may quote users' text. Control characters are shown as symbols.
pub(crate) fn message(cx: &Context, text: &str) -> Markup {
    prose(cx, &visible(text, usize::MAX))
}

pub(crate) fn card(title: &str, tools: impl Render, body: impl Render) -> Markup {
    html! { section.card { header { h2 { (title) } div.tools { (tools) } } (body) } }
}

pub(crate) fn notice(tone: Tone, body: impl Render) -> Markup {
    html! { div.notice.(tone.class()) { (body) } }
}

/// One part of a page, or why it cannot be shown.
pub(crate) fn section<T>(title: &str, data: Result<T>, render: impl FnOnce(T) -> Markup) -> Markup {
    data.map_or_else(
        |error| card(title, "", html! { p.empty { (error.message) } }),
        render,
    )
}

/// Labels with values. Empty values are left out.
pub(crate) fn facts(facts: &[(&str, &dyn Render)]) -> Markup {
    let rendered = facts
        .iter()
        .map(|(label, value)| (label, value.render()))
        .filter(|(_, value)| !value.0.is_empty());
    html! { dl.facts { @for (label, value) in rendered { div { dt { (label) } dd { (value) } } } } }
}

/// Headline figures: a label, a value and a remark each.
pub(crate) fn figures(figures: &[(&str, String, Markup)]) -> Markup {
    html! { dl.figures { @for (label, value, remark) in figures { div { dt { (label) } dd.value { (value) } dd { (remark) } } } } }
}

pub(crate) fn button(is_offered: bool, url: Url, label: &str) -> Markup {
    html! { @if is_offered { a.button href=(url) { (label) } } }
}

pub(crate) fn primary_button(is_offered: bool, url: Url, label: &str) -> Markup {
    html! { @if is_offered { a.button.primary href=(url) { (label) } } }
}

/// Links that set the parameter `name`. The first choice is the default.
pub(crate) fn choices(cx: &Context, name: &str, choices: &[(&str, &str)]) -> Markup {
    let current = choices
        .iter()
        .find(|(value, _)| *value == cx.param(name))
        .unwrap_or(&choices[0])
        .0;
    html! { div.choices { @for (value, label) in choices {
        a href=(cx.here().without("page").with(name, *value)) aria-current=[(*value == current).then_some("true")] { (label) }
    } } }
}

/// Makes a GET form keep the parameters of `url`.
pub(crate) fn hidden(url: &Url) -> Markup {
    html! { @for (name, value) in url.params() { input type="hidden" name=(name) value=(value); } }
}

/// Text to paste into a shell.
pub(crate) fn command(line: &str) -> Markup {
    html! { div.command { code { (line) } button type="button" data-copy { "Copy" } } }
}

/// Builds a quoted shell command. It adds `--cluster` unless the cluster is the default, and omits options with an empty value.
pub(crate) fn shell(cluster: &str, words: &[&str], options: &[(&str, &str)]) -> String {
    let cluster = (
        "--cluster",
        if cluster == DEFAULT_CLUSTER {
            ""
        } else {
            cluster
        },
    );
    let options = options
        .iter()
        .chain([&cluster])
        .filter(|(_, value)| !value.is_empty())
        .flat_map(|(name, value)| [*name, *value]);
    let quote = |word: &str| {
        let word = visible(word, usize::MAX);
        shlex::try_quote(&word)
            .map(std::borrow::Cow::into_owned)
            .unwrap_or_default()
    };
    words
        .iter()
        .copied()
        .chain(options)
        .map(quote)
        .collect::<Vec<_>>()
        .join(" ")
}

/// The content of an empty list: an explanation, and optionally a command to get started.
pub(crate) fn empty_state(text: &str, line: &str) -> Markup {
    html! { p { (text) } @if !line.is_empty() { (command(line)) } }
}

/// Text with its line breaks, such as JSON or a program's output.
pub(crate) fn preformatted(label: &str, text: &str) -> Markup {
    html! { pre tabindex="0" role="group" aria-label=(label) { (visible(text, usize::MAX)) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_quotes_what_users_typed() {
        let line = shell(
            "prod",
            &["quorate", "task", "stop", "1"],
            &[("--reason", "$(reboot); x"), ("--group", "")],
        );
        assert_eq!(
            line,
            "quorate task stop 1 --reason '$(reboot); x' --cluster prod"
        );
    }
}
