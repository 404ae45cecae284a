//! The list of a cluster's services.

use quorate_presentation::text;
use serde_json::{Value, json};

use crate::actions::launch;
use crate::api::{Result, quorate};
use crate::context::{Context, take_list};
use crate::ui::layout::Page;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{begin, primary_button, shell};

const COLUMNS: &[Column] = &[
    ("Service", "/serviceName", Kind::Text),
    ("Health", "/health", Kind::Status),
    ("Running", "/runningCount", Kind::Number),
    ("Desired", "/desiredCount", Kind::Number),
    ("Pending", "/pendingCount", Kind::Number),
    ("Definition", "/taskDefinition", Kind::Text),
    ("Deployed", "/deployedAt", Kind::Time),
];

pub(super) async fn summaries(cx: &Context, cluster: &str) -> Result<Vec<Value>> {
    Ok(take_list(
        &mut cx
            .read(quorate("ListServiceSummaries", json!({"cluster": cluster})))
            .await?,
        "/services",
    ))
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let mut rows = cx.or_empty(summaries(cx, &cx.cluster).await)?;
    for row in &mut rows {
        (row["health"], row["link"]) = (
            row["health"]["status"].take(),
            cx.link(&["services", &text(row, "/serviceName")]).into(),
        );
    }
    let create = primary_button(
        cx.may(&launch::any_service(cx)).await,
        cx.url(&["create-service"]),
        "Create service",
    );
    let empty = begin(
        "A service keeps a number of tasks running. Create one from a task definition:",
        &shell(
            &cx.cluster,
            &[
                "quorate",
                "service",
                "create",
                "web",
                "--task-definition",
                "web",
            ],
            &[],
        ),
    );
    Ok(Page::new(
        "services",
        "Services",
        List::new(cx, "All services", COLUMNS)
            .sorted("service")
            .show(rows, empty),
    )
    .actions(create))
}
