//! Actions on a service: scale, restart, deploy an image, roll back, continue and delete.

use maud::{Markup, html};
use quorate_operations::Request as _;
use quorate_operations::ecs;
use quorate_operations::project::PROJECT_TAG;
use quorate_presentation::short;

use super::form::{Form, count, hidden_field, number_field, select_field, text_field, value};
use super::{Outcome, editor};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::pages::definitions;
use crate::pages::service::deployments::{self, Deployment};
use crate::pages::service::describe;
use crate::ui::widgets::{Tone, button, notice, primary_button, shell};

/// As many revisions as one call describes.
const ROLLBACK_CANDIDATES_MAX: usize = 20;

/// An update of the service that changes nothing yet.
fn update(cx: &Context, name: &str) -> ecs::UpdateService {
    ecs::UpdateService {
        cluster: cx.cluster.clone(),
        service: name.to_owned(),
        ..Default::default()
    }
}

fn deploy_call(cx: &Context, name: &str, definition: &str) -> ecs::UpdateService {
    ecs::UpdateService {
        task_definition: definition.to_owned(),
        ..update(cx, name)
    }
}

fn scale_call(cx: &Context, name: &str, count: u64) -> ecs::UpdateService {
    ecs::UpdateService {
        desired_count: Some(count),
        ..update(cx, name)
    }
}

fn restart_call(cx: &Context, name: &str) -> ecs::UpdateService {
    ecs::UpdateService {
        force_new_deployment: true,
        ..update(cx, name)
    }
}

fn stop_call(deployment: &str) -> ecs::StopServiceDeployment {
    ecs::StopServiceDeployment {
        service_deployment_arn: deployment.to_owned(),
        stop_type: "ROLLBACK".into(),
    }
}

fn continue_call(deployment: &str, hook: &str) -> ecs::ContinueServiceDeployment {
    ecs::ContinueServiceDeployment {
        service_deployment_arn: deployment.to_owned(),
        hook_id: hook.to_owned(),
        action: "CONTINUE".into(),
    }
}

fn delete_call(cx: &Context, name: &str) -> ecs::DeleteService {
    ecs::DeleteService {
        cluster: cx.cluster.clone(),
        service: name.to_owned(),
        force: true,
    }
}

fn form(cx: &Context, name: &str, verb: &'static str) -> Form {
    Form::new(
        "services",
        format!("{verb} {name}"),
        verb,
        cx.url(&["services", name]),
    )
}

/// Says what the next `quorate up` does to a change, if a project has deployed the service.
fn project_notice(cx: &Context, service: &ecs::Service, effect: &str) -> Markup {
    let tag = service.tags.iter().find(|tag| tag.key == PROJECT_TAG);
    html! { @if let Some(tag) = tag { (notice(Tone::Warn, html! {
        "This service belongs to the project " a href=(cx.url(&["projects", &tag.value])) { (tag.value) } ". The next " code { "quorate up" } " " (effect) "."
    })) } }
}

/// The task definition to roll back to, from the last successful deployment before the newest deployment. If the newest
/// deployment has ended, deployments of the `current` definition are skipped, because deploying it again would change nothing.
async fn previous(
    cx: &Context,
    history: &[ecs::ServiceDeploymentBrief],
    current: &str,
) -> Result<Option<String>> {
    let successful = history
        .iter()
        .skip(1)
        .filter(|one| one.status == "SUCCESSFUL")
        .map(|one| one.target_service_revision_arn.clone());
    let arns = Vec::from_iter(successful.take(ROLLBACK_CANDIDATES_MAX));
    let revisions = deployments::revisions(cx, &arns).await?;
    Ok(arns
        .iter()
        .map(|arn| deployments::definition_of(&revisions, arn))
        .filter(|definition| !definition.is_empty())
        .find(|definition| definition != current || history[0].status == "IN_PROGRESS"))
}

/// Whether the user may take the step that a rollback needs: to stop a deployment in progress, or else to update the service.
async fn may_start_rollback(cx: &Context, newest: Option<&Deployment>, may_update: bool) -> bool {
    let Some(newest) = newest else {
        return false;
    };
    if newest.is_in_progress() {
        return cx.may(&stop_call(&newest.0.service_deployment_arn)).await;
    }
    let is_rolling_back = matches!(
        &*newest.0.status,
        "ROLLBACK_REQUESTED" | "ROLLBACK_IN_PROGRESS"
    );
    may_update && !is_rolling_back
}

/// The buttons of the actions that apply now and that the user may take.
pub(crate) async fn offered(
    cx: &Context,
    service: &ecs::Service,
    newest: Option<&Deployment>,
    history: &[ecs::ServiceDeploymentBrief],
) -> Markup {
    if service.status != "ACTIVE" {
        return Markup::default();
    }
    let name = &service.service_name;
    let definition = &service.task_definition;
    let family = short(definition).split(':').next().unwrap_or_default();
    let has_ecs_controller = service.deployment_controller.r#type == "ECS";
    let may_update = has_ecs_controller && cx.may(&deploy_call(cx, name, definition)).await;
    // Deploying an image registers a revision before it updates the service.
    let may_deploy = may_update && cx.may(&editor::any_revision(family)).await;
    let may_scale =
        service.scheduling_strategy != "DAEMON" && cx.may(&scale_call(cx, name, 1)).await;
    let may_restart =
        has_ecs_controller && service.desired_count > 0 && cx.may(&restart_call(cx, name)).await;
    let may_continue = match newest {
        Some(deployment) if deployment.pause().is_some() => {
            let arn = &deployment.0.service_deployment_arn;
            cx.may(&continue_call(arn, "")).await
        }
        _ => false,
    };
    let may_roll_back = may_start_rollback(cx, newest, may_update).await
        && matches!(previous(cx, history, definition).await, Ok(Some(_)));
    let may_delete = cx.may(&delete_call(cx, name)).await;
    let url = |action| cx.url(&["services", name, action]);
    html! {
        (button(may_delete, url("delete"), "Delete"))
        (button(may_scale, url("scale"), "Scale"))
        (button(may_restart, url("restart"), "Restart"))
        (button(may_roll_back, url("roll-back"), "Roll back"))
        @if may_continue { (button(may_deploy, url("deploy"), "Deploy")) (primary_button(true, url("continue"), "Continue")) }
        @else { (primary_button(may_deploy, url("deploy"), "Deploy")) }
    }
}

pub(super) async fn scale(cx: &Context, name: &str) -> Result<Outcome> {
    let current = describe(cx, name).await?.desired_count.to_string();
    let typed = value(cx, "count", &current);
    let (desired, problem) = count(typed);
    let form = form(cx, name, "Scale")
        .fields(number_field("Desired tasks", typed, 0))
        .problem(problem);
    let form = form.command(shell(
        &cx.cluster,
        &["quorate", "service", "update", name],
        &[("--desired-count", typed)],
    ));
    form.send(cx, &scale_call(cx, name, desired.into()), "scale")
        .await
}

pub(super) async fn restart(cx: &Context, name: &str) -> Result<Outcome> {
    let service = describe(cx, name).await?;
    let fields = html! { p {
        "This replaces the service's tasks with new tasks of " strong { (short(&service.task_definition)) } ". "
        "Files outside persistent volumes are lost. A service with a sticky volume is unavailable until its new task has started."
    } };
    let command = [
        "quorate",
        "service",
        "update",
        name,
        "--force-new-deployment",
    ];
    form(cx, name, "Restart")
        .fields(fields)
        .command(shell(&cx.cluster, &command, &[]))
        .send(cx, &restart_call(cx, name), "restart")
        .await
}

pub(super) async fn deploy(cx: &Context, name: &str) -> Result<Outcome> {
    let service = describe(cx, name).await?;
    let current = service.task_definition.clone();
    let described = definitions::describe(cx, &current).await?;
    let containers = &described.task_definition.container_definitions;
    let mut source = described.value.clone().into_registrable();
    let names: Vec<&String> = containers.iter().map(|one| &one.name).collect();
    let first = containers.first().cloned().unwrap_or_default();
    let container = value(cx, "container", &first.name);
    let place = names.iter().position(|one| *one == container);
    let chosen = place.map_or(&first, |place| &containers[place]);
    let image = value(cx, "image", &chosen.image);
    if let Some(place) = place {
        source.container_definitions[place].set_image(image);
    }
    let problem = if image.is_empty() {
        Some("Enter an image.")
    } else {
        place
            .is_none()
            .then_some("The definition has no such container.")
    };
    let fields = html! {
        p { "This registers a copy of " (short(&current)) " with another image, and deploys it." }
        @if names.len() > 1 { (select_field("Container", "container", container, &names)) } @else { (hidden_field("container", container)) }
        (text_field("Image", "image", image, true, ""))
    };
    let argument = if names.len() > 1 {
        format!("{container}={image}")
    } else {
        image.to_owned()
    };
    let effect = "returns it to the image in the Compose file";
    let form = form(cx, name, "Deploy")
        .before(project_notice(cx, &service, effect))
        .fields(fields)
        .problem(problem)
        .command(shell(
            &cx.cluster,
            &["quorate", "deploy", name],
            &[("--image", &argument)],
        ));
    let needs = [source.to_call(), deploy_call(cx, name, &current).to_call()];
    let submit = async {
        // Checked first, so that a denial leaves no unused revision.
        cx.check(needs[1].clone()).await?;
        let registered = cx.send(source).await?;
        cx.send(deploy_call(
            cx,
            name,
            &registered.task_definition.task_definition_arn,
        ))
        .await?;
        Ok(Outcome::Redirect(
            cx.url(&["services", name]).with("done", "deploy"),
        ))
    };
    form.run(cx, &needs, submit).await
}

/// Rolls back by stopping the deployment in progress. If no deployment is in progress, deploys the [`previous`] definition.
pub(super) async fn roll_back(cx: &Context, name: &str) -> Result<Outcome> {
    let history = deployments::history(cx, name).await?;
    let current = describe(cx, name).await?.task_definition;
    let earlier = previous(cx, &history, &current).await?.ok_or_else(|| {
        ApiError::invalid("The service has no earlier successful deployment to return to.")
    })?;
    let running = Some(&history[0])
        .filter(|one| one.status == "IN_PROGRESS")
        .map(|one| one.service_deployment_arn.clone())
        .unwrap_or_default();
    let (definition, deployment) = (
        value(cx, "definition", short(&earlier)),
        value(cx, "deployment", &running),
    );
    let (what, call, command) = if deployment.is_empty() {
        let command = shell(
            &cx.cluster,
            &["quorate", "service", "update", name],
            &[("--task-definition", definition)],
        );
        (
            "This starts a deployment of ",
            deploy_call(cx, name, definition).to_call(),
            command,
        )
    } else {
        let command = shell(
            "",
            &["aws", "ecs", "stop-service-deployment"],
            &[
                ("--service-deployment-arn", deployment),
                ("--stop-type", "ROLLBACK"),
            ],
        );
        (
            "This stops the deployment in progress and returns to ",
            stop_call(deployment).to_call(),
            command,
        )
    };
    let fields = html! { p { (what) strong { (definition) } "." } (hidden_field("definition", definition)) (hidden_field("deployment", deployment)) };
    form(cx, name, "Roll back")
        .fields(fields)
        .command(command)
        .send(cx, call, "roll-back")
        .await
}

pub(super) async fn resume(cx: &Context, name: &str) -> Result<Outcome> {
    let history = deployments::history(cx, name).await?;
    let newest = Deployment::read(cx, history.first()).await?;
    let paused = newest.as_ref().and_then(|one| {
        Some((
            one.0.service_deployment_arn.clone(),
            one.pause()?.hook_id.clone(),
        ))
    });
    let (arn, hook) =
        paused.ok_or_else(|| ApiError::invalid("The service has no paused deployment."))?;
    let (deployment, hook) = (value(cx, "deployment", &arn), value(cx, "hook", &hook));
    let fields = html! { p { "The deployment goes on to its next stage." } (hidden_field("deployment", deployment)) (hidden_field("hook", hook)) };
    let options = [
        ("--service-deployment-arn", deployment),
        ("--hook-id", hook),
        ("--action", "CONTINUE"),
    ];
    let form = form(cx, name, "Continue").fields(fields).command(shell(
        "",
        &["aws", "ecs", "continue-service-deployment"],
        &options,
    ));
    form.send(cx, &continue_call(deployment, hook), "continue")
        .await
}

pub(super) async fn delete(cx: &Context, name: &str) -> Result<Outcome> {
    let service = describe(cx, name).await?;
    let running = service.running_count;
    let form = form(cx, name, "Delete").before(project_notice(cx, &service, "creates it again, unless you remove it from the Compose file")).destructive().fields(
        html! { p { "This stops all its tasks (" (running) " running), and cannot be undone." } },
    );
    form.command(shell(
        &cx.cluster,
        &["quorate", "service", "delete", name, "--force"],
        &[],
    ))
    .send(cx, &delete_call(cx, name), "delete")
    .await
}
