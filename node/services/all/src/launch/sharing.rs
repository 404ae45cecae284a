//! Authorizes joining resources that all clusters of the account share: target groups, listener rules, Cloud Map services,
//! namespaces and security groups.
//!
//! A task that joins such a resource receives its traffic. If only other clusters use the resource, the caller must therefore be
//! allowed to update a service that uses it.

use std::collections::BTreeSet;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::command::Tagged;
use quorate_core::documents::{Document, RevisionSpec};
use quorate_core::ids::ClusterName;
use quorate_core::network::rows::GROUP;
use quorate_core::state::{Service, ServiceStatus};
use quorate_core::table::RowKey;
use quorate_services_base::access::{Need, values_at};
use quorate_services_base::context::Context;

const NAMESPACE: &str = "namespace/";
const MEMBERS: [&str; 6] = [
    "loadBalancers.targetGroupArn",
    "loadBalancers.advancedConfiguration.alternateTargetGroupArn",
    "loadBalancers.advancedConfiguration.productionListenerRule",
    "loadBalancers.advancedConfiguration.testListenerRule",
    "networkConfiguration.awsvpcConfiguration.securityGroups",
    "serviceRegistries.registryArn",
];

/// What a service's revision joins. Each is named by an id or by the resource part of its ARN.
pub(super) fn joined_by(document: &Document, spec: &RevisionSpec) -> BTreeSet<String> {
    let members = document.object();
    let named = MEMBERS.iter().flat_map(|path| values_at(&members, path));
    let namespace = spec
        .balancing
        .connect
        .iter()
        .map(|it| format!("{NAMESPACE}{}", it.namespace));
    named
        .filter_map(|text| {
            Some(
                text.rsplit(':')
                    .next()
                    .filter(|it| !it.is_empty())?
                    .to_owned(),
            )
        })
        .chain(namespace)
        .collect()
}

pub(super) fn check(
    cx: &Context<'_>,
    cluster: &ClusterName,
    resource: &str,
) -> Result<(), Exception> {
    // A group id that was copied from AWS filters nothing.
    let is_unknown = resource.starts_with("sg-")
        && cx
            .state
            .table()
            .get(&RowKey::new(GROUP, resource))
            .is_none();
    let is_user = |service: &&Service| uses(cx, service, resource);
    if is_unknown
        || cx
            .state
            .services_in(cluster)
            .any(|service| is_user(&service))
    {
        return Ok(());
    }
    let may_update = |service: &Service| {
        let (key, scope) = (&service.key, cx.arn_scope);
        let need = Need::new("ecs:UpdateService", scope.service(key))
            .tagged(cx.state.tags_of(&Tagged::Service(key.clone())))
            .with_key("ecs:cluster", scope.cluster(&key.cluster))
            .with_key("ecs:service", scope.service(key));
        quorate_services_base::access::check(cx, need).is_ok()
    };
    let mut users = cx.state.services().filter(is_user).peekable();
    if users.peek().is_none() || users.any(may_update) {
        return Ok(());
    }
    Err(Exception::new(
        Kind::AccessDenied,
        format!(
            "User: {} is not authorized to use {resource:.256} in the cluster {cluster}, because only services of other clusters use it, and it \
             may not perform ecs:UpdateService on any of them",
            cx.caller.arn
        ),
    ))
}

fn uses(cx: &Context<'_>, service: &Service, resource: &str) -> bool {
    let deployments = service
        .deployments
        .iter()
        .filter(|_| service.status != ServiceStatus::Inactive);
    let mut revisions = deployments.filter_map(|one| cx.state.revision(one.id));
    // A text search comes first, so that few documents have to be parsed.
    revisions.any(|one| {
        let may_use = one.document.text().contains(resource)
            || resource.starts_with(NAMESPACE) && one.spec.balancing.connect.is_some();
        may_use && joined_by(&one.document, &one.spec).contains(resource)
    })
}
