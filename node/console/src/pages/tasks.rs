//! Lists of tasks: of a cluster, a service or an instance. The node filters and sorts them, and only one page is described.

use maud::Markup;
use quorate_presentation::{list, short, text};
use serde_json::{Value, json};

use crate::actions::launch;
use crate::api::{Result, ecs, quorate};
use crate::context::Context;
use crate::ui::format::number;
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List, PAGE_ROWS};
use crate::ui::widgets::{begin, choices, primary_button, shell};

/// Enough to tell tasks apart, also as an argument of the CLI.
const ID_DIGITS: usize = 12;
/// The titles of the first six are the orders of SearchTasks.
const COLUMNS: &[Column] = &[
    ("Task", "/id", Kind::Code),
    ("Status", "/lastStatus", Kind::Status),
    ("Definition", "/taskDefinitionArn", Kind::Arn),
    ("Group", "/group", Kind::Text),
    ("Instance", "/containerInstanceArn", Kind::Arn),
    ("Created", "/createdAt", Kind::Time),
    ("Stop reason", "/stoppedReason", Kind::Prose),
];

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let run = primary_button(
        cx.may(&launch::any_task(cx)).await,
        cx.url(&["run-task"]),
        "Run task",
    );
    let empty = begin(
        "There are no such tasks. Run one from a task definition:",
        &shell(&cx.cluster, &["quorate", "task", "run", "web"], &[]),
    );
    Ok(Page::new("tasks", "Tasks", table(cx, json!({}), empty).await?).actions(run))
}

/// The described tasks that SearchTasks finds, and the number of all matches.
pub(super) async fn search(cx: &Context, mut input: Value) -> Result<(Vec<Value>, usize)> {
    input["cluster"] = cx.cluster.as_str().into();
    let found = cx.or_empty(cx.read(quorate("SearchTasks", input)).await)?;
    let tasks = cx
        .describe(list(&found, "/taskArns"), 100, "/tasks", |arns| {
            ecs(
                "DescribeTasks",
                json!({"cluster": cx.cluster, "tasks": arns}),
            )
        })
        .await?;
    Ok((tasks, number(&found, "/total") as usize))
}

/// `scope` has the members of SearchTasks that narrow the list.
pub(super) async fn table(cx: &Context, mut scope: Value, empty: Markup) -> Result<Markup> {
    let (status, columns) = match cx.param("status") {
        "stopped" => (Some("STOPPED"), COLUMNS),
        "all" => (None, COLUMNS),
        _ => (Some("RUNNING"), &COLUMNS[..6]),
    };
    let statuses = choices(
        cx,
        "status",
        &[("", "Running"), ("stopped", "Stopped"), ("all", "All")],
    );
    let table = List::new(cx, "Tasks", columns)
        .sorted("-created")
        .sortable(6)
        .tools(statuses);
    let (sort, is_descending) = table.sort();
    (
        scope["desiredStatus"],
        scope["filter"],
        scope["sort"],
        scope["descending"],
    ) = (
        status.into(),
        table.filter().into(),
        sort.into(),
        is_descending.into(),
    );
    (scope["offset"], scope["limit"]) = (table.offset().into(), PAGE_ROWS.into());
    let (mut tasks, total) = search(cx, scope).await?;
    for task in &mut tasks {
        let arn = text(task, "/taskArn");
        (task["id"], task["link"]) = (short(&arn).get(..ID_DIGITS).into(), cx.link_to(&arn).into());
    }
    Ok(table.show_page(&tasks, total, empty))
}
