//! The proxy of one instance: what the leader assigned to it, and what it reported.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::PROXY_CAPABILITY;
use crate::ids::TaskId;
use crate::state::{HostPort, Instance, InstanceStatus, State, Task};

/// What an instance does for load balancers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ProxyRole {
    /// The instance serves no load balancer.
    #[default]
    None,
    /// The instance serves every listener.
    Ingress,
    /// The instance serves every listener, and votes on the health of targets.
    Checker,
}

/// The replicated state of one instance's proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proxy {
    /// Assigned by the leader.
    pub role: ProxyRole,
    /// The listeners' ports. Placement gives them to no task.
    pub ports: BTreeSet<HostPort>,
    /// Whether the proxy may have connections: it was given a role, and has not yet reported that its last connection closed.
    pub is_serving: bool,
    /// Whether the agent was silent for `lost-after` and has not registered since. Task stops do not wait for a lost proxy.
    pub is_lost: bool,
    /// Whether the proxy has abstained from a health vote since it became a checker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_abstained: bool,
    /// Its newest report.
    pub status: ProxyStatus,
}

/// A proxy's own status report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyStatus {
    /// The proxy sends no new request to a task whose drain began at or before this log index.
    pub drained_through: u64,
    /// The draining tasks to which it still has requests or connections.
    pub busy: BTreeSet<TaskId>,
    /// Error messages by balancer ARN. The empty key applies to all balancers.
    pub problems: BTreeMap<String, String>,
    /// The floating addresses that it holds.
    pub floating: BTreeSet<Ipv4Addr>,
}

impl Instance {
    /// Whether the instance is on the task network, with an agent that cannot pass on clients' addresses.
    #[must_use]
    pub fn hides_client_addresses(&self) -> bool {
        self.status != InstanceStatus::Inactive
            && self.enabled_network().is_some()
            && !self
                .attributes
                .contains_key(quorate_resources::elbv2::CLIENT_ADDRESS_CAPABILITY)
    }

    /// Its role for load balancers.
    #[must_use]
    pub fn proxy_role(&self) -> ProxyRole {
        self.proxy
            .as_ref()
            .map_or(ProxyRole::None, |proxy| proxy.role)
    }

    /// Whether a listener has reserved the port.
    #[must_use]
    pub fn is_listener_port(&self, port: &HostPort) -> bool {
        self.proxy
            .as_ref()
            .is_some_and(|proxy| proxy.ports.contains(port))
    }

    /// The listeners' ports that tasks held first.
    pub fn contested_ports(&self) -> impl Iterator<Item = &HostPort> {
        self.proxy
            .iter()
            .flat_map(|proxy| proxy.ports.intersection(&self.reserved.ports))
    }

    /// Whether its proxy may send requests to the task, so that the task's stop waits for it.
    #[must_use]
    pub fn may_proxy_to(&self, task: &Task) -> bool {
        let proxy = self.proxy.as_deref();
        let is_live =
            self.status != InstanceStatus::Inactive && !proxy.is_some_and(|one| one.is_lost);
        is_live
            && task.targets.iter().any(|target| match target.health {
                Some(_) => proxy.is_some_and(|one| one.is_serving),
                None => self.network.is_some() && self.attributes.contains_key(PROXY_CAPABILITY),
            })
    }

    /// Whether its proxy has confirmed that it no longer uses a draining task.
    #[must_use]
    pub fn has_drained(&self, task: &Task) -> bool {
        self.proxy
            .as_ref()
            .zip(task.drain)
            .is_some_and(|(proxy, drain)| {
                proxy.status.drained_through >= drain.index && !proxy.status.busy.contains(&task.id)
            })
    }
}

impl State {
    /// Whether the instance's join token, or an operator's mark, allows it to serve load balancers and to get their keys.
    #[must_use]
    pub fn may_serve_balancers(&self, instance: &Instance) -> bool {
        !instance
            .attributes
            .contains_key(super::INGRESS_DENIED_ATTRIBUTE)
            || instance
                .custom_attributes
                .contains_key(super::INGRESS_ATTRIBUTE)
            || !self.is_migrated()
    }

    /// The instances that serve load balancers.
    pub fn ingress_instances(&self) -> impl Iterator<Item = &Instance> {
        self.instances()
            .filter(|one| one.proxy_role() != ProxyRole::None)
    }

    /// Whether every proxy that may use a draining task has confirmed.
    #[must_use]
    pub fn is_drained(&self, task: &Task) -> bool {
        self.instances()
            .all(|one| !one.may_proxy_to(task) || one.has_drained(task))
    }

    /// The tasks that wait for proxies before they stop, oldest drain first.
    pub fn draining_tasks(&self) -> impl DoubleEndedIterator<Item = &Task> {
        self.index
            .draining
            .iter()
            .filter_map(|(_, id)| self.task(id))
    }
}
