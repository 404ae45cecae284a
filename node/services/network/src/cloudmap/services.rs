//! Cloud Map's services: a name in a namespace, and the DNS records that its instances get.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::cloudmap::{
    self, CustomHealthCheck, DnsRecord, Namespace, NamespaceType, OperationTargets, Service,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};
use serde::Serialize;

use super::instances;
use super::operations::{Started, succeeded};
use super::rows::{self, FilterSubject, find_service, invalid};
use super::types::*;

const NAME_MAX_CHARS: usize = 127;
const FILTERS: [FilterSubject<Service>; 1] = [("NAMESPACE_ID", |one| Some(&one.namespace_id))];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    instance_count: usize,
    #[serde(flatten)]
    service: Service,
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateServiceRequest,
    changes: &mut Changes,
) -> Result<CreateServiceResponse, Exception> {
    let name = request.name.required("Name")?;
    let namespace = request
        .namespace_id
        .given()
        .or_else(|| request.dns_config.as_ref()?.namespace_id.as_deref());
    let namespace = rows::namespace(
        cx,
        namespace.ok_or_else(|| invalid("NamespaceId is required."))?,
    )?;
    validate(&request, name, &namespace.data)?;
    let dns_config = request
        .dns_config
        .map(|given| dns_config(given, name, &namespace.data))
        .transpose()?;
    let mut service = rows::create(cx, "srv", &request.tags, |id, arn| Service {
        id,
        arn,
        name: name.to_owned(),
        description: request.description,
        creator_request_id: request.creator_request_id,
        create_date: cx.now.as_epoch_seconds(),
        namespace_id: namespace.key.id.clone(),
        r#type: if dns_config.is_some() {
            "DNS_HTTP"
        } else {
            "HTTP"
        }
        .to_owned(),
        dns_config,
        stable_address: None,
        aliases: Vec::new(),
        // Cloud Map has fixed the threshold at 1.
        health_check_custom_config: request.health_check_custom_config.map(|given| {
            CustomHealthCheck {
                failure_threshold: given.failure_threshold.or(Some(1)),
            }
        }),
    })?;
    service.references.push(namespace.key.clone());
    match rows::service_named(cx, &namespace.key, name) {
        Some(existing)
            if rows::is_repeated(
                &service.data.creator_request_id,
                &existing.data.creator_request_id,
            ) =>
        {
            service = existing;
        }
        Some(_) => {
            return Err(error(
                "ServiceAlreadyExists",
                format!("The service {name} already exists in this namespace."),
            ));
        }
        None => {
            super::tags::apply(cx, &mut service, changes)?;
            // Writing the namespace serializes concurrent calls, so that two services cannot take the same name.
            changes.put(&namespace);
            changes.put(&service);
        }
    }
    Ok(CreateServiceResponse {
        service: render(cx, service),
    })
}

/// Checks the name of a new service, and whether the service may have DNS records.
fn validate(
    request: &CreateServiceRequest,
    name: &str,
    namespace: &Namespace,
) -> Result<(), Exception> {
    rows::check_dns_name(name)?;
    if name.len() > NAME_MAX_CHARS {
        return Err(invalid(format!(
            "A service's name can have at most {NAME_MAX_CHARS} characters."
        )));
    }
    if request.dns_config.is_some()
        && (request.r#type.is_some() || namespace.r#type == NamespaceType::Http)
    {
        return Err(invalid(
            "An HTTP service, or one in an HTTP namespace, cannot have a DnsConfig.",
        ));
    }
    Ok(())
}

fn record_types(records: &[DnsRecord]) -> Vec<&str> {
    let mut types = Vec::from_iter(records.iter().map(|record| record.r#type.as_str()));
    types.sort_unstable();
    types
}

fn dns_config(
    given: DnsConfig,
    name: &str,
    namespace: &Namespace,
) -> Result<cloudmap::DnsConfig, Exception> {
    rows::check_dns_name(&format!("{name}.{}", namespace.name))?;
    let types = record_types(&given.dns_records);
    if let Some(other) = types.iter().find(|kind| !matches!(**kind, "A" | "SRV")) {
        return Err(Exception::unsupported(&format!("The record type {other}")));
    }
    if !matches!(types[..], [_] | ["A", "SRV"]) {
        return Err(invalid(
            "DnsRecords must have an A record, an SRV record, or one of each.",
        ));
    }
    Ok(cloudmap::DnsConfig {
        namespace_id: namespace.id.clone(),
        routing_policy: given
            .routing_policy
            .unwrap_or_else(|| "MULTIVALUE".to_owned()),
        dns_records: given.dns_records,
    })
}

fn render(cx: &Context<'_>, service: Record<Service>) -> Described {
    Described {
        instance_count: instances::of_service(cx, &service).len(),
        service: service.data,
    }
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetServiceRequest,
) -> Result<CreateServiceResponse, Exception> {
    Ok(CreateServiceResponse {
        service: render(cx, find_service(cx, request.id.required("Id")?)?),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListServicesRequest,
    paging: &Paging,
) -> Result<ListServicesResponse, Exception> {
    let page = rows::list(cx, &request.filters, &FILTERS, paging)?;
    Ok(ListServicesResponse {
        services: page.items.into_iter().map(|one| render(cx, one)).collect(),
        next_token: page.next_token,
    })
}

/// Handles UpdateService, which can change only the description and the TTLs.
pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateServiceRequest,
    changes: &mut Changes,
) -> Result<Started, Exception> {
    let (mut service, change) = (
        find_service(cx, request.id.required("Id")?)?,
        request.service,
    );
    if change.health_check_config.is_some() {
        return Err(Exception::unsupported("HealthCheckConfig"));
    }
    if let Some(DnsConfigChange { dns_records }) = change.dns_config {
        let same = service
            .data
            .dns_config
            .as_mut()
            .filter(|old| record_types(&old.dns_records) == record_types(&dns_records));
        same.ok_or_else(|| invalid("The types of a service's DNS records cannot be changed."))?
            .dns_records = dns_records;
    }
    service.data.description = change.description.or(service.data.description);
    changes.put(&service);
    let targets = OperationTargets {
        service: Some(service.key.id),
        ..OperationTargets::default()
    };
    Ok(succeeded(cx, "UPDATE_SERVICE", targets, changes))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteServiceRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let service = find_service(cx, request.id.required("Id")?)?;
    if !instances::of_service(cx, &service).is_empty() {
        return Err(error(
            "ResourceInUse",
            "Service contains registered instances; delete the instances before deleting the service",
        ));
    }
    changes.delete(&service);
    Ok(Empty {})
}
