//! Lookups in the hosted zones, for the DNS server and for the choice of a balancer.

use std::collections::{BTreeMap, BTreeSet};

use super::{HostedZone, RecordSet, RecordType, balancer_name, set_id, suffixes};
use crate::shared_ports::{NameSource, RecordNames};

/// The most aliases and CNAME records that are followed.
pub const CHAIN_MAX: usize = 8;

/// All hosted zones and record sets, keyed by row id.
#[derive(Default)]
pub struct Zones {
    pub zones: BTreeMap<String, HostedZone>,
    pub sets: BTreeMap<String, RecordSet>,
}

/// What a zone has for a name.
pub enum Lookup<'a> {
    /// The name's own record sets, or a matching wildcard's sets. Empty if only subdomains of the name have records.
    Sets(Vec<&'a RecordSet>),
    /// The NS records of the delegated subdomain that contains the name.
    Delegated(&'a RecordSet),
    Absent,
}

impl Zones {
    /// The most specific zone that contains `name`. For queries from inside the cluster, private zones take precedence over public zones.
    pub fn zone_of(&self, name: &str, is_inside: bool) -> Option<&HostedZone> {
        let visible = self
            .zones
            .values()
            .filter(|zone| is_inside || !zone.is_private());
        visible
            .filter(|zone| zone.contains(name))
            .max_by_key(|zone| (zone.is_private(), zone.name.len()))
    }

    pub fn get(&self, zone: &str, name: &str, record_type: RecordType) -> Option<&RecordSet> {
        self.sets.get(&set_id(zone, name, record_type.as_str()))
    }

    fn starting_with(&self, prefix: &str) -> impl Iterator<Item = &RecordSet> + use<'_> {
        self.sets
            .range(prefix.to_owned()..format!("{prefix}~"))
            .map(|(_, set)| set)
    }

    pub fn sets_at(&self, zone: &str, name: &str) -> Vec<&RecordSet> {
        self.starting_with(&set_id(zone, name, "")).collect()
    }

    /// Looks up a name as RFC 1034, section 4.3.2, and RFC 4592 specify.
    pub fn lookup(&self, zone: &HostedZone, name: &str) -> Lookup<'_> {
        let below_apex = suffixes(name).take_while(|suffix| *suffix != zone.name);
        if let Some(servers) = below_apex
            .filter_map(|suffix| self.get(&zone.id, suffix, RecordType::Ns))
            .last()
        {
            return Lookup::Delegated(servers);
        }
        let exists = |name: &str| {
            self.starting_with(set_id(&zone.id, name, "").trim_end())
                .next()
                .is_some()
        };
        let closest = suffixes(name).find(|suffix| exists(suffix)).unwrap_or(name);
        let source = if closest == name {
            name.to_owned()
        } else {
            format!("*.{closest}")
        };
        if exists(&source) {
            Lookup::Sets(self.sets_at(&zone.id, &source))
        } else {
            Lookup::Absent
        }
    }

    /// The names that have records in a public zone, excluding wildcards.
    pub fn public_names(&self) -> impl Iterator<Item = &String> {
        let public = self.zones.values().filter(|zone| !zone.is_private());
        public
            .flat_map(|zone| self.starting_with(&format!("{}/", zone.id)))
            .map(|set| &set.name)
            .filter(|name| !name.contains('*'))
    }

    /// The names of aliases and CNAME records, grouped by the DNS name of the balancer that they point to. That balancer may have been deleted.
    pub fn names_by_balancer(&self, is_balancer: impl Fn(&str) -> bool) -> RecordNames {
        let target = |set: &RecordSet| {
            set.target()
                .filter(|_| matches!(set.r#type, RecordType::A | RecordType::Cname))
        };
        // An alias to another zone led to a balancer when it was made.
        let aliases = self
            .sets
            .values()
            .filter_map(|set| set.alias_target.as_ref())
            .filter(|it| !self.zones.contains_key(&it.hosted_zone_id));
        let aliased = BTreeSet::from_iter(aliases.map(|it| balancer_name(&it.dns_name)));
        let is_balancer = |name: &str| is_balancer(name) || aliased.contains(name);
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for zone in self.zones.values() {
            let source = if zone.is_private() {
                NameSource::PrivateRecord
            } else {
                NameSource::PublicRecord
            };
            let next =
                |name: &String| match self.lookup(self.zone_of(name, zone.is_private())?, name) {
                    Lookup::Sets(sets) => sets.into_iter().find_map(target),
                    Lookup::Delegated(_) | Lookup::Absent => None,
                };
            // An asterisk is a wildcard only as the first label.
            for set in self.starting_with(&format!("{}/", zone.id)).filter(|set| {
                !set.name
                    .strip_prefix("*.")
                    .unwrap_or(&set.name)
                    .contains('*')
            }) {
                if let Some(end) = std::iter::successors(target(set), next)
                    .take(CHAIN_MAX)
                    .find(|name| is_balancer(balancer_name(name)))
                {
                    found
                        .entry(balancer_name(&end).to_owned())
                        .or_default()
                        .push((source, set.name.clone()));
                }
            }
        }
        found
    }
}
