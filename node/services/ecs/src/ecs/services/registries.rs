//! `serviceRegistries`, which makes a service's tasks the instances of a Cloud Map service, and ListServicesByNamespace.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, unreadable};
use quorate_aws::paging::Order;
use quorate_core::documents::NetworkMode;
use quorate_core::network::Registry;
use quorate_core::state::{RegisteredDefinition, Service, ServiceStatus};
use quorate_resources::reason::ErrorReason;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::json::{items, text};
use quorate_services_base::records::object;
use quorate_services_network::cloudmap::{find_namespace, find_service};
use serde::Deserialize as _;
use serde_json::{Value, json};

pub(super) const MEMBER: &str = "serviceRegistries";
/// ECS's default page size for ListServicesByNamespace.
const PAGE: usize = 10;

/// Rejects a registry that does not exist, or whose records the tasks could not fill.
pub(super) fn check(
    cx: &Context<'_>,
    definition: &RegisteredDefinition,
    given: Option<&Value>,
) -> Result<(), Exception> {
    let invalid = |text: &str| Err(Exception::invalid_parameter(text.to_owned()));
    let registry = match given.map(items).unwrap_or_default() {
        [] => return Ok(()),
        [one] => Registry::deserialize(one).map_err(|error| unreadable(MEMBER, &error))?,
        _ => return invalid("A service can have at most one service registry."),
    };
    let Some(service) = find_service(cx, &registry.registry_arn)
        .ok()
        .filter(|one| one.data.arn == registry.registry_arn)
    else {
        let text = format!(
            "The service registry {} was not found.",
            registry.registry_arn
        );
        return Err(Exception::invalid_parameter(text).because(ErrorReason::NotFound));
    };
    let (name, port) = (
        registry.container_name.as_deref().unwrap_or_default(),
        registry.container_port.unwrap_or(0),
    );
    let mut containers = definition
        .spec
        .containers
        .iter()
        .filter(|one| one.name == name);
    let is_mapped = containers
        .clone()
        .flat_map(|one| &one.ports)
        .any(|one| one.container_port == port);
    let (has_port, has_srv) = (
        registry.port.is_some_and(|port| port > 0),
        service
            .data
            .records()
            .iter()
            .any(|record| record.r#type == "SRV"),
    );
    match definition.spec.network_mode {
        NetworkMode::None => invalid("Service discovery is not supported with networkMode none."),
        _ if !name.is_empty() && containers.next().is_none() => invalid(&format!(
            "The container {name} does not exist in the task definition."
        )),
        _ if port > 0 && !is_mapped => invalid(&format!(
            "The container {name} did not have a container port {port} defined."
        )),
        _ if port > 0 && has_port => invalid(
            "Specify a value for either 'port' or the 'containerName' and 'containerPort' combination, but not both.",
        ),
        NetworkMode::Bridge | NetworkMode::Host if has_srv && !is_mapped => invalid(
            "When specifying 'host' or 'bridge' for networkMode, values for 'containerName' and 'containerPort' must be specified from the task definition.",
        ),
        _ if has_srv && !is_mapped && !has_port => invalid(
            "Specify a value for either 'port' or the 'containerName' and 'containerPort' combination.",
        ),
        _ => Ok(()),
    }
}

/// The ACTIVE services of all clusters that have a registry in the namespace.
pub fn list_by_namespace(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let (paging, name) = (cx.paging(&input)?, text(&input.object()["namespace"]));
    let namespace = find_namespace(cx, name).map_err(|_| {
        Exception::new(
            Kind::NamespaceNotFound,
            format!("The namespace {name} was not found."),
        )
    })?;
    let is_member = |service: &&Service| {
        let revisions = service
            .deployments
            .iter()
            .filter_map(|one| cx.state.revision(one.id));
        let mut connects = revisions
            .clone()
            .filter_map(|one| one.spec.balancing.connect.as_ref());
        let is_connected =
            connects.any(|one| one.namespace.eq_ignore_ascii_case(&namespace.data.name));
        let mut registries =
            revisions.flat_map(|revision| Registry::of_revision(&revision.document));
        service.status == ServiceStatus::Active
            && (is_connected
                || registries.any(|one| {
                    find_service(cx, one.service_id())
                        .is_ok_and(|found| found.references.contains(&namespace.key))
                }))
    };
    let mut arns: Vec<String> = cx
        .state
        .services()
        .filter(is_member)
        .map(|one| cx.arn_scope.service(&one.key))
        .collect();
    arns.sort();
    let page = paging.page_of(PAGE, Order::Ascending, arns.into_iter(), String::clone)?;
    Ok(json_body(&object(
        &json!({"serviceArns": page.items, "nextToken": page.next_token}),
    )))
}
