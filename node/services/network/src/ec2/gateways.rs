//! Internet gateways, NAT gateways and elastic addresses. They are only stored: tasks always reach other networks through their machine.

use std::net::Ipv4Addr;

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::ec2::{Address, GatewayAttachment, InternetGateway, NatAddress, NatGateway};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{Given as _, derived_id, error};
use serde::Serialize;

use super::resource::{ADDRESS, Described, INTERNET_GATEWAY, NAT_GATEWAY, SUBNET, VPC};
use super::types::*;

/// Elastic addresses come from a range for documentation (RFC 5737), so nobody can take one for a real address.
const ELASTIC_NETWORK: [u8; 3] = [203, 0, 113];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedAddress {
    association_id: Option<String>,
    #[serde(flatten)]
    address: Described<Address>,
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<CreateInternetGatewayResult, Exception> {
    let new = |internet_gateway_id| InternetGateway {
        internet_gateway_id,
        owner_id: cx.arn_scope.account.clone(),
        attachments: Vec::new(),
    };
    let gateway = INTERNET_GATEWAY.create(cx, &request.tag_specifications, &[], new)?;
    changes.put(&gateway);
    Ok(CreateInternetGatewayResult {
        internet_gateway: gateway.into(),
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeInternetGatewaysRequest,
    paging: &Paging,
) -> Result<DescribeInternetGatewaysResult, Exception> {
    let page = INTERNET_GATEWAY.describe(
        cx,
        (request.internet_gateway_ids, request.filters),
        paging,
        Described::from,
    )?;
    Ok(DescribeInternetGatewaysResult {
        internet_gateways: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn attach(
    cx: &Context<'_>,
    request: AttachInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (mut gateway, vpc) = (
        INTERNET_GATEWAY.named(cx, &request.internet_gateway_id)?,
        VPC.named(cx, &request.vpc_id)?,
    );
    if let Some(other) = gateway.references.first() {
        return Err(error(
            "Resource.AlreadyAssociated",
            format!(
                "resource {} is already attached to network {}",
                gateway.id(),
                other.id
            ),
        ));
    }
    if INTERNET_GATEWAY.of_owner(cx, &vpc.key).next().is_some() {
        return Err(Exception::invalid_parameter(format!(
            "Network {} already has an internet gateway attached",
            vpc.id()
        )));
    }
    gateway.data.attachments = vec![GatewayAttachment {
        vpc_id: request.vpc_id,
        state: "available".to_owned(),
    }];
    gateway.references = vec![vpc.key.clone()];
    changes.put(&vpc);
    changes.put(&gateway);
    Ok(Empty {})
}

pub(super) fn detach(
    cx: &Context<'_>,
    request: AttachInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (mut gateway, vpc) = (
        INTERNET_GATEWAY.named(cx, &request.internet_gateway_id)?,
        VPC.named(cx, &request.vpc_id)?,
    );
    if gateway.references.pop().as_ref() != Some(&vpc.key) {
        return Err(error(
            "Gateway.NotAttached",
            format!(
                "resource {} is not attached to network {}",
                gateway.id(),
                vpc.id()
            ),
        ));
    }
    gateway.data.attachments.clear();
    changes.put(&gateway);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let gateway = INTERNET_GATEWAY.named(cx, &request.internet_gateway_id)?;
    match gateway.references.first() {
        Some(vpc) => Err(INTERNET_GATEWAY.in_use(&gateway, &vpc.id)),
        None => INTERNET_GATEWAY.delete(cx, &gateway, changes),
    }
}

pub(super) fn create_nat(
    cx: &Context<'_>,
    request: CreateNatGatewayRequest,
    changes: &mut Changes,
) -> Result<CreateNatGatewayResult, Exception> {
    let connectivity = request.connectivity_type.given().unwrap_or("public");
    let is_regional = request.availability_mode.given() == Some("regional");
    let is_public = connectivity == "public";
    let has_unused_address = !is_public && request.allocation_id.given().is_some();
    refuse_members(&[
        ("AvailabilityMode regional", is_regional),
        ("AllocationId", has_unused_address),
    ])?;
    let subnet = SUBNET.named(cx, &request.subnet_id)?;
    let private_ip = request
        .private_ip_address
        .given()
        .map(str::parse)
        .transpose();
    let private_ip = private_ip
        .map_err(|_| Exception::invalid_parameter("PrivateIpAddress must be an IPv4 address."))?;
    let address = is_public
        .then(|| ADDRESS.named(cx, &request.allocation_id))
        .transpose()?;
    let (allocation_id, public_ip) = address
        .as_ref()
        .map(|one| (one.key.id.clone(), one.data.public_ip))
        .unzip();
    let owners = Vec::from_iter(
        [&subnet.key]
            .into_iter()
            .chain(address.as_ref().map(|one| &one.key)),
    );
    let given = (
        request.client_token.given(),
        &request.tag_specifications[..],
    );
    let gateway = NAT_GATEWAY.create_once(cx, given, &owners, |nat_gateway_id| NatGateway {
        nat_gateway_id,
        subnet_id: subnet.key.id.clone(),
        vpc_id: subnet.data.vpc_id.clone(),
        state: "available".to_owned(),
        connectivity_type: connectivity.to_owned(),
        availability_mode: "zonal".to_owned(),
        create_time: cx.now.as_epoch_seconds(),
        nat_gateway_addresses: vec![NatAddress {
            allocation_id,
            public_ip,
            private_ip,
            is_primary: true,
            status: "succeeded".to_owned(),
        }],
    })?;
    if let Some(address) = &address {
        if cx
            .state
            .table()
            .referrer(&address.key)
            .is_some_and(|holder| *holder != gateway.key)
        {
            return Err(error(
                "Resource.AlreadyAssociated",
                format!(
                    "Elastic IP address [{}] is already associated",
                    address.id()
                ),
            ));
        }
        changes.put(address);
    }
    changes.put(&gateway);
    Ok(CreateNatGatewayResult {
        nat_gateway: gateway.into(),
        client_token: request.client_token,
    })
}

pub(super) fn describe_nat(
    cx: &Context<'_>,
    request: DescribeNatGatewaysRequest,
    paging: &Paging,
) -> Result<DescribeNatGatewaysResult, Exception> {
    let page = NAT_GATEWAY.describe(
        cx,
        (request.nat_gateway_ids, request.filter),
        paging,
        Described::from,
    )?;
    Ok(DescribeNatGatewaysResult {
        nat_gateways: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete_nat(
    cx: &Context<'_>,
    request: DeleteNatGatewayRequest,
    changes: &mut Changes,
) -> Result<DeleteNatGatewayResult, Exception> {
    changes.delete(&NAT_GATEWAY.named(cx, &request.nat_gateway_id)?);
    Ok(DeleteNatGatewayResult {
        nat_gateway_id: request.nat_gateway_id,
    })
}

/// Handles DescribeVpnGateways, which the CDK calls when it looks up a VPC. The list is always empty, because VPN gateways cannot
/// be created.
pub(super) fn describe_vpn(
    _: &Context<'_>,
    request: DescribeVpnGatewaysRequest,
) -> Result<DescribeVpnGatewaysResult, Exception> {
    let _ = request.filters;
    match request.vpn_gateway_ids.first() {
        Some(id) => Err(error(
            "InvalidVpnGatewayID.NotFound",
            format!("The vpnGateway ID '{id}' does not exist"),
        )),
        None => Ok(DescribeVpnGatewaysResult::default()),
    }
}

pub(super) fn allocate_address(
    cx: &Context<'_>,
    request: AllocateAddressRequest,
    changes: &mut Changes,
) -> Result<Address, Exception> {
    // Like EC2, return the domain `vpc` whichever domain was requested.
    let _ = request.domain;
    let (taken, [a, b, c]) = (
        Vec::from_iter(ADDRESS.all(cx).map(|one| one.data.public_ip)),
        ELASTIC_NETWORK,
    );
    let free = (1..=254)
        .map(|d| Ipv4Addr::new(a, b, c, d))
        .find(|ip| !taken.contains(ip));
    let public_ip = free.ok_or_else(|| {
        error(
            "AddressLimitExceeded",
            "The maximum number of addresses has been reached.",
        )
    })?;
    let address = ADDRESS.create(cx, &request.tag_specifications, &[], |allocation_id| {
        Address {
            allocation_id,
            public_ip,
            domain: "vpc".to_owned(),
            public_ipv4_pool: "amazon".to_owned(),
            network_border_group: request
                .network_border_group
                .given()
                .unwrap_or(&cx.arn_scope.region)
                .to_owned(),
        }
    })?;
    // Two concurrent allocations could take the same address.
    changes.serialize_on(cx.state, RowKey::new("ec2:allocations", ADDRESS.of.name()));
    changes.put(&address);
    Ok(address.data)
}

fn association_id(cx: &Context<'_>, address: &Record<Address>) -> Option<String> {
    cx.state
        .table()
        .referrer(&address.key)
        .map(|gateway| derived_id("eipassoc", &gateway.id))
}

fn render_address(cx: &Context<'_>, address: Record<Address>) -> DescribedAddress {
    DescribedAddress {
        association_id: association_id(cx, &address),
        address: address.into(),
    }
}

pub(super) fn describe_addresses(
    cx: &Context<'_>,
    request: DescribeAddressesRequest,
    paging: &Paging,
) -> Result<DescribeAddressesResult, Exception> {
    let mut addresses = ADDRESS
        .describe(
            cx,
            (request.allocation_ids, request.filters),
            paging,
            |one| render_address(cx, one),
        )?
        .items;
    addresses.retain(|one| {
        request.public_ips.is_empty()
            || request
                .public_ips
                .contains(&one.address.row.public_ip.to_string())
    });
    Ok(DescribeAddressesResult { addresses })
}

/// The only attribute is a reverse DNS name, which no address has.
pub(super) fn describe_address_attribute(
    cx: &Context<'_>,
    request: DescribeAddressesAttributeRequest,
    paging: &Paging,
) -> Result<DescribeAddressesAttributeResult, Exception> {
    let _ = request.attribute;
    let page = ADDRESS.describe(cx, (request.allocation_ids, Vec::new()), paging, |one| {
        render_address(cx, one)
    })?;
    Ok(DescribeAddressesAttributeResult {
        addresses: page.items,
        next_token: page.next_token,
    })
}

/// Always fails: only NAT gateways hold addresses, and EC2 does not disassociate an address from a NAT gateway.
pub(super) fn disassociate_address(
    cx: &Context<'_>,
    request: DisassociateAddressRequest,
    _: &mut Changes,
) -> Result<Empty, Exception> {
    let id = request.association_id.required("AssociationId")?;
    Err(
        match ADDRESS
            .all(cx)
            .any(|address| association_id(cx, &address).as_deref() == Some(id))
        {
            true => error(
                "OperationNotPermitted",
                "The address belongs to a NAT gateway. Delete the gateway to free it.",
            ),
            false => error(
                "InvalidAssociationID.NotFound",
                format!("The association ID '{id}' does not exist"),
            ),
        },
    )
}

pub(super) fn release_address(
    cx: &Context<'_>,
    request: ReleaseAddressRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let address = ADDRESS.named(cx, &request.allocation_id)?;
    // The allocation id alone identifies the address.
    let _ = request.network_border_group;
    if association_id(cx, &address).is_some() {
        return Err(error(
            "InvalidIPAddress.InUse",
            format!("Address {} is in use.", address.id()),
        ));
    }
    ADDRESS.delete(cx, &address, changes)
}
