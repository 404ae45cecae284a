//! `serviceConnectConfiguration`: a namespace, and the aliases under which a revision's ports are reached in it.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::balancing::{Alias, AliasSpec, AppProtocol, Balancing, Connect, TargetSpec};
use quorate_core::documents::{NetworkMode, Protocol};
use quorate_core::ids::ServiceKey;
use quorate_core::state::{RegisteredDefinition, ServiceStatus};
use quorate_services_base::context::Context;
use quorate_services_base::json::member;
use quorate_services_network::cloudmap::{find_namespace, is_dns_name};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

pub(super) const MEMBER: &str = "serviceConnectConfiguration";
const ALIASES_MAX: usize = 20;
/// ECS's defaults.
const HTTP_IDLE_S: u64 = 300;
const TCP_IDLE_S: u64 = 3600;
const REQUEST_S: u64 = 15;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    enabled: bool,
    namespace: String,
    services: Vec<ConnectService>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClusterDefaults {
    namespace: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ConnectService {
    port_name: String,
    discovery_name: String,
    client_aliases: Vec<ClientAlias>,
    ingress_port_override: i64,
    timeout: Timeouts,
    tls: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClientAlias {
    port: i64,
    dns_name: String,
    test_traffic_rules: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Timeouts {
    idle_timeout_seconds: Option<i64>,
    per_request_timeout_seconds: Option<i64>,
}

fn invalid(message: String) -> Exception {
    Exception::invalid_parameter(message)
}

/// The name of a Cloud Map namespace that is given by name or ARN, in lower case.
pub(crate) fn namespace_name(cx: &Context<'_>, given: &str) -> Result<String, Exception> {
    let found = find_namespace(cx, given).map_err(|_| {
        Exception::new(
            Kind::NamespaceNotFound,
            format!("The namespace {given} was not found."),
        )
    })?;
    Ok(found.data.name.to_lowercase())
}

/// Adds the namespace, the aliases and their targets.
pub(super) fn add(
    cx: &Context<'_>,
    key: &ServiceKey,
    definition: &RegisteredDefinition,
    of_revision: &Map<String, Value>,
    balancing: &mut Balancing,
) -> Result<(), Exception> {
    let given: Configuration = member(of_revision, MEMBER)?;
    if !given.enabled {
        return Ok(());
    }
    if definition.spec.network_mode == NetworkMode::None {
        return Err(invalid(
            "Service Connect is not supported with networkMode none.".to_owned(),
        ));
    }
    let cluster = cx.state.cluster(&key.cluster);
    let cluster = cluster.map(|one| one.document.object()).unwrap_or_default();
    let defaults: ClusterDefaults = member(&cluster, "serviceConnectDefaults")?;
    let namespace = [&given.namespace, &defaults.namespace]
        .into_iter()
        .find(|name| !name.is_empty());
    let namespace = namespace.ok_or_else(|| invalid("Service Connect needs a namespace, in the service or in the cluster's serviceConnectDefaults.".to_owned()))?;
    let mut connect = Connect {
        namespace: namespace_name(cx, namespace)?,
        aliases: Vec::new(),
    };
    if !cx.state.has_task_network(&key.cluster)
        && cx.state.instances_in(&key.cluster).next().is_some()
    {
        return Err(invalid("Service Connect needs the task network, and no instance of this cluster has joined it. Run `quorate network check`.".to_owned()));
    }
    for service in &given.services {
        let group = format!(
            "connect/{key}/{}/{}",
            service.port_name,
            u8::from(balancing.is_alternate)
        );
        let (target, protocol) = port(definition, service, group)?;
        connect
            .aliases
            .extend(aliases(service, &connect.namespace, &target, protocol)?);
        if connect.aliases.len() > ALIASES_MAX {
            return Err(invalid(format!(
                "A service can have at most {ALIASES_MAX} client aliases."
            )));
        }
        if !balancing.targets.contains(&target) {
            balancing.targets.push(target);
        }
    }
    check_unique(cx, key, &connect)?;
    balancing.connect = Some(connect);
    Ok(())
}

fn port(
    definition: &RegisteredDefinition,
    service: &ConnectService,
    group: String,
) -> Result<(TargetSpec, AppProtocol), Exception> {
    if service.tls.is_some() || service.ingress_port_override > 0 {
        return Err(Exception::unsupported(
            "A Service Connect service with tls or ingressPortOverride",
        ));
    }
    let name = service.port_name.as_str();
    let mut mappings = definition
        .spec
        .containers
        .iter()
        .flat_map(|container| container.ports.iter().map(move |port| (container, port)));
    let Some((container, mapping)) = mappings
        .find(|(_, port)| port.name.as_deref() == Some(name) && port.protocol == Protocol::Tcp)
    else {
        return Err(invalid(format!(
            "portName({name}) does not refer to any named TCP PortMapping in the container definitions."
        )));
    };
    let parsed = definition.parsed();
    let containers = parsed.container_definitions.iter();
    let mut stated = containers.flat_map(|one| &one.port_mappings);
    let stated = stated.find(|one| one.name.as_deref() == Some(name));
    let protocol = match stated.map(|one| one.app_protocol.as_str()) {
        Some("http") => AppProtocol::Http,
        Some("http2" | "grpc") => AppProtocol::Http2,
        _ => AppProtocol::Tcp,
    };
    Ok((
        TargetSpec {
            is_optional: false,
            group,
            container: container.name.clone(),
            container_port: mapping.container_port,
            protocol: Protocol::Tcp,
            route: None,
        },
        protocol,
    ))
}

fn aliases(
    service: &ConnectService,
    namespace: &str,
    target: &TargetSpec,
    protocol: AppProtocol,
) -> Result<Vec<AliasSpec>, Exception> {
    let discovery = match service.discovery_name.as_str() {
        "" => &service.port_name,
        name => name,
    };
    let seconds = |given: Option<i64>, default: u64| {
        let seconds = given.and_then(|seconds| u64::try_from(seconds).ok());
        u32::try_from(seconds.unwrap_or(default)).unwrap_or(u32::MAX)
    };
    let idle_s = if protocol == AppProtocol::Tcp {
        TCP_IDLE_S
    } else {
        HTTP_IDLE_S
    };
    let alias = |given: &ClientAlias| {
        if given.test_traffic_rules.is_some() {
            return Err(Exception::unsupported("testTrafficRules"));
        }
        let name = match given.dns_name.as_str() {
            "" => format!("{discovery}.{namespace}").to_lowercase(),
            name => name.to_lowercase(),
        };
        let port = u16::try_from(given.port).unwrap_or(0);
        if port == 0 || !is_dns_name(&name) {
            return Err(invalid(format!(
                "The client alias {name:?} needs a valid DNS name and a port."
            )));
        }
        Ok(AliasSpec {
            port,
            name,
            group: target.group.clone(),
            protocol,
            idle_timeout_s: seconds(service.timeout.idle_timeout_seconds, idle_s),
            request_timeout_s: seconds(service.timeout.per_request_timeout_seconds, REQUEST_S),
        })
    };
    if service.client_aliases.is_empty() {
        let of_port = ClientAlias {
            port: target.container_port.into(),
            ..ClientAlias::default()
        };
        return Ok(vec![alias(&of_port)?]);
    }
    service.client_aliases.iter().map(alias).collect()
}

/// Rejects conflicting aliases. A proxy distinguishes aliases only by virtual address and port.
fn check_unique(cx: &Context<'_>, key: &ServiceKey, connect: &Connect) -> Result<(), Exception> {
    let others = cx
        .state
        .services()
        .filter(|one| one.key != *key && one.status == ServiceStatus::Active);
    let others = others
        .flat_map(|service| Alias::of_service(cx.state, service))
        .filter(|one| one.namespace == connect.namespace);
    let mut taken: std::collections::BTreeMap<_, _> = others
        .map(|one| ((one.spec.address(), one.spec.port), one.spec.name))
        .collect();
    for alias in &connect.aliases {
        if let Some(other) = taken.insert((alias.address(), alias.port), alias.name.clone()) {
            return Err(invalid(format!(
                "The client alias {}:{} conflicts with {other}:{1} in the namespace {}.",
                alias.name, alias.port, connect.namespace
            )));
        }
    }
    Ok(())
}
