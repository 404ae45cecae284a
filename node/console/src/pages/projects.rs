//! The projects that `quorate up` deploys: the list of a cluster's projects, and the page of one project.

use maud::{Markup, html};
use quorate_operations::project;
use quorate_operations::project::{
    Action, Health, Project, ProjectList, ServiceState, Stage, Status, Version,
};
use quorate_presentation::{short, short_task};

use crate::actions;
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::ui::format::{joined, visible};
use crate::ui::layout::Page;
use crate::ui::list::{CHARACTERS_MAX, Columns, Kind, List};
use crate::ui::widgets::{Tone, badge, card, empty_state, facts, message, moment, notice, shell};

pub(crate) async fn describe(cx: &Context, name: &str) -> Result<Project> {
    let call = project::DescribeProjects(project::Query {
        cluster: Some(cx.cluster.clone()),
        name: Some(name.to_owned()),
        ..Default::default()
    });
    cx.read_one(
        call,
        |list: ProjectList| list.projects,
        &format!("project {name}"),
    )
    .await
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let call = project::DescribeProjects(project::Query {
        cluster: Some(cx.cluster.clone()),
        ..Default::default()
    });
    let list: ProjectList = cx.or_empty(cx.read(call).await)?;
    let columns = Columns::of(&list.projects)
        .with("Project", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, status)
        .with("Services", Kind::Number, |it| it.services.len())
        .with("Volumes", Kind::Number, |it| it.volumes.len())
        .with("Version", Kind::Number, |it| {
            it.versions.first().map(|it| it.number)
        })
        .with("Origin", Kind::Code, |it| {
            it.versions.iter().find_map(origin)
        })
        .with("Changed", Kind::Time, |it| {
            it.versions.first().map(|it| it.submitted_at)
        })
        .link(|it| cx.link(&["projects", &it.name]));
    let empty = empty_state(
        "A project runs the services of a Compose file. Deploy a project from its directory:",
        &shell(&cx.cluster, &["quorate", "up"], &[]),
    );
    let body = List::new(cx, "All projects", columns)
        .sorted("project")
        .show(empty);
    Ok(Page::new("projects", "Projects", body))
}

pub(crate) async fn detail(cx: &Context, name: &str) -> Result<Page> {
    let project = describe(cx, name).await?;
    let offered = actions::project::offered(cx, &project).await;
    let body = html! {
        (notices(cx, &project))
        div.columns { (details(cx, &project)) (endpoints(&project)) }
        (services(cx, &project))
        (volumes(cx, &project))
        (versions(cx, &project))
    };
    Ok(Page::new("projects", name, body)
        .badge(badge(status(&project)))
        .actions(offered))
}

fn status(project: &Project) -> &'static str {
    match project.health {
        Health::Applying => "Applying",
        Health::Applied => "Applied",
        Health::Degraded => "Degraded",
        Health::Changed => "Changed",
        Health::Failed => "Failed",
        Health::Down => "Down",
    }
}

fn version_status(version: &Version) -> &'static str {
    match version.status {
        Status::Applying => "Applying",
        Status::Applied => "Applied",
        Status::Failed => "Failed",
        Status::Superseded => "Superseded",
    }
}

fn stage(service: &ServiceState) -> &'static str {
    match service.stage {
        Stage::Failed => "Failed",
        Stage::Waiting => "Waiting",
        Stage::Pending => "Pending",
        Stage::Started => "Started",
        Stage::Healthy => "Healthy",
        Stage::Stable if service.is_job => "Succeeded",
        Stage::Stable => "Stable",
    }
}

/// The checkout that a version came from, if the version records a checkout.
fn origin(version: &Version) -> Option<String> {
    (!version.origin.directory.is_empty()).then(|| version.origin.to_string())
}

fn notices(cx: &Context, project: &Project) -> Markup {
    let failed = project
        .versions
        .first()
        .filter(|it| it.status == Status::Failed);
    let port_tone = if project.is_port_unreachable {
        Tone::Bad
    } else {
        Tone::Warn
    };
    html! {
        @if let Some(version) = failed { (notice(Tone::Bad, html! {
            strong { "Version " (version.number) " failed. " } (message(cx, &version.reason))
            @if let Some(id) = &version.failed_task { p { a href=(cx.url(&["tasks", id])) { "Show task " (short_task(id)) } } }
        })) }
        @if let Some(what) = &project.waiting_for { (notice(Tone::Busy, html! { strong { "Waiting: " } (message(cx, what)) })) }
        @if let Some(problem) = &project.port_problem { (notice(port_tone, message(cx, problem))) }
        @for service in project.services.iter().filter(|it| !it.drift.is_empty()) { (notice(Tone::Warn, html! {
            strong { (service.name) " was changed outside the file: " } (message(cx, &joined(&service.drift))) ". The next " code { "quorate up" } " restores the file's values."
        })) }
        @for warning in &project.warnings { (notice(Tone::Warn, message(cx, warning))) }
    }
}

fn details(cx: &Context, project: &Project) -> Markup {
    let Some(newest) = project.versions.first() else {
        let text =
            "An earlier release deployed this project. The next “quorate up” records its origin.";
        return card("Details", "", html! { p.empty { (text) } });
    };
    let source = project
        .versions
        .iter()
        .find(|it| origin(it).is_some())
        .unwrap_or(newest);
    let text = |text: &str| visible(text, CHARACTERS_MAX);
    let shown = facts(&[
        ("Version", &newest.number),
        (
            "Submitted",
            &html! { (moment(cx, newest.submitted_at)) " by " (short(&newest.submitted_by)) },
        ),
        ("Origin", &text(&origin(source).unwrap_or_default())),
        ("Repository", &text(&source.origin.repository)),
        ("Files", &text(&joined(&source.origin.files))),
    ]);
    card("Details", "", shown)
}

/// Only domains are links, because a published port can serve any protocol.
fn endpoints(project: &Project) -> Markup {
    let is_url = |address: &str| address.starts_with("http://") || address.starts_with("https://");
    let body = html! {
        @if project.endpoints.is_empty() { p.empty { "The project has no domains and no published ports." } }
        @else { dl.facts { @for one in &project.endpoints { div {
            dt { (one.service) }
            dd { @if is_url(&one.address) { a href=(one.address) target="_blank" rel="noreferrer" { (one.address) } } @else { code { (one.address) } } }
        } } } }
    };
    card("Endpoints", "", body)
}

fn services(cx: &Context, project: &Project) -> Markup {
    let columns = Columns::of(&project.services)
        .with("Service", Kind::Text, |it| &it.name)
        .with("Status", Kind::Status, stage)
        .with("Tasks", Kind::Text, |it| match it.is_job {
            true => "Runs once".to_owned(),
            false => format!("{} of {}", it.running_count, it.desired_count),
        })
        .with("Image", Kind::Code, |it| &it.image)
        .with("Definition", Kind::Arn, |it| &it.task_definition)
        .with("Detail", Kind::Prose, |it| &it.detail)
        .link(|it| match it.is_job {
            true => it.task.as_ref().map(|id| cx.link(&["tasks", id])),
            false => it
                .task_definition
                .is_some()
                .then(|| cx.link(&["services", &it.family])),
        });
    List::new(cx, "Services", columns).show("The project has no services.")
}

fn volumes(cx: &Context, project: &Project) -> Markup {
    let columns = Columns::of(&project.volumes)
        .with("Volume", Kind::Text, |it| &it.name)
        .with("Source", Kind::Code, |it| &it.source)
        .with("Mounted at", Kind::Code, |it| {
            joined(
                it.mounts
                    .iter()
                    .map(|it| format!("{}:{}", it.container, it.path)),
            )
        })
        .with("Machine", Kind::Text, |it| &it.machine)
        .with("Size", Kind::Bytes, |it| it.size_bytes)
        .link(|it| {
            it.machine
                .is_some()
                .then(|| cx.link(&["volumes", &it.name]))
        });
    List::new(cx, "Volumes", columns)
        .prefix("volumes.")
        .show("The project has no sticky volumes.")
}

fn versions(cx: &Context, project: &Project) -> Markup {
    let columns = Columns::of(&project.versions)
        .with("Version", Kind::Number, |it| it.number)
        .with("Status", Kind::Status, version_status)
        .with("Change", Kind::Text, |it| match (it.action, it.restores) {
            (Action::Down, _) => "Down".to_owned(),
            (_, Some(number)) => format!("Rollback to version {number}"),
            _ if it.only.is_empty() => "Up".to_owned(),
            _ => format!("Up: {}", joined(&it.only)),
        })
        .with("Submitted", Kind::Time, |it| it.submitted_at)
        .with("By", Kind::Arn, |it| &it.submitted_by)
        .with("Origin", Kind::Code, origin)
        .with("Reason", Kind::Prose, |it| &it.reason)
        .link(|it| {
            cx.link(&[
                "projects",
                &project.name,
                "versions",
                &it.number.to_string(),
            ])
        });
    List::new(cx, "Versions", columns)
        .prefix("versions.")
        .show("The project has no versions yet.")
}

/// One version: its images, and how it differs from the version before it.
pub(crate) async fn version(cx: &Context, name: &str, number: &str) -> Result<Page> {
    let call = project::DescribeProjects(project::Query {
        cluster: Some(cx.cluster.clone()),
        name: Some(name.to_owned()),
        with_details: true,
    });
    let project = cx
        .read_one(
            call,
            |list: ProjectList| list.projects,
            &format!("project {name}"),
        )
        .await?;
    let found = project
        .versions
        .iter()
        .find(|it| it.number.to_string() == number);
    let version =
        found.ok_or_else(|| ApiError::not_found("The project does not keep this version."))?;
    let before = project
        .versions
        .iter()
        .find(|it| it.number < version.number);
    let title = before.map_or_else(
        || "Changes".to_owned(),
        |it| format!("Changes since version {}", it.number),
    );
    let changes = html! {
        @for change in &version.changes { p { code { (visible(change, usize::MAX)) } } }
        @if before.is_none() { p.empty { "This is the oldest version that is kept." } }
        @else if version.changes.is_empty() { p.empty { "The file says the same as before." } }
    };
    let images = Vec::from_iter(&version.images);
    let columns = Columns::of(&images)
        .with("Container", Kind::Text, |it| it.0)
        .with("Image", Kind::Code, |it| it.1);
    let body = html! {
        p { a href=(cx.url(&["projects", name])) { "All versions of " (name) } }
        (card(&title, "", changes))
        (List::new(cx, "Images", columns).show("This version has no services."))
    };
    Ok(Page::new(
        "projects",
        format!("{name}, version {}", version.number),
        body,
    )
    .badge(badge(version_status(version))))
}
