//! Service deployments and revisions: ListServiceDeployments, DescribeServiceDeployments, DescribeServiceRevisions,
//! StopServiceDeployment and ContinueServiceDeployment.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, check_list};
use quorate_aws::paging::Order;
use quorate_core::ids::DeploymentId;
use quorate_core::state::ServiceDeployment;
use quorate_core::{Command, Millis, Reply};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::render::{self, Failure, rollout};
use super::{clusters, services};

/// ECS's limit on the number of ARNs in one DescribeServiceDeployments or DescribeServiceRevisions.
const DESCRIBED_MAX: usize = 20;
/// ECS's default page size for service deployments.
const PAGE: usize = 20;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    cluster: Option<String>,
    service: String,
    status: Vec<String>,
    created_at: Span,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Span {
    after: Option<f64>,
    before: Option<f64>,
}

/// The sort key and pagination cursor of a service deployment.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cursor(Millis, DeploymentId);

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0.0, self.1.0)
    }
}

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (at, id) = text.split_once('/').ok_or(())?;
        let at = at.parse().map_err(|_| ())?;
        Ok(Self(Millis(at), DeploymentId(id.parse().map_err(|_| ())?)))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    service_deployments: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListServiceDeployments, newest first.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let cluster = clusters::existing(cx, filter.cluster.as_deref())?;
    let service = services::named(cx, cluster, &filter.service)?;
    let wanted = |one: &&ServiceDeployment| {
        let at = one.created_at.as_epoch_seconds();
        let status = one.status.as_str();
        (filter.status.is_empty() || filter.status.iter().any(|wanted| wanted == status))
            && filter.created_at.after.is_none_or(|after| at >= after)
            && filter.created_at.before.is_none_or(|before| at <= before)
    };
    let all = cx.state.deployments_of(&service.key).filter(wanted);
    let page = paging.page_of(PAGE, Order::Descending, all, |one| {
        Cursor(one.created_at, one.id)
    })?;
    Ok(render::body(&Listed {
        service_deployments: page
            .items
            .iter()
            .map(|one| rollout::brief(cx.arn_scope, one))
            .collect(),
        next_token: page.next_token,
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Describe {
    service_deployment_arns: Vec<String>,
    service_revision_arns: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    service_deployments: Vec<Value>,
    failures: Vec<Failure>,
}

/// Handles DescribeServiceDeployments.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let arns = input.read::<Describe>()?.service_deployment_arns;
    check_list("Service deployment ARNs", &arns, DESCRIBED_MAX)?;
    let mut described = Described {
        service_deployments: Vec::new(),
        failures: Vec::new(),
    };
    for arn in arns {
        match find(cx, &arn) {
            Some(one) => {
                described
                    .service_deployments
                    .push(rollout::detailed(cx.state, cx.arn_scope, one));
            }
            None => described.failures.push(Failure::missing(arn)),
        }
    }
    Ok(render::body(&described))
}

fn find<'a>(cx: &Context<'a>, arn: &str) -> Option<&'a ServiceDeployment> {
    let id = cx.arn_scope.parse_service_deployment(arn).ok()?;
    let found = cx.state.service_deployment(id)?;
    (cx.arn_scope.service_deployment(&found.service, id) == arn).then_some(found)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Revisions {
    service_revisions: Vec<Value>,
    failures: Vec<Failure>,
}

/// Handles DescribeServiceRevisions.
pub fn revisions(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let arns = input.read::<Describe>()?.service_revision_arns;
    check_list("Service revision ARNs", &arns, DESCRIBED_MAX)?;
    let mut described = Revisions {
        service_revisions: Vec::new(),
        failures: Vec::new(),
    };
    for arn in arns {
        let id = cx.arn_scope.parse_service_revision(&arn).ok();
        let found = id.and_then(|id| cx.state.revision(id));
        let found = found.filter(|one| cx.arn_scope.service_revision(&one.service, one.id) == arn);
        match found {
            Some(one) => {
                let mut shown = rollout::revision(cx.state, cx.arn_scope, one);
                if let Some(managed) = super::express::managed_resources(cx, one) {
                    shown["ecsManagedResources"] = managed;
                }
                described.service_revisions.push(shown);
            }
            None => described.failures.push(Failure::missing(arn)),
        }
    }
    Ok(render::body(&described))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Stop {
    service_deployment_arn: String,
    stop_type: Option<String>,
}

/// StopServiceDeployment: rolls the deployment back, unless the request asks to abort it in place.
pub fn stop(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let stop: Stop = input.read()?;
    let found = find(cx, &stop.service_deployment_arn).ok_or_else(not_found)?;
    Ok(Intent::Change(Command::StopDeployment {
        deployment: found.id,
        is_rollback: stop.stop_type.as_deref() != Some("ABORT"),
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContinueRequest {
    service_deployment_arn: String,
    hook_id: String,
    action: Option<String>,
}

/// ContinueServiceDeployment: continues or rolls back a deployment that waits at a PAUSE hook.
pub fn go_on(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: ContinueRequest = input.read()?;
    let found = find(cx, &request.service_deployment_arn).ok_or_else(not_found)?;
    Ok(Intent::Change(Command::ContinueDeployment {
        deployment: found.id,
        hook: request.hook_id,
        is_rollback: request.action.as_deref() == Some("ROLLBACK"),
    }))
}

fn not_found() -> Exception {
    Exception::new(
        Kind::ServiceDeploymentNotFound,
        "Service deployment not found.",
    )
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Stopped {
    service_deployment_arn: String,
}

/// Renders the response of StopServiceDeployment and ContinueServiceDeployment.
pub fn stopped(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Deployment(id) = outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let record = cx.state.service_deployment(id).ok_or_else(not_found)?;
    Ok(render::body(&Stopped {
        service_deployment_arn: cx.arn_scope.service_deployment(&record.service, id),
    }))
}
