//! Handles the requests that an agent makes for its tasks: secrets, credentials, the deployment's image digest, tags and task protection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::documents::Tags;
use quorate_core::state::{ImagePin, Task};
use quorate_core::{Command, State};
use quorate_proto::agent::request::Kind;
use quorate_proto::agent::{PinImage, Protection, Request, Response};
use quorate_resources::reason::ErrorReason;
use quorate_services::ecr::access::PullGrant;
use quorate_services::ecs::protect_task;
use quorate_services::records::{Changes, Record};
use quorate_services::{TaskRoles, resolve_secret};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Dispatcher;
use super::enrol::Enrolled;
use super::submit::{item, submit};
use crate::clock;

/// Agents repeat a request after five seconds.
const TIMEOUT: Duration = Duration::from_secs(4);
/// A SHA-512 digest with its prefix is shorter.
const DIGEST_MAX_BYTES: usize = 255;

/// Why a request has no result.
enum Failure {
    /// The same request may succeed later, or at another node.
    Transient(String),
    Permanent(String),
    /// A permanent failure on which the agent branches.
    Coded(ErrorReason, String),
}

/// Answers one request of an agent. An agent can ask only about the live tasks of its own instance, and about the
/// successors whose images it has to pull.
pub(super) async fn respond(
    dispatcher: Arc<Dispatcher>,
    agent: Enrolled,
    request: Request,
) -> Response {
    let id = request.id;
    let (values, error, retry) = match values(&dispatcher, &agent, request).await {
        Ok(values) => (values, String::new(), false),
        Err(Failure::Transient(error)) => (BTreeMap::new(), error, true),
        Err(Failure::Permanent(error)) => (BTreeMap::new(), error, false),
        Err(Failure::Coded(reason, error)) => {
            let code = (ErrorReason::MEMBER.to_owned(), reason.to_string());
            (BTreeMap::from([code]), error, false)
        }
    };
    Response {
        id,
        error,
        retry,
        values,
    }
}

async fn values(
    dispatcher: &Dispatcher,
    agent: &Enrolled,
    request: Request,
) -> Result<BTreeMap<String, String>, Failure> {
    let state = dispatcher.consensus.state();
    let task = request.task_id.parse().ok().and_then(|id| state.task(&id));
    let task = task.filter(|task| task.instance == agent.instance && task.holds_resources());
    let successor;
    let task = if request.is_for_successor {
        let is_for_pull = matches!(
            request.kind,
            Some(Kind::Image(_) | Kind::PinImage(_) | Kind::Secrets(_))
        );
        successor = super::pulls::successor(
            &state,
            agent.instance,
            &request.task_id,
            dispatcher.consensus.clock().wall(),
        );
        successor.as_ref().filter(|_| is_for_pull)
    } else {
        task
    };
    // This node may not have applied the task's assignment yet.
    let task = task.ok_or_else(|| {
        Failure::Transient("the task does not run on this container instance".into())
    })?;
    let (name, value) = match request.kind {
        Some(Kind::Secrets(_) | Kind::Credentials(_) | Kind::IdentityToken(_))
            if !agent.is_certified =>
        {
            return Err(Failure::Permanent("an agent without a token gets no secrets and no credentials; run `quorate join` on its machine".into()));
        }
        Some(Kind::Image(_)) if !agent.is_certified => {
            return Err(Failure::Permanent("an agent without a token gets no images from the cluster's registry; run `quorate join` on its machine".into()));
        }
        Some(Kind::Image(container)) => return image(dispatcher, &state, task, &container),
        Some(Kind::Secrets(container)) => {
            return secrets(
                dispatcher,
                &state,
                task,
                &container,
                request.is_for_successor,
            );
        }
        Some(Kind::Credentials(_)) => {
            let credentials =
                task_roles(dispatcher, &state).credentials(&dispatcher.keychain, task);
            ("json", credentials.map_err(permanent)?.to_string())
        }
        Some(Kind::IdentityToken(_)) => {
            let roles = task_roles(dispatcher, &state);
            let token =
                quorate_services::task_access::identity_token(&roles, &dispatcher.keychain, task);
            ("token", token.map_err(permanent)?)
        }
        Some(Kind::PinImage(pin)) => ("digest", pin_image(dispatcher, task, pin).await?),
        Some(Kind::Tags(_)) => ("json", tags(&state, task).to_string()),
        Some(Kind::Protection(wanted)) => (
            "json",
            json!(protection(dispatcher, &state, task, wanted).await?).to_string(),
        ),
        None => {
            return Err(Failure::Permanent(
                "this node does not support the agent's request; upgrade the node".into(),
            ));
        }
    };
    Ok(BTreeMap::from([(name.to_owned(), value)]))
}

fn permanent(error: quorate_aws::exception::Exception) -> Failure {
    let message = error.message().to_owned();
    match error.reason() {
        Some(reason) => Failure::Coded(reason, message),
        None => Failure::Permanent(message),
    }
}

fn task_roles<'a>(dispatcher: &'a Dispatcher, state: &'a State) -> TaskRoles<'a> {
    TaskRoles {
        state,
        arn_scope: &dispatcher.arn_scope,
        now: dispatcher.consensus.clock().wall(),
    }
}

/// The values of the secrets that the container's definition names, by reference.
fn secrets(
    dispatcher: &Dispatcher,
    state: &State,
    task: &Task,
    container: &str,
    is_for_pull: bool,
) -> Result<BTreeMap<String, String>, Failure> {
    let place = task.containers.iter().position(|one| one.name == container);
    let features = place.and_then(|place| {
        state
            .definition(&task.definition)?
            .features()
            .containers
            .get(place)
    });
    let features =
        features.ok_or_else(|| Failure::Permanent("the task has no such container".into()))?;
    let allowed = task_roles(dispatcher, state).check_secrets(task, &features.secrets);
    allowed.map_err(|error| Failure::Permanent(error.to_string()))?;
    let resolve = |reference: &String| match resolve_secret(
        state,
        &dispatcher.arn_scope,
        &dispatcher.keychain,
        reference,
    ) {
        Ok((value, _)) => Ok((reference.clone(), value)),
        Err(error) => Err(Failure::Permanent(format!(
            "unable to retrieve secret {reference}: {error}"
        ))),
    };
    let of_registry = features
        .options
        .repository_credentials
        .as_ref()
        .map(|credentials| &credentials.credentials_parameter);
    features
        .secrets
        .iter()
        .filter(|reference| !is_for_pull || of_registry == Some(reference))
        .map(resolve)
        .collect()
}

/// The values that the agent needs to pull a container's image. A state that contains the task also contains every image pushed
/// before its launch.
fn image(
    dispatcher: &Dispatcher,
    state: &State,
    task: &Task,
    container: &str,
) -> Result<BTreeMap<String, String>, Failure> {
    let grant =
        PullGrant::of_task(&task_roles(dispatcher, state), task, container).map_err(permanent)?;
    let values = [
        ("token", grant.seal(&dispatcher.keychain)),
        ("repository", grant.repository),
        ("digest", grant.digest),
    ];
    Ok(values.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Proposes the digest that the agent resolved, and returns the digest that the container must run.
async fn pin_image(dispatcher: &Dispatcher, task: &Task, pin: PinImage) -> Result<String, Failure> {
    let settled = || {
        dispatcher
            .consensus
            .state()
            .image_digests_of_task(task)
            .remove(&pin.container)
    };
    if let Some(digest) = settled() {
        return Ok(digest);
    }
    let command = pin_command(&dispatcher.consensus.state(), task, &pin).ok_or_else(|| {
        Failure::Permanent(
            "only a container of a service or a project can pin an image digest".into(),
        )
    })?;
    match commit(dispatcher, command).await {
        Ok(()) => Ok(settled().unwrap_or(pin.digest)),
        // Another task has filled the pin first. This node may not have applied that yet.
        Err(Failure::Permanent(why) | Failure::Transient(why) | Failure::Coded(_, why)) => {
            settled().ok_or(Failure::Transient(why))
        }
    }
}

/// The command that records a digest in the container's pin, or else in the task's deployment.
fn pin_command(state: &State, task: &Task, pin: &PinImage) -> Option<Command> {
    let is_digest = pin.digest.len() <= DIGEST_MAX_BYTES
        && pin
            .digest
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b':');
    let containers = &state.definition(&task.definition)?.spec.containers;
    let container = containers
        .iter()
        .find(|one| is_digest && one.name == pin.container)?;
    let Some((row, _)) = state.image_pin(&task.cluster, container) else {
        return Some(Command::PinImage {
            deployment: task.service.as_ref()?.deployment,
            container: pin.container.clone(),
            digest: pin.digest.clone(),
        });
    };
    let mut record = Record::<ImagePin>::of(row)?;
    record.data.digest.get_or_insert_with(|| pin.digest.clone());
    let mut changes = Changes::default();
    changes.put(&record);
    Some(changes.into_command())
}

fn tags(state: &State, task: &Task) -> Value {
    let object = |tags: &Tags| -> Value {
        tags.iter()
            .map(|tag| (tag.key.clone(), tag.value.clone()))
            .collect()
    };
    let of_instance = state
        .instance(&task.instance)
        .map(|instance| object(&instance.tags));
    json!({"TaskTags": object(&task.tags), "ContainerInstanceTags": of_instance})
}

/// The answer of the task protection endpoint, in the form of Amazon's agent.
#[derive(Serialize)]
#[serde(rename_all = "lowercase", rename_all_fields = "PascalCase")]
enum ProtectionAnswer {
    Protection {
        task_arn: String,
        protection_enabled: bool,
        expiration_date: Option<String>,
    },
    Failure {
        arn: String,
        reason: String,
        detail: String,
    },
    Error {
        arn: String,
        code: String,
        message: String,
    },
}

/// Reads or sets the task's protection, and returns the body that Amazon's agent would answer with.
async fn protection(
    dispatcher: &Dispatcher,
    state: &State,
    task: &Task,
    wanted: Protection,
) -> Result<ProtectionAnswer, Failure> {
    let arn = dispatcher.arn_scope.task(&task.cluster, task.id);
    let enabled = wanted.enabled.unwrap_or(false);
    match protect_task(state, task, enabled, wanted.minutes) {
        Ok(Ok(command)) if wanted.enabled.is_some() => commit(dispatcher, command).await?,
        Ok(Ok(_)) => {}
        Ok(Err((reason, detail))) => {
            return Ok(ProtectionAnswer::Failure {
                arn,
                reason: reason.to_string(),
                detail: detail.to_string(),
            });
        }
        Err(error) => {
            return Ok(ProtectionAnswer::Error {
                arn,
                code: error.kind().name().to_owned(),
                message: error.message().to_owned(),
            });
        }
    }
    let state = dispatcher.consensus.state();
    let now = dispatcher.consensus.clock().wall().max(state.now());
    let until = state
        .task(&task.id)
        .and_then(|task| task.protected_until)
        .filter(|until| *until > now);
    let expiration = until.map(|until| clock::timestamp(until).to_string());
    Ok(ProtectionAnswer::Protection {
        task_arn: arn,
        protection_enabled: until.is_some(),
        expiration_date: expiration,
    })
}

/// Returns when this node has applied the command.
async fn commit(dispatcher: &Dispatcher, command: Command) -> Result<(), Failure> {
    let deadline = Instant::now() + TIMEOUT;
    let settled = submit(&dispatcher.consensus, item(command), deadline).await;
    let settled = settled.map_err(|error| Failure::Transient(error.to_string()))?;
    settled
        .outcome
        .map_err(|rejection| Failure::Permanent(rejection.to_string()))?;
    let applied = super::enrol::catch_up(dispatcher, settled.index, deadline).await;
    applied.map_err(|refused| Failure::Transient(refused.message))
}
