//! Route tables. They are records: no route affects any packet.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use serde_json::{Value, json};

use super::resource::{
    INTERNET_GATEWAY, NAT_GATEWAY, ROUTE_TABLE, SUBNET, Stored, VPC, parse_cidr, parse_cidr6,
    render,
};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, derived_id, error, items, items_mut, text};

/// EC2's quota.
const ROUTES_MAX: usize = 500;

fn new_table(cx: &Context<'_>, vpc: &Stored) -> Value {
    let local = json!({"DestinationCidrBlock": vpc.data["CidrBlock"], "GatewayId": "local", "Origin": "CreateRouteTable", "State": "active"});
    json!({"VpcId": vpc.id(), "OwnerId": cx.arn_scope.account, "Routes": [local], "Associations": [], "PropagatingVgws": []})
}

pub(super) fn main_table(cx: &Context<'_>, vpc: &Stored) -> Stored {
    let mut table = ROUTE_TABLE.record(cx.request, new_table(cx, vpc), &[vpc]);
    add_association(cx, &mut table, &Value::Null);
    table
}

/// Without a subnet it makes the table the main one. Returns the association's id.
fn add_association(cx: &Context<'_>, table: &mut Stored, subnet: &Value) -> String {
    let id = derived_id("rtbassoc", cx.request);
    let association = json!({"RouteTableAssociationId": id, "RouteTableId": table.id(), "SubnetId": subnet, "Main": subnet.is_null(), "AssociationState": associated()});
    items_mut(&mut table.data["Associations"]).push(association);
    id
}

fn associated() -> Value {
    json!({"State": "associated"})
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let vpc = VPC.named(cx, request)?;
    let table = ROUTE_TABLE.create_once(cx, request, new_table(cx, &vpc), &[&vpc])?;
    changes.put(&table);
    Ok(json!({"RouteTable": render(&table), "ClientToken": request.get("ClientToken")}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    ROUTE_TABLE.describe(cx, request, paging, |table| {
        let mut shown = render(table);
        for route in items_mut(&mut shown["Routes"]) {
            let exists = route["GatewayId"] == "local"
                || INTERNET_GATEWAY.get(cx, text(&route["GatewayId"])).is_ok()
                || NAT_GATEWAY.get(cx, text(&route["NatGatewayId"])).is_ok();
            route["State"] = if exists { "active" } else { "blackhole" }.into();
        }
        shown
    })
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let table = ROUTE_TABLE.named(cx, request)?;
    match items(&table.data["Associations"]).first() {
        Some(association) => {
            Err(ROUTE_TABLE.in_use(&table, text(&association["RouteTableAssociationId"])))
        }
        None => ROUTE_TABLE.delete(cx, &table, changes),
    }
}

/// The member that holds the request's destination, and its canonical text.
fn destination(request: &Request) -> Result<(&'static str, String), Exception> {
    match request.text("DestinationIpv6CidrBlock") {
        Some(given) => Ok(("DestinationIpv6CidrBlock", parse_cidr6(given)?)),
        None => Ok((
            "DestinationCidrBlock",
            parse_cidr(
                "destinationCidrBlock",
                request.required("DestinationCidrBlock")?,
            )?
            .to_string(),
        )),
    }
}

fn add_route(
    cx: &Context<'_>,
    request: &Request,
    mut table: Stored,
    changes: &mut Changes,
) -> Result<(), Exception> {
    let ((member, cidr), targets) = (
        destination(request)?,
        (request.text("GatewayId"), request.text("NatGatewayId")),
    );
    request.refuse_unread()?;
    let (target, gateway) = match targets {
        (Some(id), None) if !id.starts_with(NAT_GATEWAY.prefix) => {
            ("GatewayId", INTERNET_GATEWAY.get(cx, id)?)
        }
        (Some(id), None) | (None, Some(id)) => ("NatGatewayId", NAT_GATEWAY.get(cx, id)?),
        _ => {
            return Err(error(
                "MissingParameter",
                "The request must contain exactly one of gatewayId and natGatewayId",
            ));
        }
    };
    let routes = items_mut(&mut table.data["Routes"]);
    if routes.iter().any(|route| route[member] == cidr) {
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
    routes.push(
        json!({member: cidr, target: gateway.id(), "Origin": "CreateRoute", "State": "active"}),
    );
    changes.put(&table);
    Ok(())
}

/// The request's table without the request's route.
fn without_route(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    let (mut table, (member, cidr)) = (ROUTE_TABLE.named(cx, request)?, destination(request)?);
    let removed = items_mut(&mut table.data["Routes"])
        .extract_if(.., |route| route[member] == cidr)
        .next();
    match removed {
        Some(route) if route["GatewayId"] == "local" => Err(Exception::invalid_parameter(format!(
            "cannot remove local route {cidr} in route table {}",
            table.id()
        ))),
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

pub(super) fn create_route(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    add_route(cx, request, ROUTE_TABLE.named(cx, request)?, changes)
        .map(|()| json!({"Return": true}))
}

pub(super) fn replace_route(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    add_route(cx, request, without_route(cx, request)?, changes).map(|()| json!({}))
}

pub(super) fn delete_route(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    changes.put(&without_route(cx, request)?);
    Ok(json!({}))
}

fn check_same_vpc(table: &Stored, other: &Stored) -> Result<(), Exception> {
    if table.data["VpcId"] != other.data["VpcId"] {
        return Err(Exception::invalid_parameter(format!(
            "{} and {} belong to different networks",
            table.id(),
            other.id()
        )));
    }
    Ok(())
}

pub(super) fn associate(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut table, _) = (ROUTE_TABLE.named(cx, request)?, request.get("SubnetId"));
    request.refuse_unread()?;
    let subnet = SUBNET.named(cx, request)?;
    check_same_vpc(&table, &subnet)?;
    let tables = ROUTE_TABLE.of_owner(cx, &table.references[0]);
    let existing = tables
        .iter()
        .flat_map(|one| items(&one.data["Associations"]))
        .find(|one| one["SubnetId"] == subnet.id());
    let id = match existing {
        Some(one) if one["RouteTableId"] == table.id() => {
            text(&one["RouteTableAssociationId"]).to_owned()
        }
        Some(_) => {
            return Err(error(
                "Resource.AlreadyAssociated",
                format!(
                    "the subnet {} is associated with another route table",
                    subnet.id()
                ),
            ));
        }
        None => add_association(cx, &mut table, &subnet.id().into()),
    };
    // Writing the subnet orders concurrent calls for it.
    changes.put(&subnet);
    changes.put(&table);
    Ok(json!({"AssociationId": id, "AssociationState": associated()}))
}

/// The table that has the request's association, without it; and the association.
fn without_association(cx: &Context<'_>, request: &Request) -> Result<(Stored, Value), Exception> {
    let id = request.required("AssociationId")?;
    let found = ROUTE_TABLE.all(cx).into_iter().find_map(|mut table| {
        let association = items_mut(&mut table.data["Associations"])
            .extract_if(.., |one| one["RouteTableAssociationId"] == id)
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

pub(super) fn disassociate(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (table, association) = without_association(cx, request)?;
    if association["Main"] == true {
        return Err(Exception::invalid_parameter(
            "cannot disassociate the main route table association",
        ));
    }
    changes.put(&table);
    Ok(json!({}))
}

pub(super) fn replace_association(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    let ((old, association), mut new) = (
        without_association(cx, request)?,
        ROUTE_TABLE.named(cx, request)?,
    );
    check_same_vpc(&new, &old)?;
    if old.key == new.key {
        new = old;
    } else {
        changes.put(&old);
    }
    let id = add_association(cx, &mut new, &association["SubnetId"]);
    changes.put(&new);
    Ok(json!({"NewAssociationId": id, "AssociationState": associated()}))
}
