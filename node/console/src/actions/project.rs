//! Rolls a project back to an earlier version, after showing the plan and its risks.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use maud::{Markup, html};
use quorate_operations::Request as _;
use quorate_operations::project;
use quorate_operations::project::{Action, Plan, Project, Status};
use serde_json::json;

use super::Outcome;
use super::form::{Form, confirmation_field, hidden_field, is_confirmed, is_submitted, value};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::pages::projects::describe;
use crate::ui::format::words;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, button, choices, message, notice, shell};

fn rollback_to(project: &Project, version: u64) -> project::Submission {
    project::Submission {
        cluster: Some(project.cluster.clone()),
        name: project.name.clone(),
        action: Action::Rollback,
        to_version: Some(version),
        ..Default::default()
    }
}

/// The numbers of the versions that the project can return to, newest first.
fn targets(project: &Project) -> impl Iterator<Item = u64> {
    // `down` deletes the secrets and files of the versions before it.
    let since_down = project
        .versions
        .iter()
        .take_while(|it| it.action != Action::Down);
    since_down
        .skip(1)
        .filter(|it| it.status == Status::Applied)
        .map(|it| it.number)
}

/// The Roll back button, if the project has an earlier version and the user may return to it.
pub(crate) async fn offered(cx: &Context, project: &Project) -> Markup {
    let Some(version) = targets(project).next() else {
        return Markup::default();
    };
    let may_roll_back = cx
        .may(&project::ApplyProject(rollback_to(project, version)))
        .await
        && cx
            .may(&project::PlanProject(rollback_to(project, version)))
            .await;
    button(
        may_roll_back,
        cx.url(&["projects", &project.name, "roll-back"]),
        "Roll back",
    )
}

pub(super) async fn roll_back(cx: &Context, name: &str) -> Result<Outcome> {
    let project = describe(cx, name).await?;
    let version = chosen_version(cx.param("to"), &project)?;
    let planned: Result<Plan> = cx
        .send_if_allowed(project::PlanProject(rollback_to(&project, version)))
        .await;
    let (plan, refusal) = match planned {
        Ok(plan) => (plan, None),
        // The form stays, so that the user can choose another version.
        Err(error) if error.status == 400 => (Plan::default(), Some(error.message)),
        Err(error) => return Err(error),
    };
    let has_risks = !plan.risks.is_empty();
    let current = fingerprint(version, &plan);
    let problem = match &refusal {
        Some(refusal) => Some(refusal.as_str()),
        None if !is_submitted(cx) => None,
        None if value(cx, "plan", "") != current => Some(
            "The plan has changed since it was shown, so nothing was rolled back. Review the new plan above.",
        ),
        None if has_risks && !is_confirmed(cx) => Some("Accept the risks to roll back."),
        None => None,
    };
    let before =
        html! { (version_choices(cx, &project)) @if refusal.is_none() { (preview(cx, &plan)) } };
    let fields = html! {
        p { "This returns all services of the project to " strong { "version " (version) } ". The data in volumes is not rolled back." }
        (hidden_field("plan", &current))
        @if has_risks { (confirmation_field("I accept the risks that are listed above")) }
    };
    let number = version.to_string();
    let written_name = if project.written_name.is_empty() {
        name
    } else {
        &project.written_name
    };
    let mut command = vec!["quorate", "rollback", "-p", written_name, "--to", &number];
    command.extend(is_confirmed(cx).then_some("--accept-risks"));
    let call = project::ApplyProject(project::Submission {
        accept_risks: has_risks,
        ..rollback_to(&project, version)
    })
    .to_call();
    let form = Form::new(
        "projects",
        format!("Roll back {name}"),
        "Roll back",
        cx.url(&["projects", name]),
    )
    .before(before)
    .fields(fields)
    .problem(problem)
    .command(shell("", &command, &[]));
    let form = if has_risks { form.destructive() } else { form };
    let done = if plan.version == 0 {
        "unchanged"
    } else {
        "roll-back"
    };
    form.send(cx, call, done).await
}

/// The version with the number `wanted`, or the newest of the [`targets`] if `wanted` is empty.
fn chosen_version(wanted: &str, project: &Project) -> Result<u64> {
    let found = targets(project).find(|number| wanted.is_empty() || number.to_string() == wanted);
    found.ok_or_else(|| {
        ApiError::invalid(match wanted {
            "" => "The project has no earlier applied version to return to.",
            _ => "The project has no earlier applied version with that number. The project's page lists its versions.",
        })
    })
}

/// Identifies the plan that a form shows, so that submitting an old form cannot accept changes or risks that the user has not seen.
fn fingerprint(version: u64, plan: &Plan) -> String {
    let mut hasher = DefaultHasher::new();
    json!([version, plan.version, plan.changes, plan.risks])
        .to_string()
        .hash(&mut hasher);
    format!("{:x}", hasher.finish())
}

fn version_choices(cx: &Context, project: &Project) -> Markup {
    let numbers = Vec::from_iter(targets(project).map(|number| number.to_string()));
    let options = Vec::from_iter(numbers.iter().map(|it| (it.as_str(), it.as_str())));
    html! { @if options.len() > 1 { div.inline { "Return to version" (choices(cx, "to", &options)) } } }
}

fn preview(cx: &Context, plan: &Plan) -> Markup {
    // Each changed member has its own row, because a cell cuts long text short.
    let mut rows = Vec::new();
    for change in &plan.changes {
        rows.push((change, change.details.first()));
        rows.extend(change.details.iter().skip(1).map(|it| (change, Some(it))));
    }
    let columns = Columns::of(&rows)
        .with("Action", Kind::Text, |it| words(&it.0.action))
        .with("Kind", Kind::Text, |it| &it.0.kind)
        .with("Name", Kind::Text, |it| &it.0.name)
        .with("Change", Kind::Prose, |it| it.1);
    html! {
        @for risk in &plan.risks { (notice(Tone::Bad, html! { strong { "Risk: " } (message(cx, risk)) })) }
        @for drift in &plan.drift { (notice(Tone::Warn, message(cx, drift))) }
        (List::new(cx, "Plan", columns).show("Nothing would change."))
    }
}
