//! Sample values for the tests of other crates.

use std::collections::BTreeMap;

use crate::command::NewInstance;
use crate::ids::{ClusterName, InstanceId, NodeId, SessionId};
use crate::state::{InstanceVersion, PortRange, Resources};

/// A connected instance of the default cluster, with no attributes and more CPU and memory than any test needs. `number` is used
/// for its id, token and session.
pub fn instance(number: u128) -> NewInstance {
    NewInstance {
        connected: true,
        id: InstanceId::from_u128(number),
        returning: false,
        cluster: ClusterName::default_cluster(),
        token: number.to_string(),
        session: SessionId::from_u128(number),
        node: NodeId(1),
        resources: Resources {
            cpu_units: 1 << 30,
            memory_mib: 1 << 30,
            ..Resources::default()
        },
        dynamic_ports: PortRange::default(),
        attributes: BTreeMap::new(),
        tags: Vec::new(),
        version: InstanceVersion::default(),
        hostname: "host".into(),
        network: None,
    }
}
