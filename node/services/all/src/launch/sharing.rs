//! Authorizes joining resources that all clusters of the account share: target groups, listener rules, Cloud Map services,
//! namespaces and security groups.
//!
//! A task that joins such a resource receives its traffic. If only other clusters use the resource, the caller must therefore be
//! allowed to update a service that uses it. If another cluster owns the resource, the caller must be allowed to update that
//! cluster's services.

use std::collections::BTreeSet;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::command::Tagged;
use quorate_core::documents::{Document, RevisionSpec};
use quorate_core::ids::ClusterName;
use quorate_core::network::NetworkRequest;
use quorate_core::network::rows::{GROUP, SERVICE, SUBNET};
use quorate_core::state::{Service, ServiceStatus};
use quorate_core::table::RowKey;
use quorate_resources::cloudmap::Namespace;
use quorate_resources::elbv2::LoadBalancer;
use quorate_services_base::access::{Need, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::ownership;
use quorate_services_base::records::{Record, Resource as _};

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

/// A task's security groups. A task without any gets the default group of its VPC, for which its subnets stand.
pub(super) fn groups_of(network: &NetworkRequest) -> &[String] {
    if network.security_groups.is_empty() {
        &network.subnets
    } else {
        &network.security_groups
    }
}

fn owner_of(cx: &Context<'_>, resource: &str) -> Option<ClusterName> {
    let of = |kind: &str, id: &str| ownership::of_row(cx.state, &RowKey::new(kind, id));
    match resource.split_once('/') {
        None => of(GROUP, resource).or_else(|| of(SUBNET, resource)),
        Some(("namespace", name)) => Record::<Namespace>::list(cx.state, "")
            .filter(|it| it.data.name.eq_ignore_ascii_case(name))
            .find_map(|it| of(Namespace::KIND, it.id())),
        Some(("service", id)) => of(SERVICE, id).or_else(|| {
            let service: quorate_resources::cloudmap::Service = cx.state.table().read(id)?;
            of(Namespace::KIND, &service.namespace_id)
        }),
        Some((kind, id)) => of(&format!("elasticloadbalancing:{kind}"), id),
    }
}

/// Whether a load balancer has this security group. Other groups admit such a group's members as that balancer.
fn is_group_of_balancer(cx: &Context<'_>, resource: &str) -> bool {
    let quoted = format!("\"{resource}\"");
    let mut balancers = cx.state.table().resources(LoadBalancer::KIND, "");
    resource.starts_with("sg-") && balancers.any(|row| row.value.body.text().contains(&quoted))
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
    let is_unused = users.peek().is_none();
    if users.any(may_update) {
        return Ok(());
    }
    let may_update_all = |owner: &ClusterName| {
        let services =
            quorate_aws::arn::regional(cx.arn_scope, "ecs", &format!("service/{owner}/*"));
        let need = Need::new("ecs:UpdateService", services)
            .with_key("ecs:cluster", cx.arn_scope.cluster(owner));
        quorate_services_base::access::check(cx, need).is_ok()
    };
    let why = match owner_of(cx, resource) {
        Some(owner) if owner == *cluster || may_update_all(&owner) => return Ok(()),
        Some(owner) => format!("it belongs to the cluster {owner}"),
        None if !is_unused => "only services of other clusters use it, and it may not perform ecs:UpdateService on any of them".to_owned(),
        None if ownership::home_cluster(cx).is_some() && is_group_of_balancer(cx, resource) => "it is the security group of a load balancer".to_owned(),
        None => return Ok(()),
    };
    Err(Exception::new(
        Kind::AccessDenied,
        format!(
            "User: {} is not authorized to use {resource:.256} in the cluster {cluster}, because {why}",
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
