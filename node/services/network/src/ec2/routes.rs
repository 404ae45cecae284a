//! Route tables. They choose no path, and only decide which public addresses the tasks of their subnets may reach.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::{
    AssociationState, Destination, Route, RouteTable, RouteTableAssociation, RouteTarget, Vpc,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{Given as _, derived_id, error};

use super::resource::{
    Described, EGRESS_GATEWAY, INTERNET_GATEWAY, NAT_GATEWAY, ROUTE_TABLE, SUBNET, VPC, parse_cidr,
    parse_cidr6,
};
use super::types::*;

/// EC2's quota of routes in one table.
const ROUTES_MAX: usize = 500;
/// The gateway of a VPC's own range.
const LOCAL: &str = "local";

type Table = Record<RouteTable>;

pub(super) fn new_route(destination: Destination, target: RouteTarget, origin: &str) -> Route {
    Route {
        destination,
        target,
        origin: origin.to_owned(),
        state: "active".to_owned(),
    }
}

fn new_table(route_table_id: String, vpc: &Vpc) -> RouteTable {
    let local = new_route(
        Destination::DestinationCidrBlock(vpc.cidr_block),
        RouteTarget::GatewayId(LOCAL.to_owned()),
        "CreateRouteTable",
    );
    RouteTable {
        route_table_id,
        vpc_id: vpc.vpc_id.clone(),
        owner_id: vpc.owner_id.clone(),
        routes: vec![local],
        associations: Vec::new(),
        propagating_vgws: Vec::new(),
    }
}

pub(super) fn main_table(cx: &Context<'_>, vpc: &Record<Vpc>) -> Table {
    let mut table = ROUTE_TABLE.record(cx.request, &[&vpc.key], |id| new_table(id, &vpc.data));
    add_association(cx, &mut table.data, None);
    table
}

/// Associates the table with a subnet, or makes it the main table if there is no subnet. Returns the association's id.
fn add_association(cx: &Context<'_>, table: &mut RouteTable, subnet_id: Option<String>) -> String {
    let id = derived_id("rtbassoc", cx.request);
    table.associations.push(RouteTableAssociation {
        route_table_association_id: id.clone(),
        route_table_id: table.route_table_id.clone(),
        main: subnet_id.is_none(),
        subnet_id,
        association_state: AssociationState::associated(),
    });
    id
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateRouteTableRequest,
    changes: &mut Changes,
) -> Result<CreateRouteTableResult, Exception> {
    let vpc = VPC.named(cx, &request.vpc_id)?;
    let given = (
        request.client_token.given(),
        &request.tag_specifications[..],
    );
    let table = ROUTE_TABLE.create_once(cx, given, &[&vpc.key], |id| new_table(id, &vpc.data))?;
    changes.put(&table);
    Ok(CreateRouteTableResult {
        route_table: table.into(),
        client_token: request.client_token,
    })
}

fn render(cx: &Context<'_>, mut table: Table) -> Described<RouteTable> {
    for route in &mut table.data.routes {
        let exists = match &route.target {
            RouteTarget::GatewayId(id) => id == LOCAL || INTERNET_GATEWAY.get(cx, id).is_ok(),
            RouteTarget::EgressOnlyInternetGatewayId(id) => EGRESS_GATEWAY.get(cx, id).is_ok(),
            RouteTarget::NatGatewayId(id) => NAT_GATEWAY.get(cx, id).is_ok(),
            RouteTarget::VpcPeeringConnectionId(id) => super::resource::PEERING.get(cx, id).is_ok(),
            RouteTarget::TransitGatewayId(_) => true,
        };
        route.state = if exists { "active" } else { "blackhole" }.to_owned();
    }
    table.into()
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeRouteTablesRequest,
    paging: &Paging,
) -> Result<DescribeRouteTablesResult, Exception> {
    let page = ROUTE_TABLE.describe(
        cx,
        (request.route_table_ids, request.filters),
        paging,
        |table| render(cx, table),
    )?;
    Ok(DescribeRouteTablesResult {
        route_tables: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteRouteTableRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let table = ROUTE_TABLE.named(cx, &request.route_table_id)?;
    match table.data.associations.first() {
        Some(association) => {
            Err(ROUTE_TABLE.in_use(&table, &association.route_table_association_id))
        }
        None => ROUTE_TABLE.delete(cx, &table, changes),
    }
}

/// The request's destination, and its canonical text.
fn destination(
    ipv4: &Option<String>,
    ipv6: &Option<String>,
) -> Result<(Destination, String), Exception> {
    if let Some(given) = ipv6.given() {
        refuse_members(&[("DestinationCidrBlock", ipv4.given().is_some())])?;
        return parse_cidr6(given).map(|cidr| {
            (
                Destination::DestinationIpv6CidrBlock(cidr),
                cidr.to_string(),
            )
        });
    }
    let cidr = parse_cidr(
        "destinationCidrBlock",
        ipv4.required("DestinationCidrBlock")?,
    )?;
    Ok((Destination::DestinationCidrBlock(cidr), cidr.to_string()))
}

fn add_route(
    cx: &Context<'_>,
    request: &CreateRouteRequest,
    mut table: Table,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let (destination, cidr) = destination(
        &request.destination_cidr_block,
        &request.destination_ipv6_cidr_block,
    )?;
    let target = target(cx, request)?;
    let routes = &mut table.data.routes;
    if routes.iter().any(|route| route.destination == destination) {
        return Err(error(
            "RouteAlreadyExists",
            format!("The route identified by {cidr} already exists."),
        ));
    }
    if routes.len() >= ROUTES_MAX {
        return Err(error(
            "RouteLimitExceeded",
            format!("A route table can have at most {ROUTES_MAX} routes."),
        ));
    }
    routes.push(new_route(destination, target, "CreateRoute"));
    changes.put(&table);
    Ok(())
}

fn without_route(
    mut table: Table,
    ipv4: &Option<String>,
    ipv6: &Option<String>,
) -> Result<Table, Exception> {
    let (destination, cidr) = destination(ipv4, ipv6)?;
    let removed = table
        .data
        .routes
        .extract_if(.., |route| route.destination == destination)
        .next();
    match removed.map(|route| route.target) {
        Some(RouteTarget::GatewayId(id)) if id == LOCAL => {
            Err(Exception::invalid_parameter(format!(
                "cannot remove local route {cidr} in route table {}",
                table.id()
            )))
        }
        Some(_) => Ok(table),
        None => Err(error(
            "InvalidRoute.NotFound",
            format!(
                "no route with destination-cidr-block {cidr} in route table {}",
                table.id()
            ),
        )),
    }
}

pub(super) fn create_route(
    cx: &Context<'_>,
    request: CreateRouteRequest,
    changes: &mut Changes,
) -> Result<CreateRouteResult, Exception> {
    add_route(
        cx,
        &request,
        ROUTE_TABLE.named(cx, &request.route_table_id)?,
        changes,
    )?;
    Ok(CreateRouteResult { r#return: true })
}

pub(super) fn replace_route(
    cx: &Context<'_>,
    request: CreateRouteRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let table = ROUTE_TABLE.named(cx, &request.route_table_id)?;
    let table = without_route(
        table,
        &request.destination_cidr_block,
        &request.destination_ipv6_cidr_block,
    )?;
    add_route(cx, &request, table, changes).map(|()| Empty {})
}

pub(super) fn delete_route(
    cx: &Context<'_>,
    request: DeleteRouteRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let table = ROUTE_TABLE.named(cx, &request.route_table_id)?;
    changes.put(&without_route(
        table,
        &request.destination_cidr_block,
        &request.destination_ipv6_cidr_block,
    )?);
    Ok(Empty {})
}

fn check_same_vpc(table: &Table, other: &str, its_vpc: &str) -> Result<(), Exception> {
    if table.data.vpc_id != its_vpc {
        return Err(Exception::invalid_parameter(format!(
            "{} and {other} belong to different networks",
            table.id()
        )));
    }
    Ok(())
}

pub(super) fn associate(
    cx: &Context<'_>,
    request: AssociateRouteTableRequest,
    changes: &mut Changes,
) -> Result<AssociateRouteTableResult, Exception> {
    let (mut table, subnet) = (
        ROUTE_TABLE.named(cx, &request.route_table_id)?,
        SUBNET.named(cx, &request.subnet_id)?,
    );
    check_same_vpc(&table, subnet.id(), &subnet.data.vpc_id)?;
    let mut associations = ROUTE_TABLE
        .of_owner(cx, &table.references[0])
        .flat_map(|one| one.data.associations);
    let association_id = match associations.find(|one| one.subnet_id == request.subnet_id) {
        Some(one) if one.route_table_id == table.id() => one.route_table_association_id,
        Some(_) => {
            return Err(error(
                "Resource.AlreadyAssociated",
                format!(
                    "the subnet {} is associated with another route table",
                    subnet.id()
                ),
            ));
        }
        None => add_association(cx, &mut table.data, request.subnet_id),
    };
    // Writing the subnet serializes concurrent calls for that subnet.
    changes.put(&subnet);
    changes.put(&table);
    Ok(AssociateRouteTableResult {
        association_id,
        association_state: AssociationState::associated(),
    })
}

/// Removes an association from its route table, and returns both.
fn without_association(
    cx: &Context<'_>,
    id: &str,
) -> Result<(Table, RouteTableAssociation), Exception> {
    let found = ROUTE_TABLE.all(cx).find_map(|mut table| {
        let association = table
            .data
            .associations
            .extract_if(.., |one| one.route_table_association_id == id)
            .next()?;
        Some((table, association))
    });
    found.ok_or_else(|| {
        error(
            "InvalidAssociationID.NotFound",
            format!("The association ID '{id}' does not exist"),
        )
    })
}

pub(super) fn disassociate(
    cx: &Context<'_>,
    request: DisassociateRouteTableRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (table, association) =
        without_association(cx, request.association_id.required("AssociationId")?)?;
    if association.main {
        return Err(Exception::invalid_parameter(
            "cannot disassociate the main route table association",
        ));
    }
    changes.put(&table);
    Ok(Empty {})
}

pub(super) fn replace_association(
    cx: &Context<'_>,
    request: ReplaceRouteTableAssociationRequest,
    changes: &mut Changes,
) -> Result<ReplaceRouteTableAssociationResult, Exception> {
    let (old, association) =
        without_association(cx, request.association_id.required("AssociationId")?)?;
    let mut new = ROUTE_TABLE.named(cx, &request.route_table_id)?;
    check_same_vpc(&new, old.id(), &old.data.vpc_id)?;
    if old.key == new.key {
        new = old;
    } else {
        changes.put(&old);
    }
    let new_association_id = add_association(cx, &mut new.data, association.subnet_id);
    changes.put(&new);
    Ok(ReplaceRouteTableAssociationResult {
        new_association_id,
        association_state: AssociationState::associated(),
    })
}

fn target(cx: &Context<'_>, request: &CreateRouteRequest) -> Result<RouteTarget, Exception> {
    let given = [
        &request.gateway_id,
        &request.nat_gateway_id,
        &request.egress_only_internet_gateway_id,
        &request.vpc_peering_connection_id,
        &request.transit_gateway_id,
    ];
    let given = given.map(|it| it.given());
    Ok(match given {
        [Some(id), None, None, None, None] if !id.starts_with(NAT_GATEWAY.of.prefix) => {
            RouteTarget::GatewayId(INTERNET_GATEWAY.get(cx, id)?.key.id)
        }
        [Some(id), None, None, None, None] | [None, Some(id), None, None, None] => {
            RouteTarget::NatGatewayId(NAT_GATEWAY.get(cx, id)?.key.id)
        }
        [None, None, Some(id), None, None] => {
            RouteTarget::EgressOnlyInternetGatewayId(EGRESS_GATEWAY.get(cx, id)?.key.id)
        }
        // The connection or the gateway may be one in AWS.
        [None, None, None, Some(id), None] if id.len() <= 32 => {
            RouteTarget::VpcPeeringConnectionId(id.to_owned())
        }
        [None, None, None, None, Some(id)] if id.len() <= 32 => {
            RouteTarget::TransitGatewayId(id.to_owned())
        }
        _ => {
            return Err(error(
                "MissingParameter",
                "The request must contain exactly one of gatewayId, natGatewayId, egressOnlyInternetGatewayId, vpcPeeringConnectionId and transitGatewayId",
            ));
        }
    })
}
