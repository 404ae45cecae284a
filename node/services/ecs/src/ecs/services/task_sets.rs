//! Task sets of services under an EXTERNAL controller: CreateTaskSet, UpdateTaskSet, DeleteTaskSet, DescribeTaskSets,
//! UpdateServicePrimaryTaskSet.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, check_at_most, check_client_token};
use quorate_core::command::{NewTaskSet, TaskSetDeletion, TaskSetRejection, TaskSetUpdate};
use quorate_core::documents::{Controller, Scale, Tags, tags};
use quorate_core::ids::{DeploymentId, TaskSetKey};
use quorate_core::state::{Service, ServiceStatus, TaskSetToken};
use quorate_core::{Command, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::create::{TOKEN_MAX, deployment, runnable};
use super::named;
use super::spec::{OF_REVISION, refuse_unsupported_revision};
use crate::ecs::render::task_set::task_set;
use crate::ecs::render::{self, Failure};
use crate::ecs::{clusters, refusals, strategy};

/// The maximum number of task sets in one DescribeTaskSets. ECS has no such limit, but a service has at most five task sets.
const DESCRIBED_MAX: usize = 100;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Create {
    cluster: String,
    service: String,
    task_definition: String,
    external_id: String,
    client_token: String,
    scale: Option<Percent>,
    tags: Tags,
}

/// A task set's `scale`. A missing value means zero, because clients omit zeros.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Percent {
    value: f64,
}

impl Percent {
    fn scale(&self) -> Result<Scale, Exception> {
        Scale::of_percent(self.value)
            .ok_or_else(|| Exception::invalid_parameter("Scale value must be between 0 and 100."))
    }
}

/// Handles CreateTaskSet. The default scale is 100% of the service's desired count.
pub fn create(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let create: Create = input.clone().read()?;
    check_client_token(&create.client_token, TOKEN_MAX)?;
    tags::check(&create.tags).map_err(|error| refusals::tags(&error))?;
    let service = changeable(cx, &create.cluster, &create.service)?;
    let scale = create.scale.map_or(Ok(Scale::WHOLE), |one| one.scale())?;
    input.take("clientToken");
    input.put("cluster", service.key.cluster.as_str());
    input.put("service", service.key.name.as_str());
    let token = TaskSetToken {
        token: create.client_token,
        fingerprint: input.fingerprint(),
    };
    if let Some(known) = known(cx, service, &token) {
        return Ok(Intent::Already(Outcome::of(Reply::TaskSet(known))));
    }
    let mut of_revision = of_revision(&mut input);
    refuse_unsupported_revision(&of_revision)?;
    if create.task_definition.is_empty() {
        return Err(Exception::invalid_parameter(
            "TaskDefinition can not be blank.",
        ));
    }
    let definition = runnable(cx, &create.task_definition)?;
    let is_asked = of_revision.contains_key("launchType");
    let cluster = clusters::active(cx, &service.key.cluster)?;
    let launch = strategy::of_revision(cx, cluster, &mut of_revision)?;
    strategy::check_compatible(definition, &launch, is_asked)?;
    crate::ecs::unsupported::check_sticky(definition, false)?;
    Ok(Intent::Change(Command::CreateTaskSet(Box::new(
        NewTaskSet {
            service: service.key.clone(),
            deploy: deployment(cx, (&service.key, None), definition, launch, &of_revision)?,
            scale,
            external_id: create.external_id,
            token: Some(token).filter(|token| !token.token.is_empty()),
            tags: create.tags,
        },
    ))))
}

fn of_revision(input: &mut Input) -> Map<String, Value> {
    let taken = OF_REVISION.map(|member| (member.to_owned(), input.take(member)));
    let given = taken.into_iter();
    given.filter_map(|(m, value)| Some((m, value?))).collect()
}

/// The task set that an earlier attempt of this request created. `apply` rejects the same token with a different input.
fn known(cx: &Context<'_>, service: &Service, token: &TaskSetToken) -> Option<TaskSetKey> {
    let (id, known) = cx.state.task_set_made_with(service, &token.token)?;
    (known == token).then(|| key_of(service, id))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Named {
    cluster: String,
    service: String,
    task_set: String,
    primary_task_set: String,
    scale: Percent,
    force: bool,
}

/// UpdateTaskSet: changes the task set's scale.
pub fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let named: Named = input.read()?;
    let service = changeable(cx, &named.cluster, &named.service)?;
    Ok(Intent::Change(Command::UpdateTaskSet(TaskSetUpdate {
        key: existing(cx, service, &named.task_set)?,
        scale: named.scale.scale()?,
    })))
}

/// Handles DeleteTaskSet.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let named: Named = input.read()?;
    let service = changeable(cx, &named.cluster, &named.service)?;
    Ok(Intent::Change(Command::DeleteTaskSet(TaskSetDeletion {
        key: existing(cx, service, &named.task_set)?,
        force: named.force,
    })))
}

/// Handles UpdateServicePrimaryTaskSet.
pub fn make_primary(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let named: Named = input.read()?;
    let service = changeable(cx, &named.cluster, &named.service)?;
    let key = existing(cx, service, &named.primary_task_set)?;
    Ok(Intent::Change(Command::MakePrimary(key)))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Describe {
    cluster: String,
    service: String,
    task_sets: Vec<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    task_sets: Vec<Value>,
    failures: Vec<Failure>,
}

/// DescribeTaskSets: returns the named task sets, or all task sets of the service.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let describe: Describe = input.read()?;
    let cluster = clusters::existing(cx, Some(&describe.cluster))?;
    let service = external(named(cx, cluster, &describe.service)?)?;
    if service.status == ServiceStatus::Inactive {
        return Err(not_active());
    }
    check_at_most("Task Sets", &describe.task_sets, DESCRIBED_MAX)?;
    let with_tags = describe.include.iter().any(|field| field == "TAGS");
    let mut described = Described {
        task_sets: Vec::new(),
        failures: Vec::new(),
    };
    let show = |one| task_set(cx.state, cx.arn_scope, service, one, with_tags);
    if describe.task_sets.is_empty() {
        described.task_sets = service.task_sets().map(show).collect();
    }
    for text in &describe.task_sets {
        let key = key(cx, service, text)?;
        let is_ours = key.service == service.key;
        match service.task_set(key.id).filter(|_| is_ours) {
            Some(one) => described.task_sets.push(show(one)),
            None => {
                let arn = cx.arn_scope.task_set(&key);
                described.failures.push(Failure::missing(arn));
            }
        }
    }
    Ok(render::body(&described))
}

/// Finds the service, and checks that its task sets may be created and changed.
fn changeable<'a>(
    cx: &Context<'a>,
    cluster: &str,
    service: &str,
) -> Result<&'a Service, Exception> {
    let cluster = clusters::named(cx, Some(cluster))?;
    let cluster = clusters::active(cx, &cluster)?;
    let service = named(cx, cluster, service)?;
    if service.status != ServiceStatus::Active {
        return Err(not_active());
    }
    external(service)
}

/// Checks that the service has an EXTERNAL controller, which task sets require.
fn external(service: &Service) -> Result<&Service, Exception> {
    match service.spec.controller {
        Controller::External => Ok(service),
        Controller::Ecs => Err(refusals::task_set(&TaskSetRejection::NotExternal(
            service.key.clone(),
        ))),
    }
}

fn not_active() -> Exception {
    Exception::new(Kind::ServiceNotActive, "Service was not ACTIVE.")
}

fn key_of(service: &Service, id: DeploymentId) -> TaskSetKey {
    TaskSetKey {
        service: service.key.clone(),
        id,
    }
}

fn key(cx: &Context<'_>, service: &Service, text: &str) -> Result<TaskSetKey, Exception> {
    let key = cx.arn_scope.parse_task_set(text, &service.key);
    key.map_err(|_| Exception::invalid_parameter("Task Set Identifier is invalid"))
}

/// Finds a task set of the service, or fails.
fn existing(cx: &Context<'_>, service: &Service, text: &str) -> Result<TaskSetKey, Exception> {
    let key = key(cx, service, text)?;
    if key.service == service.key && service.task_set(key.id).is_some() {
        Ok(key)
    } else {
        Err(refusals::task_set(&TaskSetRejection::NotFound(key)))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    task_set: Value,
}

/// Renders the response of every operation that changes a task set.
pub fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::TaskSet(key) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let service = cx.state.service(&key.service);
    let past = || {
        let one = &cx.state.past_task_set(key)?.deployment;
        Some((one, one.set.as_ref()?))
    };
    let found =
        service.and_then(|service| Some((service, service.task_set(key.id).or_else(past)?)));
    let gone = || refusals::task_set(&TaskSetRejection::NotFound(key.clone()));
    let (service, one) = found.ok_or_else(gone)?;
    Ok(render::body(&Answer {
        task_set: task_set(cx.state, cx.arn_scope, service, one, true),
    }))
}
