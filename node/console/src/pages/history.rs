//! Who changed what since an earlier time.

use std::collections::BTreeMap;

use maud::html;
use quorate_presentation::{list, short, text};
use serde_json::{Value, json};

use crate::api::{Result, quorate};
use crate::context::Context;
use crate::ui::format::{amount, number, visible};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{choices, moment};

const COLUMNS: &[Column] = &[
    ("When", "/at", Kind::Time),
    ("Kind", "/kind", Kind::Text),
    ("Resource", "/arn", Kind::Arn),
    ("Change", "/change", Kind::Status),
    ("Causes", "/by", Kind::Prose),
    ("Members", "/members", Kind::Prose),
];
const SPANS: [(&str, &str, f64); 3] = [
    ("", "15 min", 900.0),
    ("1h", "1 h", 3600.0),
    ("24h", "24 h", 86_400.0),
];
const MEMBERS_SHOWN: usize = 6;

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let kept = cx.send(quorate("DescribeHistory", json!({}))).await?;
    let span_s = SPANS
        .iter()
        .find(|span| span.0 == cx.param("span"))
        .unwrap_or(&SPANS[0])
        .2;
    let from = match &cx.at {
        Some(at) => at.clone(),
        None if number(&kept, "/beginsAt") > cx.clock_s - span_s => text(&kept, "/firstIndex"),
        None => format!("{span_s}s"),
    };
    let mut call = quorate(
        "DescribeChanges",
        json!({"from": from, "withoutTasks": cx.param("tasks").is_empty()}),
    );
    if cx.check(&call).await.is_err() {
        call.input["cluster"] = cx.cluster.as_str().into();
    }
    let changes = cx.send(call).await?;
    let tools = html! {
        @if cx.at.is_none() { (choices(cx, "span", &SPANS.map(|(value, label, _)| (value, label)))) }
        (choices(cx, "tasks", &[("", "Without tasks"), ("yes", "With tasks")]))
    };
    let (rows, left_out) = (
        list(&changes, "/changes")
            .iter()
            .map(|change| row(cx, change))
            .collect(),
        number(&changes, "/leftOutCount"),
    );
    let body = html! {
        p.hint {
            "Enter an age or a time under “As of” to see any page as it was then. A change's time leads to the moment before it."
            @if number(&kept, "/beginsAt") > 0.0 { " This node's history begins " (moment(cx, &kept["beginsAt"])) "." }
        }
        (List::new(cx, "Changes", COLUMNS).sorted("-when").tools(tools).show(rows, "Nothing has changed in this time."))
        @if left_out > 0.0 { p.hint { (amount(left_out)) " more changes are left out. Choose a shorter time." } }
    };
    Ok(Page::new("history", "History", body).without_updates())
}

fn row(cx: &Context, change: &Value) -> Value {
    let (arn, causes) = (text(change, "/resourceArn"), list(change, "/causes"));
    let (newest, oldest) = (&change["causes"][0], causes.last().unwrap_or(&Value::Null));
    let page = cx
        .link_to(&arn)
        .filter(|_| change["change"] != "CREATED" && cx.at.is_none())
        .unwrap_or_else(|| crate::ROOT.to_owned());
    let before = format!(
        "{page}{}at={}",
        if page.contains('?') { '&' } else { '?' },
        number(oldest, "/index") - 1.0
    );
    let kind = arn
        .splitn(6, ':')
        .last()
        .and_then(|resource| resource.split('/').next());
    json!({"at": newest["at"], "link": before, "kind": kind, "arn": arn, "change": change["change"], "by": by_principal(causes), "members": members(list(change, "/members"))})
}

/// A line for each principal with its calls, the oldest first, and then one for Quorate's own components.
fn by_principal(newest_first: &[Value]) -> String {
    let mut groups: BTreeMap<Option<&str>, Vec<&str>> = BTreeMap::new();
    for cause in newest_first.iter().rev() {
        let (names, name) = (
            groups.entry(cause["principal"].as_str()).or_default(),
            cause["name"].as_str().unwrap_or_default(),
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

fn members(members: &[Value]) -> String {
    let value = |value: &Value| {
        visible(
            &value.as_str().map_or_else(
                || value.to_string(),
                |text| {
                    if text.starts_with("arn:") {
                        short(text)
                    } else {
                        text
                    }
                    .to_owned()
                },
            ),
            40,
        )
    };
    // The deployments repeat what the service's own members say.
    let (own, nested): (Vec<&Value>, Vec<&Value>) = members
        .iter()
        .partition(|member| !text(member, "/member").contains('[') && !member["to"].is_array());
    let shown = if own.is_empty() { nested } else { own };
    let each = shown.iter().take(MEMBERS_SHOWN).map(|member| {
        format!(
            "{}: {} → {}",
            text(member, "/member"),
            value(&member["from"]),
            value(&member["to"])
        )
    });
    let more = members.len() - shown.len().min(MEMBERS_SHOWN);
    each.chain((more > 0).then(|| format!("and {more} more")))
        .collect::<Vec<_>>()
        .join("\n")
}
