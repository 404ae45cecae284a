//! Task definitions: families, their revisions, one revision, and the diff of two.

use futures::future::join_all;
use maud::{Markup, html};
use quorate_operations::DescribedDefinition;
use quorate_operations::{WithJson, ecs};
use quorate_presentation::definition::registrable;
use quorate_presentation::short;
use serde_json::Value;

use crate::actions::{editor, launch};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List, cut_short};
use crate::ui::widgets::{
    badge, button, card, empty_state, facts, hidden, moment, preformatted, primary_button,
};

/// The response of DescribeTaskDefinition, with tags.
pub(crate) async fn describe(
    cx: &Context,
    name: &str,
) -> Result<WithJson<ecs::DescribeTaskDefinitionResponse>> {
    cx.read_json(ecs::DescribeTaskDefinition {
        task_definition: name.to_owned(),
        include: vec!["TAGS".into()],
    })
    .await
}

/// The `RegisterTaskDefinition` input that recreates a described definition.
pub(crate) fn source(described: &Value) -> serde_json::Map<String, Value> {
    registrable(described.as_object().cloned().unwrap_or_default())
}

pub(crate) async fn family_names(cx: &Context) -> Result<Vec<String>> {
    let call = ecs::ListTaskDefinitionFamilies {
        status: "ACTIVE".into(),
        ..Default::default()
    };
    cx.read_all(call).await
}

/// A family or a revision, with its definition once that is read.
type Row<'a> = (&'a str, DescribedDefinition);

/// Renders the definitions in `names` with `table`. The API describes one definition per call, so only the rows on the current
/// page are read.
async fn show<'a>(
    cx: &Context,
    names: &[String],
    table: impl Fn(&[Row<'_>]) -> List<'a>,
    empty: Markup,
) -> Markup {
    let unread: Vec<Row<'_>> = names
        .iter()
        .map(|name| (name.as_str(), DescribedDefinition::default()))
        .collect();
    let (page, total) = table(&unread).select();
    let described = join_all(page.iter().map(|row| describe(cx, &names[*row]))).await;
    let rows = page.iter().zip(described).map(|(row, one)| {
        (
            names[*row].as_str(),
            one.unwrap_or_default().value.task_definition,
        )
    });
    table(&rows.collect::<Vec<_>>()).show_page(total, empty)
}

fn images(definition: &DescribedDefinition) -> String {
    let images = definition
        .container_definitions
        .iter()
        .map(|one| one.image.as_str());
    images.collect::<Vec<_>>().join(" ")
}

pub(crate) async fn families(cx: &Context) -> Result<Page> {
    let names = family_names(cx).await?;
    let table = |rows: &[Row<'_>]| {
        let columns = Columns::of(rows)
            .with("Family", Kind::Text, |(name, _)| name)
            .with("Newest", Kind::Arn, |(_, it)| &it.task_definition_arn)
            .with("Images", Kind::Code, |(_, it)| images(it))
            .with("Registered", Kind::Time, |(_, it)| it.registered_at)
            .link(|(name, _)| cx.link(&["definitions", name]));
        List::new(cx, "Families", columns)
            .sorted("family")
            .sortable(1)
    };
    let create = primary_button(
        cx.may(&editor::any_revision("*")).await,
        cx.url(&["edit-definition"]),
        "New task definition",
    );
    let empty = empty_state(
        "A task definition describes the containers of a task. Write one here, or register a file:",
        "aws ecs register-task-definition --cli-input-json file://web.json",
    );
    Ok(Page::new(
        "definitions",
        "Task definitions",
        html! { (cut_short(names.len())) (show(cx, &names, table, empty).await) },
    )
    .actions(create))
}

pub(crate) async fn revisions(cx: &Context, family: &str) -> Result<Page> {
    let arns = cx
        .read_all(ecs::ListTaskDefinitions {
            family_prefix: family.to_owned(),
            sort: "DESC".into(),
            ..Default::default()
        })
        .await?;
    let ids = arns.iter().map(|arn| short(arn).to_owned());
    let ids: Vec<String> = ids
        .filter(|id| id.split(':').next() == Some(family))
        .collect();
    let newest = ids.first().ok_or_else(|| {
        ApiError::not_found(format!("The family {family} has no active revision."))
    })?;
    let table = |rows: &[Row<'_>]| {
        let columns = Columns::of(rows)
            .with("Revision", Kind::Number, |(id, _)| {
                id.rsplit(':').next()?.parse::<u64>().ok()
            })
            .with("Images", Kind::Code, |(_, it)| images(it))
            .with("Registered", Kind::Time, |(_, it)| it.registered_at)
            .with("By", Kind::Arn, |(_, it)| &it.registered_by)
            .link(|(id, _)| cx.definition_link(id));
        List::new(cx, "Active revisions", columns)
            .sorted("-revision")
            .sortable(1)
    };
    let actions = html! {
        (button(ids.len() > 1, cx.url(&["diff"]).with("from", ids.get(1).unwrap_or(newest)).with("to", newest), "Compare"))
        (primary_button(cx.may(&editor::any_revision(family)).await, cx.url(&["edit-definition"]).with("from", newest), "New revision"))
    };
    Ok(Page::new(
        "definitions",
        family,
        html! { (cut_short(arns.len())) (show(cx, &ids, table, Markup::default()).await) },
    )
    .actions(actions))
}

pub(crate) async fn detail(cx: &Context, family: &str, revision: &str) -> Result<Page> {
    let id = format!("{family}:{revision}");
    let described = describe(cx, &id).await?;
    let one = &described.task_definition;
    let (is_active, previous) = (one.status == "ACTIVE", one.revision - 1);
    let actions = html! {
        (button(previous > 0, cx.url(&["diff"]).with("from", format!("{family}:{previous}")).with("to", &id), "Compare"))
        (button(is_active && cx.may(&launch::task_of(cx, &id)).await, cx.url(&["run-task"]).with("definition", &id), "Run task"))
        (button(is_active && cx.may(&launch::service_of(cx, &id)).await, cx.url(&["create-service"]).with("definition", &id), "Create service"))
        (primary_button(cx.may(editor::register(source(&described.json))).await, cx.url(&["edit-definition"]).with("from", &id), "New revision"))
    };
    let details = facts(&[
        (
            "Family",
            &html! { a href=(cx.url(&["definitions", family])) { (family) } },
        ),
        ("Registered", &moment(cx, one.registered_at)),
        ("By", &one.registered_by),
    ]);
    let body = html! { (card("Details", "", details)) (card("JSON", "", preformatted("JSON", &format!("{:#}", Value::Object(source(&described.json)))))) };
    Ok(Page::new("definitions", &id, body)
        .badge(badge(&one.status))
        .actions(actions))
}

pub(crate) async fn diff(cx: &Context) -> Result<Page> {
    let (from, to, here) = (cx.param("from"), cx.param("to"), cx.url(&["diff"]));
    let lines = match futures::try_join!(describe(cx, from), describe(cx, to)) {
        _ if from.is_empty() || to.is_empty() => {
            html! { p.empty { "Name two revisions, as FAMILY:REVISION." } }
        }
        Ok((old, new)) => crate::ui::diff::diff(
            &format!("{:#}\n", Value::Object(source(&old.json))),
            &format!("{:#}\n", Value::Object(source(&new.json))),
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
