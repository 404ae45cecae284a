//! `quorate deploy`: registers a new task definition revision, deploys it to a service, and polls until the deployment ends. This
//! file makes the API calls, `watch` interprets the responses, and `screen` prints them.

mod definition;
mod screen;
mod watch;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_client::{Client, ClientError};
use quorate_operations::{admin, ecs};
use quorate_presentation::cause::Cause;
use quorate_resources::task_definition::TaskDefinition;
use tokio::time::{Instant, sleep};

use self::definition::{NewImage, has_health_check, replace};
use self::screen::{Outcome, Screen};
use self::watch::{PollResponses, Progress, Target, Verdict, Watch};
use crate::commands::ClientArgs;
use crate::failure::{Exit, Failure};
use crate::input_file;
use crate::render::short;
use crate::response::Requests;
use crate::signals::ShutdownSignals;

/// The interval between polls.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// The timeout of one poll. After it, the client fails over to the next node.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the calls that start a deployment are retried. This outlasts an election.
const BEGIN_LIMIT: Duration = Duration::from_secs(60);

/// Exit codes of this command alone.
const REQUEST_FAILED: u8 = 2;
const TIMED_OUT: u8 = 3;

const AFTER_HELP: &str = "\
Exit codes:
  0    the deployment completed
  1    the deployment failed, and was rolled back or stopped
  2    invalid usage, or the cluster was unreachable or rejected the request
  3    --timeout has passed; the deployment continues
  130  the command was interrupted; the deployment continues
To stop a deployment that continues, use `aws ecs stop-service-deployment`.

Examples:
  quorate deploy web --image registry.example/web:2
  quorate deploy web --image app=registry.example/web:2 --image proxy=registry.example/proxy:5
  quorate deploy web --file task-definition.json --timeout 300";

/// The arguments of `quorate deploy`.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct DeployArgs {
    /// Name or ARN of the service
    service: String,
    /// New image to deploy (repeatable). Name the container if the task definition has several. The rest of the task definition is kept
    #[arg(
        long = "image",
        value_name = "[CONTAINER=]IMAGE",
        required_unless_present = "file"
    )]
    images: Vec<NewImage>,
    /// JSON or YAML file with the task definition to deploy, in the format of RegisterTaskDefinition. Use `-` for standard input
    #[arg(long, value_name = "TASKDEF.json")]
    file: Option<PathBuf>,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    cluster: String,
    /// Seconds to wait for the deployment to finish
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
}

/// Why the command stopped polling.
enum Ending {
    Over(Verdict),
    TimedOut,
    Interrupted,
}

pub(crate) async fn run(args: &DeployArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let mut signals = ShutdownSignals::new()
        .map_err(|error| Failure::new(Exit::Failed, "cannot watch for signals").because(error))?;
    let mut screen = Screen::of(client_args.output);
    let target = tokio::select! {
        target = begin(args, client_args, &screen) => target.map_err(|failure| failure.coded(REQUEST_FAILED))?,
        () = signals.next() => return Err(interrupted_early(&args.service)),
    };
    // The timeout is short, so that the client fails over before the display gets stale.
    let client = client_args.access.client_within(POLL_TIMEOUT)?;
    let mut watch = Watch::new(target.clone());
    let limit = Duration::from_secs(args.timeout);
    let ending = tokio::select! {
        ending = follow(&client, &target, &mut watch, &mut screen, limit) => {
            ending.map_err(|failure| poll_failure(failure, &target))?
        }
        () = signals.next() => Ending::Interrupted,
    };
    let cause = match watch.cause().cloned() {
        Some(cause) => Some(with_output(&client, &target, cause).await),
        None => None,
    };
    let cause = cause.as_ref();
    match ending {
        Ending::Over(Verdict::Completed) => screen.end(Outcome::Completed, &target, None),
        Ending::Over(Verdict::Failed(why)) => {
            screen.end(Outcome::Failed, &target, cause)?;
            Err(failed(&target, &why, cause))
        }
        Ending::TimedOut => {
            screen.end(Outcome::TimedOut, &target, cause)?;
            Err(timed_out(&target, limit, watch.progress(), cause))
        }
        Ending::Interrupted => {
            screen.end(Outcome::Interrupted, &target, cause)?;
            let code = Exit::Interrupted as u8;
            Err(still_running(code, "interrupted".to_owned(), &target))
        }
    }
}

/// Registers the revision and updates the service to use it.
async fn begin(
    args: &DeployArgs,
    client_args: &ClientArgs,
    screen: &Screen,
) -> Result<Target, Failure> {
    let client = client_args.access.client()?;
    let deadline = Instant::now() + BEGIN_LIMIT;
    let services = client
        .request_until(
            &ecs::DescribeServices::one(&args.cluster, &args.service),
            deadline,
        )
        .await?;
    let Some(service) = services.services.first() else {
        return Err(Failure::no_service(&args.service, &args.cluster));
    };
    let current = ecs::DescribeTaskDefinition {
        task_definition: service.task_definition.clone(),
        include: vec!["TAGS".into()],
    };
    let current = client
        .request_until(&current, deadline)
        .await?
        .value
        .into_registrable();
    let definition = wanted(args, current)?;
    check_deployable(&client, service, &definition).await?;
    let has_health_check = has_health_check(&definition);
    // Retried if its outcome is unknown: an unused revision is harmless.
    let registered = client.request_until(&definition, deadline).await?;
    let arn = registered.value.task_definition.task_definition_arn;
    screen.say(&format!("registered {}", short(&arn)))?;

    // Retrying is safe here too: repeating the same definition starts no second deployment.
    let update = ecs::UpdateService {
        cluster: args.cluster.clone(),
        service: args.service.clone(),
        task_definition: arn.clone(),
        ..Default::default()
    };
    let updated = client.request_until(&update, deadline).await?;
    let deployment = deployment_of(&updated, &arn)?;
    let filter = ecs::ListServiceDeployments {
        cluster: args.cluster.clone(),
        service: args.service.clone(),
        ..Default::default()
    };
    let rollouts = client.request_until(&filter, deadline).await?;
    let target = Target {
        cluster: args.cluster.clone(),
        service: service.service_name.clone(),
        arn: rollout_of(&rollouts, &deployment)?,
        deployment,
        definition: short(&arn).to_owned(),
        has_health_check,
        healthy_after: healthy_after(&client).await,
    };
    let before = &service.task_definition;
    let message = format!(
        "{}: {} in place of {}",
        target.deployment,
        target.definition,
        short(before)
    );
    screen.say(&message)?;
    Ok(target)
}

/// Refuses a definition that the service would refuse, before it is registered.
async fn check_deployable(
    client: &Client,
    service: &ecs::Service,
    definition: &TaskDefinition,
) -> Result<(), Failure> {
    let validated = match client
        .request(&admin::ValidateTaskDefinition(
            definition.to_object().into(),
        ))
        .await
    {
        // During an election, the calls that follow wait for a leader.
        Err(error) if error.is_passing() => admin::Validation::default(),
        answer => answer?,
    };
    definition::check_fits(service, definition, &validated)
}

/// The definition to register: the file's, else the service's, with the images that are to be deployed.
fn wanted(args: &DeployArgs, current: TaskDefinition) -> Result<TaskDefinition, Failure> {
    let mut definition = match &args.file {
        None => current,
        Some(file) => {
            let mut given = input_file::definition(file)?;
            given.entry("family").or_insert(current.family.into());
            input_file::parse_definition(given)?
        }
    };
    replace(&mut definition, &args.images)?;
    Ok(definition)
}

/// Finds the id of the deployment of `definition` in an UpdateService response.
fn deployment_of(
    updated: &ecs::UpdateServiceResponse,
    definition: &str,
) -> Result<String, Failure> {
    let mut deployments = updated.service.deployments.iter();
    let ours = deployments.find(|one| one.task_definition == definition);
    ours.map(|one| one.id.clone()).ok_or_else(replaced)
}

/// Finds the ARN of the service deployment that has the same number as `deployment`.
fn rollout_of(
    rollouts: &ecs::ListServiceDeploymentsResponse,
    deployment: &str,
) -> Result<String, Failure> {
    let arns = rollouts.service_deployments.iter();
    let mut arns = arns.map(|one| one.service_deployment_arn.clone());
    let ours = arns.find(|arn| short(arn) == short(deployment));
    ours.ok_or_else(replaced)
}

fn replaced() -> Failure {
    Failure::new(
        Exit::Failed,
        "a newer deployment of the service has already replaced this deployment",
    )
}

/// Polls until the deployment ends or `limit` passes. Transient errors, as during an election, are retried.
async fn follow(
    client: &Client,
    target: &Target,
    watch: &mut Watch,
    screen: &mut Screen,
    limit: Duration,
) -> Result<Ending, Failure> {
    loop {
        match poll(client, target, watch).await {
            Ok(responses) => {
                let view = watch.observe(&responses, screen.elapsed());
                screen.show(target, &view)?;
                if let Some(verdict) = view.verdict {
                    return Ok(Ending::Over(verdict));
                }
            }
            Err(error) if error.is_passing() => screen.report_no_answer(&error)?,
            Err(error) => return Err(error.into()),
        }
        if screen.elapsed() + POLL_EVERY >= limit {
            return Ok(Ending::TimedOut);
        }
        sleep(POLL_EVERY).await;
    }
}

async fn poll(
    client: &Client,
    target: &Target,
    watch: &Watch,
) -> Result<PollResponses, ClientError> {
    let body = ecs::DescribeServiceDeployments {
        service_deployment_arns: vec![target.arn.clone()],
    };
    let mut rollouts = client.request(&body).await?;
    let body = ecs::DescribeServices::one(&target.cluster, &target.service);
    let mut services = client.request(&body).await?;
    let rollout = rollouts.service_deployments.pop().unwrap_or_default();
    let service = services.services.pop().unwrap_or_default().value;
    let tasks = match Watch::wants_tasks(&service, &rollout) {
        true => Some(tasks_of(client, target, "RUNNING").await?),
        false => None,
    };
    let ended = match watch.wants_ended(&service, &rollout) {
        true => tasks_of(client, target, "STOPPED").await?,
        false => Vec::new(),
    };
    Ok(PollResponses {
        service,
        rollout,
        tasks,
        ended,
    })
}

/// Tasks of the service with that desired status.
async fn tasks_of(
    client: &Client,
    target: &Target,
    status: &str,
) -> Result<Vec<ecs::Task>, ClientError> {
    let filter = ecs::ListTasks {
        cluster: target.cluster.clone(),
        service_name: target.service.clone(),
        desired_status: status.to_owned(),
        ..Default::default()
    };
    let arns = client.all_pages(filter).await?;
    let found = client
        .request_in_batches(&ecs::DescribeTasks {
            cluster: target.cluster.clone(),
            tasks: arns.clone(),
            ..Default::default()
        })
        .await?
        .value;
    Ok(found.tasks.into_iter().map(|task| task.value).collect())
}

/// Adds the failed task's last output to `cause`. If the call fails, `cause` is returned unchanged.
async fn with_output(client: &Client, target: &Target, cause: Cause) -> Cause {
    let Some(task) = &cause.task else {
        return cause;
    };
    let body = admin::DescribeTaskOutput {
        cluster: Some(target.cluster.clone()),
        tasks: vec![task.clone()],
    };
    match client.request(&body).await {
        Ok(answer) => cause.with_output(&answer),
        Err(_) => cause,
    }
}

fn failed(target: &Target, why: &str, cause: Option<&Cause>) -> Failure {
    let what = format!(
        "{} was not deployed to {}: {why}{}",
        target.definition,
        target.service,
        because(cause)
    );
    let look = cause.and_then(|cause| cause.look.clone());
    Failure::new(Exit::Failed, what).next(look.unwrap_or_else(|| {
        format!(
            "`quorate service describe {}` shows its events",
            target.service
        )
    }))
}

fn because(cause: Option<&Cause>) -> String {
    cause.map_or_else(String::new, |cause| {
        let printed = cause.printed.iter().map(|line| format!("\n    {line}"));
        format!(
            "\n  first cause: {}{}",
            crate::escape::value(&cause.what),
            printed.collect::<String>()
        )
    })
}

fn timed_out(
    target: &Target,
    limit: Duration,
    progress: &Progress,
    cause: Option<&Cause>,
) -> Failure {
    let what = format!(
        "the deployment has not finished after {} s: {} of {} new tasks are running{}",
        limit.as_secs(),
        progress.running,
        progress.desired,
        because(cause)
    );
    still_running(TIMED_OUT, what, target)
}

/// The error for a command that stops waiting while the deployment continues.
fn still_running(code: u8, what: String, target: &Target) -> Failure {
    Failure::with_code(code, what).next(how_to_stop(target))
}

fn poll_failure(failure: Failure, target: &Target) -> Failure {
    failure.coded(REQUEST_FAILED).next(how_to_stop(target))
}

fn how_to_stop(target: &Target) -> String {
    format!(
        "the deployment {} continues; to stop it: aws ecs stop-service-deployment --service-deployment-arn {}",
        target.deployment, target.arn
    )
}

fn interrupted_early(service: &str) -> Failure {
    Failure::new(
        Exit::Interrupted,
        "interrupted before it was known whether the deployment began",
    )
    .next(format!(
        "`quorate service describe {service}` shows its deployments"
    ))
}

/// Only the progress display depends on it, so a failed call gives the default.
async fn healthy_after(client: &Client) -> Duration {
    let settings = client.request(&admin::DescribeSettings).await;
    settings.map_or(watch::HEALTHY_AFTER_DEFAULT, |it: admin::Settings| {
        Duration::from_millis(it.healthy_after_ms)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;
    use crate::response::example;

    #[test]
    fn a_deployment_is_known_by_its_definition_and_its_number() {
        let updated = json!({"service": {"deployments": [
            {"id": "ecs-svc/12", "taskDefinition": "d/web:3"}, {"id": "ecs-svc/2", "taskDefinition": "d/web:2"}]}});
        assert_eq!(
            deployment_of(&example(updated.clone()), "d/web:2").unwrap(),
            "ecs-svc/2"
        );
        assert!(deployment_of(&example(updated), "d/web:1").is_err());
        let listed = json!({"serviceDeployments": [
            {"serviceDeploymentArn": "arn:x:service-deployment/default/web/12"},
            {"serviceDeploymentArn": "arn:x:service-deployment/default/web/2"}]});
        let found = rollout_of(&example(listed.clone()), "ecs-svc/2").unwrap();
        assert_eq!(found, "arn:x:service-deployment/default/web/2");
        assert!(rollout_of(&example(listed), "ecs-svc/3").is_err());
    }

    #[test]
    fn a_failure_names_its_first_cause_and_where_to_look() {
        let target = Target {
            cluster: "default".to_owned(),
            service: "web".to_owned(),
            deployment: "ecs-svc/2".to_owned(),
            arn: "arn:x:service-deployment/default/web/2".to_owned(),
            definition: "web:2".to_owned(),
            has_health_check: false,
            healthy_after: Duration::ZERO,
        };
        let cause = Cause {
            what: "task 01 on mi-1: it broke (app: exit code 3)".to_owned(),
            look: Some("all its output: quorate logs 01".to_owned()),
            task: None,
            printed: vec!["app | no such file".to_owned()],
        };
        let text = failed(&target, "it was rolled back: why", Some(&cause)).to_string();
        let expected = "web:2 was not deployed to web: it was rolled back: why
  first cause: task 01 on mi-1: it broke (app: exit code 3)
    app | no such file
  next: all its output: quorate logs 01";
        assert_eq!(text, expected);
        let failure = still_running(TIMED_OUT, "not over".to_owned(), &target);
        assert_eq!(failure.code, 3);
        let expected = "not over\n  next: the deployment ecs-svc/2 continues; to stop it: aws ecs stop-service-deployment \
            --service-deployment-arn arn:x:service-deployment/default/web/2";
        assert_eq!(failure.to_string(), expected);
    }
}
