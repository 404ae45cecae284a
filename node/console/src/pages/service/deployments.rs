//! A service's deployments: progress, traffic and the first cause of a failure.

use maud::{Markup, html};
use quorate_operations::{admin, ecs};
use quorate_presentation::cause::Cause;
use quorate_presentation::short;

use crate::api::Result;
use crate::context::Context;
use crate::pages::tasks;
use crate::ui::format::{amount, percent, words};
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, badge, bar, card, moment, notice, preformatted, resource};

/// The rows of ListServiceDeployments, the newest first.
pub(crate) async fn history(
    cx: &Context,
    service: &str,
) -> Result<Vec<ecs::ServiceDeploymentBrief>> {
    cx.read_all(ecs::ListServiceDeployments {
        cluster: cx.cluster.clone(),
        service: service.to_owned(),
        max_results: Some(100),
        ..Default::default()
    })
    .await
}

pub(crate) async fn revisions(cx: &Context, arns: &[String]) -> Result<Vec<ecs::ServiceRevision>> {
    cx.describe(
        arns,
        20,
        |found: ecs::DescribeServiceRevisionsResponse| found.service_revisions,
        |arns| ecs::DescribeServiceRevisions {
            service_revision_arns: arns.to_vec(),
        },
    )
    .await
}

pub(crate) fn definition_of(revisions: &[ecs::ServiceRevision], arn: &str) -> String {
    revisions
        .iter()
        .find(|one| one.service_revision_arn == arn)
        .map(|one| one.task_definition.clone())
        .unwrap_or_default()
}

/// An item of DescribeServiceDeployments.
pub(crate) struct Deployment(pub(crate) ecs::ServiceDeployment);

impl Deployment {
    /// Describes a row of [`history`].
    pub(crate) async fn read(
        cx: &Context,
        listed: Option<&ecs::ServiceDeploymentBrief>,
    ) -> Result<Option<Self>> {
        let arns = Vec::from_iter(listed.map(|one| one.service_deployment_arn.clone()));
        let mut found = cx
            .describe(
                &arns,
                1,
                |found: ecs::DescribeServiceDeploymentsResponse| found.service_deployments,
                |arns| ecs::DescribeServiceDeployments {
                    service_deployment_arns: arns.to_vec(),
                },
            )
            .await?;
        Ok(found.pop().map(Self))
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        self.0.status == "IN_PROGRESS"
    }

    /// The lifecycle hook at which the deployment is paused, if any.
    pub(crate) fn pause(&self) -> Option<&ecs::DeploymentLifecycleHookDetail> {
        self.0.lifecycle_hook_details.iter().find(|hook| {
            self.is_in_progress() && hook.target_type == "PAUSE" && hook.status == "AWAITING_ACTION"
        })
    }

    pub(super) async fn card(&self, cx: &Context, service: &ecs::Service) -> Markup {
        let (one, target) = (&self.0, &self.0.target_service_revision);
        let is_over = one.finished_at.is_some();
        let sources = one
            .source_service_revisions
            .iter()
            .filter(|source| !is_over || source.running_task_count > 0);
        let shown: Vec<_> = [target].into_iter().chain(sources).collect();
        let arns: Vec<String> = shown.iter().map(|revision| revision.arn.clone()).collect();
        // A deployment that succeeded says nothing about how its tasks are doing now.
        let is_primary = service
            .deployments
            .first()
            .is_some_and(|primary| short(&primary.id) == short(&target.arn));
        let (status, health) = (
            &one.status,
            crate::pages::health::service(cx, service).await,
        );
        let is_ailing = is_primary && status == "SUCCESSFUL" && health.needs_attention();
        let (revisions, cause) =
            futures::join!(revisions(cx, &arns), self.cause(cx, service, is_ailing));
        let (revisions, desired) = (revisions.unwrap_or_default(), service.desired_count as f64);
        let tools = html! {
            span.hint { "Started " (moment(cx, one.created_at)) @if !one.lifecycle_stage.is_empty() { " · " (words(&one.lifecycle_stage)) } }
            (badge(if is_ailing { &health.status } else { status }))
        };
        card(
            "Deployment",
            tools,
            html! { div.padded {
                @for (place, revision) in shown.iter().enumerate() { div.progress {
                    span { span.hint { @if place == 0 { "Target " } @else { "Previous " } } (resource(cx, &definition_of(&revisions, &revision.arn))) }
                    (bar(percent(revision.running_task_count as f64, desired), if place == 0 { Tone::Good } else { Tone::Plain }))
                    span {
                        (amount(revision.running_task_count as f64)) " running"
                        @if revision.pending_task_count > 0 { ", " (revision.pending_task_count) " pending" }
                        @if let Some(weight) = revision.requested_production_traffic_weight { " · " (amount(weight)) "% of traffic" }
                    }
                } }
                @if let Some(pause) = self.pause() { p { "Paused. Unless someone continues it, it will " @if pause.timeout_action == "ROLLBACK" { "roll back " } @else { "continue " } (moment(cx, pause.expires_at)) "." } }
                @if let Some(reason) = one.rollback.reason.as_ref().or(Some(&one.status_reason)).filter(|it| !it.is_empty()) { p.hint { (reason) } }
                @if let Some(cause) = cause { (notice(Tone::Bad, html! {
                    strong { "First cause: " } (cause.what)
                    @if let Some(link) = cause.task.as_ref().and_then(|arn| cx.link_to(arn)) { " " a href=(link) { "Open the task" } }
                    @if !cause.printed.is_empty() { (preformatted("Last output", &cause.printed.join("\n"))) }
                })) }
            } },
        )
    }

    /// The first cause of the deployment's failure. Stopped tasks are kept for an hour, so an older deployment shows only its status reason.
    async fn cause(&self, cx: &Context, service: &ecs::Service, is_ailing: bool) -> Option<Cause> {
        if self.0.status == "SUCCESSFUL" && !is_ailing {
            return None;
        }
        let started_by = format!("ecs-svc/{}", short(&self.0.target_service_revision.arn));
        let search = admin::SearchTasks {
            service_name: Some(service.service_name.clone()),
            started_by: Some(started_by.clone()),
            desired_status: Some(admin::DesiredStatus::Stopped),
            limit: Some(50),
            ..Default::default()
        };
        if let Some(cause) = Cause::of_tasks(&tasks::search(cx, search).await.ok()?.0) {
            let output = cx
                .read_if_allowed(admin::DescribeTaskOutput {
                    cluster: Some(cx.cluster.clone()),
                    tasks: vec![cause.task.clone().unwrap_or_default()],
                })
                .await;
            return Some(cause.with_output(&output.unwrap_or_default()));
        }
        let during = self.0.created_at..=self.0.finished_at.or(Some(f64::MAX));
        let events = service
            .events
            .iter()
            .filter(|event| during.contains(&event.created_at));
        Cause::of_events(events.map(|event| event.message.as_str()))
    }
}

/// The deployment that the URL names, or else the newest, and the list of all.
pub(super) async fn tab(
    cx: &Context,
    service: &ecs::Service,
    mut rows: Vec<ecs::ServiceDeploymentBrief>,
) -> Result<Markup> {
    let id = |row: &ecs::ServiceDeploymentBrief| short(&row.target_service_revision_arn).to_owned();
    let chosen = Deployment::read(
        cx,
        rows.iter()
            .find(|row| id(row) == cx.param("id"))
            .or(rows.first()),
    )
    .await?;
    let arns: Vec<String> = rows
        .iter()
        .map(|row| row.target_service_revision_arn.clone())
        .collect();
    let revisions = revisions(cx, &arns).await?;
    let health = crate::pages::health::service(cx, service).await;
    if let Some(newest) = rows.first_mut()
        && newest.status == "SUCCESSFUL"
        && health.needs_attention()
    {
        newest.status = health.status;
    }
    let columns = Columns::of(&rows)
        .with("Started", Kind::Time, |it| it.created_at)
        .with("Status", Kind::Status, |it| &it.status)
        .with("Definition", Kind::Arn, |it| {
            definition_of(&revisions, &it.target_service_revision_arn)
        })
        .with("Finished", Kind::Time, |it| it.finished_at)
        .with("Reason", Kind::Prose, |it| &it.status_reason)
        .link(|it| cx.here().with("id", id(it)).to_string());
    let card = match chosen {
        Some(one) => one.card(cx, service).await,
        None => Markup::default(),
    };
    Ok(
        html! { (card) (List::new(cx, "All deployments", columns).sorted("-started").show( "The service has no deployments.")) },
    )
}
