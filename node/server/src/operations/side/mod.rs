//! What clients of ECS ask of other services: who they are and temporary credentials (STS), the machines behind container instances (EC2).
//! Views of what is here, and nothing that can be changed.

pub(super) mod ec2;
mod form;
pub(super) mod session;
pub(super) mod sts;

use quorate_core::state::{Instance, InstanceStatus, State};

/// The attribute by which an agent says how other machines reach its own.
pub(super) const ADDRESS: &str = "quorate.address";
const ZONE: &str = "ecs.availability-zone";
const TYPE: &str = "ecs.instance-type";

/// Every instance that is registered, of all clusters, by id.
pub(super) fn instances(state: &State) -> impl Iterator<Item = &Instance> {
    let all = state.instances();
    all.filter(|instance| instance.status != InstanceStatus::Inactive)
}
