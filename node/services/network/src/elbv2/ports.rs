//! Decides where a listener is served. By default, a listener uses a port of the ingress instances, which are the machines that run load
//! balancers. A balancer with a floating address uses that address instead. A listener is rejected if its clients could end up at another
//! balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use quorate_aws::exception::Exception;
use quorate_core::balancing::rows::CERTIFICATE;
use quorate_resources::elbv2::{Listener, LoadBalancer, Rule, Scheme};
use quorate_resources::route53::Zones;
use quorate_resources::shared_ports::{
    HOSTNAMES_TAG, HostName, NameSource, RecordNames, can_share, gives_names, host_names,
    is_on_instances, overlap, precedence,
};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;
use quorate_services_base::request::error;

use super::rows::{self, FLOATING_TAG, misconfigured};
use crate::acm::rows::Certificate;
use crate::route53::rows::zones;

/// Tasks reach an internal balancer at a fixed address, and that traffic is translated to one of these ports on an ingress instance. These
/// ports are below the ephemeral ports, and below the ports that tasks get. The next port is the relay's.
pub const GATEWAY_PORTS: Range<u16> = 28_000..28_999;

/// All balancers with their listeners.
pub(super) struct Ports(Vec<(Record<LoadBalancer>, Vec<Record<Listener>>)>);

/// Messages that explain how port sharing affects one balancer.
#[derive(Default)]
pub(super) struct Sharing {
    pub(super) conflicts: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Ports {
    pub(super) fn of(cx: &Context<'_>) -> Self {
        let with_listeners = |balancer: Record<LoadBalancer>| {
            let listeners = rows::children(cx, &balancer.key);
            (balancer, listeners)
        };
        Self(Record::list(cx.state, "").map(with_listeners).collect())
    }

    fn listeners(&self) -> impl Iterator<Item = (&LoadBalancer, &Listener)> {
        self.0
            .iter()
            .flat_map(|(balancer, all)| all.iter().map(|one| (&balancer.data, &one.data)))
    }

    /// The listeners of other balancers that need the same socket as `own` on the ingress instances.
    fn neighbours<'a>(
        &'a self,
        own: &'a Listener,
    ) -> impl Iterator<Item = (&'a LoadBalancer, &'a Listener)> {
        self.listeners().filter(|(balancer, other)| {
            overlap(own, other)
                && other.load_balancer_arn != own.load_balancer_arn
                && is_on_instances(balancer, other)
        })
    }

    /// Decides where a listener with a new port or protocol is served. On a port conflict, an internal balancer's listener is served only
    /// on the task network (`is_private`). Any other conflict is an error.
    pub(super) fn place(
        &self,
        cx: &Context<'_>,
        balancer: &LoadBalancer,
        listener: &mut Listener,
    ) -> Result<(), Exception> {
        // Without instances, assume that there will be a task network, so that a stack can be applied first.
        let has_network = cx.state.has_any_task_network() || cx.state.instances().next().is_none();
        listener.is_private = false;
        match self.check(balancer, listener) {
            Err(_) if balancer.stable_address.is_some() && has_network => {
                listener.is_private = true;
            }
            result => result?,
        }
        if balancer.stable_address.is_some() && listener.gateway_port.is_none() {
            let taken = BTreeSet::from_iter(
                self.listeners()
                    .flat_map(|(_, one)| [Some(one.port), one.gateway_port]),
            );
            let free = GATEWAY_PORTS
                .into_iter()
                .find(|port| *port != listener.port && !taken.contains(&Some(*port)));
            let exhausted = || {
                error(
                    "TooManyListenersException",
                    format!(
                        "Internal load balancers can have {} listeners in all.",
                        GATEWAY_PORTS.len()
                    ),
                )
            };
            listener.gateway_port = Some(free.ok_or_else(exhausted)?);
        }
        Ok(())
    }

    pub(super) fn check(
        &self,
        balancer: &LoadBalancer,
        listener: &Listener,
    ) -> Result<(), Exception> {
        let holder = self
            .neighbours(listener)
            .find(|(_, other)| !can_share(listener, other));
        let holder = holder.or_else(|| {
            self.listeners()
                .find(|(_, other)| other.gateway_port == Some(listener.port))
        });
        match holder.filter(|_| is_on_instances(balancer, listener)) {
            None => Ok(()),
            Some((holder, other)) => Err(misconfigured(format!(
                "Port {} of the ingress instances has a {} listener of the load balancer {}. Only listeners that are all HTTP or all HTTPS can share a port. Use another port, or give one of the balancers a floating address with the tag {FLOATING_TAG}.",
                listener.port, other.protocol, holder.load_balancer_name
            ))),
        }
    }

    fn record_names(&self, zones: &Zones) -> RecordNames {
        let names = BTreeSet::from_iter(self.0.iter().map(|(one, _)| one.data.dns_name.as_str()));
        zones.names_by_balancer(|name| names.contains(name))
    }

    /// Rejects a listener if another balancer on its port has the same host name. Rules and DNS records are created after a
    /// listener, so the listener is accepted if they could still distinguish the two balancers.
    pub(super) fn check_names(
        &self,
        cx: &Context<'_>,
        balancer: &Record<LoadBalancer>,
        listener: &Record<Listener>,
    ) -> Result<(), Exception> {
        let rivals = Vec::from_iter(
            self.neighbours(&listener.data)
                .filter(|(of, _)| is_rival(&balancer.data, of)),
        );
        if rivals.is_empty() || !is_on_instances(&balancer.data, &listener.data) {
            return Ok(());
        }
        let zones = zones(cx.state);
        let records = self.record_names(&zones);
        let names = |of| names_of(cx, of, &records, listener.data.protocol.has_tls());
        let mut listeners = rows::children(cx, &balancer.key);
        listeners.retain(|one| one.key != listener.key);
        listeners.push(listener.clone());
        let own = names((balancer, &listeners));
        let is_final = |lost: &&str| {
            let is_only_name = own
                .iter()
                .all(|name| name.source == NameSource::DnsName || name.pattern == *lost);
            own.iter()
                .any(|name| name.source == NameSource::Tag && name.pattern == *lost)
                || is_only_name && !lost.contains(['*', '?']) && zones.zone_of(lost, true).is_none()
        };
        for (other, its) in self.0.iter().filter(|(one, _)| {
            rivals
                .iter()
                .any(|(rival, _)| rival.dns_name == one.data.dns_name)
        }) {
            if let Some(lost) =
                lost_name(&balancer.data, &own, &names((other, its)), true).filter(is_final)
            {
                return Err(misconfigured(format!(
                    "On port {}, requests for {lost} go to the load balancer {}, so this listener would get none. Use another name or port, list this balancer's names in the tag {HOSTNAMES_TAG}, or give it a floating address with the tag {FLOATING_TAG}.",
                    listener.data.port, other.data.load_balancer_name
                )));
            }
        }
        Ok(())
    }

    /// The effects of port sharing, by balancer ARN. The proxies report stored listeners that cannot share their port.
    pub(super) fn sharing(&self, cx: &Context<'_>) -> BTreeMap<String, Sharing> {
        let shares = |all: &[Record<Listener>]| {
            all.iter()
                .any(|one| self.neighbours(&one.data).next().is_some())
        };
        let records = std::cell::LazyCell::new(|| self.record_names(&zones(cx.state)));
        let sharers = self.0.iter().filter(|(_, all)| shares(all));
        let names = BTreeMap::from_iter(sharers.map(|(one, all)| {
            (
                &one.data.load_balancer_arn,
                [false, true].map(|is_tls| names_of(cx, (one, all), &records, is_tls)),
            )
        }));
        let mut found = BTreeMap::<String, Sharing>::new();
        for (balancer, listener) in self
            .listeners()
            .filter(|(one, _)| one.floating_address.is_none())
        {
            let (sharing, port) = (
                found.entry(balancer.load_balancer_arn.clone()).or_default(),
                listener.port,
            );
            if listener.is_private {
                sharing
                    .notes
                    .push(format!("Port {port} is served only on the task network."));
                continue;
            }
            let mut ahead = Vec::from_iter(self.neighbours(listener).filter(|(of, other)| {
                can_share(listener, other) && precedence(of, other) < precedence(balancer, listener)
            }));
            ahead.sort_by_key(|(of, other)| precedence(of, other));
            if let Some((first, _)) = ahead
                .first()
                .filter(|(first, _)| first.hostnames.is_empty())
            {
                sharing.notes.push(format!(
                    "Port {port} is shared, and unknown names go to {}.",
                    first.load_balancer_name
                ));
            }
            let mut rivals = self
                .neighbours(listener)
                .filter(|(of, other)| can_share(listener, other) && is_rival(balancer, of));
            sharing.conflicts.extend(rivals.find_map(|(other, its)| {
                let is_ahead = precedence(other, its) < precedence(balancer, listener);
                let names = |of: &LoadBalancer| Some(&names.get(&of.load_balancer_arn)?[usize::from(listener.protocol.has_tls())]);
                let lost = lost_name(balancer, names(balancer)?, names(other)?, is_ahead)?;
                Some(format!(
                    "on port {port}, {lost} goes to the load balancer {}, which has that name too; remove the name from one of the two balancers, point a record of a hosted zone at this balancer, list this balancer's names in the tag {HOSTNAMES_TAG}, or give it a floating address",
                    other.load_balancer_name
                ))
            }));
        }
        found
    }
}

/// The host names and patterns that lead to any balancer except `own`.
pub fn names_of_others(cx: &Context<'_>, own: &quorate_core::table::RowKey) -> Vec<String> {
    let ports = Ports::of(cx);
    let records = ports.record_names(&zones(cx.state));
    let others = ports.0.iter().filter(|(one, _)| one.key != *own);
    others
        .flat_map(|(one, all)| names_of(cx, (one, all), &records, false))
        .map(|name| name.pattern)
        .collect()
}

/// Whether `other` can take requests from `own`. An internal balancer never takes requests from a public balancer.
fn is_rival(own: &LoadBalancer, other: &LoadBalancer) -> bool {
    other.scheme == own.scheme || other.scheme == Scheme::InternetFacing
}

fn names_of(
    cx: &Context<'_>,
    (balancer, listeners): (&Record<LoadBalancer>, &[Record<Listener>]),
    records: &RecordNames,
    is_tls: bool,
) -> BTreeSet<HostName> {
    let naming = listeners
        .iter()
        .filter(|one| gives_names(&one.data, is_tls));
    let rules = Vec::from_iter(naming.flat_map(|one| rows::children::<Rule>(cx, &one.key)));
    let keys = listeners
        .iter()
        .flat_map(|one| &one.references)
        .filter(|key| key.kind == CERTIFICATE);
    let certificates =
        Vec::from_iter(keys.filter_map(|key| Record::<Certificate>::at(cx.state, key)));
    host_names(
        &balancer.data,
        records,
        rules.iter().map(|one| &one.data),
        certificates.iter().flat_map(|one| &one.data.names),
    )
}

/// A host name of this balancer that routes to another balancer. Only the balancer's strongest kind of name counts. So two
/// balancers with the same wildcard certificate and different host rules do not conflict.
fn lost_name<'a>(
    balancer: &LoadBalancer,
    own: &'a BTreeSet<HostName>,
    other: &BTreeSet<HostName>,
    is_other_ahead: bool,
) -> Option<&'a str> {
    let strongest = own
        .iter()
        .map(|name| name.source)
        .filter(|source| *source != NameSource::DnsName && !source.is_record())
        .min()?;
    let recorded = BTreeSet::from_iter(
        own.iter()
            .filter(|name| name.source == NameSource::PublicRecord)
            .map(|name| &name.pattern),
    );
    if strongest > NameSource::Tag && balancer.stable_address.is_some()
        || strongest == NameSource::Certificate && !recorded.is_empty()
    {
        return None;
    }
    let winning = other
        .iter()
        .filter(|name| {
            name.source != NameSource::PrivateRecord && !recorded.contains(&name.pattern)
        })
        .filter(|name| name.source < strongest || name.source == strongest && is_other_ahead);
    let winning = BTreeSet::from_iter(winning.map(|name| name.pattern.as_str()));
    let mut own = own
        .iter()
        .filter(|name| name.source == strongest)
        .map(|name| name.pattern.as_str());
    // One certificate may list the names of both balancers.
    let is_served =
        strongest == NameSource::Certificate && own.clone().any(|name| !winning.contains(name));
    own.find(|name| !is_served && winning.contains(name))
}
