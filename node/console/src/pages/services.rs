//! The list of a cluster's services.

use quorate_operations::admin;

use crate::actions::launch;
use crate::api::Result;
use crate::context::Context;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{button, empty_state, primary_button, shell};

pub(super) async fn summaries(cx: &Context, cluster: &str) -> Result<Vec<admin::ServiceSummary>> {
    let call = admin::ListServiceSummaries(admin::SummaryRequest {
        cluster: Some(cluster.to_owned()),
        ..Default::default()
    });
    Ok(cx.read(call).await?.services)
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let rows = cx.or_empty(summaries(cx, &cx.cluster).await)?;
    let columns = Columns::of(&rows)
        .with("Service", Kind::Text, |it| &it.service_name)
        .with("Health", Kind::Status, |it| &it.health.status)
        .with("Running", Kind::Number, |it| it.running_count)
        .with("Desired", Kind::Number, |it| it.desired_count)
        .with("Pending", Kind::Number, |it| it.pending_count)
        .with("Definition", Kind::Text, |it| &it.task_definition)
        .with("Deployed", Kind::Time, |it| it.deployed_at)
        .link(|it| cx.link(&["services", &it.service_name]));
    let express = primary_button(
        cx.may(&crate::actions::express::create_call(cx, "*")).await,
        cx.url(&["launch"]),
        "Launch an image",
    );
    let create = button(
        cx.may(&launch::any_service(cx)).await,
        cx.url(&["create-service"]),
        "Create service",
    );
    let empty = empty_state(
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
        List::new(cx, "All services", columns)
            .sorted("service")
            .show(empty),
    )
    .actions(maud::html! { (create) (express) }))
}
