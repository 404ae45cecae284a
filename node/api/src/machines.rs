//! Container instances as the machines that EC2 and Systems Manager describe.

use quorate_core::state::{Instance, InstanceStatus, State};

/// The attribute in which an agent reports its machine's address.
pub(crate) const ADDRESS: &str = "quorate.address";

/// The registered instances of all clusters, by id.
pub(crate) fn instances(state: &State) -> impl Iterator<Item = &Instance> {
    state
        .instances()
        .filter(|instance| instance.status != InstanceStatus::Inactive)
}
