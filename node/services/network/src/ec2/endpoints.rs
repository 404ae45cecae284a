//! VPC endpoints. They are only stored: tasks reach services through their machine.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_list;
use quorate_aws::paging::Paging;
use quorate_resources::ec2::{EndpointGroup, VpcEndpoint};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, check_json, check_size, derived_id};

use super::filter::Filters;
use super::resource::{Described, ENDPOINT, GROUP, Kind, ROUTE_TABLE, SUBNET, VPC, page};
use super::types::*;

const BYTES_MAX: usize = 32 << 10;
const DELETED_MAX: usize = 25;
const FULL_ACCESS: &str = r#"{"Version":"2008-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"*","Resource":"*"}]}"#;
/// The services that have gateway endpoints as well as interface endpoints.
const GATEWAY_SERVICES: [&str; 2] = ["dynamodb", "s3"];

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateVpcEndpointRequest,
    changes: &mut Changes,
) -> Result<CreateVpcEndpointResult, Exception> {
    let (vpc, service_name) = (
        VPC.named(cx, &request.vpc_id)?,
        request.service_name.required("ServiceName")?.to_owned(),
    );
    let new = |vpc_endpoint_id| VpcEndpoint {
        vpc_endpoint_id,
        service_name,
        vpc_id: request.vpc_id,
        vpc_endpoint_type: request
            .vpc_endpoint_type
            .unwrap_or_else(|| "Gateway".to_owned()),
        service_region: request
            .service_region
            .unwrap_or_else(|| cx.arn_scope.region.clone()),
        state: "available".to_owned(),
        owner_id: cx.arn_scope.account.clone(),
        creation_timestamp: cx.now.as_epoch_seconds(),
        policy_document: FULL_ACCESS.to_owned(),
        ip_address_type: "ipv4".to_owned(),
        private_dns_enabled: false,
        dns_options: None,
        route_table_ids: Vec::new(),
        subnet_ids: Vec::new(),
        groups: Vec::new(),
        dns_entries: Vec::new(),
    };
    let mut endpoint = ENDPOINT.create_once(
        cx,
        (request.client_token.given(), &request.tag_specifications),
        &[&vpc.key],
        new,
    )?;
    if endpoint.data.vpc_endpoint_type != "Gateway" {
        endpoint.data.dns_entries = vec![quorate_resources::ec2::DnsEntry {
            dns_name: format!("{}.vpce.invalid", endpoint.data.vpc_endpoint_id),
        }];
    }
    let settings = ModifyVpcEndpointRequest {
        add_route_table_ids: request.route_table_ids,
        add_security_group_ids: request.security_group_ids,
        add_subnet_ids: request.subnet_ids,
        dns_options: request.dns_options,
        ip_address_type: request.ip_address_type,
        policy_document: request.policy_document,
        private_dns_enabled: request.private_dns_enabled,
        ..Default::default()
    };
    save(cx, &mut endpoint, settings, changes)?;
    Ok(CreateVpcEndpointResult {
        vpc_endpoint: Some(endpoint.into()),
        client_token: request.client_token,
    })
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifyVpcEndpointRequest,
    changes: &mut Changes,
) -> Result<CreateRouteResult, Exception> {
    save(
        cx,
        &mut ENDPOINT.named(cx, &request.vpc_endpoint_id)?,
        request,
        changes,
    )?;
    Ok(CreateRouteResult { r#return: true })
}

fn save(
    cx: &Context<'_>,
    endpoint: &mut Record<VpcEndpoint>,
    request: ModifyVpcEndpointRequest,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let edit = |kind: Kind, ids: &mut Vec<String>, added: &[String], removed: &[String]| {
        ids.retain(|id| !removed.contains(id) && !added.contains(id));
        added
            .iter()
            .try_for_each(|id| kind.get(cx, id).map(|found| ids.push(found.key.id)))
    };
    let data = &mut endpoint.data;
    let mut groups = data.groups.drain(..).map(|it| it.group_id).collect();
    edit(
        ROUTE_TABLE.of,
        &mut data.route_table_ids,
        &request.add_route_table_ids,
        &request.remove_route_table_ids,
    )?;
    edit(
        SUBNET.of,
        &mut data.subnet_ids,
        &request.add_subnet_ids,
        &request.remove_subnet_ids,
    )?;
    edit(
        GROUP.of,
        &mut groups,
        &request.add_security_group_ids,
        &request.remove_security_group_ids,
    )?;
    data.groups.extend(
        groups
            .into_iter()
            .map(|group_id| EndpointGroup { group_id }),
    );
    if let Some(policy) = request
        .policy_document
        .given()
        .or((request.reset_policy == Some(true)).then_some(FULL_ACCESS))
    {
        check_json("InvalidPolicyDocument", "PolicyDocument", policy)?;
        policy.clone_into(&mut data.policy_document);
    }
    if let Some(kind) = request.ip_address_type {
        data.ip_address_type = kind;
    }
    data.dns_options = request.dns_options.or(data.dns_options.take());
    data.private_dns_enabled = request
        .private_dns_enabled
        .unwrap_or(data.private_dns_enabled);
    check_size("A VPC endpoint", data, BYTES_MAX)?;
    changes.put(endpoint);
    Ok(())
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeVpcEndpointsRequest,
    paging: &Paging,
) -> Result<DescribeVpcEndpointsResult, Exception> {
    let page = ENDPOINT.describe(
        cx,
        (request.vpc_endpoint_ids, request.filters),
        paging,
        Described::from,
    )?;
    Ok(DescribeVpcEndpointsResult {
        vpc_endpoints: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteVpcEndpointsRequest,
    changes: &mut Changes,
) -> Result<DeleteVpcEndpointsResult, Exception> {
    check_list("VpcEndpointIds", &request.vpc_endpoint_ids, DELETED_MAX)?;
    for id in &request.vpc_endpoint_ids {
        changes.delete(&ENDPOINT.get(cx, id)?);
    }
    Ok(Default::default())
}

/// Reports every requested service as existing, because an endpoint can be stored for any service.
pub(super) fn describe_services(
    cx: &Context<'_>,
    request: DescribeVpcEndpointServicesRequest,
    paging: &Paging,
) -> Result<DescribeVpcEndpointServicesResult, Exception> {
    let gateways =
        GATEWAY_SERVICES.map(|name| format!("com.amazonaws.{}.{name}", cx.arn_scope.region));
    let mut names = if request.service_names.is_empty() {
        gateways.to_vec()
    } else {
        request.service_names
    };
    check_size("ServiceNames", &names, BYTES_MAX)?;
    names.sort();
    let zones = Vec::from_iter(super::zones::names(cx));
    let offered = names
        .iter()
        .flat_map(|name| [(name, "Gateway"), (name, "Interface")])
        .filter(|(name, kind)| *kind == "Interface" || gateways.contains(name));
    let details = offered.map(|(name, kind)| {
        (
            format!("{name} {kind}"),
            ServiceDetail {
                availability_zones: zones.clone(),
                owner: "amazon".to_owned(),
                service_id: derived_id("vpce-svc", format_args!("{name} {kind}")),
                service_name: name.clone(),
                service_region: cx.arn_scope.region.clone(),
                service_type: vec![ServiceTypeDetail {
                    service_type: Some(kind.to_owned()),
                }],
                vpc_endpoint_policy_supported: true,
            },
        )
    });
    let filters = Filters::of(
        &request.filters,
        &[
            ("service-name", "ServiceName"),
            ("service-type", "ServiceType.ServiceType"),
            ("owner", "Owner"),
        ],
    )?;
    let page = page(&filters, paging, details)?;
    Ok(DescribeVpcEndpointServicesResult {
        service_names: page
            .items
            .iter()
            .map(|it| it.service_name.clone())
            .collect(),
        service_details: page.items,
        next_token: page.next_token,
    })
}
