//! The network of one `awsvpc` task: what its caller asked for, what that requires of an instance, and what placement decided.

use std::net::Ipv4Addr;

use quorate_resources::sites::{BOUNDARIES_CAPABILITY, UNFILTERED_ATTRIBUTE};
use serde::{Deserialize, Serialize};

use super::{filters, rows};
use crate::documents::Document;
use crate::ids::ClusterName;
use crate::state::{Instance, State, Task};

/// `awsvpcConfiguration`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkRequest {
    /// Subnet ids.
    pub subnets: Vec<String>,
    /// Security group ids.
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
    /// The requested subnet, if none of the requested subnets exists any more.
    missing_subnet: Option<String>,
    /// Whether an instance outside the task network must have the operator's consent to run the task.
    needs_consent: bool,
    /// Whether a network ACL or a route table restricts one of the subnets.
    is_restricted: bool,
}

/// Why an instance cannot give a task the network that the task asks for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkObstacle {
    /// The subnet was deleted after the service was configured.
    #[error(
        "The subnet {0} does not exist. Name another subnet, or run: quorate network create {0}"
    )]
    MissingSubnet(String),
    /// The instance is not on the task network.
    #[error(
        "It is not on the task network, so it cannot enforce security groups. To see why, run: quorate network check. \
         If no instance of the cluster is on that network, you can run awsvpc tasks without security groups: start the agents with --unfiltered-awsvpc."
    )]
    NoTaskNetwork,
    /// The instance's agent would ignore the subnet's network ACL or route table.
    #[error(
        "Its agent is too old to enforce the subnet's network ACL or route table. Upgrade the agent."
    )]
    OutdatedAgent,
    /// The cluster is a drill, and the task could reach the outside from this instance.
    #[error(
        "This cluster is a restore drill, and only the task network keeps tasks from reaching the outside. That needs an up-to-date \
         agent with Docker and nftables, and a network mode other than host. To lift the restriction, run: quorate network configure --drill-allow 0.0.0.0/0"
    )]
    Unconfined,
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
        let is_migrated = state.is_migrated();
        // A group that no longer exists has no rules, and so allows nothing.
        let (groups, unenforced_groups): (Vec<_>, Vec<_>) = asked
            .into_iter()
            .partition(|id| has_network && (is_migrated || rows::is_enforced(state, id)));
        let is_missing = is_migrated
            && !request
                .subnets
                .iter()
                .any(|id| rows::exists(state, rows::SUBNET, id));
        Self {
            missing_subnet: request.subnets.first().filter(|_| is_missing).cloned(),
            needs_consent: is_migrated,
            is_restricted: is_migrated
                && known.iter().any(|(_, subnet)| {
                    filters::acl(state, subnet).is_some()
                        || filters::isolating_table(state, subnet).is_some()
                }),
            template: TaskNetwork {
                is_exclusive: has_network
                    && (is_migrated || !known.is_empty() || !groups.is_empty()),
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

    /// Why the task must not run on `instance`, apart from a lack of addresses.
    pub(crate) fn obstacle(&self, instance: &Instance) -> Option<NetworkObstacle> {
        if let Some(id) = &self.missing_subnet {
            return Some(NetworkObstacle::MissingSubnet(id.clone()));
        }
        // PutAttributes cannot give consent for an agent's operator, or make an agent newer.
        let has = |name| instance.attributes.contains_key(name);
        if instance.enabled_network().is_none() {
            let is_refused =
                self.is_exclusive() || self.needs_consent && !has(UNFILTERED_ATTRIBUTE);
            return is_refused.then_some(NetworkObstacle::NoTaskNetwork);
        }
        (self.is_restricted && !has(BOUNDARIES_CAPABILITY))
            .then_some(NetworkObstacle::OutdatedAgent)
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
    /// The id of its VPC subnet.
    pub subnet: String,
    /// The security groups that filter its traffic. Without any, nothing is filtered.
    pub groups: Vec<String>,
    /// The groups that were not enforced when the task was placed.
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

impl State {
    /// The security groups that a task names and that its instance does not enforce.
    #[must_use]
    pub fn unenforced_groups<'a>(&self, task: &'a Task) -> &'a [String] {
        match &task.network {
            Some(network) if network.address.is_none() || !self.is_migrated() => {
                &network.unenforced_groups
            }
            Some(_) | None => &[],
        }
    }
}
