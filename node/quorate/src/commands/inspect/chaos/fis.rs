//! The calls to the Fault Injection Service, and the role that a test's experiments use.

use std::time::Duration;

use quorate_client::{Client, ClientError, client_token};
use quorate_operations::{Paged, Request};
use quorate_operations::{admin, fis, iam};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};

use crate::commands::inspect::logs::warn;
use crate::commands::workloads::volume::jobs::note;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

pub(super) const POLL: Duration = Duration::from_millis(500);
/// How long an experiment may take to end. It outlasts the lease of a fault on an unreachable machine.
pub(super) const END_LIMIT: Duration = Duration::from_secs(60);
/// How long a call is retried while no node answers. It outlasts an election.
const OUTAGE_LIMIT: Duration = Duration::from_secs(20);
/// IAM's limit.
const ROLE_NAME_MAX: usize = 64;
/// The description by which `chaos stop` finds the templates that are a [`Marker`].
const MARKER_DESCRIPTION: &str =
    "Marks a running `quorate chaos test`. Deleting this template ends that test.";

/// Makes an idempotent call, and retries it after transient errors.
async fn call<R: Request>(client: &Client, request: &R) -> Result<R::Response, ClientError> {
    let deadline = Instant::now() + OUTAGE_LIMIT;
    loop {
        match client.request(request).await {
            Err(error) if error.is_passing() && Instant::now() < deadline => sleep(POLL).await,
            other => return other,
        }
    }
}

pub(super) fn has_ended(status: &str) -> bool {
    matches!(status, "completed" | "stopped" | "failed" | "cancelled")
}

async fn create_template(
    client: &Client,
    mut template: fis::CreateExperimentTemplate,
) -> Result<String, ClientError> {
    template.client_token = client_token();
    Ok(call(client, &template).await?.experiment_template.id)
}

async fn delete_template(client: &Client, id: &str) -> Result<(), ClientError> {
    match call(client, &fis::DeleteExperimentTemplate { id: id.to_owned() }).await {
        Err(error) if !has_code(&error, "ResourceNotFound") => Err(error),
        _ => Ok(()),
    }
}

async fn discard_template(client: &Client, id: &str) {
    if let Err(error) = delete_template(client, id).await {
        warn(&format!(
            "cannot delete the experiment template {id}: {error}"
        ));
    }
}

/// Starts an experiment from a template that exists only for that moment, and returns the experiment's id.
pub(super) async fn start(
    client: &Client,
    template: fis::CreateExperimentTemplate,
) -> Result<String, Failure> {
    let id = create_template(client, template).await?;
    let request = fis::StartExperiment {
        experiment_template_id: id.clone(),
        client_token: client_token(),
    };
    let started = call(client, &request).await;
    discard_template(client, &id).await;
    let started = started?.experiment;
    // The safety lever cancels an experiment before it has targets, so no cluster lists that experiment.
    if started.state.status == "cancelled" {
        return Err(Failure::new(Exit::Failed, started.state.reason));
    }
    Ok(started.id)
}

/// A template without a fault that exists while a test runs. No experiment runs between two faults, so `chaos stop` ends a test by
/// deleting its marker. Unlike a waiting experiment, a template does not count against the limit of running experiments.
pub(super) struct Marker {
    id: String,
}

impl Marker {
    pub(super) async fn create(client: &Client, role_arn: &str) -> Result<Self, ClientError> {
        let template = fis::CreateExperimentTemplate {
            description: MARKER_DESCRIPTION.to_owned(),
            role_arn: role_arn.to_owned(),
            stop_conditions: vec![fis::CreateExperimentTemplateStopConditionInput {
                source: "none".into(),
            }],
            actions: [(
                "wait".to_owned(),
                fis::CreateExperimentTemplateActionInput {
                    action_id: "aws:fis:wait".into(),
                    parameters: [("duration".to_owned(), "PT1S".into())].into(),
                    ..Default::default()
                },
            )]
            .into(),
            ..Default::default()
        };
        let id = create_template(client, template).await?;
        Ok(Self { id })
    }

    /// Whether the marker is known to be deleted. Fails if the caller may not read it.
    pub(super) async fn is_deleted(&self, client: &Client) -> Result<bool, ClientError> {
        match client
            .request(&fis::GetExperimentTemplate {
                id: self.id.clone(),
            })
            .await
        {
            Err(error) if has_code(&error, "ResourceNotFound") => Ok(true),
            Err(error) if !error.is_passing() => Err(error),
            _ => Ok(false),
        }
    }

    pub(super) async fn delete(&self, client: &Client) {
        discard_template(client, &self.id).await;
    }
}

pub(super) async fn describe(
    client: &Client,
    cluster: &str,
    id: &str,
) -> Result<admin::Experiment, ClientError> {
    let request = admin::DescribeExperiments {
        cluster: Some(cluster.to_owned()),
        id: Some(id.to_owned()),
    };
    let mut found = client.request(&request).await?;
    Ok(found.experiments.pop().unwrap_or_default())
}

/// The items of all pages of a list.
async fn list<R: Paged>(client: &Client, mut request: R) -> Result<Vec<R::Item>, ClientError> {
    let mut items = Vec::new();
    loop {
        let page = call(client, &request).await?;
        if !request.advance(page, &mut items) {
            return Ok(items);
        }
    }
}

/// Deletes the markers of all tests, and returns their number.
pub(super) async fn end_tests(client: &Client) -> Result<usize, ClientError> {
    let mut markers = list(client, fis::ListExperimentTemplates::default()).await?;
    markers.retain(|template| template.description == MARKER_DESCRIPTION);
    for marker in &markers {
        delete_template(client, &marker.id).await?;
    }
    Ok(markers.len())
}

/// Why no experiment can start, if the safety lever is known to be engaged.
pub(super) async fn engaged_lever(client: &Client) -> Option<String> {
    let found = client
        .request(&fis::GetSafetyLever {
            id: "default".into(),
        })
        .await
        .ok()?;
    (found.safety_lever.state.status == "engaged").then(|| {
        format!(
            "The safety lever is engaged: {}",
            found.safety_lever.state.reason
        )
    })
}

/// The final state of an experiment.
pub(super) struct Ended {
    pub(super) id: String,
    pub(super) status: String,
    pub(super) reason: String,
}

/// Stops all running experiments, and waits until they have ended.
pub(super) async fn stop_all(client: &Client) -> Result<Vec<Ended>, Failure> {
    let all = list(client, fis::ListExperiments::default())
        .await?
        .into_iter();
    let ids = Vec::from_iter(
        all.filter(|experiment| !has_ended(&experiment.state.status))
            .map(|experiment| experiment.id),
    );
    if !ids.is_empty() {
        note(&format!(
            "Stopping {}. This can take {END_LIMIT:?} if a machine is disconnected.",
            ids.join(", ")
        ));
    }
    // One experiment that cannot be stopped must not keep the others running.
    let outcomes = futures::future::join_all(ids.iter().map(|id| stop(client, id))).await;
    outcomes.into_iter().collect()
}

/// Stops an experiment, and waits until it has ended.
pub(super) async fn stop(client: &Client, id: &str) -> Result<Ended, Failure> {
    call(client, &fis::StopExperiment { id: id.to_owned() }).await?;
    let deadline = Instant::now() + END_LIMIT;
    while Instant::now() < deadline {
        let found = call(client, &fis::GetExperiment { id: id.to_owned() }).await?;
        let fis::ExperimentState { status, reason } = found.experiment.state;
        if has_ended(&status) {
            return Ok(Ended {
                id: id.to_owned(),
                status,
                reason,
            });
        }
        sleep(POLL).await;
    }
    Err(Failure::new(
        Exit::WaitTimedOut,
        format!("the experiment {id} has not ended within {END_LIMIT:?}"),
    )
    .next("quorate chaos ls"))
}

pub(super) enum Role {
    Existing { arn: String },
    Missing { name: String },
}

impl Role {
    /// Looks up the role that the user gave, or else the cluster's default role. Only the default role may be missing.
    pub(super) async fn find(
        client: &Client,
        given: Option<&str>,
        cluster: &str,
    ) -> Result<Self, Failure> {
        let name = given.map_or_else(|| default_role_name(cluster), str::to_owned);
        if name.starts_with("arn:") {
            return Ok(Self::Existing { arn: name });
        }
        match role_arn(client, &name).await {
            Ok(arn) => Ok(Self::Existing { arn }),
            Err(error) if given.is_none() && has_code(&error, "NoSuchEntity") => {
                Ok(Self::Missing { name })
            }
            Err(error) => {
                Err(Failure::from(error).next("give the ARN of a role for experiments with --role"))
            }
        }
    }

    /// Returns the role's ARN. A new role may act only on the tasks of the cluster.
    pub(super) async fn create_if_missing(
        self,
        client: &Client,
        cluster_arn: &str,
    ) -> Result<String, Failure> {
        let name = match self {
            Self::Existing { arn } => return Ok(arn),
            Self::Missing { name } => name,
        };
        let policy = |statement: Value| {
            json!({"Version": "2012-10-17", "Statement": [statement]}).to_string()
        };
        let trust = policy(
            json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"Service": "fis.amazonaws.com"}}),
        );
        let request = iam::CreateRole {
            role_name: name.clone(),
            assume_role_policy_document: trust.clone(),
        };
        match client.request(&request).await {
            // A concurrent test may have created the role.
            Err(error) if !has_code(&error, "EntityAlreadyExists") => return Err(error.into()),
            _ => {}
        }
        let tasks = format!("{}/*", cluster_arn.replacen(":cluster/", ":task/", 1));
        let rights = policy(
            json!({"Effect": "Allow", "Action": ["ecs:DescribeTasks", "ecs:StopTask", "ssm:SendCommand"], "Resource": tasks}),
        );
        let request = iam::PutRolePolicy {
            role_name: name.clone(),
            policy_name: "inject-faults".into(),
            policy_document: rights.clone(),
        };
        client.request(&request).await?;
        Ok(role_arn(client, &name).await?)
    }
}

fn has_code(error: &ClientError, start: &str) -> bool {
    error.code().is_some_and(|code| code.starts_with(start))
}

async fn role_arn(client: &Client, name: &str) -> Result<String, ClientError> {
    let found = client
        .request(&iam::GetRole {
            role_name: name.to_owned(),
        })
        .await?;
    Ok(found.role.arn)
}

fn default_role_name(cluster: &str) -> String {
    let name = format!("quorate-chaos-{cluster}");
    if name.len() <= ROLE_NAME_MAX {
        return name;
    }
    format!("{name:.55}-{:.8}", hex::encode(Sha256::digest(cluster)))
}
