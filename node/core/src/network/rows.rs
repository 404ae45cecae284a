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
/// Marks a deleted group. A service that still names it would otherwise start unfiltered tasks, as it does with an unknown group.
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

pub(super) fn default_group(state: &State, vpc: &str) -> Option<String> {
    let mut groups = in_vpc::<SecurityGroup>(state, vpc);
    Some(
        groups
            .find(|group| group.group_name == ec2::DEFAULT_GROUP)?
            .group_id,
    )
}

pub(super) fn is_enforced(state: &State, group: &str) -> bool {
    [GROUP, DELETED_GROUP]
        .iter()
        .any(|kind| state.table().get(&RowKey::new(kind, group)).is_some())
}
