//! A service's deployments: progress, traffic and the first cause of a failure.

use maud::{Markup, html};
use quorate_presentation::cause::Cause;
use quorate_presentation::{list, short, text};
use serde_json::{Value, json};

use crate::api::{Result, ecs, quorate};
use crate::context::Context;
use crate::pages::tasks;
use crate::ui::format::{amount, number, percent, words};
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{Tone, badge, bar, card, moment, notice, preformatted, resource};

const COLUMNS: &[Column] = &[
    ("Started", "/createdAt", Kind::Time),
    ("Status", "/status", Kind::Status),
    ("Definition", "/definition", Kind::Arn),
    ("Finished", "/finishedAt", Kind::Time),
    ("Reason", "/statusReason", Kind::Prose),
];

/// The rows of ListServiceDeployments, the newest first.
pub(crate) async fn history(cx: &Context, service: &str) -> Result<Vec<Value>> {
    cx.read_all(
        ecs(
            "ListServiceDeployments",
            json!({"cluster": cx.cluster, "service": service, "maxResults": 100}),
        ),
        "/serviceDeployments",
    )
    .await
}

pub(crate) async fn revisions(cx: &Context, arns: &[Value]) -> Result<Vec<Value>> {
    cx.describe(arns, 20, "/serviceRevisions", |arns| {
        ecs(
            "DescribeServiceRevisions",
            json!({"serviceRevisionArns": arns}),
        )
    })
    .await
}

pub(crate) fn definition_of(revisions: &[Value], arn: &Value) -> String {
    revisions
        .iter()
        .find(|one| one["serviceRevisionArn"] == *arn)
        .map(|one| text(one, "/taskDefinition"))
        .unwrap_or_default()
}

/// An item of DescribeServiceDeployments.
pub(crate) struct Deployment(pub(crate) Value);

impl Deployment {
    /// Describes a row of [`history`].
    pub(crate) async fn read(cx: &Context, listed: Option<&Value>) -> Result<Option<Self>> {
        let arns = Vec::from_iter(listed.map(|one| one["serviceDeploymentArn"].clone()));
        let mut found = cx
            .describe(&arns, 1, "/serviceDeployments", |arns| {
                ecs(
                    "DescribeServiceDeployments",
                    json!({"serviceDeploymentArns": arns}),
                )
            })
            .await?;
        Ok(found.pop().map(Self))
    }

    pub(crate) fn is_in_progress(&self) -> bool {
        self.0["status"] == "IN_PROGRESS"
    }

    /// The hook at which it waits for a person.
    pub(crate) fn pause(&self) -> Option<&Value> {
        list(&self.0, "/lifecycleHookDetails").iter().find(|hook| {
            self.is_in_progress()
                && hook["targetType"] == "PAUSE"
                && hook["status"] == "AWAITING_ACTION"
        })
    }

    pub(super) async fn card(&self, cx: &Context, service: &Value) -> Markup {
        let (one, target) = (&self.0, &self.0["targetServiceRevision"]);
        let is_over = !one["finishedAt"].is_null();
        let sources = list(one, "/sourceServiceRevisions")
            .iter()
            .filter(|source| !is_over || number(source, "/runningTaskCount") > 0.0);
        let shown: Vec<&Value> = [target].into_iter().chain(sources).collect();
        let arns: Vec<Value> = shown
            .iter()
            .map(|revision| revision["arn"].clone())
            .collect();
        // A deployment that succeeded says nothing about how its tasks are doing now.
        let is_primary = short(&text(target, "/arn")) == short(&text(service, "/deployments/0/id"));
        let (status, health) = (
            text(one, "/status"),
            crate::pages::health::service(cx, service).await,
        );
        let is_ailing = is_primary && status == "SUCCESSFUL" && health.needs_attention();
        let (revisions, cause) =
            futures::join!(revisions(cx, &arns), self.cause(cx, service, is_ailing));
        let (revisions, desired) = (
            revisions.unwrap_or_default(),
            number(service, "/desiredCount"),
        );
        let tools = html! {
            span.hint { "Started " (moment(cx, &one["createdAt"])) @if let Some(stage) = one["lifecycleStage"].as_str() { " · " (words(stage)) } }
            (badge(if is_ailing { &health.status } else { &status }))
        };
        card(
            "Deployment",
            tools,
            html! { div.padded {
                @for (place, revision) in shown.iter().enumerate() { div.progress {
                    span { span.hint { @if place == 0 { "Target " } @else { "Previous " } } (resource(cx, &definition_of(&revisions, &revision["arn"]))) }
                    (bar(percent(number(revision, "/runningTaskCount"), desired), if place == 0 { Tone::Good } else { Tone::Plain }))
                    span {
                        (amount(number(revision, "/runningTaskCount"))) " running"
                        @if number(revision, "/pendingTaskCount") > 0.0 { ", " (revision["pendingTaskCount"].to_string()) " pending" }
                        @if let Some(weight) = revision["requestedProductionTrafficWeight"].as_f64() { " · " (amount(weight)) "% of traffic" }
                    }
                } }
                @if let Some(pause) = self.pause() { p { "Paused. Unless someone continues it, it will " @if pause["timeoutAction"] == "ROLLBACK" { "roll back " } @else { "continue " } (moment(cx, &pause["expiresAt"])) "." } }
                @if let Some(reason) = one["rollback"]["reason"].as_str().or(one["statusReason"].as_str()) { p.hint { (reason) } }
                @if let Some(cause) = cause { (notice(Tone::Bad, html! {
                    strong { "First cause: " } (cause.what)
                    @if let Some(link) = cause.task.as_ref().and_then(|arn| cx.link_to(arn)) { " " a href=(link) { "Open the task" } }
                    @if !cause.printed.is_empty() { (preformatted("Last output", &cause.printed.join("\n"))) }
                })) }
            } },
        )
    }

    /// Stopped tasks are kept for an hour, so an older deployment has only its reason.
    async fn cause(&self, cx: &Context, service: &Value, is_ailing: bool) -> Option<Cause> {
        if self.0["status"] == "SUCCESSFUL" && !is_ailing {
            return None;
        }
        let started_by = format!(
            "ecs-svc/{}",
            short(&text(&self.0, "/targetServiceRevision/arn"))
        );
        let search = json!({"serviceName": service["serviceName"], "startedBy": started_by, "desiredStatus": "STOPPED", "limit": 50});
        if let Some(cause) = Cause::of_tasks(&tasks::search(cx, search).await.ok()?.0) {
            let output = cx
                .read_if_allowed(quorate(
                    "DescribeTaskOutput",
                    json!({"cluster": cx.cluster, "tasks": [cause.task]}),
                ))
                .await;
            return Some(cause.with_output(&output.unwrap_or_default()));
        }
        let during =
            number(&self.0, "/createdAt")..=self.0["finishedAt"].as_f64().unwrap_or(f64::MAX);
        let events = list(service, "/events")
            .iter()
            .filter(|event| during.contains(&number(event, "/createdAt")));
        Cause::of_events(events.filter_map(|event| event["message"].as_str()))
    }
}

/// The deployment that the URL names, or else the newest, and the list of all.
pub(super) async fn tab(cx: &Context, service: &Value, mut rows: Vec<Value>) -> Result<Markup> {
    let id = |row: &Value| short(&text(row, "/targetServiceRevisionArn")).to_owned();
    let chosen = Deployment::read(
        cx,
        rows.iter()
            .find(|row| id(row) == cx.param("id"))
            .or(rows.first()),
    )
    .await?;
    let arns: Vec<Value> = rows
        .iter()
        .map(|row| row["targetServiceRevisionArn"].clone())
        .collect();
    let revisions = revisions(cx, &arns).await?;
    let health = crate::pages::health::service(cx, service).await;
    let is_ailing = |row: &&mut Value| row["status"] == "SUCCESSFUL" && health.needs_attention();
    if let Some(newest) = rows.first_mut().filter(is_ailing) {
        newest["status"] = health.status.as_str().into();
    }
    for (row, arn) in rows.iter_mut().zip(&arns) {
        (row["definition"], row["link"]) = (
            definition_of(&revisions, arn).into(),
            cx.here().with("id", id(row)).to_string().into(),
        );
    }
    let card = match chosen {
        Some(one) => one.card(cx, service).await,
        None => Markup::default(),
    };
    Ok(
        html! { (card) (List::new(cx, "All deployments", COLUMNS).sorted("-started").show(rows, "The service has no deployments.")) },
    )
}
