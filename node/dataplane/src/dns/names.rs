//! The endpoint table, indexed by DNS name. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use quorate_proto::agent::Name;
use quorate_proto::agent::table_entry::Value;

use crate::table::Change;

/// The names of services, and their members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Names {
    /// Keyed by DNS name, whether it is a default name, and service.
    names: BTreeMap<(String, bool, String), Name>,
    /// Keyed by service, the member's label, and its key in the endpoint table.
    members: BTreeMap<(String, String, String), Member>,
    zones: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Member {
    /// The member's own DNS name is this label followed by its service's name.
    pub(super) label: String,
    pub(super) address: Ipv4Addr,
    is_healthy: bool,
    is_at_other_site: bool,
    pub(super) port: Option<u16>,
    pub(super) named_ports: BTreeMap<String, u32>,
}

impl Names {
    /// Applies changes of the endpoint table.
    pub fn apply(&mut self, changes: &[Change]) {
        for Change { key, old, .. } in changes {
            match old {
                Some(Value::Name(name)) => drop(self.names.remove(&name_key(name))),
                Some(Value::Zone(zone)) => drop(self.zones.remove(zone)),
                Some(Value::Endpoint(endpoint)) => {
                    for one in &endpoint.services {
                        self.members.remove(&(
                            one.service.clone(),
                            endpoint.id.to_lowercase(),
                            key.clone(),
                        ));
                    }
                }
                _ => {}
            }
        }
        for Change { key, new, .. } in changes {
            match new {
                Some(Value::Name(name)) => drop(self.names.insert(name_key(name), name.clone())),
                Some(Value::Zone(zone)) => drop(self.zones.insert(zone.clone())),
                Some(Value::Endpoint(endpoint)) => {
                    for one in &endpoint.services {
                        let member = Member {
                            label: endpoint.id.to_lowercase(),
                            address: endpoint.address.into(),
                            is_healthy: endpoint.is_healthy,
                            is_at_other_site: endpoint.is_at_other_site,
                            port: one.port.try_into().ok().filter(|port| *port > 0),
                            named_ports: endpoint.named_ports.clone(),
                        };
                        self.members.insert(
                            (one.service.clone(), member.label.clone(), key.clone()),
                            member,
                        );
                    }
                }
                _ => {}
            }
        }
    }

    /// Every healthy member: its service, id and address.
    pub fn healthy(&self) -> impl Iterator<Item = (&str, &str, Ipv4Addr)> {
        self.members
            .iter()
            .filter(|(_, member)| member.is_healthy)
            .map(|((service, id, _), member)| (service.as_str(), id.as_str(), member.address))
    }

    /// The services with this name, Cloud Map's first.
    pub(super) fn services<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Name> {
        let from = self.names.range((name.to_owned(), false, String::new())..);
        from.map(|(_, one)| one)
            .take_while(move |one| one.name == name)
    }

    /// A service's members in the order of their labels, from `label` on.
    pub(super) fn members<'a>(
        &'a self,
        service: &'a Name,
        label: &str,
    ) -> impl Iterator<Item = &'a Member> + use<'a> {
        let from = self
            .members
            .range((service.service.clone(), label.to_owned(), String::new())..);
        from.take_while(|((of, ..), _)| *of == service.service)
            .map(|(_, member)| member)
    }

    /// A service's healthy members, or all members if none is healthy, as in Route 53. Members at this site are preferred.
    pub(super) fn listed<'a>(&'a self, service: &'a Name) -> impl Iterator<Item = &'a Member> {
        let rank = |one: &Member| (one.is_healthy, !one.is_at_other_site);
        let best = self.members(service, "").map(rank).max();
        self.members(service, "")
            .filter(move |one| Some(rank(one)) == best)
    }

    /// Whether any service's name is a subdomain of `name`.
    pub(super) fn has_below(&self, name: &str) -> bool {
        self.names.values().any(|one| {
            one.name
                .strip_suffix(name)
                .is_some_and(|start| start.ends_with('.'))
        })
    }

    pub(super) fn is_zone(&self, name: &str) -> bool {
        self.zones.contains(name)
    }
}

fn name_key(name: &Name) -> (String, bool, String) {
    (name.name.clone(), name.is_default, name.service.clone())
}
