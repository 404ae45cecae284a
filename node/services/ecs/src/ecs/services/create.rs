//! CreateService: validates the request, and creates the service with its first deployment. A service with an EXTERNAL controller
//! starts without a deployment.

use super::{load_balancers, traffic};
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_client_token};
use quorate_core::balancing::ShiftPlan;
use quorate_core::command::{NewDeployment, NewService};
use quorate_core::documents::{
    Controller, Document, RevisionSpec, Scheduling, ServiceSpec, Tags, tags,
};
use quorate_core::ids::{DeploymentId, ServiceKey, ServiceName};
use quorate_core::state::{Cluster, RegisteredDefinition, ServiceStatus};
use quorate_core::{Command, Rejection, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::Deserialize;
use serde_json::{Map, Value};

use super::spec::{OF_REVISION, ServiceSettings, refuse_unsupported_revision};
use super::{asks, external, is_empty, registries};
use crate::ecs::strategy::{self, LaunchCapacity};
use crate::ecs::{clusters, definitions, launch_volumes, network, refusals, unsupported};

/// ECS's limit on the length of a client token.
pub(super) const TOKEN_MAX: usize = 36;
/// The size limit of a service's stored document, which excludes its name and tags. ECS has no such limit, and valid input stays
/// far below it.
const DOCUMENT_MAX_BYTES: usize = 64 * 1024;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Create {
    cluster: Option<String>,
    service_name: String,
    task_definition: String,
    client_token: String,
    tags: Tags,
}

/// Handles CreateService. A repeated request returns the existing service.
pub fn create(cx: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let create: Create = input.clone().read()?;
    check_client_token(&create.client_token, TOKEN_MAX)?;
    let name: ServiceName = create.service_name.parse().map_err(|_| {
        Exception::invalid_parameter(
            "Service names have up to 255 letters, numbers, hyphens and underscores.",
        )
    })?;
    tags::check(&create.tags).map_err(|error| refusals::tags(&error))?;
    let cluster = clusters::named(cx, create.cluster.as_deref())?;
    let cluster = clusters::active(cx, &cluster)?;
    input.take("clientToken");
    input.put("cluster", cluster.name.as_str());
    let fingerprint = input.fingerprint();
    let key = ServiceKey {
        cluster: cluster.name.clone(),
        name,
    };
    let token = Some(create.client_token).filter(|token| !token.is_empty());
    if let Some(known) = known(cx, &key, token.as_deref(), fingerprint) {
        return known;
    }
    let (mut of_service, of_revision) = split(input);
    let settings = ServiceSettings::read(&of_service)?;
    let mut spec = settings.spec()?;
    let has_balancers = asks(&of_revision, load_balancers::MEMBER);
    let deploy = match spec.controller {
        Controller::Ecs => {
            let definition = &create.task_definition;
            let of = (&key, traffic::plan(&of_service)?);
            Some(first(cx, (cluster, &spec), of, definition, of_revision)?)
        }
        Controller::External => {
            external::check_new(&of_revision)?;
            of_service.extend(of_revision);
            None
        }
    };
    spec.hooks = settings.hooks(
        cx,
        deploy
            .as_ref()
            .and_then(|one| cx.state.definition(&one.spec.definition)),
    )?;
    if asks(&of_service, "role") && !has_balancers {
        return Err(Exception::invalid_parameter(
            "A role can be specified only together with loadBalancers.",
        ));
    }
    Ok(Intent::Change(Command::CreateService(Box::new(
        NewService {
            key,
            document: document(&of_service)?,
            spec,
            deploy,
            tags: create.tags,
            created_by: cx.caller.arn.clone(),
            fingerprint,
            token,
        },
    ))))
}

/// The first deployment of a new service.
fn first(
    cx: &Context<'_>,
    (cluster, spec): (&Cluster, &ServiceSpec),
    of: (&ServiceKey, Option<ShiftPlan>),
    definition: &str,
    mut of_revision: Map<String, Value>,
) -> Result<NewDeployment, Exception> {
    refuse_unsupported_revision(&of_revision)?;
    if definition.is_empty() {
        return Err(Exception::invalid_parameter(
            "TaskDefinition can not be blank.",
        ));
    }
    let definition = runnable(cx, definition)?;
    super::stateful::check(cx.state, of.0, definition, spec)?;
    let is_asked = of_revision.contains_key("launchType");
    let launch = launch(cx, cluster, spec, &mut of_revision)?;
    strategy::check_compatible(definition, &launch, is_asked)?;
    deployment(cx, of, definition, launch, &of_revision)
}

/// Finds the service that an earlier attempt of this request created, with or without a client token. Conflicts are left to the
/// state machine's `apply`.
fn known(
    cx: &Context<'_>,
    key: &ServiceKey,
    token: Option<&str>,
    fingerprint: [u8; 32],
) -> Option<Result<Intent, Exception>> {
    let made = |key| Ok(Intent::Already(Outcome::of(Reply::Service(key))));
    let by_token = token.and_then(|token| cx.state.service_token(&key.cluster, token));
    if let Some(record) = by_token {
        let key = ServiceKey {
            cluster: key.cluster.clone(),
            name: record.service.clone(),
        };
        let is_same = record.fingerprint == fingerprint;
        let other = || {
            refusals::rejection(
                &Rejection::ServiceExists(key.clone()),
                cx.state,
                cx.arn_scope,
            )
        };
        return Some(if is_same { made(key) } else { Err(other()) });
    }
    let service = cx.state.service(key)?;
    let is_same = service.status == ServiceStatus::Active && service.fingerprint == fingerprint;
    is_same.then(|| made(key.clone()))
}

/// Splits the input into the service's members and the revision's members. Drops the members that are stored separately.
fn split(mut input: Input) -> (Map<String, Value>, Map<String, Value>) {
    for member in ["cluster", "serviceName", "tags"] {
        input.take(member);
    }
    let mut of_revision = Map::new();
    for member in OF_REVISION {
        if let Some(value) = input.take(member) {
            of_revision.insert(member.to_owned(), value);
        }
    }
    (input.object().clone(), of_revision)
}

/// The definition, if agents can run it.
pub(super) fn runnable<'a>(
    cx: &Context<'a>,
    text: &str,
) -> Result<&'a RegisteredDefinition, Exception> {
    let definition = definitions::usable(cx, text)?;
    unsupported::check_runnable(definition)?;
    quorate_services_identity::iam::task_roles::TaskRoles::of(cx)
        .check(&definition.features().roles)?;
    Ok(definition)
}

/// Resolves the service's launch type or strategy. The cluster's default strategy does not apply to daemon services.
fn launch(
    cx: &Context<'_>,
    cluster: &Cluster,
    spec: &ServiceSpec,
    of_revision: &mut Map<String, Value>,
) -> Result<LaunchCapacity, Exception> {
    let is_daemon = spec.scheduling == Scheduling::Daemon;
    let says = |member| {
        of_revision
            .get(member)
            .is_some_and(|value| !is_empty(value))
    };
    if is_daemon && !says("launchType") && !says("capacityProviderStrategy") {
        of_revision.insert("launchType".into(), strategy::LAUNCH_TYPE_DEFAULT.into());
    }
    let launch = strategy::of_revision(cx, cluster, of_revision)?;
    if is_daemon {
        strategy::refuse_daemon(&launch)?;
    }
    Ok(launch)
}

/// Builds the deployment. Its id derives from the request id, so a retry creates the same deployment.
pub(super) fn deployment(
    cx: &Context<'_>,
    of: (&ServiceKey, Option<ShiftPlan>),
    definition: &RegisteredDefinition,
    launch: LaunchCapacity,
    of_revision: &Map<String, Value>,
) -> Result<NewDeployment, Exception> {
    network::check(cx.state, definition, of_revision.get(network::MEMBER))?;
    registries::check(cx, definition, of_revision.get(registries::MEMBER))?;
    launch_volumes::check(definition, of_revision.get(launch_volumes::MEMBER))?;
    Ok(NewDeployment {
        id: DeploymentId::of(cx.request),
        document: document(of_revision)?,
        spec: RevisionSpec {
            definition: definition.id.clone(),
            launch_type: launch.launch_type,
            strategy: launch.strategy,
            balancing: load_balancers::balancing(cx, of, definition, of_revision)?,
        },
    })
}

pub(super) fn document(members: &Map<String, Value>) -> Result<Document, Exception> {
    let mut members = members.clone();
    // ECS accepts two names for this field, and always returns the name used here.
    let strategies = members.get_mut("placementStrategy");
    for one in strategies
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if one["field"] == "host" {
            one["field"] = "instanceId".into();
        }
    }
    let document = Document::new(&members);
    if document.text().len() > DOCUMENT_MAX_BYTES {
        return Err(Exception::invalid_parameter(
            "The service's configuration can not exceed 64 KiB.",
        ));
    }
    Ok(document)
}
