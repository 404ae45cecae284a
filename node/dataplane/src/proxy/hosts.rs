//! Virtual hosting: when several load balancers share a port, chooses the listener by SNI or `Host`. This module does no I/O.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use http::{HeaderMap, Method};
use quorate_resources::shared_ports::{HostName, NameSource};

use super::frontend::Frontend;
use super::rules::{Condition, RequestFields, Router};
use crate::security::{Distance, FilterPolicy};

/// The owner of a host name. An index refers to `VirtualHosts::frontends`.
#[derive(Clone, Copy)]
enum Owner {
    Listener(usize),
    /// An internal balancer that shares the port with public balancers, and has the name from a rule or a certificate. Outsiders
    /// can guess such a name, and it may also be a public name.
    Guessable(usize),
    /// A listener that has the name from a record in a private zone, which only the cluster can see.
    Private(usize),
    /// A balancer without a listener on this socket.
    Absent,
    Unknown,
}

pub(super) struct VirtualHosts {
    /// The listeners in order of precedence. The list is never empty, and all have the same protocol.
    pub(super) frontends: Vec<Arc<Frontend>>,
    names: Router<Owner>,
    /// `names` without the [`Owner::Guessable`] and [`Owner::Private`] entries.
    public_names: Router<Owner>,
    /// Whether unknown names go to the first listener.
    has_default: bool,
    /// For a gateway port: the stable address that clients connected to before NAT.
    pub(super) stable_address: Option<SocketAddrV4>,
}

impl VirtualHosts {
    /// Creates the hosts for a socket that belongs to a single listener or alias.
    pub(super) fn single(frontend: Arc<Frontend>, stable_address: Option<SocketAddrV4>) -> Self {
        Self {
            frontends: vec![frontend],
            names: Router::new(Vec::new(), Owner::Unknown),
            public_names: Router::new(Vec::new(), Owner::Unknown),
            has_default: true,
            stable_address,
        }
    }

    /// Creates the hosts for a shared socket. `absent` holds the DNS names, public records and tagged names of the other
    /// balancers. `recorded` holds the names that have their own DNS records.
    pub(super) fn shared(
        listeners: Vec<(Arc<Frontend>, BTreeSet<HostName>)>,
        absent: impl Iterator<Item = HostName>,
        recorded: &BTreeSet<String>,
        has_default: bool,
    ) -> Self {
        let public = listeners
            .iter()
            .filter(|(one, _)| !one.is_internal())
            .flat_map(|(_, names)| names);
        let public = BTreeSet::from_iter(public.map(|name| &name.pattern));
        let mut ranked = Vec::new();
        for (at, (frontend, names)) in listeners.iter().enumerate() {
            for name in names {
                if !frontend.is_internal() && name.source == NameSource::PrivateRecord {
                    ranked.push((name.clone(), Owner::Private(at)));
                } else if !frontend.is_internal()
                    || public.is_empty()
                    || name.source <= NameSource::Tag
                {
                    ranked.push((name.clone(), Owner::Listener(at)));
                } else if !public.contains(&name.pattern) {
                    ranked.push((name.clone(), Owner::Guessable(at)));
                }
            }
        }
        let own_count = ranked.len();
        ranked.extend(absent.map(|name| (name, Owner::Absent)));
        if listeners.len() == 1 && has_default && ranked.len() == own_count {
            ranked.clear();
        }
        ranked.sort_by(|(one, _), (other, _)| one.cmp(other));
        let names = router(&ranked, recorded);
        ranked.retain(|(_, owner)| !matches!(owner, Owner::Guessable(_) | Owner::Private(_)));
        Self {
            names,
            public_names: router(&ranked, recorded),
            frontends: listeners.into_iter().map(|(one, _)| one).collect(),
            has_default,
            stable_address: None,
        }
    }

    pub(super) fn first(&self) -> &Arc<Frontend> {
        &self.frontends[0]
    }

    pub(super) fn with_token(&self, token: u64) -> Option<&Arc<Frontend>> {
        self.frontends.iter().find(|one| one.token == token)
    }

    /// The owner of `host` for this client. Returns `None` for a guessable name from the LAN, which is ambiguous: the request may
    /// come from the Internet through a router's NAT, or from a LAN client that wants the internal balancer.
    fn owner(&self, host: &str, distance: impl FnOnce() -> Distance) -> Option<Owner> {
        match route(&self.names, host) {
            owner @ Owner::Guessable(_) => match distance() {
                Distance::Cluster => Some(owner),
                Distance::Lan => None,
                Distance::Internet => Some(route(&self.public_names, host)),
            },
            Owner::Private(at) => Some(match distance() {
                Distance::Cluster => Owner::Listener(at),
                Distance::Lan | Distance::Internet => route(&self.public_names, host),
            }),
            owner => Some(owner),
        }
    }

    /// The listener that has this name.
    pub(super) fn named(
        &self,
        name: &str,
        distance: impl FnOnce() -> Distance,
    ) -> Option<&Arc<Frontend>> {
        match self.owner(name, distance)? {
            Owner::Listener(at) | Owner::Guessable(at) | Owner::Private(at) => {
                self.frontends.get(at)
            }
            Owner::Absent | Owner::Unknown => None,
        }
    }

    /// Chooses the listener for a request; `None` if it is misdirected. `by_sni` is the token of the listener that the TLS handshake named.
    pub(super) fn choose(
        &self,
        headers: &HeaderMap,
        by_sni: Option<u64>,
        distance: impl FnOnce() -> Distance,
    ) -> Option<&Arc<Frontend>> {
        let first = self.first();
        if !self.names.has_rules() {
            return Some(first);
        }
        // Do not trust a forwarded request: a tunnel or another proxy on an instance can bring requests from anywhere.
        let distance = || match distance() {
            Distance::Cluster
                if headers.contains_key("x-forwarded-for") || headers.contains_key("forwarded") =>
            {
                Distance::Lan
            }
            other => other,
        };
        match self.owner(&super::headers::host_name(headers), distance)? {
            Owner::Listener(at) | Owner::Guessable(at) | Owner::Private(at) => {
                self.frontends.get(at)
            }
            // Reject only if `Host` names this port. Otherwise an application has relayed the request and kept the original `Host`.
            Owner::Absent
                if super::headers::host_port(headers, first.tls.is_some()) == first.port =>
            {
                None
            }
            Owner::Absent | Owner::Unknown => match by_sni {
                Some(token) => self.with_token(token),
                None => self.has_default.then_some(first),
            },
        }
    }

    /// Finds a listener that admits the client. Also applies a task's egress rules, because its firewall cannot tell which
    /// balancer a stable address leads to.
    pub(super) fn admitting(
        &self,
        policy: &FilterPolicy,
        client: Ipv4Addr,
        protocol: u32,
    ) -> Option<&Arc<Frontend>> {
        self.frontends.iter().find(|one| {
            let stable = self.stable_address.and(one.ingress.as_ref());
            one.admits(policy, client, protocol)
                && stable.is_none_or(|ingress| {
                    policy.lets_out(&policy.party(client), &ingress.party, protocol, one.port)
                })
        })
    }
}

/// Builds the name lookup. As in DNS, a wildcard record does not cover a name that has its own record.
fn router(ranked: &[(HostName, Owner)], recorded: &BTreeSet<String>) -> Router<Owner> {
    let rule = |name: &String, owner| (vec![Condition::Host(vec![name.clone()])], owner);
    let is_wildcard_record =
        |name: &HostName| name.source.is_record() && name.pattern.starts_with('*');
    let mut rules = Vec::new();
    if ranked.iter().any(|(name, _)| is_wildcard_record(name)) {
        let others = ranked.iter().filter(|(name, _)| !is_wildcard_record(name));
        let others = Router::new(
            others
                .map(|(name, owner)| rule(&name.pattern, *owner))
                .collect(),
            Owner::Unknown,
        );
        rules.extend(recorded.iter().map(|name| rule(name, route(&others, name))));
    }
    rules.extend(
        ranked
            .iter()
            .map(|(name, owner)| rule(&name.pattern, *owner)),
    );
    Router::new(rules, Owner::Unknown)
}

fn route(names: &Router<Owner>, host: &str) -> Owner {
    let facts = RequestFields {
        host,
        path: "",
        query: "",
        method: &Method::GET,
        headers: &HeaderMap::new(),
        client: Ipv4Addr::UNSPECIFIED.into(),
    };
    *names.route(&facts)
}
