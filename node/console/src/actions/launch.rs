//! Runs tasks or creates a service from a task definition.

use maud::{Markup, html};
use quorate_operations::Request as _;
use quorate_operations::ecs;
use quorate_presentation::definition::needs_fargate;

use super::Outcome;
use super::form::{Form, count, nonce, number_field, select_field, text_field, value};
use crate::api::{ApiError, Result};
use crate::context::Context;
use crate::pages::definitions;
use crate::ui::layout::Page;
use crate::ui::widgets::{card, shell};

pub(crate) fn task_of(cx: &Context, definition: &str) -> ecs::RunTask {
    ecs::RunTask {
        cluster: cx.cluster.clone(),
        task_definition: definition.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn service_of(cx: &Context, definition: &str) -> ecs::CreateService {
    ecs::CreateService {
        cluster: cx.cluster.clone(),
        service_name: "*".into(),
        task_definition: definition.to_owned(),
        ..Default::default()
    }
}

pub(crate) fn any_task(cx: &Context) -> ecs::RunTask {
    task_of(cx, "*")
}

pub(crate) fn any_service(cx: &Context) -> ecs::CreateService {
    service_of(cx, "*")
}

/// The fields that tasks and services share.
pub(super) struct LaunchFields {
    pub(super) definition: String,
    pub(super) fields: Markup,
    /// The subnets and security groups that were entered, or else those of the family's service.
    pub(super) network: Option<ecs::NetworkConfiguration>,
    pub(super) launch_type: Option<&'static str>,
    /// Makes a second submission of the same form idempotent.
    pub(super) token: String,
}

impl LaunchFields {
    /// Reads the shared fields. Returns `None` if no task definition exists.
    pub(super) async fn read(cx: &Context) -> Result<Option<Self>> {
        let names = match cx.param("definition") {
            "" => definitions::family_names(cx).await?,
            named => vec![named.to_owned()],
        };
        let Some(first) = names.first() else {
            return Ok(None);
        };
        let definition = value(cx, "definition", first);
        let (subnets, groups) = (value(cx, "subnets", ""), value(cx, "groups", ""));
        let ids = |typed: &str| {
            typed
                .split([',', ' '])
                .filter(|id| !id.is_empty())
                .map(str::to_owned)
                .collect()
        };
        let has_network = !subnets.is_empty() || !groups.is_empty();
        let described = &definitions::describe(cx, definition)
            .await?
            .value
            .task_definition;
        let needs_network = described.is_awsvpc();
        // A user who may not read the cluster gets its default.
        let clusters: ecs::DescribeClustersResponse = cx
            .read(ecs::DescribeClusters {
                clusters: vec![cx.cluster.clone()],
            })
            .await
            .unwrap_or_default();
        let fields = html! {
            (select_field("Task definition", "definition", definition, &names))
            details open[has_network || needs_network] { summary { "Network, for a definition in awsvpc mode" } div.fields {
                (text_field("Subnets", "subnets", subnets, false, "Ids, separated by commas. If both fields are empty, the network of the service that runs this family is used."))
                (text_field("Security groups", "groups", groups, false, ""))
            } }
        };
        let mut network =
            has_network.then(|| ecs::NetworkConfiguration::new(ids(subnets), ids(groups)));
        if needs_network && !has_network {
            network = network_of_service(cx, &described.family).await;
        }
        Ok(Some(Self {
            definition: definition.to_owned(),
            fields,
            network,
            launch_type: needs_fargate(described, clusters.clusters.first().map(|it| &it.value))
                .then_some("FARGATE"),
            token: nonce(cx),
        }))
    }

    /// The equivalent command. With a network configuration it is an `aws` command, because `quorate` has no flags for that.
    fn command(&self, cx: &Context, own: &[&str], aws: &[&str]) -> String {
        match &self.network {
            None => shell(&cx.cluster, own, &[]),
            Some(network) => {
                let network = quorate_resources::without_nulls(network).to_string();
                let mut flags = vec![
                    ("--task-definition", self.definition.as_str()),
                    ("--network-configuration", &network),
                ];
                flags.extend(self.launch_type.map(|name| ("--launch-type", name)));
                shell(&cx.cluster, aws, &flags)
            }
        }
    }
}

/// The network of the service that is named after a family, as the services of a project are.
async fn network_of_service(cx: &Context, family: &str) -> Option<ecs::NetworkConfiguration> {
    let call = ecs::DescribeServices::one(&cx.cluster, family);
    let network = cx
        .send_if_allowed(call)
        .await
        .ok()?
        .services
        .pop()?
        .value
        .network_configuration;
    network.awsvpc_configuration.is_some().then_some(network)
}

pub(super) fn needs_definition(cx: &Context, section: &'static str, title: &str) -> Outcome {
    let body = html! { p.empty { "Tasks start from a task definition, and there is none yet. " a href=(cx.url(&["edit-definition"])) { "Write the first one" } "." } };
    Page::new(section, title, card("Task definition", "", body)).into()
}

pub(super) async fn create_service(cx: &Context) -> Result<Outcome> {
    let Some(launch) = LaunchFields::read(cx).await? else {
        return Ok(needs_definition(cx, "services", "Create service"));
    };
    let (name, typed) = (value(cx, "name", ""), value(cx, "count", "1"));
    let (desired, problem) = count(typed);
    let fields = html! { (text_field("Name", "name", name, true, "Letters, digits, - and _.")) (number_field("Desired tasks", typed, 0)) (launch.fields) };
    let shown = if name.is_empty() { "NAME" } else { name };
    let command = launch.command(
        cx,
        &[
            "quorate",
            "service",
            "create",
            shown,
            "--task-definition",
            &launch.definition,
            "--desired-count",
            typed,
        ],
        &[
            "aws",
            "ecs",
            "create-service",
            "--service-name",
            shown,
            "--desired-count",
            typed,
        ],
    );
    let call = ecs::CreateService {
        service_name: name.to_owned(),
        desired_count: Some(desired.into()),
        network_configuration: launch.network.clone(),
        launch_type: launch.launch_type.unwrap_or_default().to_owned(),
        client_token: launch.token.clone(),
        ..service_of(cx, &launch.definition)
    };
    let form = Form::new(
        "services",
        "Create service".to_owned(),
        "Create",
        cx.url(&["services"]),
    )
    .fields(fields)
    .command(command)
    .problem(problem);
    let submit = async {
        cx.send(call)
            .await
            .map(|_| Outcome::Redirect(cx.url(&["services", name]).with("done", "create")))
    };
    form.run(cx, &[any_service(cx).to_call()], submit).await
}

pub(super) async fn run_task(cx: &Context) -> Result<Outcome> {
    let Some(launch) = LaunchFields::read(cx).await? else {
        return Ok(needs_definition(cx, "tasks", "Run task"));
    };
    let typed = value(cx, "count", "1");
    let (tasks, problem) = count(typed);
    let command = launch.command(
        cx,
        &[
            "quorate",
            "task",
            "run",
            &launch.definition,
            "--count",
            typed,
        ],
        &["aws", "ecs", "run-task", "--count", typed],
    );
    let call = ecs::RunTask {
        count: Some(tasks.into()),
        network_configuration: launch.network.clone(),
        launch_type: launch.launch_type.unwrap_or_default().to_owned(),
        client_token: launch.token.clone(),
        ..task_of(cx, &launch.definition)
    };
    let form = Form::new("tasks", "Run task".to_owned(), "Run", cx.url(&["tasks"]))
        .fields(html! { (number_field("Tasks", typed, 1)) (launch.fields) });
    let submit = async {
        let ran = cx.send(call).await?;
        let (started, failure) = (
            &ran.tasks[..],
            ran.failures.first().cloned().unwrap_or_default(),
        );
        if started.len() < tasks as usize {
            return Err(ApiError::invalid(format!(
                "{} of {tasks} tasks started. {} {}",
                started.len(),
                failure.reason,
                failure.detail
            )));
        }
        let url = match started {
            [only] => cx.url(&["tasks", quorate_presentation::short(&only.task_arn)]),
            _ => cx.url(&["tasks"]),
        };
        Ok(Outcome::Redirect(url.with("done", "run")))
    };
    let needs = [if cx.param("definition").is_empty() {
        any_task(cx)
    } else {
        task_of(cx, &launch.definition)
    }
    .to_call()];
    form.command(command)
        .problem(problem)
        .run(cx, &needs, submit)
        .await
}
