//! The resources and condition keys of EC2's operations.

use quorate_aws::arn;
use serde_json::{Map, Value};

use super::resource::{ROUTE_TABLE, ResourceType, VPC};
use crate::access::{Need, values_at};
use crate::context::Context;
use crate::operation::Operation;
use crate::untyped::items;

/// The keys of each type of resource, and the members of its row that hold their values.
const KEYS: [(&str, &str, &str); 12] = [
    ("elastic-ip", "ec2:AllocationId", "AllocationId"),
    ("elastic-ip", "ec2:Domain", "Domain"),
    ("elastic-ip", "ec2:PublicIpAddress", "PublicIp"),
    (
        "internet-gateway",
        "ec2:InternetGatewayID",
        "InternetGatewayId",
    ),
    ("network-acl", "ec2:NetworkAclID", "NetworkAclId"),
    ("route-table", "ec2:RouteTableID", "RouteTableId"),
    ("security-group", "ec2:SecurityGroupID", "GroupId"),
    ("subnet", "ec2:AvailabilityZone", "AvailabilityZone"),
    ("subnet", "ec2:AvailabilityZoneId", "AvailabilityZoneId"),
    ("subnet", "ec2:SubnetID", "SubnetId"),
    ("vpc", "ec2:Tenancy", "InstanceTenancy"),
    ("vpc", "ec2:VpcID", "VpcId"),
];

pub(super) fn of(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    let mut needs = Vec::new();
    for template in operation.resources() {
        let (kind, member) = template.split_once('{').unwrap_or((template, ""));
        let ids = ids(cx, member.trim_end_matches('}'), input);
        // A further resource that the request leaves out is not involved.
        if ids.is_empty() && (member.is_empty() || needs.is_empty()) {
            let resource = match kind.trim_end_matches('*') {
                "" => "*".to_owned(),
                kind => arn::regional(cx.arn_scope, super::NAME, &format!("{kind}*")),
            };
            needs.push(Need::new(operation.action(), resource));
        }
        needs.extend(ids.iter().map(|id| existing(cx, operation.action(), id)));
    }
    for need in &mut needs {
        need.keys.add("ec2:Region", &cx.arn_scope.region);
    }
    needs
}

/// The resources that a member stands for, as its handler finds them.
fn ids(cx: &Context<'_>, member: &str, input: &Map<String, Value>) -> Vec<String> {
    let given = values_at(input, member);
    let matching = |kind: &ResourceType, is_it: &dyn Fn(&Value) -> bool| {
        let found = kind.all(cx).into_iter().filter(|one| is_it(&one.data));
        found.map(|one| one.key.id).collect()
    };
    match member {
        "SecurityGroupRules" => values_at(input, "SecurityGroupRules.SecurityGroupRuleId"),
        "AssociationId" => matching(&ROUTE_TABLE, &|table| {
            items(&table["Associations"])
                .iter()
                .any(|one| given.iter().any(|id| one["RouteTableAssociationId"] == *id))
        }),
        "VpcId" if given.is_empty() => matching(&VPC, &|vpc| vpc["IsDefault"] == true),
        _ => given,
    }
}

/// An id says what type its resource is.
fn existing(cx: &Context<'_>, action: String, id: &str) -> Need {
    let Some(kind) = ResourceType::of(id) else {
        return Need::new(action, "*");
    };
    let need = Need::new(action, kind.arn(cx, id));
    let Ok(record) = kind.get(cx, id) else {
        return need;
    };
    let mut need = need.tagged(Some(&record.tags));
    for (_, key, member) in KEYS.iter().filter(|(of, ..)| *of == kind.name()) {
        if let Some(value) = record.data[member].as_str() {
            need.keys.add(*key, value);
        }
    }
    if let Some(vpc) = record.data["VpcId"].as_str().filter(|vpc| *vpc != id) {
        need.keys.add("ec2:Vpc", VPC.arn(cx, vpc));
    }
    need
}
