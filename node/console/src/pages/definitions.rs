//! Task definitions: families, their revisions, one revision, and the diff of two.

use futures::future::join_all;
use maud::html;
use quorate_presentation::definition::registrable;
use quorate_presentation::{list, short, text};
use serde_json::{Value, json};

use crate::actions::{editor, launch};
use crate::api::{ApiError, Result, ecs};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List, cut_short};
use crate::ui::widgets::{
    badge, begin, button, card, facts, hidden, moment, preformatted, primary_button,
};

const FAMILIES: &[Column] = &[
    ("Family", "/name", Kind::Text),
    ("Newest", "/arn", Kind::Arn),
    ("Images", "/images", Kind::Code),
    ("Registered", "/registeredAt", Kind::Time),
];
const REVISIONS: &[Column] = &[
    ("Revision", "/revision", Kind::Number),
    ("Images", "/images", Kind::Code),
    ("Registered", "/registeredAt", Kind::Time),
    ("By", "/by", Kind::Arn),
];

/// The response of DescribeTaskDefinition, with tags.
pub(crate) async fn describe(cx: &Context, name: &str) -> Result<Value> {
    cx.read(ecs(
        "DescribeTaskDefinition",
        json!({"taskDefinition": name, "include": ["TAGS"]}),
    ))
    .await
}

/// What would register the described definition again.
pub(crate) fn source(described: &Value) -> Value {
    registrable(described.as_object().cloned().unwrap_or_default()).into()
}

pub(crate) async fn family_names(cx: &Context) -> Result<Vec<String>> {
    let names = cx
        .read_all(
            ecs("ListTaskDefinitionFamilies", json!({"status": "ACTIVE"})),
            "/families",
        )
        .await?;
    Ok(names.iter().map(|name| text(name, "")).collect())
}

/// Adds the details of the definition in each row's `name`. The API describes one at a time, so only a page's rows get them.
async fn add_details(cx: &Context, rows: &mut [Value]) {
    let names: Vec<String> = rows.iter().map(|row| text(row, "/name")).collect();
    let described = join_all(names.iter().map(|name| describe(cx, name))).await;
    for (row, described) in rows
        .iter_mut()
        .zip(described.into_iter().map(Result::unwrap_or_default))
    {
        let one = &described["taskDefinition"];
        row["images"] = list(one, "/containerDefinitions")
            .iter()
            .map(|container| text(container, "/image"))
            .collect::<Vec<_>>()
            .join(" ")
            .into();
        (row["arn"], row["registeredAt"], row["by"]) = (
            one["taskDefinitionArn"].clone(),
            one["registeredAt"].clone(),
            one["registeredBy"].clone(),
        );
    }
}

pub(crate) async fn families(cx: &Context) -> Result<Page> {
    let (names, table) = (
        family_names(cx).await?,
        List::new(cx, "Families", FAMILIES)
            .sorted("family")
            .sortable(1),
    );
    let (mut rows, total) = table.select(
        names
            .iter()
            .map(|name| json!({"name": name, "link": cx.link(&["definitions", name])}))
            .collect(),
    );
    add_details(cx, &mut rows).await;
    let create = primary_button(
        cx.may(&editor::any_revision("*")).await,
        cx.url(&["edit-definition"]),
        "New task definition",
    );
    let empty = begin(
        "A task definition describes the containers of a task. Write one here, or register a file:",
        "aws ecs register-task-definition --cli-input-json file://web.json",
    );
    Ok(Page::new(
        "definitions",
        "Task definitions",
        html! { (cut_short(names.len())) (table.show_page(&rows, total, empty)) },
    )
    .actions(create))
}

pub(crate) async fn revisions(cx: &Context, family: &str) -> Result<Page> {
    let arns = cx
        .read_all(
            ecs(
                "ListTaskDefinitions",
                json!({"familyPrefix": family, "sort": "DESC"}),
            ),
            "/taskDefinitionArns",
        )
        .await?;
    let ids = arns.iter().map(|arn| short(&text(arn, "")).to_owned());
    let ids: Vec<String> = ids
        .filter(|id| id.split(':').next() == Some(family))
        .collect();
    let newest = ids.first().ok_or_else(|| {
        ApiError::not_found(format!("The family {family} has no active revision."))
    })?;
    let row = |id: &String| json!({"name": id, "revision": id.rsplit(':').next().and_then(|number| number.parse::<u64>().ok()), "link": cx.definition_link(id)});
    let table = List::new(cx, "Active revisions", REVISIONS)
        .sorted("-revision")
        .sortable(1);
    let (mut rows, total) = table.select(ids.iter().map(row).collect());
    add_details(cx, &mut rows).await;
    let actions = html! {
        (button(ids.len() > 1, cx.url(&["diff"]).with("from", ids.get(1).unwrap_or(newest)).with("to", newest), "Compare"))
        (primary_button(cx.may(&editor::any_revision(family)).await, cx.url(&["edit-definition"]).with("from", newest), "New revision"))
    };
    Ok(Page::new(
        "definitions",
        family,
        html! { (cut_short(arns.len())) (table.show_page(&rows, total, "")) },
    )
    .actions(actions))
}

pub(crate) async fn detail(cx: &Context, family: &str, revision: &str) -> Result<Page> {
    let id = format!("{family}:{revision}");
    let described = describe(cx, &id).await?;
    let one = &described["taskDefinition"];
    let (is_active, previous) = (
        one["status"] == "ACTIVE",
        one["revision"].as_u64().unwrap_or(1) - 1,
    );
    let actions = html! {
        (button(previous > 0, cx.url(&["diff"]).with("from", format!("{family}:{previous}")).with("to", &id), "Compare"))
        (button(is_active && cx.may(&launch::task_of(cx, &id)).await, cx.url(&["run-task"]).with("definition", &id), "Run task"))
        (button(is_active && cx.may(&launch::service_of(cx, &id)).await, cx.url(&["create-service"]).with("definition", &id), "Create service"))
        (primary_button(cx.may(&editor::register(source(&described))).await, cx.url(&["edit-definition"]).with("from", &id), "New revision"))
    };
    let details = facts(&[
        (
            "Family",
            &html! { a href=(cx.url(&["definitions", family])) { (family) } },
        ),
        ("Registered", &moment(cx, &one["registeredAt"])),
        ("By", &text(one, "/registeredBy")),
    ]);
    let body = html! { (card("Details", "", details)) (card("JSON", "", preformatted("JSON", &format!("{:#}", source(&described))))) };
    Ok(Page::new("definitions", &id, body)
        .badge(badge(&text(one, "/status")))
        .actions(actions))
}

pub(crate) async fn diff(cx: &Context) -> Result<Page> {
    let (from, to, here) = (cx.param("from"), cx.param("to"), cx.url(&["diff"]));
    let lines = match futures::try_join!(describe(cx, from), describe(cx, to)) {
        _ if from.is_empty() || to.is_empty() => {
            html! { p.empty { "Name two revisions, as FAMILY:REVISION." } }
        }
        Ok((old, new)) => crate::ui::diff::diff(
            &format!("{:#}\n", source(&old)),
            &format!("{:#}\n", source(&new)),
        ),
        Err(error) => html! { p.empty { (error.message) } },
    };
    let tools = html! { form.inline action=(here.path()) {
        (hidden(&here))
        label { "From" input name="from" value=(from) required; }
        label { "To" input name="to" value=(to) required; }
        button { "Compare" }
    } };
    Ok(Page::new(
        "definitions",
        "Compare revisions",
        card("Changes", tools, lines),
    )
    .without_updates())
}
