//! The network of one `awsvpc` task: what its caller asked for, what that requires of an instance, and what placement decided.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::rows;
use crate::documents::Document;
use crate::ids::ClusterName;
use crate::state::{Instance, State};

/// `awsvpcConfiguration`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkRequest {
    /// Subnet ids. The subnets need not exist.
    pub subnets: Vec<String>,
    /// Security group ids. The groups need not exist.
    pub security_groups: Vec<String>,
}

impl NetworkRequest {
    /// Reads the request from a `networkConfiguration`.
    #[must_use]
    pub fn of(configuration: &serde_json::Value) -> Self {
        let list = |member: &str| {
            let items = configuration["awsvpcConfiguration"][member]
                .as_array()
                .into_iter()
                .flatten();
            items
                .filter_map(|id| id.as_str().map(str::to_owned))
                .collect()
        };
        Self {
            subnets: list("subnets"),
            security_groups: list("securityGroups"),
        }
    }

    /// Reads the request from a service revision's document.
    #[must_use]
    pub fn of_revision(document: &Document) -> Self {
        document
            .object()
            .get("networkConfiguration")
            .map(Self::of)
            .unwrap_or_default()
    }

    /// Whether it names nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.subnets.is_empty() && self.security_groups.is_empty()
    }
}

/// A request, resolved against the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetworkNeed {
    /// The known subnets, each with its zone.
    subnets: Vec<(String, String)>,
    /// The task's network, except for the address and subnet, which depend on the instance.
    template: TaskNetwork,
}

impl NetworkNeed {
    pub(crate) fn of(state: &State, cluster: &ClusterName, request: &NetworkRequest) -> Self {
        let known: Vec<_> = request
            .subnets
            .iter()
            .filter_map(|id| Some((id, rows::subnet(state, id)?)))
            .collect();
        let mut asked = request.security_groups.clone();
        if asked.is_empty() {
            asked.extend(rows::default_group(state, &request.subnets));
        }
        // Once a cluster has the network, a task with groups waits for it and never runs unprotected.
        let has_network = state.has_task_network(cluster);
        let (groups, unenforced_groups): (Vec<_>, Vec<_>) = asked
            .into_iter()
            .partition(|id| has_network && rows::is_enforced(state, id));
        Self {
            template: TaskNetwork {
                is_exclusive: has_network && !(known.is_empty() && groups.is_empty()),
                subnet: request.subnets.first().cloned().unwrap_or_default(),
                groups,
                unenforced_groups,
                address: None,
            },
            subnets: known
                .into_iter()
                .map(|(id, subnet)| (id.clone(), subnet.availability_zone))
                .collect(),
        }
    }

    /// See [`TaskNetwork::is_exclusive`]. Such a task needs an instance on the task network.
    #[must_use]
    pub fn is_exclusive(&self) -> bool {
        self.template.is_exclusive
    }

    /// The network of a task on `instance`, where the same plan has already placed `planned` tasks. A requested subnet in the
    /// instance's zone is preferred.
    pub(crate) fn on(&self, instance: &Instance, planned: usize) -> Option<Box<TaskNetwork>> {
        let mut network = self.template.clone();
        network.address = instance
            .enabled_network()
            .and_then(|own| own.free().nth(planned));
        let subnet = self
            .subnets
            .iter()
            .find(|(_, zone)| zone == instance.zone());
        if let Some((id, _)) = subnet.or(self.subnets.first()) {
            network.subnet.clone_from(id);
        }
        (network.address.is_some() || !network.unenforced_groups.is_empty())
            .then(|| Box::new(network))
    }
}

/// The network of a task. It never changes after placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskNetwork {
    /// Absent on an instance without the task network.
    pub address: Option<Ipv4Addr>,
    /// The id of its VPC subnet, known or not.
    pub subnet: String,
    /// The security groups that filter its traffic. Without any, nothing is filtered.
    pub groups: Vec<String>,
    /// Groups that are unknown, or that its cluster cannot enforce.
    pub unenforced_groups: Vec<String>,
    /// Whether the task is attached only to the task network, and publishes no ports on the host.
    pub is_exclusive: bool,
}

impl TaskNetwork {
    /// Rebuilds a request that has the same placement requirements.
    pub(crate) fn request(&self) -> NetworkRequest {
        NetworkRequest {
            subnets: vec![self.subnet.clone()],
            security_groups: self.groups.clone(),
        }
    }
}
