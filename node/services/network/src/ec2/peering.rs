//! VPC peering connections. They are only stored, and are active from their creation.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::resource::{Described, PEERING, VPC};
use super::types::*;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Peering {
    vpc_peering_connection_id: String,
    status: Value,
    requester_vpc_info: Value,
    accepter_vpc_info: Value,
}

impl Resource for Peering {
    const KIND: &'static str = "ec2:vpc-peering-connection";
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateVpcPeeringConnectionRequest,
    changes: &mut Changes,
) -> Result<CreateVpcPeeringConnectionResult, Exception> {
    let side = |id: Option<String>| {
        let vpc = VPC.named(cx, &id)?.data;
        Ok::<_, Exception>(
            json!({"VpcId": vpc.vpc_id, "CidrBlock": vpc.cidr_block, "OwnerId": vpc.owner_id, "Region": cx.arn_scope.region}),
        )
    };
    let requester_vpc_info = side(Some(request.vpc_id))?;
    let accepter_vpc_info = side(request.peer_vpc_id)?;
    let peering = PEERING.create(
        cx,
        &request.tag_specifications,
        &[],
        |vpc_peering_connection_id| Peering {
            vpc_peering_connection_id,
            status: json!({"Code": "active", "Message": "Active"}),
            requester_vpc_info,
            accepter_vpc_info,
        },
    )?;
    changes.put(&peering);
    Ok(CreateVpcPeeringConnectionResult {
        vpc_peering_connection: Some(peering.into()),
    })
}

pub(super) fn accept(
    cx: &Context<'_>,
    request: DeleteVpcPeeringConnectionRequest,
    _: &mut Changes,
) -> Result<CreateVpcPeeringConnectionResult, Exception> {
    let peering = PEERING.named(cx, &request.vpc_peering_connection_id)?;
    Ok(CreateVpcPeeringConnectionResult {
        vpc_peering_connection: Some(peering.into()),
    })
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeVpcPeeringConnectionsRequest,
    paging: &Paging,
) -> Result<DescribeVpcPeeringConnectionsResult, Exception> {
    let page = PEERING.describe(
        cx,
        (request.vpc_peering_connection_ids, request.filters),
        paging,
        Described::from,
    )?;
    Ok(DescribeVpcPeeringConnectionsResult {
        vpc_peering_connections: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteVpcPeeringConnectionRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    PEERING.delete(
        cx,
        &PEERING.named(cx, &request.vpc_peering_connection_id)?,
        changes,
    )
}
