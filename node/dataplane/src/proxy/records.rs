//! Parses the load balancers, listeners, rules and target groups that the endpoint table carries as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use quorate_proto::agent::table_entry::Value;
pub(super) use quorate_resources::elbv2::{
    Listener, LoadBalancer as Balancer, Redirect, Rule, TargetGroup,
};
use quorate_resources::elbv2::{REVERSE_PROXY_ATTRIBUTE, forwarded};
use quorate_resources::route53::Zones;
use quorate_resources::shared_ports::{HostName, RecordNames, gives_names, host_names};
use serde::de::DeserializeOwned;
use tracing::warn;

use super::tls::Certificate;
use crate::table::{Change, Table};

/// The parsed records, by their keys in the table. A rule's key starts with its listener's key.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) balancers: BTreeMap<String, Balancer>,
    pub(super) listeners: BTreeMap<String, Listener>,
    pub(super) rules: BTreeMap<String, Rule>,
    pub(super) groups: BTreeMap<String, TargetGroup>,
    pub(super) certificates: BTreeMap<String, Certificate>,
    /// The cached result of [`Zones::names_by_balancer`].
    pub(super) names: RecordNames,
    /// The cached result of [`Zones::public_names`].
    pub(super) recorded: BTreeSet<String>,
    /// The keys of the records whose newest version does not parse. The version before it stays in use.
    pub(super) unreadable: BTreeSet<String>,
}

impl Records {
    /// Applies one change of the table. Returns whether it affected a record.
    pub(crate) fn apply(&mut self, Change { key, old, new }: &Change) -> bool {
        let unreadable = &mut self.unreadable;
        let json = |json| (key, new.as_ref().and(Some(json)));
        match new.as_ref().or(old.as_ref()) {
            Some(Value::BalancerJson(text)) => set(&mut self.balancers, json(text), unreadable),
            Some(Value::ListenerJson(text) | Value::BoundListenerJson(text)) => {
                set(&mut self.listeners, json(text), unreadable);
            }
            Some(Value::ListenerRuleJson(text)) => set(&mut self.rules, json(text), unreadable),
            Some(Value::TargetGroupJson(text)) => set(&mut self.groups, json(text), unreadable),
            Some(Value::Certificate(one)) if new.is_some() => {
                drop(self.certificates.insert(key.clone(), Certificate::new(one)));
            }
            Some(Value::Certificate(_)) => drop(self.certificates.remove(key)),
            _ => return false,
        }
        true
    }

    /// Applies a hosted zone change to `zones`, which the DNS server owns.
    pub(super) fn apply_to_zones(&mut self, zones: &mut Zones, Change { key, old, new }: &Change) {
        let json = |json| (key, new.as_ref().and(Some(json)));
        match new.as_ref().or(old.as_ref()) {
            Some(Value::HostedZoneJson(text)) => {
                set(&mut zones.zones, json(text), &mut self.unreadable);
            }
            Some(Value::RecordSetJson(text)) => {
                set(&mut zones.sets, json(text), &mut self.unreadable);
            }
            _ => {}
        }
    }

    pub(super) fn find_names(&mut self, zones: &Zones) {
        let names = BTreeSet::from_iter(self.balancers.values().map(|one| one.dns_name.as_str()));
        self.recorded = zones.public_names().cloned().collect();
        self.names = zones.names_by_balancer(|name| names.contains(name));
    }

    pub(super) fn balancer_of(&self, listener: &Listener) -> Option<&Balancer> {
        self.balancers
            .get(listener.load_balancer_arn.split_once('/')?.1)
    }

    pub(crate) fn listeners_of<'a>(
        &'a self,
        balancer: &'a Balancer,
    ) -> impl Iterator<Item = &'a Listener> + Clone {
        self.listeners
            .values()
            .filter(|one| one.load_balancer_arn == balancer.load_balancer_arn)
    }

    /// A listener's certificates, starting with its default certificate.
    pub(super) fn certificates_of<'a>(
        &'a self,
        listener: &'a Listener,
    ) -> impl Iterator<Item = &'a Certificate> {
        let arns = listener
            .certificates
            .iter()
            .chain(&listener.more_certificates);
        arns.filter_map(|one| {
            self.certificates
                .get(one.certificate_arn.rsplit('/').next()?)
        })
    }

    pub(super) fn host_names(&self, balancer: &Balancer, is_tls: bool) -> BTreeSet<HostName> {
        let listeners = self
            .listeners_of(balancer)
            .filter(|one| gives_names(one, is_tls));
        let certified = listeners
            .clone()
            .flat_map(|one| self.certificates_of(one))
            .flat_map(|one| &one.names);
        host_names(
            balancer,
            &self.names,
            listeners.flat_map(|one| self.rules_of(one)),
            certified,
        )
    }

    /// The HTTPS listener to which the redirects of a plain listener lead.
    pub(super) fn secure_listener(&self, plain: &Listener) -> Option<&Listener> {
        if plain.protocol.has_tls()
            || !self
                .rules_of(plain)
                .iter()
                .any(|it| it.redirects_to_https())
        {
            return None;
        }
        self.listeners.values().find(|it| {
            it.load_balancer_arn == plain.load_balancer_arn
                && it.port == 443
                && it.protocol.has_tls()
        })
    }

    /// A listener's domains, each with its target group's ARN. A domain is a host name whose requests are forwarded as Traefik forwards them.
    pub(super) fn domains_of(&self, listener: &Listener) -> BTreeMap<&str, &str> {
        let domains = self.rules_of(listener).into_iter().filter_map(|rule| {
            let arn = &forwarded(&rule.actions).first()?.target_group_arn;
            let group = self.groups.get(arn.split_once('/')?.1)?;
            group
                .attributes
                .is_on(REVERSE_PROXY_ATTRIBUTE)
                .then_some((rule.only_host()?, arn.as_str()))
        });
        domains.collect()
    }

    /// A listener's rules in priority order.
    pub(super) fn rules_of(&self, listener: &Listener) -> Vec<&Rule> {
        let prefix = format!(
            "{}/",
            listener.listener_arn.split_once('/').unwrap_or_default().1
        );
        let mut rules: Vec<&Rule> = self
            .rules
            .range(prefix.clone()..)
            .take_while(|(key, _)| key.starts_with(&prefix))
            .map(|(_, rule)| rule)
            .collect();
        rules.sort_by_key(|rule| rule.priority.parse().unwrap_or(u32::MAX));
        rules
    }
}

fn set<T: DeserializeOwned>(
    records: &mut BTreeMap<String, T>,
    (key, json): (&String, Option<&String>),
    unreadable: &mut BTreeSet<String>,
) {
    unreadable.remove(key);
    match json.map(|json| serde_json::from_str(json)) {
        None => drop(records.remove(key)),
        Some(Ok(record)) => drop(records.insert(key.clone(), record)),
        Some(Err(error)) => {
            warn!(key, %error, "a record of the endpoint table does not parse");
            unreadable.insert(key.clone());
        }
    }
}

/// A port on which ingress instances serve a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerPort {
    /// The port number.
    pub number: u16,
    /// True for UDP, false for TCP.
    pub is_udp: bool,
    /// Set if the port is open only on this floating address.
    pub floating_address: Option<Ipv4Addr>,
}

/// The ports of all listeners in the table.
#[must_use]
pub fn listener_ports(table: &Table) -> BTreeSet<ListenerPort> {
    let mut records = Records::default();
    let is_needed =
        |value: &Value| matches!(value, Value::BalancerJson(_) | Value::ListenerJson(_));
    for change in table.changes_of(is_needed) {
        records.apply(&change);
    }
    let listeners = records
        .listeners
        .values()
        .filter_map(|one| Some((records.balancer_of(one)?, one)));
    let listeners =
        listeners.filter(|(balancer, one)| !one.is_private || balancer.floating_address.is_some());
    let ports = listeners.flat_map(|(balancer, listener)| {
        listener
            .protocol
            .transports()
            .iter()
            .map(|&is_udp| ListenerPort {
                number: listener.port,
                is_udp,
                floating_address: balancer.floating_address,
            })
    });
    ports.collect()
}
