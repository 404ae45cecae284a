//! The task network: a subnet for each instance, an address for each `awsvpc` task, and the endpoint table that is derived from the state.

mod endpoint;
pub mod filters;
mod interface;
mod replicas;
pub mod rows;
mod sites;
mod stable;
mod subnet;
mod table;

pub use endpoint::{Endpoint, EndpointPort, Registration, Registry};
pub(crate) use endpoint::{host_address, host_port_address};
pub use filters::{Acl, AclEntry, Isolation, Rule};
pub use interface::{NetworkNeed, NetworkObstacle, NetworkRequest, TaskNetwork};
pub use sites::WireGuardPeer;
pub use subnet::{InstanceNetwork, NetworkOffer, NetworkSettings};
pub use table::{EndpointTable, Entry, Host, Key, Name};

/// The attribute in which an agent reports its machine's address.
pub const ADDRESS_ATTRIBUTE: &str = "quorate.address";
/// An instance with this attribute gives its tasks addresses. The value is its subnet.
pub const SUBNET_ATTRIBUTE: &str = "quorate.task-network";
/// Why an instance is not on the task network.
pub const PROBLEM_ATTRIBUTE: &str = "quorate.task-network.problem";
