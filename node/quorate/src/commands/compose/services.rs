//! `quorate ps`, `restart` and `run`: the commands for the deployed services of a project.

use clap::Args;
use quorate_client::{Client, client_token};
use quorate_operations::ecs;
use quorate_operations::project::{Project, ServiceState, Status};
use serde_json::json;
use tokio::time::{Duration, Instant};

use super::lookup::{self, ProjectArgs};
use super::{Result, invalid};
use crate::commands::inspect::logs::warn;
use crate::commands::workloads::service::stable;
use crate::commands::workloads::task;
use crate::commands::{ClientArgs, pair};
use crate::failure::{Exit, Failure};
use crate::render::{row, short, show_text, table};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct PsArgs {
    /// List only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Accepted as in Docker Compose. Services without a running task are always listed
    #[arg(long = "all", short = 'a')]
    _all: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RestartArgs {
    /// The services to restart [default: every service that has tasks]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Do not restart the services that depend on the named services with `restart: true`
    #[arg(long)]
    no_deps: bool,
    /// Wait only for services that others depend on with `restart: true`
    #[arg(long, short)]
    detach: bool,
    /// Seconds to wait for each service
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub(crate) struct RunArgs {
    /// The deployed service whose image, variables, volumes and networks the task gets
    service: String,
    /// The command and its arguments [default: the service's command]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
    /// Set an environment variable (repeatable)
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Print the task's id instead of waiting for its output
    #[arg(long, short)]
    detach: bool,
    /// Seconds to wait for the task to start
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    timeout: u64,
    /// Accepted as in Docker Compose. The container is always removed
    #[arg(long = "rm")]
    _remove: bool,
    /// Accepted as in Docker Compose. Other services are never started
    #[arg(long = "no-deps")]
    _no_deps: bool,
    /// Accepted as in Docker Compose. No terminal is attached
    #[arg(long = "no-tty", short = 'T')]
    _no_tty: bool,
}

/// The named services, or all services if there are no names.
async fn chosen(client: &Client, project: &Project, names: &[String]) -> Result<Vec<ServiceState>> {
    let mut named = Vec::new();
    for name in names {
        named.push(lookup::service(client, project, name).await?);
    }
    Ok(project
        .services
        .iter()
        .filter(|it| names.is_empty() || named.contains(it))
        .cloned()
        .collect())
}

pub(super) async fn list(args: &PsArgs, client_args: &ClientArgs) -> Result<()> {
    let client = client_args.access.client()?;
    let mut project = args.project.deployed(&client).await?;
    project.services = chosen(&client, &project, &args.services).await?;
    let rows = project.services.iter().map(|service| {
        let endpoints = project
            .endpoints
            .iter()
            .filter(|it| it.service == service.name);
        let tasks = if service.is_job {
            "job".to_owned()
        } else {
            format!("{}/{}", service.running_count, service.desired_count)
        };
        let stage = if service.is_job && service.stage == quorate_operations::project::Stage::Stable
        {
            "COMPLETED".to_owned()
        } else {
            format!("{:?}", service.stage).to_uppercase()
        };
        let addresses = Vec::from_iter(endpoints.map(|it| it.address.as_str())).join(",");
        row![
            service.name,
            service.image.split('@').next().unwrap_or_default(),
            tasks,
            stage,
            addresses,
            service.detail
        ]
    });
    let text = table(
        &[
            "SERVICE",
            "IMAGE",
            "RUNNING",
            "STATUS",
            "ADDRESSES",
            "DETAIL",
        ],
        rows,
    );
    show_text(client_args.output, &project, &text)?;
    let newest = project.versions.first().and_then(|it| match it.status {
        Status::Failed => Some(format!("version {} has failed: {}", it.number, it.reason)),
        Status::Applying => Some(format!("version {} is being applied", it.number)),
        Status::Applied | Status::Superseded => None,
    });
    let waiting = project.waiting_for.map(|it| format!("waiting for {it}"));
    [newest, waiting, project.port_problem]
        .into_iter()
        .flatten()
        .chain(project.warnings)
        .for_each(|it| warn(&it));
    Ok(())
}

fn is_idle(service: &ServiceState) -> bool {
    service.is_job || service.desired_count == 0 || service.task_definition.is_none()
}

/// Adds the services that depend on a chosen service with `restart: true`, directly or through another service.
fn add_dependents<'a>(chosen: &mut Vec<&'a ServiceState>, all: &'a [ServiceState]) {
    while let Some(next) = all
        .iter()
        .find(|it| !chosen.contains(it) && follows(it, chosen))
    {
        chosen.push(next);
    }
}

/// Whether `service` depends on any of `others` with `restart: true`.
fn follows(service: &ServiceState, others: &[&ServiceState]) -> bool {
    others
        .iter()
        .any(|it| service.restarts_with.contains(&it.name))
}

/// Sorts the services so that each comes after the services that it restarts with.
fn restart_order(mut waiting: Vec<&ServiceState>) -> Vec<&ServiceState> {
    let mut ordered = Vec::new();
    while let Some(next) = waiting.iter().position(|it| !follows(it, &waiting)) {
        ordered.push(waiting.remove(next));
    }
    [ordered, waiting].concat()
}

pub(super) async fn restart(args: &RestartArgs, client_args: &ClientArgs) -> Result<()> {
    let client = client_args.access.client()?;
    let project = args.project.deployed(&client).await?;
    let all = chosen(&client, &project, &args.services).await?;
    let (idle, mut active): (Vec<_>, Vec<_>) = all.iter().partition(|it| is_idle(it));
    if active.is_empty() || !idle.is_empty() && !args.services.is_empty() {
        let name = idle.first().map_or(&project.name, |it| &it.name);
        return Err(invalid(format!("{name} has no tasks to restart"))
            .next("use `quorate run SERVICE` or `quorate up --scale SERVICE=1`"));
    }
    if !args.no_deps {
        add_dependents(&mut active, &project.services);
    }
    // A job or a stopped service is not restarted, but still orders the services around it.
    let ordered = restart_order(active);
    let active = Vec::from_iter(ordered.iter().filter(|it| !is_idle(it)));
    let limit = Duration::from_secs(args.timeout);
    let mut updated = Vec::new();
    for service in &active {
        let body = ecs::UpdateService {
            cluster: project.cluster.clone(),
            service: service.family.clone(),
            force_new_deployment: true,
            ..Default::default()
        };
        let answer = client.request(&body).await?;
        if ordered
            .iter()
            .any(|it| it.restarts_with.contains(&service.name))
        {
            stable::wait(&client, &answer.service, limit).await?;
        }
        updated.push(answer.service);
    }
    for service in updated.iter_mut().filter(|_| !args.detach) {
        *service = stable::wait(&client, service, limit).await?;
    }
    let state = if args.detach {
        "is restarting"
    } else {
        "has restarted"
    };
    let lines = active.iter().map(|it| format!("{} {state}\n", it.family));
    show_text(
        client_args.output,
        &json!({"services": updated}),
        &lines.collect::<String>(),
    )
}

pub(super) async fn run(args: &RunArgs, client_args: &ClientArgs) -> Result<()> {
    let client = client_args.access.client()?;
    let project = args.project.deployed(&client).await?;
    let name = &args.service;
    let deploy =
        format!("`quorate up --scale {name}=0 {name}` deploys the service without running it");
    let service = lookup::service(&client, &project, name)
        .await
        .map_err(|it| it.next(&deploy))?;
    let definition = service.task_definition.as_ref().ok_or_else(|| {
        Failure::new(Exit::NotFound, format!("{name} is not deployed")).next(deploy)
    })?;
    check_no_input(
        "nothing was started, because `quorate run` cannot forward your standard input",
    )?;
    let container = lookup::container_name(name);
    let overrides = task::container_override(&container, &args.env, &args.command);
    let body = ecs::RunTask {
        network_configuration: service.network_configuration.clone(),
        cluster: project.cluster.clone(),
        task_definition: definition.clone(),
        client_token: client_token(),
        started_by: "quorate-run".into(),
        enable_execute_command: true,
        overrides: Some(ecs::TaskOverride {
            container_overrides: vec![overrides.clone()],
        }),
        ..Default::default()
    };

    let limit = Duration::from_secs(args.timeout);
    let ran = client.request_until(&body, Instant::now() + limit).await?;
    let Some(started) = ran.tasks.first() else {
        let failure = task::refused(&ran.failures)
            .unwrap_or_else(|| Failure::new(Exit::Failed, "no task was started"));
        return Err(failure.next(format!(
            "`quorate exec {name} COMMAND` runs the command in the service's own task"
        )));
    };
    if args.detach {
        return show_text(
            client_args.output,
            &json!({"tasks": ran.tasks}),
            &format!("{}\n", short(&started.task_arn)),
        );
    }
    task::attach(
        &client,
        started,
        Some(&container),
        limit,
        client_args.output,
    )
    .await?;
    check_no_input("the command has run without your standard input, which arrived late")
}

/// Fails if a file or a pipe has input, which the command would silently miss.
fn check_no_input(what: &str) -> Result<()> {
    let input = std::io::stdin();
    if !std::io::IsTerminal::is_terminal(&input)
        && rustix::io::ioctl_fionread(input).is_ok_and(|bytes| bytes > 0)
    {
        return Err(Failure::new(Exit::Usage, what)
            .next("`quorate exec` forwards it. If the command needs no input, add </dev/null"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependents_restart_after_their_dependencies() {
        let all = [
            ("proxy", Some("web"), 1),
            ("web", Some("stopped"), 1),
            ("stopped", Some("db"), 0),
            ("cache", None, 1),
            ("db", None, 1),
        ]
        .map(|(name, dependency, desired_count)| ServiceState {
            name: name.to_owned(),
            restarts_with: dependency.into_iter().map(str::to_owned).collect(),
            desired_count,
            task_definition: Some(String::new()),
            ..ServiceState::default()
        });
        for mut named in [vec![&all[4]], vec![&all[0], &all[4]]] {
            add_dependents(&mut named, &all);
            let order = restart_order(named).into_iter().map(|it| it.name.as_str());
            assert_eq!(Vec::from_iter(order), ["db", "stopped", "web", "proxy"]);
        }
    }
}
