//! Asks this machine's Docker engine what Docker Compose has left of a project.

use std::process::Stdio;
use std::time::Duration;

use quorate_client::Client;
use quorate_compose::Project;
use quorate_compose::handover::Engine;
use quorate_compose::handover::{InspectedContainer, InspectedVolume};
use quorate_operations::project::{self, Plan};
use serde::de::DeserializeOwned;

/// An engine that hangs must not block a deployment to other machines.
const CALL_LIMIT: Duration = Duration::from_secs(20);

pub(super) fn machine_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

/// This machine has an engine, which refused this user or did not answer in time.
struct Unanswered;

/// The output of a `docker` command. It is empty if this machine has no engine.
async fn docker(words: &[&str]) -> Result<String, Unanswered> {
    let output = tokio::process::Command::new("docker")
        .args(words)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    match tokio::time::timeout(CALL_LIMIT, output).await {
        Ok(Ok(done)) if !String::from_utf8_lossy(&done.stderr).contains("permission denied") => {
            Ok(String::from_utf8_lossy(&done.stdout).into_owned())
        }
        Ok(Err(_)) => Ok(String::new()),
        _ => Err(Unanswered),
    }
}

/// Describes those of the named objects that exist.
async fn inspect<T: DeserializeOwned>(kind: &str, names: Vec<&str>) -> Result<Vec<T>, Unanswered> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let described = docker(&[vec![kind, "inspect", "--"], names].concat()).await?;
    Ok(serde_json::from_str(&described)
        .and_then(quorate_operations::read)
        .unwrap_or_default())
}

/// The containers and the volumes that Docker Compose has left.
async fn leftovers(
    project: &Project,
) -> Result<(Vec<InspectedContainer>, Vec<InspectedVolume>), Unanswered> {
    let filter = format!(
        "--filter=label=com.docker.compose.project={}",
        project.written_name
    );
    let ids = docker(&["ps", "--all", "--quiet", &filter]).await?;
    let containers = inspect("container", ids.split_whitespace().collect()).await?;
    Ok((
        containers,
        inspect("volume", project.docker_volumes().collect()).await?,
    ))
}

async fn runs_all_tasks(client: &Client, cluster: &str) -> bool {
    let found =
        crate::commands::machines::instance::attribute_values(client, cluster, "quorate.hostname")
            .await;
    crate::dev::defaults::is_dev(client)
        || !found.is_empty() && found.iter().all(|it| *it == machine_name())
}

/// Asks the engine only if the plan starts to use some data, because Compose may well run a copy of a project for development.
pub(super) async fn risks(
    client: &Client,
    project: &Project,
    deployed: &project::Project,
    plan: &Plan,
) -> Vec<String> {
    let is_deployed = |family: &str| {
        deployed
            .services
            .iter()
            .any(|it| it.family == family && it.task_definition.is_some())
    };
    let is_resumed = deployed.services.is_empty() && !deployed.volumes.is_empty();
    if plan.new_volumes.is_empty()
        && !is_resumed
        && project
            .services
            .iter()
            .all(|it| !it.has_host_data || is_deployed(&it.family))
    {
        return Vec::new();
    }
    let Ok((containers, volumes)) = leftovers(project).await else {
        return vec![
            "This machine's Docker refused this user or did not answer, so it may have data of this project that the services would not get. \
             Run the command as a user who may use Docker. If Docker Compose has never run this project here, add --accept-risks."
                .to_owned(),
        ];
    };
    let engine = Engine {
        containers,
        runs_all_tasks: !volumes.is_empty() && runs_all_tasks(client, &plan.cluster).await,
        stopped_at: deployed
            .versions
            .first()
            .filter(|_| is_resumed)
            .map(|it| it.submitted_at),
        volumes,
    };
    project.handover_risks(&plan.new_volumes, &engine)
}
