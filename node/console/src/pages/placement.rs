//! Why a task is on its instance, or where a service's next task would go.

use maud::{Markup, html};
use quorate_operations::admin;
use quorate_presentation::placement::strategy_scores;

use crate::api::Result;
use crate::context::Context;
use crate::ui::format::counted;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{card, empty_state, facts, resource};

async fn explain(cx: &Context, mut subject: admin::DescribePlacement) -> Result<admin::Placement> {
    subject.cluster = Some(cx.cluster.clone());
    cx.read_if_allowed(subject).await
}

/// A card that the page's script fills with [`summary`]. The explanation replays history, and the page should not wait for that.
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
    Ok(decision(
        cx,
        &explain(
            cx,
            admin::DescribePlacement {
                task: Some(id.to_owned()),
                ..Default::default()
            },
        )
        .await?,
    ))
}

fn decision(cx: &Context, explained: &admin::Placement) -> Markup {
    let all = explained.container_instances.as_deref().unwrap_or_default();
    let fitting = all.iter().filter(|one| one.fits).count();
    let rules = explained.rules.clone().unwrap_or_default();
    let best = html! {
        @if let Some(chosen) = &explained.chosen {
            (resource(cx, &chosen.container_instance_arn)) ": " (chosen.reason)
            @if let Some(next) = &chosen.over { " than " (resource(cx, next)) }
        } @else { "None: no instance can take the task." }
    };
    facts(&[
        ("Best instance", &best),
        (
            "Candidates",
            &format!("{fitting} of {} fit", counted(all.len() as f64, "instance")),
        ),
        ("Strategies", &rules.strategies.join("; ")),
        ("Constraints", &rules.constraints.join("; ")),
        ("Notes", &explained.notes.join("; ")),
        (
            "Blocked",
            &explained.blocked.as_deref().unwrap_or_default().join("; "),
        ),
    ])
}

/// Compares all instances as candidates for `subject`, which names a task or a service.
pub(super) async fn table(cx: &Context, subject: admin::DescribePlacement) -> Result<Markup> {
    let title = if subject.task.is_none() {
        "Where the next task would go"
    } else {
        "Decision"
    };
    let explained = explain(cx, subject).await?;
    let summary = card(title, "", decision(cx, &explained));
    let best = explained
        .chosen
        .as_ref()
        .map(|it| &it.container_instance_arn);
    let result = |one: &admin::Candidate| match one.fits {
        false => one.reason.clone(),
        true if best == Some(&one.container_instance_arn) => "Best".to_owned(),
        true => "Fits".to_owned(),
    };
    let columns = Columns::of(explained.container_instances.as_deref().unwrap_or_default())
        .with("Instance", Kind::Arn, |it| &it.container_instance_arn)
        .with("Result", Kind::Status, result)
        .with("Strategies", Kind::Text, strategy_scores)
        .with("Group tasks", Kind::Number, |it| {
            Some(it.score.as_ref()?.group_tasks)
        })
        .with("MiB left", Kind::Number, |it| {
            Some(it.score.as_ref()?.memory_left)
        })
        .with("CPU left", Kind::Number, |it| {
            Some(it.score.as_ref()?.cpu_left)
        })
        .with("Detail", Kind::Prose, |it| &it.detail);
    let empty = empty_state(
        "The cluster has no instances. To get the command that adds a machine, run:",
        "quorate token create",
    );
    Ok(html! { (summary) (List::new(cx, "Instances, best first", columns).show( empty)) })
}
