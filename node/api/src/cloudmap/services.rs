//! Cloud Map's services: a name in a namespace, and the DNS records that its instances get.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::network::rows::SERVICE;
use serde_json::{Value, json};

use super::instances;
use super::operations::succeeded;
use super::rows::{self, Stored, find_service, invalid};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, items, pick, text};

const NAME_MAX_CHARS: usize = 127;

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (name, mut dns) = (request.required("Name")?, request.get("DnsConfig").clone());
    let namespace = request.text("NamespaceId").or(dns["NamespaceId"].as_str());
    let namespace = rows::namespace(
        cx,
        namespace.ok_or_else(|| invalid("NamespaceId is required."))?,
    )?;
    rows::check_dns_name(name)?;
    if name.len() > NAME_MAX_CHARS {
        return Err(invalid(format!(
            "A service's name has at most {NAME_MAX_CHARS} characters."
        )));
    }
    let is_http = request.text("Type").is_some() || namespace.data["Type"] == "HTTP";
    if !dns.is_null() {
        if is_http {
            return Err(invalid(
                "An HTTP service, or one in an HTTP namespace, cannot have a DnsConfig.",
            ));
        }
        rows::check_dns_name(&format!("{name}.{}", text(&namespace.data["Name"])))?;
        check_records(&dns["DnsRecords"])?;
        (dns["NamespaceId"], dns["RoutingPolicy"]) = (
            namespace.id().into(),
            dns["RoutingPolicy"].as_str().unwrap_or("MULTIVALUE").into(),
        );
    }
    // Cloud Map has fixed the threshold at 1.
    let custom = request
        .get("HealthCheckCustomConfig")
        .as_object()
        .map(|_| json!({"FailureThreshold": 1}));
    let data = json!({"NamespaceId": namespace.id(), "Type": if dns.is_null() { "HTTP" } else { "DNS_HTTP" }, "DnsConfig": dns, "HealthCheckCustomConfig": custom});
    let mut service = rows::create(cx, request, (SERVICE, "srv"), data)?;
    service.references.push(namespace.key.clone());
    match rows::services_of(cx, &namespace)
        .find(|other| text(&other.data["Name"]).eq_ignore_ascii_case(name))
    {
        Some(existing) if rows::is_repeated(request, &existing) => service = existing,
        Some(_) => {
            return Err(error(
                "ServiceAlreadyExists",
                format!("The service {name} already exists in this namespace."),
            ));
        }
        None => {
            // Writing the namespace orders concurrent calls, which could use one name.
            changes.put(&namespace);
            changes.put(&service);
        }
    }
    Ok(json!({"Service": render(cx, &service)}))
}

fn record_types(records: &Value) -> Vec<&str> {
    let mut types: Vec<&str> = items(records)
        .iter()
        .map(|record| text(&record["Type"]))
        .collect();
    types.sort_unstable();
    types
}

fn check_records(records: &Value) -> Result<(), Exception> {
    let types = record_types(records);
    if let Some(other) = types.iter().find(|kind| !matches!(**kind, "A" | "SRV")) {
        return Err(Exception::unsupported(&format!("The record type {other}")));
    }
    match types[..] {
        [_] | ["A", "SRV"] => Ok(()),
        _ => Err(invalid(
            "DnsRecords must have an A record, an SRV record, or one of each.",
        )),
    }
}

fn render(cx: &Context<'_>, service: &Stored) -> Value {
    let mut shown = service.data.clone();
    shown["InstanceCount"] = instances::of_service(cx, service).len().into();
    shown
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    Ok(json!({"Service": render(cx, &find_service(cx, request.required("Id")?)?)}))
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    const MEMBERS: [&str; 9] = [
        "Id",
        "Arn",
        "Name",
        "Type",
        "Description",
        "InstanceCount",
        "DnsConfig",
        "HealthCheckCustomConfig",
        "CreateDate",
    ];
    rows::list(
        cx,
        (request, paging),
        (SERVICE, "Services"),
        &[("NAMESPACE_ID", "/NamespaceId")],
        |one| pick(&render(cx, one), &MEMBERS),
    )
}

/// It changes the description and TTLs.
pub(super) fn update(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut service, change) = (
        find_service(cx, request.required("Id")?)?,
        request.get("Service"),
    );
    if !change["HealthCheckConfig"].is_null() {
        return Err(Exception::unsupported("HealthCheckConfig"));
    }
    if let Some(records) = change.pointer("/DnsConfig/DnsRecords") {
        if service.data["DnsConfig"].is_null()
            || record_types(records) != record_types(&service.data["DnsConfig"]["DnsRecords"])
        {
            return Err(invalid(
                "The types of a service's DNS records cannot be changed.",
            ));
        }
        service.data["DnsConfig"]["DnsRecords"] = records.clone();
    }
    service.data["Description"] = change["Description"].clone();
    changes.put(&service);
    succeeded(
        cx,
        "UPDATE_SERVICE",
        json!({"SERVICE": service.id()}),
        changes,
    )
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let service = find_service(cx, request.required("Id")?)?;
    if !instances::of_service(cx, &service).is_empty() {
        return Err(error(
            "ResourceInUse",
            "Service contains registered instances; delete the instances before deleting the service",
        ));
    }
    changes.delete(&service);
    Ok(json!({}))
}
