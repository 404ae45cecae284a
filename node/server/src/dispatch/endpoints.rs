//! Keeps this node's endpoint table current, and sends its changes to each agent that is on the task network or runs a proxy.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_core::State;
use quorate_core::documents::Protocol;
use quorate_core::ids::InstanceId;
use quorate_core::network::{Acl, Endpoint, EndpointTable, Entry, Host, Isolation, Key, Rule};
use quorate_core::state::HostPort;
use quorate_proto::agent as wire;
use quorate_proto::agent::table_entry::Value;
use quorate_raft::Consensus;
use quorate_services::keychain::Keychain;
use tokio::sync::watch;
use tokio::time::sleep;

use super::assignment::PIECE_BYTES;
use super::balancing;

/// The least time between two updates, so that a burst of entries wakes each agent once.
const BATCH: Duration = Duration::from_millis(20);

/// The table that all sessions of a node share.
#[derive(Default)]
pub(super) struct Feed {
    /// The state from which `table` was computed.
    followed: Mutex<Arc<State>>,
    table: watch::Sender<EndpointTable>,
}

impl Feed {
    /// Follows the state while any agent is subscribed.
    pub(super) async fn run(&self, consensus: &Consensus) {
        let mut applied = consensus.applied();
        while applied.changed().await.is_ok() {
            self.refresh(consensus);
            sleep(BATCH).await;
        }
    }

    /// Subscribes an agent to the table. The first update is at least as new as this node's current state.
    pub(super) fn subscribe(
        &self,
        consensus: &Consensus,
        instance: InstanceId,
        keychain: Option<Arc<Keychain>>,
    ) -> Subscription {
        let mut table = self.table.subscribe();
        self.refresh(consensus);
        table.mark_changed();
        Subscription {
            table,
            sent: None,
            instance,
            keychain,
        }
    }

    fn refresh(&self, consensus: &Consensus) {
        let mut followed = self.followed.lock();
        if self.table.receiver_count() == 0 {
            if followed.applied_index() > 0 {
                *followed = Arc::default();
                self.table.send_replace(EndpointTable::default());
            }
            return;
        }
        let (state, before) = (consensus.state(), self.table.borrow().clone());
        let mut table = before.clone();
        table.follow(&followed, &state);
        *followed = state;
        if table.changes_since(&before).next().is_some() {
            self.table.send_replace(table);
        }
    }
}

/// One agent's position in the feed.
pub(super) struct Subscription {
    table: watch::Receiver<EndpointTable>,
    sent: Option<EndpointTable>,
    instance: InstanceId,
    /// Absent for an agent that joined without a token, and so gets no certificate's key.
    keychain: Option<Arc<Keychain>>,
}

impl Subscription {
    /// Waits for a change, and returns the messages that carry it. Dropping the future loses nothing.
    pub(super) async fn next(&mut self) -> Vec<wire::TableUpdate> {
        self.table
            .changed()
            .await
            .expect("the dispatcher outlives its sessions");
        let table = self.table.borrow_and_update().clone();
        let viewer = Viewer::of(&table, self.instance);
        // The entries depend on the viewer, so a change of the viewer resends the whole table.
        let sent = self
            .sent
            .as_ref()
            .filter(|sent| Viewer::of(sent, self.instance) == viewer);
        let keychain = self.keychain.as_deref().filter(|_| viewer.is_ingress);
        let messages = updates(sent, &table, &viewer, keychain);
        self.sent = Some(table);
        messages
    }
}

/// The properties of an instance that decide what its copy of the table contains.
#[derive(PartialEq)]
struct Viewer<'a> {
    instance: InstanceId,
    site: &'a str,
    /// Only ingress instances get certificates' private keys.
    is_ingress: bool,
    /// An agent without a WireGuard key gets no other hosts, because it would send them clear text.
    lacks_key: bool,
}

impl<'a> Viewer<'a> {
    fn of(table: &'a EndpointTable, instance: InstanceId) -> Self {
        Self {
            instance,
            site: table.site_of(instance),
            is_ingress: table.is_ingress(instance),
            lacks_key: table.lacks_key(instance),
        }
    }

    fn sees(&self, key: &Key, entry: Option<&Entry>) -> bool {
        match (key, entry) {
            (Key::Host(other), _) => !self.lacks_key || *other == self.instance,
            (_, Some(Entry::GuardedPorts(instance, _))) => *instance == self.instance,
            _ => true,
        }
    }
}

/// The messages that turn an agent's copy of `sent` into `table`. Without `sent` they replace whatever the agent has.
#[must_use]
fn updates(
    sent: Option<&EndpointTable>,
    table: &EndpointTable,
    viewer: &Viewer<'_>,
    keychain: Option<&Keychain>,
) -> Vec<wire::TableUpdate> {
    let (empty, mut full) = (EndpointTable::default(), Vec::new());
    let mut last = wire::TableUpdate {
        replaces: sent.is_none(),
        ..wire::TableUpdate::default()
    };
    let mut bytes = 0;
    for entry in table
        .changes_since(sent.unwrap_or(&empty))
        .filter(|(key, entry)| viewer.sees(key, *entry))
        .map(|change| encode(change, viewer, keychain))
    {
        if bytes > PIECE_BYTES {
            full.push(wire::TableUpdate {
                more: true,
                ..std::mem::take(&mut last)
            });
            bytes = 0;
        }
        bytes += entry.encoded_len();
        last.entries.push(entry);
    }
    full.push(last);
    full
}

fn encode(
    (key, entry): (&Key, Option<&Entry>),
    viewer: &Viewer<'_>,
    keychain: Option<&Keychain>,
) -> wire::TableEntry {
    let site = viewer.site;
    let value = entry.cloned().map(|entry| match entry {
        Entry::Host(one) => Value::Host(host(one, site)),
        Entry::Interface {
            task,
            address,
            subnet,
            vpc,
            groups,
            replica_of,
            private_ports,
        } => Value::Interface(wire::Interface {
            task_id: task.to_string(),
            address: address.into(),
            subnet_id: subnet,
            vpc_id: vpc,
            groups,
            replica_of: replica_of.map(|it| it.to_string()).unwrap_or_default(),
            private_ports: private_ports.into_iter().map(u32::from).collect(),
        }),
        Entry::CheckedEndpoint {
            endpoint: one,
            check,
            is_routed,
        } => Value::CheckedEndpoint(wire::CheckedEndpoint {
            endpoint: Some(endpoint(one, site)),
            port: check.port.into(),
            path: check.path,
            is_routed,
        }),
        Entry::Endpoint(one) => Value::Endpoint(endpoint(one, site)),
        Entry::Name(one) => Value::Name(name(one)),
        Entry::Zone(name) => Value::Zone(name),
        Entry::Rule(one) => Value::Rule(rule(one)),
        Entry::Acl(one) => Value::Acl(acl(one)),
        Entry::Isolation(one) => Value::Isolation(isolation(one)),
        Entry::Peering(requester_vpc_id, accepter_vpc_id) => Value::Peering(wire::Peering {
            requester_vpc_id,
            accepter_vpc_id,
        }),
        Entry::GuardedPorts(_, ports) => Value::GuardedPorts(guarded_ports(&ports)),
        Entry::Perimeter {
            outside_proxies,
            confinement,
        } => Value::Perimeter(wire::Perimeter {
            outside_proxies: outside_proxies.into_iter().map(Into::into).collect(),
            is_confined: confinement.is_some(),
            allowed_destinations: confinement.into_iter().flatten().map(Into::into).collect(),
        }),
        Entry::CheckRound(round) => Value::CheckRound(round),
        Entry::Record(kind, body) => balancing::record(&kind, &body),
        Entry::Certificate { row, holders } => {
            balancing::certificate(&row, keychain.filter(|_| holders.include(viewer.instance)))
        }
        Entry::Ingress(one) => balancing::ingress(one, site),
        Entry::Targets(owner, targets) => balancing::targets(owner, targets, site),
        Entry::Client(one) => Value::Client(wire::ConnectClient {
            namespace: one.namespace,
            address: one.address.map_or(0, u32::from),
            instance_id: one.instance.to_string(),
        }),
        Entry::Aliases(all) => balancing::aliases(all),
        Entry::Drain(index) => Value::Drain(index),
    });
    wire::TableEntry {
        key: key.to_string(),
        value,
    }
}

fn host(host: Host, site: &str) -> wire::Host {
    let for_vxlan = if host.wireguard.is_some() {
        Ipv4Addr::LOCALHOST
    } else {
        host.offer.host
    };
    wire::Host {
        address: for_vxlan.into(),
        subnet: Some(host.subnet.into()),
        range: Some(host.offer.settings.range.into()),
        vxlan_port: host.offer.settings.vxlan_port.into(),
        is_at_other_site: host.site != site,
        wireguard: host.wireguard.map(|peer| wire::Wireguard {
            public_key: peer.public_key.unwrap_or_default(),
            public_endpoint: peer.public_endpoint.unwrap_or_default(),
            is_relay: peer.is_relay,
            address: host.offer.host.into(),
        }),
    }
}

fn endpoint(endpoint: Endpoint, site: &str) -> wire::Endpoint {
    let named = endpoint.ports.iter().filter_map(|one| {
        Some((
            format!(
                "_{}._{}",
                one.name.as_ref()?.to_lowercase(),
                one.protocol.as_str()
            ),
            one.port.into(),
        ))
    });
    let services = endpoint.services.into_iter().map(|one| wire::Registration {
        service: one.service,
        port: one.port.unwrap_or(0).into(),
    });
    wire::Endpoint {
        id: endpoint.id,
        address: endpoint.address.into(),
        is_healthy: endpoint.is_healthy,
        is_starting: endpoint.is_starting,
        is_at_other_site: endpoint.site.is_some_and(|it| it != site),
        services: services.collect(),
        named_ports: named.collect(),
    }
}

fn rule(rule: Rule) -> wire::Rule {
    wire::Rule {
        group: rule.group,
        is_egress: rule.is_egress,
        protocol: rule.protocol.map(u32::from),
        from: rule.from.map(u32::from),
        to: rule.to.map(u32::from),
        cidr: rule.cidr.map(Into::into),
        labels: rule.labels,
        includes_instances: rule.includes_instances,
    }
}

fn name(name: quorate_core::network::Name) -> wire::Name {
    wire::Name {
        service: name.service,
        name: name.name,
        a_ttl_s: name.a_ttl_s,
        srv_ttl_s: name.srv_ttl_s,
        answers_max: name.answers_max,
        is_default: name.is_default,
        stable_address: name.stable_address.map_or(0, u32::from),
        aliases: name.aliases,
    }
}

fn acl(acl: Acl) -> wire::Acl {
    let entries = acl.entries.into_iter().map(|entry| wire::AclEntry {
        rule: Some(rule(entry.rule)),
        is_allowed: entry.is_allowed,
    });
    wire::Acl {
        subnet_id: acl.subnet,
        entries: entries.collect(),
    }
}

fn isolation(isolation: Isolation) -> wire::Isolation {
    wire::Isolation {
        subnet_ids: isolation.subnets,
        routes: isolation.routes.into_iter().map(Into::into).collect(),
    }
}

fn guarded_ports(ports: &[HostPort]) -> wire::GuardedPorts {
    let of = |protocol| {
        let matching = ports.iter().filter(|it| it.protocol == protocol);
        matching.map(|it| it.port.into()).collect()
    };
    wire::GuardedPorts {
        tcp: of(Protocol::Tcp),
        udp: of(Protocol::Udp),
    }
}
