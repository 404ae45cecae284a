//! Lists of tasks: of a cluster, a service or an instance. The node filters and sorts them, and only one page is described.

use maud::Markup;
use quorate_operations::{admin, ecs};
use quorate_presentation::short_task;

use crate::actions::launch;
use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List, PAGE_ROWS};
use crate::ui::widgets::{choices, empty_state, primary_button, shell};

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let run = primary_button(
        cx.may(&launch::any_task(cx)).await,
        cx.url(&["run-task"]),
        "Run task",
    );
    let empty = empty_state(
        "There are no matching tasks. Run a task from a task definition:",
        &shell(&cx.cluster, &["quorate", "task", "run", "web"], &[]),
    );
    Ok(Page::new(
        "tasks",
        "Tasks",
        table(cx, admin::SearchTasks::default(), empty).await?,
    )
    .actions(run))
}

/// The described tasks that SearchTasks finds, and the number of all matches.
pub(super) async fn search(
    cx: &Context,
    mut input: admin::SearchTasks,
) -> Result<(Vec<ecs::Task>, usize)> {
    input.cluster = Some(cx.cluster.clone());
    let found: admin::TaskSearch = cx.or_empty(cx.read(input).await)?;
    let tasks = cx
        .describe(
            &found.task_arns,
            100,
            |found: ecs::DescribeTasksResponse| found.tasks,
            |arns| ecs::DescribeTasks {
                cluster: cx.cluster.clone(),
                tasks: arns.to_vec(),
                ..Default::default()
            },
        )
        .await?;
    Ok((
        tasks.into_iter().map(|task| task.value).collect(),
        found.total,
    ))
}

/// Renders a list of tasks. `scope` has the `SearchTasks` members that filter it.
pub(super) async fn table(
    cx: &Context,
    scope: admin::SearchTasks,
    empty: Markup,
) -> Result<Markup> {
    let status = match cx.param("status") {
        "stopped" => Some(admin::DesiredStatus::Stopped),
        "all" => None,
        _ => Some(admin::DesiredStatus::Running),
    };
    let statuses = choices(
        cx,
        "status",
        &[("", "Running"), ("stopped", "Stopped"), ("all", "All")],
    );
    // The titles of the first six columns are also the sort keys of `SearchTasks`.
    let list = |tasks: &[ecs::Task]| {
        let mut columns = Columns::of(tasks)
            .with("Task", Kind::Code, |it| short_task(&it.task_arn))
            .with("Status", Kind::Status, |it| &it.last_status)
            .with("Definition", Kind::Arn, |it| &it.task_definition_arn)
            .with("Group", Kind::Text, |it| &it.group)
            .with("Instance", Kind::Arn, |it| &it.container_instance_arn)
            .with("Created", Kind::Time, |it| it.created_at)
            .link(|it| cx.link_to(&it.task_arn));
        if status != Some(admin::DesiredStatus::Running) {
            columns = columns.with("Stop reason", Kind::Prose, |it| &it.stopped_reason);
        }
        List::new(cx, "Tasks", columns)
            .sorted("-created")
            .sortable(6)
    };
    let table = list(&[]);
    let (sort, is_descending) = table.sort();
    let request = admin::SearchTasks {
        desired_status: status,
        filter: table.filter().to_owned(),
        sort: serde_json::from_value(sort.into()).unwrap_or_default(),
        descending: is_descending,
        offset: table.offset(),
        limit: Some(PAGE_ROWS),
        ..scope
    };
    let (tasks, total) = search(cx, request).await?;
    Ok(list(&tasks).tools(statuses).show_page(total, empty))
}
