//! VPC peering connections, which let the tasks of two VPCs reach each other. They are active from their creation, so creating one
//! needs the permission on both VPCs.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::{PeeredVpc, Peering, PeeringStatus, Vpc};
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;

use super::resource::{Described, PEERING, VPC};
use super::types::*;

pub(super) fn new(cx: &Context<'_>, id: String, requester: &Vpc, accepter: &Vpc) -> Peering {
    let end = |vpc: &Vpc| PeeredVpc {
        vpc_id: vpc.vpc_id.clone(),
        cidr_block: vpc.cidr_block,
        owner_id: vpc.owner_id.clone(),
        region: cx.arn_scope.region.clone(),
    };
    Peering {
        vpc_peering_connection_id: id,
        status: PeeringStatus {
            code: "active".to_owned(),
            message: "Active".to_owned(),
        },
        requester_vpc_info: end(requester),
        accepter_vpc_info: end(accepter),
    }
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateVpcPeeringConnectionRequest,
    changes: &mut Changes,
) -> Result<CreateVpcPeeringConnectionResult, Exception> {
    let requester = VPC.named(cx, &request.vpc_id)?.data;
    let accepter = VPC.named(cx, &request.peer_vpc_id)?.data;
    let peering = PEERING.create(cx, &request.tag_specifications, &[], |id| {
        new(cx, id, &requester, &accepter)
    })?;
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
