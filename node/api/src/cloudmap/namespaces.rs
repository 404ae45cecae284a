//! Namespaces. A name is unique in the deployment, and a private one resolves on every instance, whatever its VPC.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::network::rows::NAMESPACE;
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use super::operations::succeeded;
use super::rows::{self, Stored, invalid};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, derived_id, error, pick, text};

/// Cloud Map's default for the SOA record of a private namespace.
const SOA_TTL_S: u64 = 15;
const FILTERS: [(&str, &str); 3] = [("TYPE", "/Type"), ("NAME", "/Name"), ("HTTP_NAME", "/Name")];

pub(super) fn create_private(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    rows::check_dns_name(request.required("Name")?)?;
    request.required("Vpc")?;
    let ttl = request.get("Properties")["DnsProperties"]["SOA"]["TTL"]
        .as_u64()
        .unwrap_or(SOA_TTL_S);
    let zone = derived_id("Z", cx.request).replace('-', "").to_uppercase();
    create(
        cx,
        request,
        (
            "DNS_PRIVATE",
            json!({"HostedZoneId": zone, "SOA": {"TTL": ttl}}),
        ),
        changes,
    )
}

pub(super) fn create_http(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    create(cx, request, ("HTTP", Value::Null), changes)
}

fn create(
    cx: &Context<'_>,
    request: &Request,
    (kind, dns): (&str, Value),
    changes: &mut Changes,
) -> Response {
    let name = request.required("Name")?;
    if name.starts_with("arn:") || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(
            "A namespace's name has only printable ASCII characters and does not start with arn:.",
        ));
    }
    let data = json!({"Type": kind, "Properties": {"DnsProperties": dns, "HttpProperties": {"HttpName": name}}});
    let mut namespace = rows::create(cx, request, (NAMESPACE, "ns"), data)?;
    match rows::find_namespace(cx, name) {
        Ok(existing) if rows::is_repeated(request, &existing) => namespace = existing,
        Ok(_) => {
            return Err(error(
                "NamespaceAlreadyExists",
                format!("The namespace {name} already exists."),
            ));
        }
        Err(_) => {
            // Only one of two concurrent calls can create this row.
            changes.put(&Record::with_key(name_key(name), json!({})));
            changes.put(&namespace);
        }
    }
    succeeded(
        cx,
        "CREATE_NAMESPACE",
        json!({"NAMESPACE": namespace.id()}),
        changes,
    )
}

fn name_key(name: &str) -> RowKey {
    RowKey::new("servicediscovery:namespace-name", &name.to_lowercase())
}

fn named(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    rows::namespace(cx, request.required("Id")?)
}

fn render(cx: &Context<'_>, namespace: &Stored) -> Value {
    let mut shown = namespace.data.clone();
    shown["ServiceCount"] = rows::services_of(cx, namespace).count().into();
    shown
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    Ok(json!({"Namespace": render(cx, &named(cx, request)?)}))
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let summary = |one: &Stored| {
        pick(
            &render(cx, one),
            &[
                "Id",
                "Arn",
                "Name",
                "Type",
                "Description",
                "ServiceCount",
                "Properties",
                "CreateDate",
            ],
        )
    };
    rows::list(
        cx,
        (request, paging),
        (NAMESPACE, "Namespaces"),
        &FILTERS,
        summary,
    )
}

pub(super) fn update(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    // Repeating an update is harmless.
    request.get("UpdaterRequestId");
    let (mut namespace, change) = (named(cx, request)?, request.get("Namespace"));
    if (namespace.data["Type"] == "HTTP") != (cx.operation == "UpdateHttpNamespace") {
        return Err(invalid(format!(
            "The namespace {} has the type {}.",
            namespace.id(),
            text(&namespace.data["Type"])
        )));
    }
    if !change["Description"].is_null() {
        namespace.data["Description"] = change["Description"].clone();
    }
    if let Some(soa) = change.pointer("/Properties/DnsProperties/SOA") {
        namespace.data["Properties"]["DnsProperties"]["SOA"] = soa.clone();
    }
    changes.put(&namespace);
    succeeded(
        cx,
        "UPDATE_NAMESPACE",
        json!({"NAMESPACE": namespace.id()}),
        changes,
    )
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let namespace = named(cx, request)?;
    if let Some(service) = rows::services_of(cx, &namespace).next() {
        return Err(error(
            "ResourceInUse",
            format!(
                "The namespace has associated services, such as {}; delete them first.",
                service.id()
            ),
        ));
    }
    changes.delete(&namespace);
    if let Some(name) = Record::<Value>::at(cx.state, &name_key(text(&namespace.data["Name"]))) {
        changes.delete(&name);
    }
    succeeded(
        cx,
        "DELETE_NAMESPACE",
        json!({"NAMESPACE": namespace.id()}),
        changes,
    )
}
