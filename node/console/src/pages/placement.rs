//! Why a task is on its instance, or where a service's next task would go.

use maud::{Markup, html};
use quorate_presentation::placement::strategy_scores;
use quorate_presentation::{list, text};
use serde_json::{Value, json};

use crate::api::{Result, quorate};
use crate::context::{Context, take_list};
use crate::ui::format::counted;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{begin, card, facts, resource};

const COLUMNS: &[Column] = &[
    ("Instance", "/containerInstanceArn", Kind::Arn),
    ("Result", "/result", Kind::Status),
    ("Strategies", "/strategies", Kind::Text),
    ("Group tasks", "/score/groupTasks", Kind::Number),
    ("MiB left", "/score/memoryLeft", Kind::Number),
    ("CPU left", "/score/cpuLeft", Kind::Number),
    ("Detail", "/detail", Kind::Prose),
];

async fn explain(cx: &Context, mut subject: Value) -> Result<Value> {
    subject["cluster"] = cx.cluster.as_str().into();
    cx.read_if_allowed(quorate("DescribePlacement", subject))
        .await
}

/// The script fills it with [`summary`], because the explanation replays history and the page should not wait for that.
pub(super) fn placeholder(cx: &Context, id: &str, is_placed: bool) -> Markup {
    let title = if is_placed {
        "Why it is on this instance"
    } else {
        "Why it is waiting"
    };
    let url = cx
        .url(&["parts", "placement", id])
        .with("cluster", &cx.cluster);
    let all = html! { a href=(cx.url(&["tasks", id, "placement"])) { "Compare all instances" } };
    card(
        title,
        all,
        html! { div data-keep=(title) data-load=(url) { p.empty { "Loading…" } } },
    )
}

pub(crate) async fn summary(cx: &Context, id: &str) -> Result<Markup> {
    Ok(decision(cx, &explain(cx, json!({"task": id})).await?))
}

fn decision(cx: &Context, explained: &Value) -> Markup {
    let (all, chosen) = (list(explained, "/containerInstances"), &explained["chosen"]);
    let fitting = all.iter().filter(|one| one["fits"] == true).count();
    let joined = |pointer| {
        list(explained, pointer)
            .iter()
            .map(|one| text(one, ""))
            .collect::<Vec<_>>()
            .join("; ")
    };
    let best = html! {
        @if chosen.is_null() { "None: no instance can take the task." } @else {
            (resource(cx, &text(chosen, "/containerInstanceArn"))) ": " (text(chosen, "/reason"))
            @if let Some(next) = chosen["over"].as_str() { " than " (resource(cx, next)) }
        }
    };
    facts(&[
        ("Best instance", &best),
        (
            "Candidates",
            &format!("{fitting} of {} fit", counted(all.len() as f64, "instance")),
        ),
        ("Strategies", &joined("/rules/strategies")),
        ("Constraints", &joined("/rules/constraints")),
        ("Notes", &joined("/notes")),
        ("Blocked", &joined("/blocked")),
    ])
}

/// `subject` names a task or a service.
pub(super) async fn table(cx: &Context, subject: Value) -> Result<Markup> {
    let title = if subject["task"].is_null() {
        "Where the next task would go"
    } else {
        "Decision"
    };
    let mut explained = explain(cx, subject).await?;
    let summary = card(title, "", decision(cx, &explained));
    let mut rows = take_list(&mut explained, "/containerInstances");
    for row in &mut rows {
        let is_best = row["containerInstanceArn"] == explained["chosen"]["containerInstanceArn"];
        let result = row["reason"]
            .as_str()
            .unwrap_or(if is_best { "Best" } else { "Fits" })
            .to_owned();
        (row["result"], row["strategies"]) = (result.into(), strategy_scores(row).into());
    }
    let empty = begin(
        "The cluster has no instances. Print the line that joins a machine:",
        "quorate token create",
    );
    Ok(html! { (summary) (List::new(cx, "Instances, best first", COLUMNS).show(rows, empty)) })
}
