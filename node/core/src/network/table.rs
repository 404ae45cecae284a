//! The endpoint table: everything that instances need to route, filter and resolve. It is a function of the state.
//!
//! The state and the table are persistent maps, so updating the table or comparing two tables takes time proportional to the changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use ipnet::Ipv4Net;
use quorate_resources::cloudmap::{self, Namespace};
use quorate_resources::ec2::{NetworkAcl, Peering, PrefixList, RouteTable};
use quorate_resources::{NetworkCheck, Resource as _};

use super::endpoint::{Endpoint, host_address};
use super::filters::{self, Acl, Isolation, Rule, listed_rules, rule};
use super::{NetworkOffer, WireGuardPeer, replicas, rows};
use crate::balancing::{self, Alias, ConnectClient, IngressInstance, Target, entries};
use crate::documents::Document;
use crate::ids::{InstanceId, ServiceKey, TaskId};
use crate::state::{HostPort, Instance, Service, ServiceStatus, State, Task, service_host};
use crate::table::{Row, RowKey};

/// Seconds for which clients may cache `SERVICE.CLUSTER.internal`. The server is on their own machine.
const DEFAULT_TTL_S: u32 = 1;
/// As many A records as fit a 512-byte response with any name.
const DEFAULT_ANSWERS: u32 = 12;
/// Route 53's limit for the routing policy MULTIVALUE.
const MULTIVALUE_ANSWERS: u32 = 8;

/// Identifies an entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// See [`Entry::Host`].
    Host(InstanceId),
    /// See [`Entry::Interface`].
    Interface(TaskId),
    /// The endpoint of a task.
    Endpoint(TaskId),
    /// The name of an ECS service.
    Service(ServiceKey),
    /// The entry of a row of the generic table.
    Row(RowKey),
    /// See [`Entry::Ingress`].
    Ingress(InstanceId),
    /// The targets of a task.
    Targets(TaskId),
    /// See [`Entry::Client`].
    Client(TaskId),
    /// See [`Entry::Aliases`].
    Aliases(ServiceKey),
    /// See [`Entry::Drain`].
    Drain,
    /// One range of a rule whose peer is a prefix list, by the id of the rule.
    ListedRule(String, Ipv4Net),
    /// The DNS name of a task's replica.
    ReplicaName(TaskId),
    /// The only member of that name.
    Replica(TaskId),
    /// See [`Entry::CheckedEndpoint`].
    CheckedEndpoint(TaskId),
    /// See [`Entry::GuardedPorts`].
    GuardedPorts(TaskId),
    /// See [`Entry::Perimeter`].
    Perimeter,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Host(id) => id.fmt(f),
            Self::Interface(id) => write!(f, "interface/{id}"),
            Self::Endpoint(id) => write!(f, "endpoint/{id}"),
            Self::Service(key) => write!(f, "service/{key}"),
            Self::Row(key) => f.write_str(&key.id),
            Self::Ingress(id) => write!(f, "ingress/{id}"),
            Self::Targets(id) => write!(f, "targets/{id}"),
            Self::Client(id) => write!(f, "client/{id}"),
            Self::Aliases(key) => write!(f, "aliases/{key}"),
            Self::ReplicaName(id) => write!(f, "replica-name/{id}"),
            Self::Replica(id) => write!(f, "replica/{id}"),
            Self::CheckedEndpoint(id) => write!(f, "checked/{id}"),
            Self::GuardedPorts(id) => write!(f, "guarded/{id}"),
            Self::Perimeter => f.write_str("perimeter"),
            Self::Drain => f.write_str("drain"),
            Self::ListedRule(id, cidr) => write!(f, "{id}/{cidr}"),
        }
    }
}

/// One fact about the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// An instance and its subnet.
    Host(Host),
    /// The address of a task that is not STOPPED.
    Interface {
        /// The task.
        task: TaskId,
        /// Its address.
        address: Ipv4Addr,
        /// The id of its VPC subnet.
        subnet: String,
        /// The id of that subnet's VPC. Empty while VPCs are not separated.
        vpc: String,
        /// Its enforced security groups.
        groups: Vec<String>,
        /// Its stateful service, if it is a replica.
        replica_of: Option<ServiceKey>,
        /// The ports that only the replicas of that service may connect to.
        private_ports: Vec<u16>,
    },
    /// A replica that is a member of its services only for the instances from which it passes its route check.
    CheckedEndpoint {
        /// The member.
        endpoint: Endpoint,
        /// The route check.
        check: quorate_resources::stateful::RouteCheck,
        /// Whether the replica's own agent has reported that it passes.
        is_routed: bool,
    },
    /// A member of a service.
    Endpoint(Endpoint),
    /// The DNS name of a service.
    Name(Name),
    /// A private DNS namespace. Unknown names in it are not forwarded.
    Zone(String),
    /// A rule of a security group.
    Rule(Rule),
    /// A network ACL that denies some traffic.
    Acl(Acl),
    /// Subnets without a route to the Internet.
    Isolation(Isolation),
    /// The ids of two VPCs whose tasks may reach each other.
    Peering(String, String),
    /// An instance, and the host ports of one of its tasks that only the cluster may connect to.
    GuardedPorts(InstanceId, Vec<HostPort>),
    /// The exceptions at the edge of the cluster.
    Perimeter {
        /// The outside ranges that may connect to guarded ports.
        outside_proxies: Vec<Ipv4Net>,
        /// See [`State::confinement`].
        confinement: Option<Vec<Ipv4Net>>,
    },
    /// The newest round of `quorate network check`.
    CheckRound(u64),
    /// A balancer, listener, rule, target group, hosted zone or record set: the row's kind and body.
    Record(String, Document),
    /// A certificate, with its key still encrypted.
    Certificate {
        /// As ACM stored it.
        row: Box<Row>,
        /// The instances that get the key, if they serve load balancers.
        holders: entries::KeyHolders,
    },
    /// An instance that serves load balancers.
    Ingress(IngressInstance),
    /// The id of a task or row, and its targets.
    Targets(String, Vec<Target>),
    /// A task of a service with Service Connect.
    Client(ConnectClient),
    /// The Service Connect aliases of a service.
    Aliases(Vec<Alias>),
    /// The log index of the newest drain in progress. A proxy that reports it has applied a table without any of the draining tasks.
    Drain(u64),
}

/// An instance on the task network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Its address, and the settings with which it joined.
    pub offer: NetworkOffer,
    /// Its subnet.
    pub subnet: Ipv4Net,
    /// The name of its site.
    pub site: String,
    /// Set while the task network is encrypted.
    pub wireguard: Option<WireGuardPeer>,
}

/// The DNS name of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    /// As in [`Registration`](super::Registration).
    pub service: String,
    /// In lower case, without the final dot.
    pub name: String,
    /// The TTL of its A records, if it has any.
    pub a_ttl_s: Option<u32>,
    /// The TTL of its SRV records, if it has any.
    pub srv_ttl_s: Option<u32>,
    /// The most records in one response.
    pub answers_max: u32,
    /// It is `SERVICE.CLUSTER.internal`. A Cloud Map service of the same name takes precedence.
    pub is_default: bool,
    /// Its only A record, which instances translate to its members.
    pub stable_address: Option<Ipv4Addr>,
    /// See [`cloudmap::Service::aliases`].
    pub aliases: Vec<String>,
}

impl Name {
    /// A name in the domain `CLUSTER.internal`.
    pub(super) fn internal(service: String, name: String) -> Self {
        Self {
            service,
            name,
            a_ttl_s: Some(DEFAULT_TTL_S),
            srv_ttl_s: Some(DEFAULT_TTL_S),
            answers_max: DEFAULT_ANSWERS,
            is_default: true,
            stable_address: None,
            aliases: Vec::new(),
        }
    }
}

/// The entries that instances need to route, filter and resolve traffic. Cloning is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EndpointTable(OrdMap<Key, Arc<Entry>>);

impl EndpointTable {
    /// The table of a state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut table = Self::default();
        table.follow(&State::default(), state);
        table
    }

    /// Updates this table, which was derived from `before`, so that it matches `after`.
    pub fn follow(&mut self, before: &State, after: &State) {
        let is_encrypted = after.encrypts_network();
        let is_switched = before.encrypts_network() != is_encrypted
            || before.is_migrated() != after.is_migrated();
        let mut are_addresses_changed = false;
        let mut are_key_holders_stale = false;
        let all = is_switched
            .then(|| after.instances.iter())
            .into_iter()
            .flatten()
            .map(|(id, one)| (id, Some(&**one), Some(&**one)));
        for (id, old, new) in changes(&before.instances, &after.instances).chain(all) {
            self.set(Key::Host(*id), new.and_then(|it| host(it, is_encrypted)));
            self.set(
                Key::Ingress(*id),
                new.and_then(|it| entries::ingress(after, it)),
            );
            are_key_holders_stale |= old.map(entries::addresses) != new.map(entries::addresses);
            if is_switched || old.is_some() && old.map(location) != new.map(location) {
                are_addresses_changed = true;
                after
                    .live_tasks_on(id)
                    .for_each(|task| self.set_task(after, task.id, Some(task)));
            }
        }
        for (id, _, new) in changes(&before.tasks, &after.tasks) {
            self.set_task(after, *id, new);
        }
        let newest = after
            .draining_tasks()
            .next_back()
            .and_then(|task| task.drain);
        self.set(Key::Drain, newest.map(|drain| Entry::Drain(drain.index)));
        for (key, _, new) in changes(&before.services, &after.services) {
            self.set(
                Key::Service(key.clone()),
                new.and_then(|it| default_name(after, it)),
            );
            let aliases = new
                .map(|service| Alias::of_service(after, service))
                .filter(|all| !all.is_empty());
            self.set(Key::Aliases(key.clone()), aliases.map(Entry::Aliases));
        }
        // The kinds of rows whose entries depend on something that changed.
        let mut stale =
            BTreeSet::from_iter(are_addresses_changed.then_some(balancing::rows::TARGET));
        stale.extend(are_key_holders_stale.then_some(balancing::rows::CERTIFICATE));
        if is_switched {
            stale.extend([rows::SUBNET, RouteTable::KIND]);
        }
        self.follow_rows(before, after, stale);
    }

    /// Updates the entries of the rows that changed, and of all rows of the `stale` kinds.
    fn follow_rows(&mut self, before: &State, after: &State, mut stale: BTreeSet<&'static str>) {
        let mut is_any_changed = false;
        for (key, old, new) in changes(&before.table.rows, &after.table.rows) {
            is_any_changed = true;
            stale.extend(match key.kind.as_str() {
                rows::SUBNET if old.is_some() != new.is_some() => &[rows::RULE, rows::SUBNET][..],
                Peering::KIND => &[rows::RULE, rows::SUBNET],
                PrefixList::KIND => &[rows::RULE],
                NetworkAcl::KIND => &[rows::SUBNET],
                balancing::rows::LISTENER => &[balancing::rows::CERTIFICATE],
                _ => &[],
            });
            self.set_row(after, key, new);
        }
        if is_any_changed {
            self.set(Key::Perimeter, perimeter(after));
        }
        for row in stale
            .into_iter()
            .flat_map(|kind| after.table.resources(kind, ""))
        {
            self.set_row(after, &row.key, Some(row));
        }
    }

    /// Whether the instance serves load balancers.
    #[must_use]
    pub fn is_ingress(&self, instance: InstanceId) -> bool {
        self.0.contains_key(&Key::Ingress(instance))
    }

    /// The site of an instance that is on the task network or serves load balancers.
    #[must_use]
    pub fn site_of(&self, instance: InstanceId) -> &str {
        let entry = self
            .0
            .get(&Key::Host(instance))
            .or_else(|| self.0.get(&Key::Ingress(instance)));
        match entry.map(Arc::as_ref) {
            Some(Entry::Host(host)) => &host.site,
            Some(Entry::Ingress(ingress)) => &ingress.site,
            _ => "",
        }
    }

    /// Whether the instance is on the encrypted task network without a WireGuard key.
    #[must_use]
    pub fn lacks_key(&self, instance: InstanceId) -> bool {
        matches!(
            self.0.get(&Key::Host(instance)).map(Arc::as_ref),
            Some(Entry::Host(Host {
                wireguard: Some(WireGuardPeer {
                    public_key: None,
                    ..
                }),
                ..
            }))
        )
    }

    /// The entries that differ from `older`. A removed entry has the value `None`.
    pub fn changes_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = (&'a Key, Option<&'a Entry>)> {
        changes(&older.0, &self.0).map(|(key, _, new)| (key, new))
    }

    fn set_row(&mut self, state: &State, key: &RowKey, row: Option<&Row>) {
        self.set(
            Key::Row(key.clone()),
            row.and_then(|row| of_row(state, row)),
        );
        if key.kind != rows::RULE {
            return;
        }
        let key_of = |cidr| Key::ListedRule(key.id.clone(), cidr);
        let old = self
            .0
            .range(key_of(Ipv4Net::default())..=key_of(Ipv4Addr::BROADCAST.into()));
        let mut entries = BTreeMap::from_iter(old.map(|(key, _)| (key.clone(), None)));
        for rule in row
            .and_then(|row| listed_rules(state, row.read()?))
            .into_iter()
            .flatten()
        {
            entries.insert(
                key_of(rule.cidr.unwrap_or_default()),
                Some(Entry::Rule(rule)),
            );
        }
        entries
            .into_iter()
            .for_each(|(key, entry)| self.set(key, entry));
    }

    fn set_task(&mut self, state: &State, id: TaskId, task: Option<&Task>) {
        self.set(Key::Interface(id), task.and_then(|it| interface(state, it)));
        self.set(
            Key::GuardedPorts(id),
            task.and_then(|it| guarded_ports(state, it)),
        );
        let (name, member) = task.and_then(replicas::own_name).unzip();
        self.set(Key::ReplicaName(id), name);
        self.set(Key::Replica(id), member);
        let endpoint = task
            .filter(|task| task.service.is_some())
            .and_then(|task| Endpoint::of_task(state, task));
        self.set(
            Key::Targets(id),
            task.zip(endpoint.as_ref())
                .and_then(|(task, endpoint)| entries::targets(task, endpoint)),
        );
        self.set(
            Key::Client(id),
            task.and_then(|task| entries::client(state, task)),
        );
        let checked = task.and_then(|it| replicas::checked_endpoint(state, it));
        self.set(
            Key::Endpoint(id),
            endpoint.filter(|_| checked.is_none()).map(Entry::Endpoint),
        );
        self.set(Key::CheckedEndpoint(id), checked);
    }

    /// Writes an entry only if it changed, so that unchanged entries stay shared with older tables.
    fn set(&mut self, key: Key, entry: Option<Entry>) {
        if self.0.get(&key).map(Arc::as_ref) != entry.as_ref() {
            match entry {
                Some(entry) => self.0.insert(key, Arc::new(entry)),
                None => self.0.remove(&key),
            };
        }
    }
}

/// Each key whose value differs, with the old and the new value.
fn changes<'a, K: Ord, V: Eq>(
    old: &'a OrdMap<K, Arc<V>>,
    new: &'a OrdMap<K, Arc<V>>,
) -> impl Iterator<Item = (&'a K, Option<&'a V>, Option<&'a V>)> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(&**new)),
        DiffItem::Update { old, new } => (new.0, Some(&**old.1), Some(&**new.1)),
        DiffItem::Remove(key, old) => (key, Some(&**old), None),
    })
}

fn host(instance: &Instance, is_encrypted: bool) -> Option<Entry> {
    let network = instance.network.as_ref()?;
    Some(Entry::Host(Host {
        offer: network.offer,
        subnet: network.subnet,
        site: instance.site().to_owned(),
        wireguard: is_encrypted.then(|| instance.wireguard_peer()),
    }))
}

/// Everything about an instance that the entries of its tasks depend on.
fn location(instance: &Instance) -> (Option<Ipv4Addr>, Option<Ipv4Net>, &str) {
    (
        host_address(instance),
        instance.network.as_ref().map(|it| it.subnet),
        instance.site(),
    )
}

fn interface(state: &State, task: &Task) -> Option<Entry> {
    let network = task.network.as_ref().filter(|_| task.holds_resources())?;
    let stateful = task
        .replica
        .and_then(|_| state.definition(&task.definition)?.spec.stateful.as_ref());
    let mut groups = network.groups.clone();
    let mut vpc = String::new();
    if state.is_migrated() {
        // The migration has created the groups that were unknown when release 0.3 placed the task.
        groups.extend(network.unenforced_groups.iter().cloned());
        // The task of an unreadable subnet is in a VPC of its own.
        vpc = rows::subnet(state, &network.subnet)
            .map_or_else(|| format!("vpc-of-{}", task.id), |it| it.vpc_id);
    }
    Some(Entry::Interface {
        task: task.id,
        address: network.address?,
        subnet: network.subnet.clone(),
        vpc,
        groups,
        replica_of: task.replica.and_then(|_| task.service_key()),
        private_ports: stateful
            .map(|it| it.private_ports.clone())
            .unwrap_or_default(),
    })
}

fn guarded_ports(state: &State, task: &Task) -> Option<Entry> {
    if !state.is_migrated() {
        return None;
    }
    let ports = filters::guarded_ports(state, task);
    (!ports.is_empty()).then_some(Entry::GuardedPorts(task.instance, ports))
}

fn perimeter(state: &State) -> Option<Entry> {
    let confinement = state.confinement();
    let outside_proxies = state.network_configuration().outside_proxies;
    (confinement.is_some() || !outside_proxies.is_empty()).then_some(Entry::Perimeter {
        outside_proxies,
        confinement,
    })
}

fn default_name(state: &State, service: &Service) -> Option<Entry> {
    let key = &service.key;
    (service.status != ServiceStatus::Inactive).then(|| {
        Entry::Name(Name {
            stable_address: state.routed_address(service),
            ..Name::internal(key.to_string(), service_host(key))
        })
    })
}

fn of_row(state: &State, row: &Row) -> Option<Entry> {
    match row.key.kind.as_str() {
        rows::RULE => rule(state, row.read()?).map(Entry::Rule),
        rows::SUBNET if state.is_migrated() => filters::acl(state, &row.read()?).map(Entry::Acl),
        RouteTable::KIND if state.is_migrated() => {
            Isolation::of(&row.read()?).map(Entry::Isolation)
        }
        Peering::KIND => {
            let peering: Peering = row.read()?;
            Some(Entry::Peering(
                peering.requester_vpc_info.vpc_id,
                peering.accepter_vpc_info.vpc_id,
            ))
        }
        rows::INSTANCE => Endpoint::of_row(row).map(Entry::Endpoint),
        rows::SERVICE => cloud_map_name(state, &row.read()?).map(Entry::Name),
        rows::NAMESPACE => row.read::<Namespace>()?.zone().map(Entry::Zone),
        rows::CHECK => Some(Entry::CheckRound(row.read::<NetworkCheck>()?.round)),
        _ => entries::of_row(state, row),
    }
}

fn cloud_map_name(state: &State, service: &cloudmap::Service) -> Option<Name> {
    let zone = state
        .table()
        .read::<Namespace>(&service.namespace_id)?
        .zone()?;
    let config = service.dns_config.as_ref()?;
    let ttl = |kind: &str| {
        let record = config
            .dns_records
            .iter()
            .find(|record| record.r#type == kind)?;
        record.ttl.try_into().ok()
    };
    Some(Name {
        service: service.id.clone(),
        name: format!("{}.{zone}", service.name.to_lowercase()),
        a_ttl_s: ttl("A"),
        srv_ttl_s: ttl("SRV"),
        answers_max: if config.routing_policy == "WEIGHTED" {
            1
        } else {
            MULTIVALUE_ANSWERS
        },
        is_default: false,
        stable_address: service.stable_address,
        aliases: service.aliases.clone(),
    })
}
