//! Cloud Map namespaces. A namespace's name is unique in the deployment. A private namespace resolves on every instance,
//! regardless of its VPC.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::network::rows::SERVICE;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::cloudmap::{
    DnsProperties, HttpProperties, Namespace, NamespaceProperties, NamespaceType, OperationTargets,
    Soa,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given, derived_id, error, members};
use serde::Serialize;

use super::operations::{Started, succeeded};
use super::rows::{self, FilterSubject, invalid};
use super::types::*;

/// Cloud Map's default for the SOA record of a private namespace.
const SOA_TTL_S: i64 = 15;
const FILTERS: [FilterSubject<Namespace>; 3] = [
    ("TYPE", |one| Some(one.r#type.as_str())),
    ("NAME", |one| Some(&one.name)),
    ("HTTP_NAME", |one| Some(&one.name)),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    service_count: usize,
    #[serde(flatten)]
    namespace: Namespace,
}

pub(super) fn create_private(
    cx: &Context<'_>,
    request: CreatePrivateDnsNamespaceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    rows::check_dns_name(request.name.required("Name")?)?;
    request.vpc.required("Vpc")?;
    let dns = DnsProperties {
        hosted_zone_id: derived_id("Z", cx.request).replace('-', "").to_uppercase(),
        soa: request
            .properties
            .map_or(Soa { ttl: SOA_TTL_S }, |it| it.dns_properties.soa),
    };
    create(
        cx,
        members!(request => CreateHttpNamespaceRequest { name, description, creator_request_id, tags }),
        Some(dns),
        changes,
    )
}

pub(super) fn create_http(
    cx: &Context<'_>,
    request: CreateHttpNamespaceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    create(cx, request, None, changes)
}

fn create(
    cx: &Context<'_>,
    request: CreateHttpNamespaceRequest,
    dns_properties: Option<DnsProperties>,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    let name = request.name.required("Name")?;
    if name.starts_with("arn:") || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(
            "A namespace's name must have only printable ASCII characters and must not start with arn:.",
        ));
    }
    let mut namespace = rows::create(cx, "ns", &request.tags, |id, arn| Namespace {
        id,
        arn,
        name: name.to_owned(),
        description: request.description,
        creator_request_id: request.creator_request_id,
        create_date: cx.now.as_epoch_seconds(),
        r#type: if dns_properties.is_some() {
            NamespaceType::DnsPrivate
        } else {
            NamespaceType::Http
        },
        properties: NamespaceProperties {
            dns_properties,
            http_properties: HttpProperties {
                http_name: name.to_owned(),
            },
        },
    })?;
    match rows::find_namespace(cx, name) {
        Ok(existing)
            if rows::is_repeated(
                &namespace.data.creator_request_id,
                &existing.data.creator_request_id,
            ) =>
        {
            namespace = existing;
        }
        Ok(_) => {
            return Err(error(
                "NamespaceAlreadyExists",
                format!("The namespace {name} already exists."),
            ));
        }
        Err(_) => {
            // Only one of two concurrent calls can create this row.
            changes.put(&Record::with_key(name_key(name), Empty {}));
            changes.put(&namespace);
        }
    }
    Ok(succeeded(
        cx,
        "CREATE_NAMESPACE",
        targets(namespace),
        changes,
    ))
}

fn targets(namespace: Record<Namespace>) -> OperationTargets {
    OperationTargets {
        namespace: Some(namespace.key.id),
        ..OperationTargets::default()
    }
}

fn name_key(name: &str) -> RowKey {
    RowKey::new("servicediscovery:namespace-name", &name.to_lowercase())
}

fn named(cx: &Context<'_>, id: &impl Given) -> Result<Record<Namespace>, Exception> {
    rows::namespace(cx, id.required("Id")?)
}

fn render(cx: &Context<'_>, namespace: Record<Namespace>) -> Described {
    Described {
        service_count: cx
            .state
            .table()
            .referrers_of_kind(&namespace.key, SERVICE)
            .count(),
        namespace: namespace.data,
    }
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetNamespaceRequest,
) -> Result<GetNamespaceResponse, Exception> {
    Ok(GetNamespaceResponse {
        namespace: render(cx, named(cx, &request.id)?),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListNamespacesRequest,
    paging: &Paging,
) -> Result<ListNamespacesResponse, Exception> {
    let page = rows::list(cx, &request.filters, &FILTERS, paging)?;
    Ok(ListNamespacesResponse {
        namespaces: page.items.into_iter().map(|one| render(cx, one)).collect(),
        next_token: page.next_token,
    })
}

pub(super) fn update_private(
    cx: &Context<'_>,
    request: UpdatePrivateDnsNamespaceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    // Repeating an update is harmless.
    let _ = request.updater_request_id;
    let soa = request.namespace.properties.map(|it| it.dns_properties.soa);
    update(
        cx,
        (&request.id, NamespaceType::DnsPrivate),
        request.namespace.description,
        soa,
        changes,
    )
}

pub(super) fn update_http(
    cx: &Context<'_>,
    request: UpdateHttpNamespaceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    let _ = request.updater_request_id;
    update(
        cx,
        (&request.id, NamespaceType::Http),
        Some(request.namespace.description),
        None,
        changes,
    )
}

fn update(
    cx: &Context<'_>,
    (id, kind): (&String, NamespaceType),
    description: Option<String>,
    soa: Option<Soa>,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    let mut namespace = named(cx, id)?;
    let data = &mut namespace.data;
    if data.r#type != kind {
        return Err(invalid(format!(
            "The namespace {} has the type {}.",
            data.id, data.r#type
        )));
    }
    data.description = description.or(data.description.take());
    if let Some((dns, soa)) = data.properties.dns_properties.as_mut().zip(soa) {
        dns.soa = soa;
    }
    changes.put(&namespace);
    Ok(succeeded(
        cx,
        "UPDATE_NAMESPACE",
        targets(namespace),
        changes,
    ))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteNamespaceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    let namespace = named(cx, &request.id)?;
    if let Some(service) = cx
        .state
        .table()
        .referrers_of_kind(&namespace.key, SERVICE)
        .next()
    {
        return Err(error(
            "ResourceInUse",
            format!(
                "The namespace has associated services, such as {}; delete them first.",
                service.key.id
            ),
        ));
    }
    changes.delete(&namespace);
    if let Some(name) = Record::<Empty>::at(cx.state, &name_key(&namespace.data.name)) {
        changes.delete(&name);
    }
    Ok(succeeded(
        cx,
        "DELETE_NAMESPACE",
        targets(namespace),
        changes,
    ))
}
