//! The history page, which shows who changed which resources since an earlier time.

use std::collections::BTreeMap;

use maud::html;
use quorate_operations::admin;
use quorate_presentation::short;
use serde_json::Value;

use crate::api::Result;
use crate::context::Context;
use crate::ui::format::{amount, visible};
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{choices, moment};

const SPANS: [(&str, &str, f64); 3] = [
    ("", "15 min", 900.0),
    ("1h", "1 h", 3600.0),
    ("24h", "24 h", 86_400.0),
];
const MEMBERS_SHOWN: usize = 6;
const VALUE_CHARACTERS_MAX: usize = 40;

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let kept: admin::History = cx.send(admin::DescribeHistory::default()).await?;
    let span_s = SPANS
        .iter()
        .find(|span| span.0 == cx.param("span"))
        .unwrap_or(&SPANS[0])
        .2;
    let from = match &cx.at {
        Some(at) => at.clone(),
        None if kept.begins_at > Some(cx.clock_s - span_s) => {
            kept.first_index.unwrap_or(0).to_string()
        }
        None => format!("{span_s}s"),
    };
    let mut call = admin::DescribeChanges {
        from: from.clone(),
        without_tasks: cx.param("tasks").is_empty(),
        ..Default::default()
    };
    if cx.check(&call).await.is_err() {
        call.cluster = Some(cx.cluster.clone());
    }
    let changes: admin::Changes = cx.send(call).await?;
    let tools = html! {
        @if cx.at.is_none() { (choices(cx, "span", &SPANS.map(|(value, label, _)| (value, label)))) }
        (choices(cx, "tasks", &[("", "Without tasks"), ("yes", "With tasks")]))
    };
    let columns = Columns::of(&changes.changes)
        .with("When", Kind::Time, |it| {
            it.causes.first().map(|newest| newest.at)
        })
        .with("Kind", Kind::Text, |it| {
            it.resource_arn.splitn(6, ':').last()?.split('/').next()
        })
        .with("Resource", Kind::Arn, |it| &it.resource_arn)
        .with("Change", Kind::Status, |it| &it.change)
        .with("Causes", Kind::Prose, |it| by_principal(&it.causes))
        .with("Members", Kind::Prose, |it| members(&it.members))
        .link(|it| link_before(cx, it));
    let left_out = changes.left_out_count as f64;
    let body = html! {
        p.hint {
            "Enter an age or a time under “As of” to see any page as it was then. Click the time of a change to see the state just before that change."
            @if kept.begins_at > Some(0.0) { " This node's history begins " (moment(cx, kept.begins_at)) "." }
        }
        (List::new(cx, "Changes", columns).sorted("-when").tools(tools).show( "Nothing has changed in this time."))
        @if left_out > 0.0 { p.hint { (amount(left_out)) " more changes are left out. Choose a shorter time." } }
    };
    Ok(Page::new("history", "History", body).without_updates())
}

/// The resource's page at the moment before the change. The link leads to the overview instead if the resource has no page,
/// if the change created the resource, or if this page already shows an earlier time.
fn link_before(cx: &Context, change: &admin::Change) -> String {
    let existed_before = change.change != "CREATED";
    let page = match cx.link_to(&change.resource_arn) {
        Some(page) if existed_before && cx.at.is_none() => page,
        _ => crate::ROOT.to_owned(),
    };
    let index = change
        .causes
        .last()
        .map_or(0, |oldest| oldest.index.saturating_sub(1));
    format!(
        "{page}{}at={index}",
        if page.contains('?') { '&' } else { '?' }
    )
}

/// A line for each principal with its calls, the oldest first, and then one for Quorate's own components.
fn by_principal(newest_first: &[admin::ChangeCause]) -> String {
    let mut groups: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for cause in newest_first.iter().rev() {
        let (names, name) = (
            groups.entry(cause.principal.as_deref()).or_default(),
            cause.name.as_str(),
        );
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let lines = groups.iter().rev().map(|(principal, names)| {
        format!(
            "{}: {}",
            principal.map_or("Quorate", short),
            names.join(", ")
        )
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// A line for each of the first changed members, and then the number of members that are left out.
fn members(members: &[admin::ChangedMember]) -> String {
    // Lists and their items are shown only if nothing else changed, because the deployments repeat what the service's own
    // members say.
    let (own, nested): (Vec<_>, Vec<_>) = members
        .iter()
        .partition(|member| !member.member.contains('[') && !member.to.is_array());
    let shown = if own.is_empty() { nested } else { own };
    let mut lines = Vec::new();
    for member in shown.iter().take(MEMBERS_SHOWN) {
        let from = abbreviated(&member.from);
        let to = abbreviated(&member.to);
        lines.push(format!("{}: {from} → {to}", member.member));
    }
    let left_out = members.len() - lines.len();
    if left_out > 0 {
        lines.push(format!("and {left_out} more"));
    }
    lines.join("\n")
}

/// A member's value for a table cell: the last part of an ARN, a string without quotes, or else JSON.
fn abbreviated(value: &Value) -> String {
    let text = match value.as_str() {
        Some(arn) if arn.starts_with("arn:") => short(arn).to_owned(),
        Some(text) => text.to_owned(),
        None => value.to_string(),
    };
    visible(&text, VALUE_CHARACTERS_MAX)
}
