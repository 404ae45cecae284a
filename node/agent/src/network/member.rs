//! What a session needs of the task network. The simulation has its own implementation.

use quorate_proto::agent::{NetworkCheck, NetworkOffer, TableUpdate};

/// The part of an agent that follows the endpoint table. No call may block.
pub trait NetworkMember: Send + Sync {
    /// Sent with every registration.
    fn offer(&self) -> NetworkOffer;

    /// A node accepted the registration. With `has_network`, an update that replaces the table follows.
    fn registered(&self, _instance_id: &str, _has_network: bool) {}

    /// A whole update.
    fn receive(&self, update: TableUpdate);

    /// Sent with the next heartbeat.
    fn check(&self) -> Option<NetworkCheck> {
        None
    }
}
