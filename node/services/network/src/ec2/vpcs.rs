//! VPCs and subnets. Their ranges are nominal: they select tasks in security group rules, and no address is taken from them.

use ipnet::Ipv4Net;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::{
    AssociationState, CidrAssociation, DEFAULT_GROUP, PrivateDnsNameOptions, Subnet, Vpc,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id, error};
use serde::Serialize;

use super::resource::{
    ACL, Described, EGRESS_GATEWAY, ENDPOINT, GROUP, INTERNET_GATEWAY, ROUTE_TABLE, SUBNET, VPC,
    parse_cidr,
};
use super::types::*;
use super::{acls, groups, interfaces, ipv6, routes, zones};

/// EC2's limits for the prefix length of a VPC or subnet.
pub(super) const PREFIXES: std::ops::RangeInclusive<u8> = 16..=28;
/// Addresses that EC2 reserves in each subnet.
const RESERVED_ADDRESSES: u32 = 5;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedSubnet {
    subnet_arn: String,
    #[serde(flatten)]
    subnet: Described<Subnet>,
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateVpcRequest,
    changes: &mut Changes,
) -> Result<CreateVpcResult, Exception> {
    let cidr = parse_cidr("cidrBlock", request.cidr_block.required("CidrBlock")?)?;
    if !PREFIXES.contains(&cidr.prefix_len()) {
        return Err(error(
            "InvalidVpc.Range",
            format!("The CIDR '{cidr}' is invalid."),
        ));
    }
    let tenancy = request.instance_tenancy.given().unwrap_or("default");
    let mut vpc = VPC.create(cx, &request.tag_specifications, &[], |id| {
        new_vpc(cx, id, cidr, tenancy)
    })?;
    ipv6::add_to_vpc(
        cx,
        &mut vpc.data,
        request.amazon_provided_ipv6_cidr_block,
        &request.ipv6_cidr_block_network_border_group,
    )?;
    put_with_defaults(cx, &vpc, changes);
    Ok(CreateVpcResult { vpc: vpc.into() })
}

/// Handles CreateDefaultVpc. The first call returns the automatically created VPC instead of failing, for scripts that expect no
/// default VPC.
pub(super) fn create_default(
    cx: &Context<'_>,
    _: CreateDefaultVpcRequest,
    changes: &mut Changes,
) -> Result<CreateVpcResult, Exception> {
    let Some(mut vpc) = VPC.all(cx).find(|other| other.data.is_default) else {
        return put_default(cx, false, changes).map(|vpc| CreateVpcResult { vpc: vpc.into() });
    };
    if vpc.data.is_automatic.take().is_none() {
        return Err(error(
            "DefaultVpcAlreadyExists",
            "A Default VPC already exists for this account in this region.",
        ));
    }
    changes.put(&vpc);
    Ok(CreateVpcResult { vpc: vpc.into() })
}

/// Creates the default VPC. Its id is fixed, so two concurrent calls cannot both succeed.
pub fn put_default(
    cx: &Context<'_>,
    is_automatic: bool,
    changes: &mut Changes,
) -> Result<Record<Vpc>, Exception> {
    let cidr = parse_cidr("cidrBlock", "172.31.0.0/16")?;
    let vpc = VPC.record(cx.cluster_id, &[], |id| Vpc {
        is_default: true,
        is_automatic: is_automatic.then_some(true),
        enable_dns_hostnames: Some(true),
        ..new_vpc(cx, id, cidr, "default")
    });
    put_with_defaults(cx, &vpc, changes);
    for (zone, cidr) in zones::names(cx)
        .iter()
        .zip(cidr.subnets(20).into_iter().flatten())
    {
        let subnet = |id| Subnet {
            default_for_az: true,
            map_public_ip_on_launch: true,
            ..new_subnet(id, &vpc.data, cidr, zone)
        };
        changes.put(&SUBNET.record(format_args!("{} {zone}", cx.request), &[&vpc.key], subnet));
    }
    Ok(vpc)
}

pub(super) fn new_vpc(cx: &Context<'_>, vpc_id: String, cidr_block: Ipv4Net, tenancy: &str) -> Vpc {
    let association = CidrAssociation {
        association_id: derived_id("vpc-cidr-assoc", cx.request),
        cidr_block,
        cidr_block_state: AssociationState::associated(),
    };
    Vpc {
        vpc_id,
        cidr_block,
        cidr_block_association_set: vec![association],
        instance_tenancy: tenancy.to_owned(),
        is_default: false,
        is_automatic: None,
        ipv6_cidr_block_association_set: Vec::new(),
        owner_id: cx.arn_scope.account.clone(),
        state: "available".to_owned(),
        dhcp_options_id: "default".to_owned(),
        enable_dns_support: None,
        enable_dns_hostnames: None,
        enable_network_address_usage_metrics: None,
    }
}

pub(super) fn put_with_defaults(cx: &Context<'_>, vpc: &Record<Vpc>, changes: &mut Changes) {
    changes.put(vpc);
    changes.put(&routes::main_table(cx, vpc));
    changes.put(&acls::default_acl(cx, vpc));
    groups::put_default(cx, vpc, changes);
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeVpcsRequest,
    paging: &Paging,
) -> Result<DescribeVpcsResult, Exception> {
    let page = VPC.describe(
        cx,
        (request.vpc_ids, request.filters),
        paging,
        Described::from,
    )?;
    Ok(DescribeVpcsResult {
        vpcs: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn describe_attribute(
    cx: &Context<'_>,
    request: DescribeVpcAttributeRequest,
) -> Result<DescribeVpcAttributeResult, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?.data;
    let mut result = DescribeVpcAttributeResult {
        vpc_id: Some(vpc.vpc_id),
        ..Default::default()
    };
    let (member, value) = match request.attribute.as_str() {
        "enableDnsSupport" => (
            &mut result.enable_dns_support,
            vpc.enable_dns_support.unwrap_or(true),
        ),
        "enableDnsHostnames" => (
            &mut result.enable_dns_hostnames,
            vpc.enable_dns_hostnames.unwrap_or(false),
        ),
        "enableNetworkAddressUsageMetrics" => (
            &mut result.enable_network_address_usage_metrics,
            vpc.enable_network_address_usage_metrics.unwrap_or(false),
        ),
        other => return Err(Exception::unsupported(other)),
    };
    *member = Some(AttributeBooleanValue { value: Some(value) });
    Ok(result)
}

pub(super) fn modify_attribute(
    cx: &Context<'_>,
    request: ModifyVpcAttributeRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut vpc = VPC.named(cx, &request.vpc_id)?;
    for (stored, given) in [
        (&mut vpc.data.enable_dns_support, request.enable_dns_support),
        (
            &mut vpc.data.enable_dns_hostnames,
            request.enable_dns_hostnames,
        ),
        (
            &mut vpc.data.enable_network_address_usage_metrics,
            request.enable_network_address_usage_metrics,
        ),
    ] {
        *stored = given.and_then(|given| given.value).or(*stored);
    }
    changes.put(&vpc);
    Ok(Empty {})
}

/// Deletes a VPC, with its default security group, main route table and default ACL.
pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteVpcRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?;
    if let Some(subnet) = SUBNET.of_owner(cx, &vpc.key).next() {
        return Err(VPC.in_use(&vpc, subnet.id()));
    }
    for group in GROUP.of_owner(cx, &vpc.key) {
        match group.data.group_name == DEFAULT_GROUP {
            true => groups::delete_with_rules(cx, &group, changes)?,
            false => return Err(VPC.in_use(&vpc, group.id())),
        }
    }
    for table in ROUTE_TABLE.of_owner(cx, &vpc.key) {
        match table.data.associations.iter().any(|one| one.main) {
            true => changes.delete(&table),
            false => return Err(VPC.in_use(&vpc, table.id())),
        }
    }
    for acl in ACL.of_owner(cx, &vpc.key) {
        match acl.data.is_default {
            true => changes.delete(&acl),
            false => return Err(VPC.in_use(&vpc, acl.id())),
        }
    }
    for other in [INTERNET_GATEWAY.of, EGRESS_GATEWAY.of, ENDPOINT.of] {
        if let Some(row) = cx
            .state
            .table()
            .referrers_of_kind(&vpc.key, other.kind)
            .next()
        {
            return Err(VPC.in_use(&vpc, &row.key.id));
        }
    }
    changes.delete(&vpc);
    Ok(Empty {})
}

pub(super) fn create_subnet(
    cx: &Context<'_>,
    request: CreateSubnetRequest,
    changes: &mut Changes,
) -> Result<CreateSubnetResult, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?;
    let cidr = parse_cidr("cidrBlock", request.cidr_block.required("CidrBlock")?)?;
    if !PREFIXES.contains(&cidr.prefix_len()) || !vpc.data.cidr_block.contains(&cidr) {
        return Err(error(
            "InvalidSubnet.Range",
            format!("The CIDR '{cidr}' is invalid."),
        ));
    }
    let mut others = SUBNET
        .of_owner(cx, &vpc.key)
        .map(|other| other.data.cidr_block);
    if others.any(|other| other.contains(&cidr) || cidr.contains(&other)) {
        return Err(error(
            "InvalidSubnet.Conflict",
            format!("The CIDR '{cidr}' conflicts with another subnet"),
        ));
    }
    let zone = request
        .availability_zone
        .given()
        .or(request.availability_zone_id.given());
    let zone = zone
        .map(str::to_owned)
        .or_else(|| zones::names(cx).pop_first())
        .unwrap_or_default();
    zones::check(cx, &zone)?;
    let mut subnet = SUBNET.create(cx, &request.tag_specifications, &[&vpc.key], |id| {
        new_subnet(id, &vpc.data, cidr, &zone)
    })?;
    if let Some(block) = request.ipv6_cidr_block.given() {
        ipv6::add_to_subnet(cx, &vpc, &mut subnet.data, block)?;
    }
    // Writing the VPC serializes concurrent calls, so that two subnets cannot overlap.
    changes.put(&vpc);
    changes.put(&subnet);
    Ok(CreateSubnetResult {
        subnet: render_subnet(cx, subnet),
    })
}

pub(super) fn new_subnet(subnet_id: String, vpc: &Vpc, cidr_block: Ipv4Net, zone: &str) -> Subnet {
    Subnet {
        subnet_id,
        vpc_id: vpc.vpc_id.clone(),
        cidr_block,
        availability_zone: zone.to_owned(),
        availability_zone_id: zone.to_owned(),
        owner_id: vpc.owner_id.clone(),
        state: "available".to_owned(),
        available_ip_address_count: cidr_block.hostmask().to_bits() + 1 - RESERVED_ADDRESSES,
        default_for_az: false,
        map_public_ip_on_launch: false,
        assign_ipv6_address_on_creation: false,
        enable_dns64: false,
        ipv6_native: false,
        ipv6_cidr_block_association_set: Vec::new(),
        network_acl_id: None,
        private_dns_name_options_on_launch: PrivateDnsNameOptions {
            hostname_type: "ip-name".to_owned(),
            enable_resource_name_dns_a_record: false,
            enable_resource_name_dns_aaaa_record: false,
        },
    }
}

fn render_subnet(cx: &Context<'_>, subnet: Record<Subnet>) -> DescribedSubnet {
    DescribedSubnet {
        subnet_arn: SUBNET.of.arn(cx, subnet.id()),
        subnet: subnet.into(),
    }
}

pub(super) fn describe_subnets(
    cx: &Context<'_>,
    request: DescribeSubnetsRequest,
    paging: &Paging,
) -> Result<DescribeSubnetsResult, Exception> {
    let page = SUBNET.describe(cx, (request.subnet_ids, request.filters), paging, |one| {
        render_subnet(cx, one)
    })?;
    Ok(DescribeSubnetsResult {
        subnets: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn modify_subnet(
    cx: &Context<'_>,
    request: ModifySubnetAttributeRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut subnet = SUBNET.named(cx, &request.subnet_id)?;
    let options = &mut subnet.data.private_dns_name_options_on_launch;
    for (stored, given) in [
        (
            &mut subnet.data.map_public_ip_on_launch,
            request.map_public_ip_on_launch,
        ),
        (
            &mut subnet.data.assign_ipv6_address_on_creation,
            request.assign_ipv6_address_on_creation,
        ),
        (&mut subnet.data.enable_dns64, request.enable_dns64),
        (
            &mut options.enable_resource_name_dns_aaaa_record,
            request.enable_resource_name_dns_aaaa_record_on_launch,
        ),
        (
            &mut options.enable_resource_name_dns_a_record,
            request.enable_resource_name_dns_a_record_on_launch,
        ),
    ] {
        *stored = given.and_then(|given| given.value).unwrap_or(*stored);
    }
    if let Some(kind) = request.private_dns_hostname_type_on_launch {
        options.hostname_type = kind;
    }
    changes.put(&subnet);
    Ok(Empty {})
}

pub(super) fn delete_subnet(
    cx: &Context<'_>,
    request: DeleteSubnetRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let subnet = SUBNET.named(cx, &request.subnet_id)?;
    if let Some(task) = interfaces::user(cx, |network| network.subnet == subnet.id()) {
        return Err(SUBNET.in_use(&subnet, &task));
    }
    for mut table in ROUTE_TABLE.of_owner(cx, &subnet.references[0]) {
        let removed = table
            .data
            .associations
            .extract_if(.., |one| one.subnet_id.as_deref() == Some(subnet.id()));
        if removed.count() > 0 {
            changes.put(&table);
        }
    }
    SUBNET.delete(cx, &subnet, changes)
}
