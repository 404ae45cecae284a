//! Internet gateways, NAT gateways and elastic addresses. They are records: tasks reach other networks through their machine either way.

use std::net::Ipv4Addr;

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::table::RowKey;
use serde_json::json;

use super::resource::{ADDRESS, INTERNET_GATEWAY, NAT_GATEWAY, SUBNET, Stored, VPC, render};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, derived_id, error, items, pick};

/// Elastic addresses come from a range for documentation (RFC 5737), so nobody can take one for a real address.
const ELASTIC_NETWORK: [u8; 3] = [203, 0, 113];

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let gateway = INTERNET_GATEWAY.create(
        cx,
        request,
        json!({"OwnerId": cx.arn_scope.account, "Attachments": []}),
        &[],
    )?;
    changes.put(&gateway);
    Ok(json!({"InternetGateway": render(&gateway)}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    INTERNET_GATEWAY.describe(cx, request, paging, render)
}

pub(super) fn attach(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut gateway, vpc) = (
        INTERNET_GATEWAY.named(cx, request)?,
        VPC.named(cx, request)?,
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
    if !INTERNET_GATEWAY.of_owner(cx, &vpc.key).is_empty() {
        return Err(Exception::invalid_parameter(format!(
            "Network {} already has an internet gateway attached",
            vpc.id()
        )));
    }
    gateway.data["Attachments"] = json!([{"VpcId": vpc.id(), "State": "available"}]);
    gateway.references = vec![vpc.key.clone()];
    changes.put(&vpc);
    changes.put(&gateway);
    Ok(json!({}))
}

pub(super) fn detach(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut gateway, vpc) = (
        INTERNET_GATEWAY.named(cx, request)?,
        VPC.named(cx, request)?,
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
    gateway.data["Attachments"] = json!([]);
    changes.put(&gateway);
    Ok(json!({}))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let gateway = INTERNET_GATEWAY.named(cx, request)?;
    match gateway.references.first() {
        Some(vpc) => Err(INTERNET_GATEWAY.in_use(&gateway, &vpc.id)),
        None => INTERNET_GATEWAY.delete(cx, &gateway, changes),
    }
}

pub(super) fn create_nat(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    if request.text("AvailabilityMode") == Some("regional") {
        return Err(Exception::unsupported("AvailabilityMode regional"));
    }
    let (subnet, connectivity) = (
        SUBNET.named(cx, request)?,
        request.text("ConnectivityType").unwrap_or("public"),
    );
    let address = (connectivity == "public")
        .then(|| ADDRESS.named(cx, request))
        .transpose()?;
    let mut primary = address.as_ref().map_or_else(
        || json!({}),
        |address| pick(&address.data, &["AllocationId", "PublicIp"]),
    );
    (primary["IsPrimary"], primary["Status"]) = (true.into(), "succeeded".into());
    let data = json!({
        "SubnetId": subnet.id(), "VpcId": subnet.data["VpcId"], "State": "available", "ConnectivityType": connectivity, "AvailabilityMode": "zonal",
        "CreateTime": cx.now.as_epoch_seconds(), "NatGatewayAddresses": [primary],
    });
    let owners: Vec<&Stored> = [&subnet].into_iter().chain(&address).collect();
    let gateway = NAT_GATEWAY.create_once(cx, request, data, &owners)?;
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
    Ok(json!({"NatGateway": render(&gateway), "ClientToken": request.get("ClientToken")}))
}

pub(super) fn describe_nat(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    NAT_GATEWAY.describe(cx, request, paging, render)
}

pub(super) fn delete_nat(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let gateway = NAT_GATEWAY.named(cx, request)?;
    changes.delete(&gateway);
    Ok(json!({"NatGatewayId": gateway.id()}))
}

/// None can be created. The CDK asks for them when it looks up a VPC.
pub(super) fn describe_vpn(_: &Context<'_>, request: &Request) -> Response {
    request.get("Filters");
    match request.texts("VpnGatewayIds").first() {
        Some(id) => Err(error(
            "InvalidVpnGatewayID.NotFound",
            format!("The vpnGateway ID '{id}' does not exist"),
        )),
        None => Ok(json!({"VpnGateways": []})),
    }
}

pub(super) fn allocate_address(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    // EC2 also answers `vpc` to either domain.
    request.get("Domain");
    let (taken, [a, b, c]) = (ADDRESS.all(cx), ELASTIC_NETWORK);
    let free = (1..=254)
        .map(|d| Ipv4Addr::new(a, b, c, d).to_string())
        .find(|ip| taken.iter().all(|other| other.data["PublicIp"] != *ip));
    let ip = free.ok_or_else(|| {
        error(
            "AddressLimitExceeded",
            "The maximum number of addresses has been reached.",
        )
    })?;
    let group = request
        .text("NetworkBorderGroup")
        .unwrap_or(&cx.arn_scope.region);
    let address = ADDRESS.create(cx, request, json!({"PublicIp": ip, "Domain": "vpc", "PublicIpv4Pool": "amazon", "NetworkBorderGroup": group}), &[])?;
    // Every allocation writes this row, so that two concurrent ones do not take the same address.
    let order = RowKey::new("ec2:allocations", ADDRESS.name());
    changes
        .put(&Record::at(cx.state, &order).unwrap_or_else(|| Record::with_key(order, json!({}))));
    changes.put(&address);
    Ok(address.data)
}

fn association_id(cx: &Context<'_>, address: &Stored) -> Option<String> {
    cx.state
        .table()
        .referrer(&address.key)
        .map(|gateway| derived_id("eipassoc", &gateway.id))
}

pub(super) fn describe_addresses(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let mut response = ADDRESS.describe(cx, request, paging, |address| {
        let mut shown = render(address);
        shown["AssociationId"] = association_id(cx, address).into();
        shown
    })?;
    let wanted = request.list("PublicIps");
    if !wanted.is_empty() {
        response["Addresses"] = items(&response["Addresses"])
            .iter()
            .filter(|one| wanted.contains(&one["PublicIp"]))
            .cloned()
            .collect();
    }
    Ok(response)
}

/// The only attribute is a reverse DNS name, which no address has.
pub(super) fn describe_address_attribute(
    cx: &Context<'_>,
    request: &Request,
    paging: &Paging,
) -> Response {
    request.get("Attribute");
    ADDRESS.describe(cx, request, paging, |address| {
        pick(&address.data, &["AllocationId", "PublicIp"])
    })
}

/// Only NAT gateways hold addresses, and EC2 refuses to take one from them.
pub(super) fn disassociate_address(
    cx: &Context<'_>,
    request: &Request,
    _: &mut Changes,
) -> Response {
    let id = request.required("AssociationId")?;
    Err(
        match ADDRESS
            .all(cx)
            .iter()
            .any(|address| association_id(cx, address).as_deref() == Some(id))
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
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let address = ADDRESS.named(cx, request)?;
    // The allocation's id identifies it.
    request.get("NetworkBorderGroup");
    if association_id(cx, &address).is_some() {
        return Err(error(
            "InvalidIPAddress.InUse",
            format!("Address {} is in use.", address.id()),
        ));
    }
    ADDRESS.delete(cx, &address, changes)
}
