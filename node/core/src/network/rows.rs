//! The rows of the generic table that the network acts on. EC2's and Cloud Map's handlers write them, with the member names of their responses.

use ipnet::Ipv4Net;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::state::State;
use crate::table::{Row, RowKey};

/// The kind of a VPC.
pub const VPC: &str = "ec2:vpc";
/// The kind of a subnet.
pub const SUBNET: &str = "ec2:subnet";
/// The kind of a security group.
pub const GROUP: &str = "ec2:security-group";
/// Marks a deleted group. A service that still names it would otherwise start unfiltered tasks, as it does with an unknown group.
pub const DELETED_GROUP: &str = "ec2:deleted-security-group";
/// The kind of a security group's rule.
pub const RULE: &str = "ec2:security-group-rule";
/// The kind of a Cloud Map namespace.
pub const NAMESPACE: &str = "servicediscovery:namespace";
/// The kind of a Cloud Map service.
pub const SERVICE: &str = "servicediscovery:service";
/// The kind of an instance of `RegisterInstance`. Its id is `SERVICE/INSTANCE`.
pub const INSTANCE: &str = "servicediscovery:instance";
/// The kind of the row that starts a round of `quorate network check`.
pub const CHECK: &str = "quorate:network-check";

/// A subnet of a VPC.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Subnet {
    /// Its VPC.
    pub vpc_id: String,
    /// Its nominal range.
    pub cidr_block: Ipv4Net,
    /// Its zone.
    pub availability_zone: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Vpc {
    pub(super) cidr_block: Ipv4Net,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Group {
    pub(super) vpc_id: String,
    group_name: String,
}

pub(crate) fn parse<T: DeserializeOwned>(row: &Row) -> Option<T> {
    serde_json::from_str(row.value.body.text()).ok()
}

pub(super) fn get<T: DeserializeOwned>(state: &State, kind: &str, id: &str) -> Option<T> {
    parse(state.table().get(&RowKey::new(kind, id))?)
}

/// The rows of one kind that belong to a VPC, with their ids.
pub(super) fn in_vpc<T: DeserializeOwned>(
    state: &State,
    vpc: &str,
    kind: &str,
) -> Vec<(String, T)> {
    let rows = state
        .table()
        .referrers_of_kind(&RowKey::new(VPC, vpc), kind);
    rows.filter_map(|row| Some((row.key.id.clone(), parse(row)?)))
        .collect()
}

/// The subnet with this id.
#[must_use]
pub fn subnet(state: &State, id: &str) -> Option<Subnet> {
    get(state, SUBNET, id)
}

/// The VPC of the group with this id.
#[must_use]
pub fn vpc_of_group(state: &State, id: &str) -> Option<String> {
    get(state, GROUP, id).map(|group: Group| group.vpc_id)
}

pub(super) fn default_group(state: &State, vpc: &str) -> Option<String> {
    let mut groups = in_vpc::<Group>(state, vpc, GROUP).into_iter();
    groups
        .find(|(_, group)| group.group_name == "default")
        .map(|(id, _)| id)
}

pub(super) fn is_enforced(state: &State, group: &str) -> bool {
    [GROUP, DELETED_GROUP]
        .iter()
        .any(|kind| state.table().get(&RowKey::new(kind, group)).is_some())
}
