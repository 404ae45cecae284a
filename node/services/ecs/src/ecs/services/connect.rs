//! `serviceConnectConfiguration`: a namespace, and the aliases under which a revision's ports are reached in it.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::balancing::{Alias, AliasSpec, AppProtocol, Balancing, Connect, TargetSpec};
use quorate_core::documents::{NetworkMode, Protocol};
use quorate_core::ids::ServiceKey;
use quorate_core::state::{RegisteredDefinition, ServiceStatus};
use quorate_services_base::context::Context;
use quorate_services_base::json::{items, text};
use quorate_services_network::cloudmap::{find_namespace, is_dns_name};
use serde_json::{Map, Value, json};

pub(super) const MEMBER: &str = "serviceConnectConfiguration";
const ALIASES_MAX: usize = 20;
/// ECS's defaults.
const HTTP_IDLE_S: u64 = 300;
const TCP_IDLE_S: u64 = 3600;
const REQUEST_S: u64 = 15;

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
    let Some(given) = of_revision
        .get(MEMBER)
        .filter(|given| given["enabled"] == true)
    else {
        return Ok(());
    };
    if definition.spec.network_mode == NetworkMode::None {
        return Err(invalid(
            "Service Connect is not supported with networkMode none.".to_owned(),
        ));
    }
    let cluster = Value::Object(
        cx.state
            .cluster(&key.cluster)
            .map(|one| one.document.object())
            .unwrap_or_default(),
    );
    let namespace = [
        &given["namespace"],
        &cluster["serviceConnectDefaults"]["namespace"],
    ]
    .map(text)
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
    for service in items(&given["services"]) {
        let group = format!(
            "connect/{key}/{}/{}",
            text(&service["portName"]),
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
    service: &Value,
    group: String,
) -> Result<(TargetSpec, AppProtocol), Exception> {
    if !service["tls"].is_null()
        || service["ingressPortOverride"]
            .as_u64()
            .is_some_and(|port| port > 0)
    {
        return Err(Exception::unsupported(
            "A Service Connect service with tls or ingressPortOverride",
        ));
    }
    let (name, document) = (
        text(&service["portName"]),
        Value::Object(definition.document.object()),
    );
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
    let mut stated = items(&document["containerDefinitions"])
        .iter()
        .flat_map(|one| items(&one["portMappings"]));
    let protocol = match stated
        .find(|one| one["name"] == name)
        .map(|one| text(&one["appProtocol"]))
    {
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
    service: &Value,
    namespace: &str,
    target: &TargetSpec,
    protocol: AppProtocol,
) -> Result<Vec<AliasSpec>, Exception> {
    let discovery = Some(text(&service["discoveryName"]))
        .filter(|name| !name.is_empty())
        .unwrap_or(text(&service["portName"]));
    let seconds = |member: &str, default| {
        service["timeout"][member]
            .as_u64()
            .unwrap_or(default)
            .try_into()
            .unwrap_or(u32::MAX)
    };
    let alias = |given: &Value| {
        if !given["testTrafficRules"].is_null() {
            return Err(Exception::unsupported("testTrafficRules"));
        }
        let name = given["dnsName"]
            .as_str()
            .filter(|name| !name.is_empty())
            .map_or_else(|| format!("{discovery}.{namespace}"), str::to_owned)
            .to_lowercase();
        let port = given["port"]
            .as_u64()
            .and_then(|port| u16::try_from(port).ok())
            .filter(|port| *port > 0 && is_dns_name(&name));
        Ok(AliasSpec {
            port: port.ok_or_else(|| {
                invalid(format!(
                    "The client alias {name:?} needs a valid DNS name and a port."
                ))
            })?,
            name,
            group: target.group.clone(),
            protocol,
            idle_timeout_s: seconds(
                "idleTimeoutSeconds",
                if protocol == AppProtocol::Tcp {
                    TCP_IDLE_S
                } else {
                    HTTP_IDLE_S
                },
            ),
            request_timeout_s: seconds("perRequestTimeoutSeconds", REQUEST_S),
        })
    };
    match items(&service["clientAliases"]) {
        [] => Ok(vec![alias(&json!({"port": target.container_port}))?]),
        all => all.iter().map(alias).collect(),
    }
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
