//! What a session needs of the task network and the proxy. The simulation has its own implementation.

use quorate_proto::agent::{NetworkCheck, NetworkOffer, ProxyStatus, TableUpdate};

/// An instance's end of the endpoint table. No method may block.
pub trait NetworkMember: Send + Sync {
    /// What the instance registers with; `None` if it stays off the task network.
    fn offer(&self) -> Option<NetworkOffer>;

    /// A node has accepted the registration, and will send the table if `has_table`.
    fn registered(&self, _instance_id: &str, _has_table: bool) {}

    /// A whole update of the table.
    fn receive(&self, update: TableUpdate);

    /// The result of a recent round of `quorate network check`.
    fn check(&self) -> Option<NetworkCheck> {
        None
    }

    /// For the next heartbeat.
    fn proxy_status(&self) -> Option<ProxyStatus> {
        None
    }
}
