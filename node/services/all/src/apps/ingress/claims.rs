//! Which host names and ports a cluster may have.
//!
//! The checks bind a caller who relies on `ManageServiceNetwork` alone. A caller who may change the balancer directly could make the
//! same change through ELBv2.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_core::ids::ClusterName;
use quorate_core::state::ServiceStatus;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_resources::elbv2::{Listener, Rule, forwarded};
use quorate_services_base::access::{self, Need};
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::ownership;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::shared_rows::{image_rows, notification_settings};
use quorate_services_images::ecr::names::is_known_host;
use quorate_services_network::elbv2::{self, settings::Settings};
use serde::{Deserialize, Serialize};

use super::address::{HTTP_PORT, HTTPS_PORT, covers, label};
use super::listeners::{self, Balancer};
use super::routes::{Route, hosts};
use super::{certificates, in_use};
use crate::apps::steps::Steps;

/// The host names that one cluster keeps. A quarter of a listener's rules leaves room for other clusters.
const NAMES_MAX: usize = 250;
const FIRST_UNPRIVILEGED_PORT: u16 = 1024;
/// The default ports of nodes and agents.
const OWN_PORTS: RangeInclusive<u16> = 6570..=6577;

/// A host name, which is the row's id. The row's owner is the cluster that first used the name.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostName {
    claimed_at: Millis,
}

impl Resource for HostName {
    const KIND: &'static str = ownership::HOST_NAME;
}

/// Whether only `ManageServiceNetwork` lets the caller perform an ELBv2 action.
pub(super) fn is_limited(steps: &Steps<'_>, action: &str, resource: &str) -> bool {
    steps.manages_network
        && access::check(
            steps.cx,
            Need::new(format!("elasticloadbalancing:{action}"), resource),
        )
        .is_err()
}

/// The owner of a target group or a security group. Without an owner, the clusters whose services use the group.
pub(super) fn clusters_of(state: &State, group: &RowKey) -> BTreeSet<ClusterName> {
    if let Some(owner) = ownership::of_row(state, group) {
        return [owner].into();
    }
    let users = state.services().filter(|service| {
        let mut revisions = service
            .deployments
            .iter()
            .filter_map(|it| state.revision(it.id));
        service.status != ServiceStatus::Inactive
            && revisions.any(|it| {
                let document = &it.document;
                // A text search comes first, so that few documents have to be parsed.
                document.text().contains(&group.id)
                    && [
                        "loadBalancers.targetGroupArn",
                        "networkConfiguration.awsvpcConfiguration.securityGroups",
                    ]
                    .iter()
                    .flat_map(|path| access::values_at(&document.object(), path))
                    .any(|named| named.ends_with(&group.id))
            })
    });
    users.map(|it| it.key.cluster.clone()).collect()
}

/// Checks that the caller may open a port for a project's own TCP or UDP listener.
pub(crate) fn check_new_port(steps: &Steps<'_>, port: u16) -> Result<(), Exception> {
    check_port(
        steps,
        &arn::regional(
            steps.cx.arn_scope,
            "elasticloadbalancing",
            "loadbalancer/net/*",
        ),
        port,
    )
}

pub(super) fn check_port(
    steps: &Steps<'_>,
    balancer_arn: &str,
    port: u16,
) -> Result<(), Exception> {
    let suffix = format!(":{port}");
    let is_of_node = steps
        .state
        .nodes()
        .any(|it| it.api_address.ends_with(&suffix) || it.peer_address.ends_with(&suffix));
    let why = if [HTTP_PORT, HTTPS_PORT].contains(&port) {
        "all clusters share port 80 for HTTP and port 443 for HTTPS. Give the service a host name instead: in a Compose file, replace the port with `x-quorate: {host: NAME}`"
    } else if port < FIRST_UNPRIVILEGED_PORT {
        "ports below 1024 are reserved. Choose a higher port"
    } else if OWN_PORTS.contains(&port) || elbv2::GATEWAY_PORTS.contains(&port) || is_of_node {
        "Quorate uses that port. Choose another port"
    } else {
        return Ok(());
    };
    if !is_limited(steps, "CreateListener", balancer_arn) {
        return Ok(());
    }
    Err(Exception::new(
        Kind::AccessDenied,
        format!(
            "Opening port {port} needs the permission elasticloadbalancing:CreateListener, because {why}."
        ),
    ))
}

/// Checks that the route's cluster may have the host name, and records the cluster as its owner. An existing route is never refused.
pub(super) fn claim(
    steps: &mut Steps<'_>,
    route: &Route<'_>,
    is_new: bool,
) -> Result<(), Exception> {
    let host = &route.address.host;
    let cluster = &route.service.cluster;
    let owner = ownership::of_row(&steps.state, &RowKey::new(HostName::KIND, host));
    if owner.as_ref() == Some(cluster)
        || *host == format!("{}.{}", label(route.service), route.balancer.data.dns_name)
    {
        return Ok(());
    }
    let listener = listeners::on_port(&steps.state, route.balancer, route.address.port)
        .map_or_else(
            || {
                route
                    .balancer
                    .data
                    .load_balancer_arn
                    .replacen(":loadbalancer/", ":listener/", 1)
                    + "/*"
            },
            |it| it.data.listener_arn,
        );
    let action = if host.is_empty() {
        "ModifyListener"
    } else {
        "CreateRule"
    };
    let is_checked = is_new && is_limited(steps, action, &listener);
    if host.is_empty() || route.address.has_wildcard() || host.parse::<IpAddr>().is_ok() {
        let denial = format!(
            "A route without an exact host name needs the permission elasticloadbalancing:{action}, because it can receive the requests of other clusters. Give the service a DNS name without wildcards."
        );
        return if is_checked {
            Err(Exception::new(Kind::AccessDenied, denial))
        } else {
            Ok(())
        };
    }
    let patterns = foreign_patterns(&steps.state, route);
    let obstacle = if owner.is_some() {
        Some("belongs to another cluster")
    } else if !patterns.is_empty() || is_on_other_balancer(steps, route) {
        Some("already leads elsewhere")
    } else {
        is_reserved(&steps.current(), host).then_some("is reserved for Quorate")
    };
    match obstacle {
        Some(why) if is_checked => Err(in_use(format!(
            "The host name {host} {why}. Choose another name, or ask an administrator to deploy the name once for the cluster {cluster}."
        ))),
        Some(_) if !is_new || !ownership::may_assign(steps.cx) || patterns.contains(host) => Ok(()),
        _ => record(steps, host, cluster, is_checked),
    }
}

pub(super) fn is_on_other_balancer(steps: &Steps<'_>, route: &Route<'_>) -> bool {
    let names = elbv2::names_of_others(&steps.current(), &route.balancer.key);
    names.iter().any(|it| covers(it, &route.address.host))
}

/// The patterns by which the route's balancer serves the host name for anyone but the route's cluster.
fn foreign_patterns(state: &State, route: &Route<'_>) -> Vec<String> {
    let host = &route.address.host;
    let is_foreign = |references: &[RowKey]| {
        let groups = references
            .iter()
            .filter(|it| it.kind == quorate_core::balancing::rows::GROUP);
        BTreeSet::from_iter(groups.flat_map(|it| clusters_of(state, it)))
            .iter()
            .ne([&route.service.cluster])
    };
    let mut all = Vec::new();
    for listener in Record::<Listener>::referring(state, &route.balancer.key) {
        for rule in Record::<Rule>::referring(state, &listener.key) {
            let matching = hosts(&rule.data)
                .iter()
                .filter(|it| covers(it, host) && is_foreign(&rule.references));
            all.extend(matching.map(|it| it.to_lowercase()));
        }
        // Only a certificate shows which names a default route serves.
        if !forwarded(&listener.data.default_actions).is_empty() && is_foreign(&listener.references)
        {
            let names = certificates::of_listener(state, &listener.data)
                .into_iter()
                .flat_map(|it| it.data.names);
            all.extend(names.filter(|it| covers(it, host)));
        }
    }
    all
}

/// Whether the host name is generated, or is a name of the API or the registry.
fn is_reserved(cx: &Context<'_>, host: &str) -> bool {
    let registry = image_rows::settings(cx.state).data;
    let mut domains = Balancer::list(cx.state, "")
        .map(|it| it.data.dns_name)
        .chain([Settings::of(cx.state).domain().to_owned()]);
    let public_url = notification_settings::NotificationSettings::of(cx.state).public_url(cx);
    let nodes = cx
        .state
        .nodes()
        .flat_map(|it| [&*it.api_address, &*it.peer_address]);
    let configured = registry
        .host
        .iter()
        .chain(&registry.aliases)
        .chain(cx.tls_names);
    let mut own = nodes
        .chain(configured.map(String::as_str))
        .chain(public_url.split('/').nth(2))
        .chain(["localhost"])
        .filter_map(|it| it.split(':').next());
    domains.any(|it| host == it || host.ends_with(&format!(".{it}")))
        || is_known_host(cx.state, cx.arn_scope, host)
        || own.any(|it| it.eq_ignore_ascii_case(host))
}

/// Stores the owner of a host name. At the limit, the cluster gives up its oldest name that has no route.
fn record(
    steps: &mut Steps<'_>,
    host: &str,
    cluster: &ClusterName,
    is_checked: bool,
) -> Result<(), Exception> {
    let state = &steps.state;
    let mut changes = Changes::default();
    let own = Vec::from_iter(
        Record::<HostName>::list(state, "")
            .filter(|it| ownership::of_row(state, &it.key).as_ref() == Some(cluster)),
    );
    if own.len() >= NAMES_MAX {
        let routed = BTreeSet::from_iter(
            Record::<Rule>::list(state, "").flat_map(|it| hosts(&it.data).to_vec()),
        );
        match own
            .iter()
            .filter(|it| !routed.contains(it.id()))
            .min_by_key(|it| it.data.claimed_at)
        {
            Some(oldest) => changes.delete(oldest),
            None if is_checked => {
                return Err(Exception::invalid_parameter(format!(
                    "The cluster {cluster} already serves {NAMES_MAX} host names, which is the limit. Remove a name first."
                )));
            }
            None => {}
        }
    }
    let name = Record::upsert(
        state,
        host,
        HostName {
            claimed_at: steps.cx.now,
        },
    );
    changes.put(&name);
    steps.apply(Intent::Change(changes.into_command()))?;
    let assign = ownership::assign_row(&steps.state, &name.key, cluster);
    steps.apply(Intent::Change(assign)).map(drop)
}
