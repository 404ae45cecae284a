//! The resources that instances offer and tasks reserve: CPU units, memory, GPUs and host ports.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::documents::Protocol;

/// A port of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostPort {
    /// TCP or UDP.
    pub protocol: Protocol,
    /// Its number.
    pub port: u16,
}

/// Which host port a container port gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortBinding {
    /// The port inside the container.
    pub container_port: u16,
    /// The port on the host.
    pub host: HostPort,
    /// The mapping's name, where it has one.
    pub name: Option<String>,
}

/// The inclusive range from which dynamic host ports are assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRange {
    /// The lowest port.
    pub first: u16,
    /// The highest port.
    pub last: u16,
}

impl Default for PortRange {
    /// A range above Linux's ephemeral ports (32768 to 60999), so that no outgoing connection occupies an assigned port.
    fn default() -> Self {
        Self {
            first: 61_000,
            last: 65_535,
        }
    }
}

impl PortRange {
    /// The port after `port`, wrapping around. Returns the first port if `port` is outside the range.
    #[must_use]
    pub fn after(self, port: u16) -> u16 {
        if (self.first..self.last).contains(&port) {
            port + 1
        } else {
            self.first
        }
    }

    /// How many ports there are.
    #[must_use]
    pub fn count(self) -> usize {
        usize::from(self.last.saturating_sub(self.first)) + 1
    }
}

/// An instance's registered resources, or the sum of its tasks' reservations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// CPU units, 1024 a core.
    pub cpu_units: u64,
    /// Memory in MiB.
    pub memory_mib: u64,
    /// GPUs; 0 unless the agent says otherwise.
    #[serde(default)]
    pub gpus: u64,
    /// Host ports. In registered resources, these ports are unavailable to tasks. In reserved resources, tasks hold them.
    pub ports: BTreeSet<HostPort>,
}
