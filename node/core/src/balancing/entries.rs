//! Builds the load balancing entries of the endpoint table: targets, ingress instances and Service Connect clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use quorate_resources::elbv2::Listener;

use super::rows::{self, RegisteredTarget};
use super::{ProxyRole, STABLE_ADDRESS_CAPABILITY, TargetHealth, TaskTarget};
use crate::ids::InstanceId;
use crate::network::{Endpoint, Entry, host_address, host_port_address};
use crate::state::{Health, Instance, InstanceStatus, State, Task};
use crate::table::Row;

/// An address and port in a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// See [`TargetSpec::group`](super::TargetSpec::group).
    pub group: String,
    /// Where proxies connect to.
    pub address: Ipv4Addr,
    /// The port at that address.
    pub port: u16,
    /// Whether the target is healthy according to the replicated state.
    pub is_healthy: bool,
    /// Each checker's recorded vote: a failure description, or an empty string for healthy. A checker reports only results that
    /// differ from its vote.
    pub votes: BTreeMap<InstanceId, String>,
    /// The site of the target's instance. `None` for an address that was registered by hand.
    pub site: Option<String>,
    /// Whether the target's task is suspected, because no machine reaches its instance.
    pub is_suspected: bool,
}

impl Target {
    /// Where a task's target is reached; `None` if the port is not published.
    #[must_use]
    pub fn of(endpoint: &Endpoint, target: &TaskTarget) -> Option<Self> {
        let spec = &target.spec;
        let port = endpoint.ports.iter().find(|one| {
            (&one.container, one.container_port, one.protocol)
                == (&spec.container, spec.container_port, spec.protocol)
        })?;
        let mut found = Self::new(
            &spec.group,
            (endpoint.address, port.port),
            &target.health.clone().unwrap_or_default(),
        );
        found.site.clone_from(&endpoint.site);
        found.is_healthy |= target.health.is_none() && endpoint.is_healthy;
        Some(found)
    }

    fn new(group: &str, (address, port): (Ipv4Addr, u16), health: &TargetHealth) -> Self {
        let votes = health.votes.iter().map(|(checker, vote)| {
            (
                *checker,
                vote.as_ref()
                    .map(|one| one.description.clone())
                    .unwrap_or_default(),
            )
        });
        Self {
            group: group.to_owned(),
            address,
            port,
            is_healthy: health.status == Health::Healthy,
            votes: votes.collect(),
            site: None,
            is_suspected: false,
        }
    }
}

/// An instance that serves load balancers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressInstance {
    /// Its id.
    pub instance: InstanceId,
    /// Where clients reach it.
    pub address: Option<Ipv4Addr>,
    /// The name of its site.
    pub site: String,
    /// Whether the instance votes on the health of targets.
    pub is_checker: bool,
    /// Whether the instance is ACTIVE, its agent is connected and its proxy runs.
    pub is_available: bool,
    /// The ARNs of the balancers that it cannot serve.
    pub failed_balancers: Vec<String>,
    /// The listeners' ports that its tasks hold.
    pub contested_ports: Vec<u16>,
    /// Its proxy serves the stable addresses of internal balancers.
    pub has_gateway_ports: bool,
}

/// A task that resolves the aliases of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectClient {
    /// The namespace's name.
    pub namespace: String,
    /// The task's own address. Without one it cannot be distinguished from other containers of its machine.
    pub address: Option<Ipv4Addr>,
    /// Its instance.
    pub instance: InstanceId,
}

/// The ingress instances that serve a listener with some certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyHolders {
    /// A listener uses the certificate on every ingress instance.
    All,
    /// The certificate is unused, or each of its listeners is bound to the address of one of these instances.
    Only(BTreeSet<InstanceId>),
}

impl KeyHolders {
    fn of(state: &State, certificate: &Row) -> Self {
        let mut holders = BTreeSet::new();
        for row in state
            .table()
            .referrers_of_kind(&certificate.key, rows::LISTENER)
        {
            let Some(bound) = row
                .read::<Listener>()
                .and_then(|it| it.bind_address)
                .filter(|it| !it.is_loopback())
            else {
                return Self::All;
            };
            let owners = Vec::from_iter(
                state
                    .instances()
                    .filter(|it| {
                        it.status != InstanceStatus::Inactive
                            && addresses(it).contains(&Some(bound))
                    })
                    .map(|it| it.id),
            );
            // Any machine may have an address that no agent has reported.
            if owners.is_empty() {
                return Self::All;
            }
            holders.extend(owners);
        }
        Self::Only(holders)
    }

    /// Whether the instance gets the key, provided that it is an ingress instance.
    #[must_use]
    pub fn include(&self, instance: InstanceId) -> bool {
        match self {
            Self::All => true,
            Self::Only(holders) => holders.contains(&instance),
        }
    }
}

/// The address at which clients reach the instance's listeners, if an attribute names one, and the address of its machine.
pub(crate) fn addresses(instance: &Instance) -> [Option<Ipv4Addr>; 2] {
    let for_clients = instance.attribute("quorate.ingress-address");
    [
        for_clients.and_then(|text| text.parse().ok()),
        host_address(instance),
    ]
}

pub(crate) fn ingress(state: &State, instance: &Instance) -> Option<Entry> {
    // An instance that may no longer serve gets no keys, even before the leader has withdrawn its role.
    let proxy = instance
        .proxy
        .as_ref()
        .filter(|proxy| proxy.role != ProxyRole::None && state.may_serve_balancers(instance))?;
    let problems = &proxy.status.problems;
    Some(Entry::Ingress(IngressInstance {
        instance: instance.id,
        address: addresses(instance).into_iter().flatten().next(),
        site: instance.site().to_owned(),
        is_checker: proxy.role == ProxyRole::Checker,
        is_available: instance.connected
            && instance.status == InstanceStatus::Active
            && !problems.contains_key(""),
        failed_balancers: problems.keys().cloned().collect(),
        contested_ports: instance.contested_ports().map(|one| one.port).collect(),
        has_gateway_ports: instance.attributes.contains_key(STABLE_ADDRESS_CAPABILITY),
    }))
}

pub(crate) fn targets(task: &Task, endpoint: &Endpoint) -> Option<Entry> {
    let targets: Vec<Target> = task
        .targets
        .iter()
        .filter_map(|one| Target::of(endpoint, one))
        .map(|target| Target {
            is_suspected: task.is_suspected(),
            ..target
        })
        .collect();
    (!targets.is_empty()).then(|| Entry::Targets(task.id.to_string(), targets))
}

pub(crate) fn client(state: &State, task: &Task) -> Option<Entry> {
    let member = task.service.as_ref().filter(|_| task.holds_resources())?;
    let connect = state
        .revision(member.deployment)?
        .spec
        .balancing
        .connect
        .as_ref()?;
    Some(Entry::Client(ConnectClient {
        namespace: connect.namespace.clone(),
        address: task.address(),
        instance: task.instance,
    }))
}

pub(crate) fn of_row(state: &State, row: &Row) -> Option<Entry> {
    match row.key.kind.as_str() {
        rows::BALANCER
        | rows::LISTENER
        | rows::RULE
        | rows::GROUP
        | rows::ZONE
        | rows::RECORD_SET => Some(Entry::Record(row.key.kind.clone(), row.value.body.clone())),
        rows::CERTIFICATE => Some(Entry::Certificate {
            row: Box::new(row.clone()),
            holders: KeyHolders::of(state, row),
        }),
        rows::TARGET => {
            let one = row
                .read::<RegisteredTarget>()
                .filter(|one| one.drains_until.is_none())?;
            let instance = one.id.parse().ok().and_then(|id| state.instance(&id));
            let address = one
                .id
                .parse()
                .ok()
                .or_else(|| host_port_address(state, instance?))?;
            let target = Target {
                site: instance.map(|it| it.site().to_owned()),
                ..Target::new(&one.group, (address, one.port), &one.health)
            };
            Some(Entry::Targets(row.key.id.clone(), vec![target]))
        }
        _ => None,
    }
}
