//! VPCs and subnets. Their ranges are nominal: they select tasks in security group rules, and no address is taken from them.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use serde_json::{Value, json};

use super::resource::{ACL, GROUP, ROUTE_TABLE, SUBNET, Stored, VPC, parse_cidr, render};
use super::{acls, groups, interfaces, routes, zones};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, derived_id, error, items, items_mut, text};

/// EC2's limits for the prefix length of a VPC or subnet.
const PREFIXES: std::ops::RangeInclusive<u8> = 16..=28;
/// Addresses that EC2 reserves in each subnet.
const RESERVED_ADDRESSES: u32 = 5;
/// The member of each attribute in requests and responses, its name in DescribeVpcAttribute and in the row, and its default.
const ATTRIBUTES: [(&str, &str, bool); 3] = [
    ("EnableDnsSupport", "enableDnsSupport", true),
    ("EnableDnsHostnames", "enableDnsHostnames", false),
    (
        "EnableNetworkAddressUsageMetrics",
        "enableNetworkAddressUsageMetrics",
        false,
    ),
];

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (given, tenancy) = (request.text("CidrBlock"), request.text("InstanceTenancy"));
    if given.is_none() {
        request.get("TagSpecifications");
        request.refuse_unread()?;
    }
    let cidr = parse_cidr("cidrBlock", request.required("CidrBlock")?)?;
    if !PREFIXES.contains(&cidr.prefix_len()) {
        return Err(error(
            "InvalidVpc.Range",
            format!("The CIDR '{cidr}' is invalid."),
        ));
    }
    let vpc = VPC.create(
        cx,
        request,
        new_vpc(cx, cidr, tenancy.unwrap_or("default")),
        &[],
    )?;
    put_with_defaults(cx, &vpc, changes);
    Ok(json!({"Vpc": render(&vpc)}))
}

/// Its id is the same each time, so that two concurrent calls cannot both succeed.
pub(super) fn create_default(cx: &Context<'_>, _: &Request, changes: &mut Changes) -> Response {
    let cidr = parse_cidr("cidrBlock", "172.31.0.0/16")?;
    let mut vpc = VPC.record(cx.cluster_id, new_vpc(cx, cidr, "default"), &[]);
    if VPC
        .all(cx)
        .iter()
        .any(|other| other.data["IsDefault"] == true)
    {
        return Err(error(
            "DefaultVpcAlreadyExists",
            "A Default VPC already exists for this account in this region.",
        ));
    }
    (vpc.data["IsDefault"], vpc.data["enableDnsHostnames"]) = (true.into(), true.into());
    put_with_defaults(cx, &vpc, changes);
    for (zone, cidr) in zones::names(cx)
        .iter()
        .zip(cidr.subnets(20).into_iter().flatten())
    {
        let mut subnet = SUBNET.record(
            format_args!("{} {zone}", cx.request),
            new_subnet(cx, &vpc, cidr, zone),
            &[&vpc],
        );
        (
            subnet.data["DefaultForAz"],
            subnet.data["MapPublicIpOnLaunch"],
        ) = (true.into(), true.into());
        changes.put(&subnet);
    }
    Ok(json!({"Vpc": render(&vpc)}))
}

fn new_vpc(cx: &Context<'_>, cidr: Ipv4Net, tenancy: &str) -> Value {
    json!({
        "CidrBlock": cidr, "InstanceTenancy": tenancy, "IsDefault": false, "OwnerId": cx.arn_scope.account, "State": "available", "DhcpOptionsId": "default",
        "CidrBlockAssociationSet": [{"AssociationId": derived_id("vpc-cidr-assoc", cx.request), "CidrBlock": cidr, "CidrBlockState": {"State": "associated"}}],
    })
}

fn put_with_defaults(cx: &Context<'_>, vpc: &Stored, changes: &mut Changes) {
    changes.put(vpc);
    changes.put(&routes::main_table(cx, vpc));
    changes.put(&acls::default_acl(cx, vpc));
    groups::put_default(cx, vpc, changes);
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    VPC.describe(cx, request, paging, render)
}

pub(super) fn describe_attribute(cx: &Context<'_>, request: &Request) -> Response {
    let (vpc, wanted) = (VPC.named(cx, request)?, request.required("Attribute")?);
    let (member, name, default) = ATTRIBUTES
        .into_iter()
        .find(|(_, name, _)| *name == wanted)
        .ok_or_else(|| Exception::unsupported(wanted))?;
    Ok(json!({"VpcId": vpc.id(), member: {"Value": vpc.data[name].as_bool().unwrap_or(default)}}))
}

pub(super) fn modify_attribute(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let mut vpc = VPC.named(cx, request)?;
    for (member, name, _) in ATTRIBUTES {
        if let Some(value) = request.get(member)["Value"].as_bool() {
            vpc.data[name] = value.into();
        }
    }
    changes.put(&vpc);
    Ok(json!({}))
}

/// Its default group, main route table and ACL go with it.
pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let vpc = VPC.named(cx, request)?;
    for kind in super::resource::STORED {
        for record in kind.of_owner(cx, &vpc.key) {
            let is_main = items(&record.data["Associations"])
                .iter()
                .any(|one| one["Main"] == true);
            if kind.kind == GROUP.kind && record.data["GroupName"] == groups::DEFAULT {
                groups::delete_with_rules(cx, &record, changes)?;
            } else if kind.kind == ACL.kind || is_main {
                changes.delete(&record);
            } else {
                return Err(VPC.in_use(&vpc, record.id()));
            }
        }
    }
    changes.delete(&vpc);
    Ok(json!({}))
}

pub(super) fn create_subnet(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let vpc = VPC.named(cx, request)?;
    let cidr = parse_cidr("cidrBlock", request.required("CidrBlock")?)?;
    let range = |record: &Stored| parse_cidr("cidrBlock", text(&record.data["CidrBlock"]));
    if !PREFIXES.contains(&cidr.prefix_len()) || !range(&vpc)?.contains(&cidr) {
        return Err(error(
            "InvalidSubnet.Range",
            format!("The CIDR '{cidr}' is invalid."),
        ));
    }
    for other in SUBNET.of_owner(cx, &vpc.key) {
        if range(&other)?.contains(&cidr) || cidr.contains(&range(&other)?) {
            return Err(error(
                "InvalidSubnet.Conflict",
                format!("The CIDR '{cidr}' conflicts with another subnet"),
            ));
        }
    }
    let zone = request
        .text("AvailabilityZone")
        .or(request.text("AvailabilityZoneId"));
    let zone = zone
        .map(str::to_owned)
        .or_else(|| zones::names(cx).pop_first())
        .unwrap_or_default();
    zones::check(cx, &zone)?;
    let subnet = SUBNET.create(cx, request, new_subnet(cx, &vpc, cidr, &zone), &[&vpc])?;
    // Writing the VPC orders concurrent calls, which could overlap each other.
    changes.put(&vpc);
    changes.put(&subnet);
    Ok(json!({"Subnet": render_subnet(cx, &subnet)}))
}

fn new_subnet(cx: &Context<'_>, vpc: &Stored, cidr: Ipv4Net, zone: &str) -> Value {
    json!({
        "VpcId": vpc.id(), "CidrBlock": cidr, "AvailabilityZone": zone, "AvailabilityZoneId": zone, "OwnerId": cx.arn_scope.account, "State": "available",
        "AvailableIpAddressCount": cidr.hostmask().to_bits() + 1 - RESERVED_ADDRESSES, "DefaultForAz": false, "MapPublicIpOnLaunch": false,
        "AssignIpv6AddressOnCreation": false, "EnableDns64": false, "Ipv6Native": false,
        "PrivateDnsNameOptionsOnLaunch": {"HostnameType": "ip-name", "EnableResourceNameDnsARecord": false, "EnableResourceNameDnsAAAARecord": false},
    })
}

fn render_subnet(cx: &Context<'_>, subnet: &Stored) -> Value {
    let mut shown = render(subnet);
    shown["SubnetArn"] = SUBNET.arn(cx, subnet.id()).into();
    shown
}

pub(super) fn describe_subnets(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    SUBNET.describe(cx, request, paging, |subnet| render_subnet(cx, subnet))
}

pub(super) fn modify_subnet(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let mut subnet = SUBNET.named(cx, request)?;
    if let Some(value) = request.get("MapPublicIpOnLaunch")["Value"].as_bool() {
        subnet.data["MapPublicIpOnLaunch"] = value.into();
    }
    let options = &mut subnet.data["PrivateDnsNameOptionsOnLaunch"];
    if let Some(value) = request.get("EnableResourceNameDnsARecordOnLaunch")["Value"].as_bool() {
        options["EnableResourceNameDnsARecord"] = value.into();
    }
    if let Some(value) = request.text("PrivateDnsHostnameTypeOnLaunch") {
        options["HostnameType"] = value.into();
    }
    changes.put(&subnet);
    Ok(json!({}))
}

pub(super) fn delete_subnet(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let subnet = SUBNET.named(cx, request)?;
    if let Some(task) = interfaces::user(cx, |network| network.subnet == subnet.id()) {
        return Err(SUBNET.in_use(&subnet, &task));
    }
    for mut table in ROUTE_TABLE.of_owner(cx, &subnet.references[0]) {
        let associations = items_mut(&mut table.data["Associations"]);
        if associations
            .extract_if(.., |one| one["SubnetId"] == subnet.id())
            .count()
            > 0
        {
            changes.put(&table);
        }
    }
    SUBNET.delete(cx, &subnet, changes)
}
