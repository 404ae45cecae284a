//! The rows of the generic table that the network acts on.

pub use quorate_resources::ec2::Subnet;
use quorate_resources::ec2::{self, SecurityGroup};
use quorate_resources::{NetworkCheck, Resource, cloudmap};

use crate::state::State;
use crate::table::RowKey;

/// The kind of a VPC.
pub const VPC: &str = ec2::Vpc::KIND;
/// The kind of a subnet.
pub const SUBNET: &str = Subnet::KIND;
/// The kind of a security group.
pub const GROUP: &str = SecurityGroup::KIND;
/// Marks a deleted group, so that the migration from 0.3 does not take it for an id that was copied from AWS.
pub const DELETED_GROUP: &str = "ec2:deleted-security-group";
/// The kind of a security group's rule.
pub const RULE: &str = ec2::SecurityGroupRule::KIND;
/// The kind of a Cloud Map namespace.
pub const NAMESPACE: &str = cloudmap::Namespace::KIND;
/// The kind of a Cloud Map service.
pub const SERVICE: &str = cloudmap::Service::KIND;
/// The kind of an instance of `RegisterInstance`. Its id is `SERVICE/INSTANCE`.
pub const INSTANCE: &str = cloudmap::Instance::KIND;
/// The kind of the row that starts a round of `quorate network check`.
pub const CHECK: &str = NetworkCheck::KIND;

/// A group without rules. It stands in for a default group that an unreadable row hides, so that the task does not run unfiltered.
const DENY_ALL_GROUP: &str = "sg-unreadable";

/// The rows of one kind that belong to a VPC.
pub(super) fn in_vpc<'a, T: Resource>(
    state: &'a State,
    vpc: &str,
) -> impl Iterator<Item = T> + use<'a, T> {
    let rows = state
        .table()
        .referrers_of_kind(&RowKey::new(VPC, vpc), T::KIND);
    rows.filter_map(|row| row.read())
}

/// The subnet with this id.
#[must_use]
pub fn subnet(state: &State, id: &str) -> Option<Subnet> {
    state.table().read(id)
}

/// The VPC of the group with this id.
#[must_use]
pub fn vpc_of_group(state: &State, id: &str) -> Option<String> {
    Some(state.table().read::<SecurityGroup>(id)?.vpc_id)
}

/// The security group of a task that names no group: the default group of its first known subnet's VPC.
#[must_use]
pub fn default_group(state: &State, subnets: &[String]) -> Option<String> {
    let table = state.table();
    let row = subnets
        .iter()
        .find_map(|id| table.get(&RowKey::new(SUBNET, id)))?;
    let Some(subnet) = row.read::<Subnet>() else {
        return Some(DENY_ALL_GROUP.to_owned());
    };
    let mut fallback = None;
    for row in table.referrers_of_kind(&RowKey::new(VPC, &subnet.vpc_id), GROUP) {
        match row.read::<SecurityGroup>() {
            Some(group) if group.group_name == ec2::DEFAULT_GROUP => return Some(group.group_id),
            Some(_) => {}
            None => fallback = Some(DENY_ALL_GROUP.to_owned()),
        }
    }
    fallback
}

/// Whether a row exists, even if it cannot be read.
#[must_use]
pub fn exists(state: &State, kind: &str, id: &str) -> bool {
    state.table().get(&RowKey::new(kind, id)).is_some()
}

/// The advice for a request that names unknown subnets or groups. `vpc` is the VPC of the request's known ids.
#[must_use]
pub fn creation_advice<'a>(unknown: impl Iterator<Item = &'a String>, vpc: Option<&str>) -> String {
    let is_plain = |id: &&String| {
        id.bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let ids = String::from_iter(unknown.filter(is_plain).map(|id| format!(" {id}")));
    let flag = vpc.map(|id| format!(" --vpc {id}")).unwrap_or_default();
    format!(
        "To keep ids that you copied from AWS, an administrator runs: quorate network create{ids}{flag}"
    )
}

/// Whether release 0.3 enforces the group.
pub(super) fn is_enforced(state: &State, group: &str) -> bool {
    group == DENY_ALL_GROUP
        || [GROUP, DELETED_GROUP]
            .iter()
            .any(|kind| exists(state, kind, group))
}
