//! IPv6 blocks and egress-only gateways. They are only stored: tasks have no IPv6 address.

use std::net::Ipv6Addr;

use ipnet::Ipv6Net;
use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::ec2::{
    AssociationState, EgressOnlyGateway, GatewayAttachment, Ipv6Association, Subnet, Vpc,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};
use sha2::{Digest as _, Sha256};

use super::resource::{
    Described, EGRESS_GATEWAY, SUBNET, VPC, associated, association_id, parse_cidr6,
};
use super::types::*;

fn add(
    cx: &Context<'_>,
    set: &mut Vec<Ipv6Association>,
    association_id: String,
    ipv6_cidr_block: Ipv6Net,
) -> Result<(), Exception> {
    if !set.is_empty() {
        return Err(error(
            "CidrLimitExceeded",
            "A VPC or a subnet can have only one IPv6 block.",
        ));
    }
    set.push(Ipv6Association {
        association_id,
        ipv6_cidr_block,
        ipv6_cidr_block_state: AssociationState::associated(),
        ipv6_pool: "Amazon".to_owned(),
        network_border_group: cx.arn_scope.region.clone(),
    });
    Ok(())
}

/// Adds a block to a VPC, from the range that is reserved for documentation (RFC 3849).
pub(super) fn add_to_vpc(
    cx: &Context<'_>,
    vpc: &mut Vpc,
    is_wanted: Option<bool>,
    border_group: &Option<String>,
) -> Result<(), Exception> {
    if border_group
        .given()
        .is_some_and(|group| group != cx.arn_scope.region)
    {
        return Err(Exception::unsupported(
            "A network border group other than the region",
        ));
    }
    if is_wanted != Some(true) {
        return Ok(());
    }
    let hash = Sha256::digest(&vpc.vpc_id);
    let first = Ipv6Addr::new(
        0x2001,
        0xdb8,
        u16::from_be_bytes([hash[0], hash[1]]),
        u16::from(hash[2]) << 8,
        0,
        0,
        0,
        0,
    );
    add(
        cx,
        &mut vpc.ipv6_cidr_block_association_set,
        association_id("vpc-cidr-assoc", &vpc.vpc_id),
        Ipv6Net::new_assert(first, 56),
    )
}

pub(super) fn add_to_subnet(
    cx: &Context<'_>,
    vpc: &Record<Vpc>,
    subnet: &mut Subnet,
    block: &str,
) -> Result<(), Exception> {
    let cidr = parse_cidr6(block)?;
    if cidr.prefix_len() > 64
        || !vpc
            .data
            .ipv6_cidr_block_association_set
            .iter()
            .any(|it| it.ipv6_cidr_block.contains(&cidr))
    {
        return Err(error(
            "InvalidSubnet.Range",
            format!("The IPv6 CIDR '{cidr}' is invalid."),
        ));
    }
    if of_subnets(cx, vpc)
        .any(|it| it.ipv6_cidr_block.contains(&cidr) || cidr.contains(&it.ipv6_cidr_block))
    {
        return Err(error(
            "InvalidSubnet.Conflict",
            format!("The CIDR '{cidr}' conflicts with another subnet"),
        ));
    }
    add(
        cx,
        &mut subnet.ipv6_cidr_block_association_set,
        association_id("subnet-cidr-assoc", &subnet.subnet_id),
        cidr,
    )
}

fn of_subnets(cx: &Context<'_>, vpc: &Record<Vpc>) -> impl Iterator<Item = Ipv6Association> {
    SUBNET
        .of_owner(cx, &vpc.key)
        .flat_map(|subnet| subnet.data.ipv6_cidr_block_association_set)
}

fn removed(set: &mut Vec<Ipv6Association>) -> Option<Ipv6Association> {
    Some(Ipv6Association {
        ipv6_cidr_block_state: AssociationState {
            state: "disassociated".to_owned(),
        },
        ..set.pop()?
    })
}

pub(super) fn associate_vpc(
    cx: &Context<'_>,
    request: AssociateVpcCidrBlockRequest,
    changes: &mut Changes,
) -> Result<AssociateVpcCidrBlockResult, Exception> {
    let mut vpc = VPC.named(cx, &request.vpc_id)?;
    if request.amazon_provided_ipv6_cidr_block != Some(true) {
        return Err(error(
            "MissingParameter",
            "The request must contain AmazonProvidedIpv6CidrBlock",
        ));
    }
    add_to_vpc(
        cx,
        &mut vpc.data,
        Some(true),
        &request.ipv6_cidr_block_network_border_group,
    )?;
    changes.put(&vpc);
    Ok(AssociateVpcCidrBlockResult {
        vpc_id: vpc.key.id,
        ipv6_cidr_block_association: vpc.data.ipv6_cidr_block_association_set.pop(),
    })
}

pub(super) fn disassociate_vpc(
    cx: &Context<'_>,
    request: DisassociateVpcCidrBlockRequest,
    changes: &mut Changes,
) -> Result<AssociateVpcCidrBlockResult, Exception> {
    let missing = || {
        error(
            "InvalidVpcCidrBlockAssociationID.NotFound",
            "The IPv6 block association does not exist",
        )
    };
    let mut vpc = VPC
        .named(cx, &associated(cx, &request.association_id))
        .map_err(|_| missing())?;
    if let Some(used) = of_subnets(cx, &vpc).next() {
        return Err(error(
            "InvalidCidrBlock.InUse",
            format!("A subnet has the block {}", used.ipv6_cidr_block),
        ));
    }
    let old = removed(&mut vpc.data.ipv6_cidr_block_association_set).ok_or_else(missing)?;
    changes.put(&vpc);
    Ok(AssociateVpcCidrBlockResult {
        vpc_id: vpc.key.id,
        ipv6_cidr_block_association: Some(old),
    })
}

pub(super) fn associate_subnet(
    cx: &Context<'_>,
    request: AssociateSubnetCidrBlockRequest,
    changes: &mut Changes,
) -> Result<AssociateSubnetCidrBlockResult, Exception> {
    let mut subnet = SUBNET.named(cx, &request.subnet_id)?;
    let vpc = VPC.get(cx, &subnet.data.vpc_id)?;
    add_to_subnet(
        cx,
        &vpc,
        &mut subnet.data,
        request.ipv6_cidr_block.required("Ipv6CidrBlock")?,
    )?;
    changes.put(&vpc);
    changes.put(&subnet);
    Ok(AssociateSubnetCidrBlockResult {
        subnet_id: Some(subnet.key.id),
        ipv6_cidr_block_association: subnet.data.ipv6_cidr_block_association_set.pop(),
    })
}

pub(super) fn disassociate_subnet(
    cx: &Context<'_>,
    request: DisassociateSubnetCidrBlockRequest,
    changes: &mut Changes,
) -> Result<AssociateSubnetCidrBlockResult, Exception> {
    let missing = || {
        error(
            "InvalidSubnetCidrBlockAssociationID.NotFound",
            "The IPv6 block association does not exist",
        )
    };
    let mut subnet = SUBNET
        .named(cx, &associated(cx, &request.association_id))
        .map_err(|_| missing())?;
    let old = removed(&mut subnet.data.ipv6_cidr_block_association_set).ok_or_else(missing)?;
    changes.put(&subnet);
    Ok(AssociateSubnetCidrBlockResult {
        subnet_id: Some(subnet.key.id),
        ipv6_cidr_block_association: Some(old),
    })
}

pub(super) fn create_gateway(
    cx: &Context<'_>,
    request: CreateEgressOnlyInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<CreateEgressOnlyInternetGatewayResult, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?;
    let attachments = vec![GatewayAttachment {
        vpc_id: request.vpc_id,
        state: "attached".to_owned(),
    }];
    let gateway = EGRESS_GATEWAY.create_once(
        cx,
        (request.client_token.given(), &request.tag_specifications),
        &[&vpc.key],
        |id| EgressOnlyGateway {
            egress_only_internet_gateway_id: id,
            attachments,
        },
    )?;
    changes.put(&gateway);
    Ok(CreateEgressOnlyInternetGatewayResult {
        egress_only_internet_gateway: Some(gateway.into()),
        client_token: request.client_token,
    })
}

/// Describes egress-only gateways. As in EC2, unknown ids are ignored.
pub(super) fn describe_gateways(
    cx: &Context<'_>,
    request: DescribeEgressOnlyInternetGatewaysRequest,
    paging: &Paging,
) -> Result<DescribeEgressOnlyInternetGatewaysResult, Exception> {
    let (ids, unknown): (Vec<_>, Vec<_>) = request
        .egress_only_internet_gateway_ids
        .into_iter()
        .partition(|id| EGRESS_GATEWAY.get(cx, id).is_ok());
    if ids.is_empty() && !unknown.is_empty() {
        return Ok(Default::default());
    }
    let page = EGRESS_GATEWAY.describe(cx, (ids, request.filters), paging, Described::from)?;
    Ok(DescribeEgressOnlyInternetGatewaysResult {
        egress_only_internet_gateways: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete_gateway(
    cx: &Context<'_>,
    request: DeleteEgressOnlyInternetGatewayRequest,
    changes: &mut Changes,
) -> Result<DeleteEgressOnlyInternetGatewayResult, Exception> {
    changes.delete(&EGRESS_GATEWAY.named(cx, &request.egress_only_internet_gateway_id)?);
    Ok(DeleteEgressOnlyInternetGatewayResult {
        return_code: Some(true),
    })
}
