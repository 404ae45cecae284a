//! Express Mode: one call makes a task definition, a service, its route on a shared balancer and its autoscaling.

mod deploy;
pub(crate) mod launch;
pub(crate) mod network;
mod route;
mod scaling;
pub(crate) mod secrets;

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::ids::{DeploymentId, ServiceKey};
use quorate_core::state::{Service, ServiceStatus};
use quorate_core::{Command, Reply};
use quorate_operations as api;
use quorate_resources::reason::ErrorReason;
use quorate_services_base::context::{Caller, Context, Intent, Outcome};
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id};
use quorate_services_ecs::ecs::express::{definition, render, row};
use quorate_services_ecs::ecs::{clusters, services};
use serde::Deserialize;

pub(crate) use self::row::Express;
use crate::apps::steps::Steps;

/// The service principal that the infrastructure role trusts.
pub(crate) const PRINCIPAL: &str = "ecs.amazonaws.com";
/// How long a deleted service can still be described.
const KEPT_MS: u64 = 86_400_000;
const ROLE_BYTES_MAX: usize = 2048;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Request {
    cluster: Option<String>,
    service_name: String,
    infrastructure_role_arn: String,
    service_arn: String,
    include: Vec<String>,
}

/// The usual ARN of the infrastructure role on AWS. If the role does not exist, the caller's own permissions apply.
fn usual_role(cx: &Context<'_>) -> String {
    quorate_aws::arn::global(
        cx.arn_scope,
        "iam",
        "role/ecsInfrastructureRoleForExpressServices",
    )
}

fn key(cx: &Context<'_>, cluster: Option<&str>, name: &str) -> Result<ServiceKey, Exception> {
    let name = name.parse().map_err(|_| {
        Exception::invalid_parameter(
            "Service names have up to 255 letters, numbers, hyphens and underscores.",
        )
    })?;
    let cluster = clusters::active(cx, &clusters::named(cx, cluster)?)?;
    Ok(ServiceKey {
        cluster: cluster.name.clone(),
        name,
    })
}

fn role(cx: &Context<'_>, arn: &str) -> Option<Caller> {
    let role = Record::at(
        cx.state,
        &quorate_core::documents::definition::privileges::role_key(arn),
    )?;
    let source = quorate_aws::arn::regional(cx.arn_scope, "ecs", "*");
    quorate_services_identity::iam::task_roles::TaskRoles::of(cx)
        .trusts(&role, PRINCIPAL, &source)
        .then(|| {
            quorate_services_base::access::Author::of_role(cx, &role, "ecs-express").into_caller(cx)
        })
}

fn find<'a>(
    cx: &Context<'a>,
    arn: &str,
) -> Result<Option<(&'a Service, Record<Express>)>, Exception> {
    let key = cx.arn_scope.parse_service(arn).ok().and_then(|it| {
        Some(ServiceKey {
            cluster: it.cluster?,
            name: it.id,
        })
    });
    let key = key.ok_or_else(|| {
        Exception::invalid_parameter("serviceArn must be the ARN of a service, with its cluster.")
    })?;
    Ok(cx
        .state
        .service(&key)
        .and_then(|it| Some((it, Express::of(cx.state, it)?))))
}

fn active<'a>(
    cx: &Context<'a>,
    input: &Input,
) -> Result<(&'a Service, Record<Express>), Exception> {
    let found = find(cx, &input.clone().read::<Request>()?.service_arn)?
        .ok_or_else(Exception::service_not_found)?;
    if found.0.status == ServiceStatus::Active {
        Ok(found)
    } else {
        Err(Exception::new(
            Kind::ServiceNotActive,
            // Terraform matches on these messages.
            if found.0.status == ServiceStatus::Draining {
                "Service is in DRAINING status."
            } else {
                "Cannot perform this operation on a service in INACTIVE status."
            },
        ))
    }
}

/// The result of an earlier attempt of this request, if there was one.
fn earlier(cx: &Context<'_>) -> Option<Intent> {
    Some(Intent::Already(Outcome::of(Reply::Service(
        cx.state
            .revision(DeploymentId::of(cx.request))?
            .service
            .clone(),
    ))))
}

pub(crate) fn create(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    if let Some(done) = earlier(cx) {
        return Ok(done);
    }
    let request: Request = input.clone().read()?;
    quorate_aws::input::check_length(
        "infrastructureRoleArn",
        &request.infrastructure_role_arn,
        ROLE_BYTES_MAX,
    )?;
    let generated = derived_id("express", cx.request);
    let name = request.service_name.given().unwrap_or(&generated[..16]);
    let key = key(cx, request.cluster.as_deref(), name)?;
    match cx.state.service(&key).map(|it| it.status) {
        Some(ServiceStatus::Active) => Err(Exception::invalid_parameter(format!(
            "Creation of service was not idempotent. The service {} exists.",
            key.name
        ))
        .because(ErrorReason::ServiceExists)),
        _ => deploy::run(
            Steps::new(cx, &key.cluster),
            &input,
            &key,
            None,
            Record::upsert(
                cx.state,
                &row::id(&key),
                Express {
                    role: request.infrastructure_role_arn,
                    ..Express::default()
                },
            ),
        )
        .map(Steps::finish),
    }
}

pub(crate) fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let (service, record) = active(cx, &input)?;
    earlier(cx).map_or_else(
        || {
            deploy::run(
                Steps::new(cx, &service.key.cluster),
                &input,
                &service.key,
                Some(service),
                record,
            )
            .map(Steps::finish)
        },
        Ok,
    )
}

fn remove(
    cx: &Context<'_>,
    key: &ServiceKey,
    mut record: Record<Express>,
    force: bool,
) -> Result<Intent, Exception> {
    let mut steps = Steps::new(cx, &key.cluster);
    let mut changes = Changes::default();
    scaling::remove(&mut steps, key);
    route::remove(&mut record.data.ingress, &mut steps);
    secrets::remove(&mut steps, key);
    for group in &record.data.ingress.groups {
        steps.remove(&api::elbv2::DeleteTargetGroup {
            target_group_arn: group.clone(),
        });
    }
    record.expires_at = Some(cx.now.plus_ms(KEPT_MS));
    changes.put(&record);
    for command in [
        changes.into_command(),
        Command::DeleteService {
            service: key.clone(),
            force,
        },
    ] {
        steps.apply(Intent::Change(command))?;
    }
    Ok(steps.finish())
}

pub(crate) fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let (service, record) = active(cx, &input)?;
    remove(cx, &service.key, record, true)
}

/// Handles DeleteService. For an Express service, it also deletes the resources that Express Mode created.
pub(crate) fn delete_any(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let intent = services::delete(cx, input)?;
    if let Intent::Change(Command::DeleteService { service, force }) = &intent
        && let Some(record) = cx
            .state
            .service(service)
            .filter(|it| it.status == ServiceStatus::Active)
            .and_then(|it| Express::of(cx.state, it))
    {
        return remove(cx, service, record, *force);
    }
    Ok(intent)
}

fn show(cx: &Context<'_>, arn: &str, with_tags: bool) -> Result<Bytes, Exception> {
    let (service, record) = find(cx, arn)?.ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            "Resource not found: there is no such Express service.",
        )
    })?;
    Ok(render::service(cx, service, &record.data, with_tags))
}

pub(crate) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: Request = input.read()?;
    show(cx, &request.service_arn, !request.include.is_empty())
}

pub(crate) fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    match &outcome.reply {
        Reply::Service(key) => show(cx, &cx.arn_scope.service(key), true),
        _ => Err(outcome.unexpected_reply()),
    }
}
