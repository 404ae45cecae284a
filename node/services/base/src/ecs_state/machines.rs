//! Container instances as the machines that EC2 and Systems Manager describe.

pub use quorate_core::network::ADDRESS_ATTRIBUTE as ADDRESS;
use quorate_core::state::{Instance, InstanceStatus, State};

/// The registered instances of all clusters, by id.
pub fn instances(state: &State) -> impl Iterator<Item = &Instance> {
    state
        .instances()
        .filter(|instance| instance.status != InstanceStatus::Inactive)
}
