//! A connection for large transfers, to the node that has the agent's session.

use tokio::sync::{Mutex, watch};
use tonic::Status;

use crate::connection::channel::{Connect, Wire};
use crate::monitor::{Contact, Monitor};

/// Caches the connection, and replaces it when the node's address changes.
pub(crate) struct Nodes {
    connect: Connect,
    pub(crate) contact: watch::Receiver<Option<Contact>>,
    /// The cached connection, with the address of its node.
    pub(crate) wire: Mutex<Option<(String, Wire)>>,
}

impl Nodes {
    pub(crate) fn new(connect: Connect, monitor: &Monitor) -> Self {
        Self {
            connect,
            contact: monitor.contact.subscribe(),
            wire: Mutex::default(),
        }
    }

    pub(crate) async fn wire(&self, address: String) -> Result<Wire, Status> {
        let mut known = self.wire.lock().await;
        if let Some((_, wire)) = known.as_ref().filter(|it| it.0 == address) {
            return Ok(wire.clone());
        }
        let wire = self.connect.open(&address).await?;
        Ok(known.insert((address, wire)).1.clone())
    }
}
