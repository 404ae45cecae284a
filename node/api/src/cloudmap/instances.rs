//! The instances of a service: those of `RegisterInstance`, and the endpoints of the ECS services that name it in `serviceRegistries`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::network::Endpoint;
use quorate_core::network::rows::INSTANCE;
use quorate_core::state::Task;
use quorate_core::table::RowKey;
use rand::seq::SliceRandom as _;
use serde_json::{Value, json};

use super::operations::succeeded;
use super::rows::{self, Stored, find_service, invalid};
use crate::context::Context;
use crate::entropy;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, items, pick, text};

/// Cloud Map's limits for the attributes of an instance.
const ATTRIBUTES_MAX: usize = 35;
const ATTRIBUTES_MAX_BYTES: usize = 5000;
const DISCOVERED_DEFAULT: u64 = 100;

/// By id, each as its row holds it or would: `Id`, `Attributes` and `IsHealthy`.
pub(super) fn of_service(cx: &Context<'_>, service: &Stored) -> BTreeMap<String, Value> {
    let registered = cx
        .state
        .table()
        .referrers_of_kind(&service.key, INSTANCE)
        .map(|row| Stored::of(row).data);
    let mentions = |id| {
        cx.state
            .revision(id)
            .is_some_and(|revision| revision.document.text().contains(service.id()))
    };
    let ecs_services = cx.state.services().filter(|one| {
        one.deployments
            .iter()
            .any(|deployment| mentions(deployment.id))
    });
    let tasks = ecs_services
        .flat_map(|one| cx.state.live_tasks_of(&one.key))
        .filter_map(|task| of_task(cx, task, service.id()));
    registered
        .chain(tasks)
        .map(|one| (text(&one["Id"]).to_owned(), one))
        .collect()
}

fn of_task(cx: &Context<'_>, task: &Task, service: &str) -> Option<Value> {
    let endpoint = Endpoint::of_task(cx.state, task)?;
    let registration = endpoint
        .services
        .iter()
        .find(|one| one.service == service)?;
    let attributes = [
        ("AWS_INSTANCE_IPV4", Some(endpoint.address.to_string())),
        (
            "AWS_INSTANCE_PORT",
            registration.port.map(|port| port.to_string()),
        ),
        (
            "AVAILABILITY_ZONE",
            cx.state
                .instance(&task.instance)
                .map(|one| one.zone().to_owned())
                .filter(|zone| !zone.is_empty()),
        ),
        ("REGION", Some(cx.arn_scope.region.clone())),
        ("ECS_CLUSTER_NAME", Some(task.cluster.to_string())),
        (
            "ECS_SERVICE_NAME",
            task.service.as_ref().map(|member| member.name.to_string()),
        ),
        (
            "ECS_TASK_DEFINITION_FAMILY",
            Some(task.definition.family.to_string()),
        ),
    ];
    let attributes: Value = attributes
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect();
    Some(json!({"Id": endpoint.id, "Attributes": attributes, "IsHealthy": endpoint.is_healthy}))
}

fn named(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    find_service(cx, request.required("ServiceId")?)
}

fn not_found(id: &str) -> Exception {
    error(
        "InstanceNotFound",
        format!("No instance found with the ID {id}."),
    )
}

fn status(instance: &Value) -> &'static str {
    if instance["IsHealthy"] == true {
        "HEALTHY"
    } else {
        "UNHEALTHY"
    }
}

/// The key of the request's instance, which must not be a task.
fn own_key(cx: &Context<'_>, request: &Request, service: &Stored) -> Result<RowKey, Exception> {
    let id = request.required("InstanceId")?;
    let task = id.parse().ok().and_then(|id| cx.state.task(&id));
    if task.is_some_and(|task| of_task(cx, task, service.id()).is_some()) {
        return Err(invalid(format!(
            "The instance {id} is a task. ECS registers it, reports its health and deregisters it."
        )));
    }
    Ok(RowKey::new(INSTANCE, &format!("{}/{id}", service.id())))
}

fn stored(cx: &Context<'_>, request: &Request, service: &Stored) -> Result<Stored, Exception> {
    Record::at(cx.state, &own_key(cx, request, service)?)
        .ok_or_else(|| not_found(text(request.get("InstanceId"))))
}

fn check_attributes(service: &Stored, attributes: &Value) -> Result<(), Exception> {
    let all = || attributes.as_object().into_iter().flatten();
    if all().count() > ATTRIBUTES_MAX
        || all()
            .map(|(name, value)| name.len() + text(value).len())
            .sum::<usize>()
            > ATTRIBUTES_MAX_BYTES
    {
        return Err(invalid(format!(
            "An instance has at most {ATTRIBUTES_MAX} attributes, of {ATTRIBUTES_MAX_BYTES} characters together."
        )));
    }
    for (name, value) in all() {
        let is_valid = match name.as_str() {
            "AWS_INSTANCE_IPV4" => text(value).parse::<Ipv4Addr>().is_ok(),
            "AWS_INSTANCE_PORT" => text(value).parse::<u16>().is_ok_and(|port| port > 0),
            "AWS_INIT_HEALTH_STATUS" => matches!(text(value), "HEALTHY" | "UNHEALTHY"),
            "AWS_ALIAS_DNS_NAME" | "AWS_EC2_INSTANCE_ID" => {
                return Err(Exception::unsupported(name));
            }
            _ => true,
        };
        if !is_valid {
            return Err(invalid(format!(
                "The attribute {name} has the invalid value {value}."
            )));
        }
    }
    let records = items(&service.data["DnsConfig"]["DnsRecords"]);
    let needed = [
        ("AWS_INSTANCE_IPV4", !records.is_empty()),
        (
            "AWS_INSTANCE_PORT",
            records.iter().any(|record| record["Type"] == "SRV"),
        ),
    ];
    match needed
        .into_iter()
        .find(|(name, is_needed)| *is_needed && attributes[name].is_null())
    {
        Some((name, _)) => Err(invalid(format!(
            "The service's DNS records need the attribute {name}."
        ))),
        None => Ok(()),
    }
}

/// Registering an id again replaces its attributes and keeps its health.
pub(super) fn register(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (service, attributes) = (named(cx, request)?, request.get("Attributes"));
    check_attributes(&service, attributes)?;
    let key = own_key(cx, request, &service)?;
    let mut instance = match Stored::at(cx.state, &key) {
        Some(existing) => existing,
        None => {
            rows::check_quota(cx, INSTANCE, &format!("{}/", service.id()))?;
            let is_healthy = service.data["HealthCheckCustomConfig"].is_null()
                || attributes["AWS_INIT_HEALTH_STATUS"] != "UNHEALTHY";
            Record::with_key(
                key,
                json!({"Id": request.get("InstanceId"), "IsHealthy": is_healthy}),
            )
        }
    };
    (
        instance.data["Attributes"],
        instance.data["CreatorRequestId"],
    ) = (attributes.clone(), request.get("CreatorRequestId").clone());
    instance.references = vec![service.key.clone()];
    changes.put(&instance);
    succeeded(
        cx,
        "REGISTER_INSTANCE",
        json!({"SERVICE": service.id(), "INSTANCE": instance.data["Id"]}),
        changes,
    )
}

pub(super) fn deregister(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let service = named(cx, request)?;
    let instance = stored(cx, request, &service)?;
    changes.delete(&instance);
    succeeded(
        cx,
        "DEREGISTER_INSTANCE",
        json!({"SERVICE": service.id(), "INSTANCE": instance.data["Id"]}),
        changes,
    )
}

pub(super) fn set_health(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let service = named(cx, request)?;
    if service.data["HealthCheckCustomConfig"].is_null() {
        return Err(error(
            "CustomHealthNotFound",
            "The service has no HealthCheckCustomConfig.",
        ));
    }
    let mut instance = stored(cx, request, &service)?;
    instance.data["IsHealthy"] = (*request.get("Status") == "HEALTHY").into();
    changes.put(&instance);
    Ok(json!({}))
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    let (all, id) = (
        of_service(cx, &named(cx, request)?),
        request.required("InstanceId")?,
    );
    Ok(
        json!({"Instance": pick(all.get(id).ok_or_else(|| not_found(id))?, &["Id", "Attributes", "CreatorRequestId"])}),
    )
}

fn page(
    cx: &Context<'_>,
    request: &Request,
    paging: &Paging,
) -> Result<Page<(String, Value)>, Exception> {
    let (mut all, ids) = (
        of_service(cx, &named(cx, request)?),
        request.texts("Instances"),
    );
    if let Some(id) = ids.iter().find(|id| !all.contains_key(**id)) {
        return Err(not_found(id));
    }
    all.retain(|id, _| ids.is_empty() || ids.contains(&id.as_str()));
    paging.page(Order::Ascending, all.into_iter(), |(id, _)| id.clone())
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let Page { items, next_token } = page(cx, request, paging)?;
    Ok(
        json!({"Instances": items.iter().map(|(_, one)| pick(one, &["Id", "Attributes"])).collect::<Value>(), "NextToken": next_token}),
    )
}

pub(super) fn health(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let Page { items, next_token } = page(cx, request, paging)?;
    Ok(
        json!({"Status": items.iter().map(|(id, one)| (id, status(one))).collect::<Value>(), "NextToken": next_token}),
    )
}

/// In random order, as Cloud Map does, so that clients which take the first spread their load.
pub(super) fn discover(cx: &Context<'_>, request: &Request) -> Response {
    let (namespace, name) = (
        rows::find_namespace(cx, request.required("NamespaceName")?)?,
        request.required("ServiceName")?,
    );
    let service = rows::services_of(cx, &namespace)
        .find(|one| text(&one.data["Name"]).eq_ignore_ascii_case(name));
    let service = service.ok_or_else(|| {
        error(
            "ServiceNotFound",
            format!("No service found with the name {name}."),
        )
    })?;
    let has = |one: &Value, wanted: &Value| {
        wanted
            .as_object()
            .into_iter()
            .flatten()
            .all(|(name, value)| one["Attributes"][name] == *value)
    };
    let [required, optional] =
        ["QueryParameters", "OptionalParameters"].map(|member| request.get(member));
    let mut found: Vec<Value> = of_service(cx, &service)
        .into_values()
        .filter(|one| has(one, required))
        .collect();
    match request.text("HealthStatus").unwrap_or("HEALTHY") {
        "ALL" => {}
        "HEALTHY_OR_ELSE_ALL" => prefer(&mut found, |one| one["IsHealthy"] == true),
        wanted => found.retain(|one| status(one) == wanted),
    }
    prefer(&mut found, |one| has(one, optional));
    found.shuffle(&mut entropy::source());
    found.truncate(
        request
            .get("MaxResults")
            .as_u64()
            .unwrap_or(DISCOVERED_DEFAULT) as usize,
    );
    let shown = |one: &Value| json!({"InstanceId": one["Id"], "NamespaceName": namespace.data["Name"], "ServiceName": name, "HealthStatus": status(one), "Attributes": one["Attributes"]});
    Ok(
        json!({"Instances": found.iter().map(shown).collect::<Value>(), "InstancesRevision": cx.state.applied_index()}),
    )
}

/// Keeps only those that pass, unless none does.
fn prefer(all: &mut Vec<Value>, passes: impl Fn(&Value) -> bool) {
    if all.iter().any(&passes) {
        all.retain(passes);
    }
}
