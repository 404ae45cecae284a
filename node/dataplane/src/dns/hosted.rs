//! Answers DNS queries from Route 53 hosted zones. Does no I/O, and is deterministic except for the order of records.

use std::net::Ipv4Addr;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, MX, NS, NULL, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use quorate_resources::route53::{
    self, CHAIN_MAX, HostedZone, Lookup, NAME_SERVERS, RecordSet, RecordValue, Zones, balancer_name,
};
use rand::seq::SliceRandom as _;

/// The maximum number of addresses for a load balancer or an alias, chosen to fit 512 bytes. The TTL below limits how long a
/// client keeps a dead instance.
const PROXY_ANSWERS: usize = 8;
const PROXY_TTL_S: u32 = 5;

/// The names that one client sees, apart from those of services.
pub(super) struct Directory<'a> {
    /// The addresses of a balancer's name or of a Service Connect alias; `None` for any other name.
    pub(super) proxied: &'a dyn Fn(&str) -> Option<Vec<Ipv4Addr>>,
    pub(super) zones: &'a Zones,
    pub(super) name_servers: &'a [Ipv4Addr],
}

impl Directory<'_> {
    /// Answers from the zone that contains `name`, or returns `None`. The Internet may delegate a public zone elsewhere, so a
    /// client inside the cluster also gets `None` for records that a public zone lacks.
    pub(super) fn answer(
        &self,
        name: &str,
        is_inside: bool,
        query: &Query,
        response: &mut Message,
    ) -> Option<ResponseCode> {
        let zone = self.zones.zone_of(name, is_inside)?;
        let is_complete = !is_inside || zone.is_private();
        let is_server = name
            .split_once('.')
            .is_some_and(|(label, rest)| rest == zone.name && NAME_SERVERS.contains(&label));
        let (code, records) = match self.zones.lookup(zone, name) {
            _ if is_server && self.zones.sets_at(&zone.id, name).is_empty() => (
                ResponseCode::NoError,
                address_records(query, self.name_servers.to_vec()),
            ),
            Lookup::Sets(sets) => {
                let has = |wanted: &str| sets.iter().find(|set| set.r#type.as_str() == wanted);
                let found = if query.query_type == RecordType::ANY {
                    sets.first()
                } else {
                    has(query.query_type.into()).or(has("CNAME"))
                };
                let is_address = matches!(
                    query.query_type,
                    RecordType::A | RecordType::AAAA | RecordType::HTTPS
                ) && has("A").or(has("AAAA")).is_some();
                if !is_complete
                    && !is_address
                    && (found.is_none()
                        || matches!(query.query_type, RecordType::NS | RecordType::SOA))
                {
                    return None;
                }
                (
                    ResponseCode::NoError,
                    found
                        .map(|set| self.records(zone, set, &query.name))
                        .unwrap_or_default(),
                )
            }
            _ if !is_complete => return None,
            // DS records belong to the parent zone (RFC 4035, section 3.1.4.1).
            Lookup::Delegated(servers)
                if query.query_type == RecordType::DS && servers.name == name =>
            {
                (ResponseCode::NoError, Vec::new())
            }
            Lookup::Delegated(servers) => {
                self.refer(zone, servers, response);
                return Some(ResponseCode::NoError);
            }
            Lookup::Absent => (ResponseCode::NXDomain, Vec::new()),
        };
        if records.is_empty() {
            for mut record in self.records_at(zone, &zone.name, route53::RecordType::Soa) {
                if let RData::SOA(soa) = &record.data {
                    record.ttl = record.ttl.min(soa.minimum);
                }
                response.authorities.push(record);
            }
        }
        response.answers.extend(records);
        Some(code)
    }

    fn refer(&self, zone: &HostedZone, servers: &RecordSet, response: &mut Message) {
        response.metadata.authoritative = !response.answers.is_empty();
        response
            .authorities
            .extend(self.records_at(zone, &servers.name, servers.r#type));
        for server in servers
            .values
            .iter()
            .filter_map(|text| route53::parse_name(text.trim()).ok())
        {
            for glue in [route53::RecordType::A, route53::RecordType::Aaaa] {
                response
                    .additionals
                    .extend(self.records_at(zone, &server, glue));
            }
        }
    }

    fn records_at(
        &self,
        zone: &HostedZone,
        name: &str,
        record_type: route53::RecordType,
    ) -> Vec<Record> {
        let found = self
            .zones
            .get(&zone.id, name, record_type)
            .zip(wire_name(name));
        found
            .map(|(set, owner)| self.records(zone, set, &owner))
            .unwrap_or_default()
    }

    /// The DNS records of `set`. An alias yields its target's records, or nothing if the target is gone.
    fn records(&self, zone: &HostedZone, set: &RecordSet, owner: &Name) -> Vec<Record> {
        let next = |set: &&RecordSet| {
            self.zones.get(
                &zone.id,
                &set.alias_target
                    .as_ref()
                    .filter(|it| it.hosted_zone_id == zone.id)?
                    .dns_name,
                set.r#type,
            )
        };
        let set = std::iter::successors(Some(set), next)
            .take(CHAIN_MAX)
            .last()
            .unwrap_or(set);
        if let (Some(alias), route53::RecordType::A) = (&set.alias_target, set.r#type) {
            return address_records(
                &Query::query(owner.clone(), RecordType::A),
                (self.proxied)(balancer_name(&alias.dns_name)).unwrap_or_default(),
            );
        }
        let values = set
            .values
            .iter()
            .filter_map(|text| wire_value(RecordValue::parse(set.r#type, text).ok()?));
        let mut records = Vec::from_iter(
            values.map(|value| Record::from_rdata(owner.clone(), set.ttl.unwrap_or(0), value)),
        );
        crate::random::draw(|generator| records.shuffle(generator));
        records
    }
}

/// Whether A records answer the query. One record set is a sufficient answer to ANY (RFC 8482, section 4.1).
pub(super) fn wants_address(query: &Query) -> bool {
    matches!(query.query_type, RecordType::A | RecordType::ANY)
}

/// Builds A records for a random sample of proxy addresses.
pub(super) fn address_records(query: &Query, mut addresses: Vec<Ipv4Addr>) -> Vec<Record> {
    // Remove duplicates, because several agents can share a machine.
    addresses.sort_unstable();
    addresses.dedup();
    crate::random::draw(|generator| addresses.shuffle(generator));
    let chosen = addresses
        .into_iter()
        .take(PROXY_ANSWERS)
        .filter(|_| wants_address(query));
    chosen
        .map(|address| Record::from_rdata(query.name.clone(), PROXY_TTL_S, address.into()))
        .collect()
}

fn wire_name(name: &str) -> Option<Name> {
    Name::from_labels(name.split_terminator('.').map(str::as_bytes)).ok()
}

fn wire_value(value: RecordValue) -> Option<RData> {
    Some(match value {
        RecordValue::A(address) => address.into(),
        RecordValue::Aaaa(address) => address.into(),
        // Encode CAA by hand, because hickory builds only the tags that it knows.
        RecordValue::Caa(flags, tag, value) => RData::Unknown {
            code: RecordType::CAA,
            rdata: NULL::with([&[flags, tag.len() as u8], tag.as_bytes(), &value].concat()),
        },
        RecordValue::Cname(name) => RData::CNAME(CNAME(wire_name(&name)?)),
        RecordValue::Mx(priority, name) => RData::MX(MX::new(priority, wire_name(&name)?)),
        RecordValue::Ns(name) => RData::NS(NS(wire_name(&name)?)),
        RecordValue::Ptr(name) => RData::PTR(PTR(wire_name(&name)?)),
        RecordValue::Soa(server, mailbox, [serial, refresh, retry, expire, minimum]) => {
            RData::SOA(SOA::new(
                wire_name(&server)?,
                Name::from_labels(mailbox.iter().map(String::as_bytes)).ok()?,
                serial,
                refresh.cast_signed(),
                retry.cast_signed(),
                expire.cast_signed(),
                minimum,
            ))
        }
        RecordValue::Srv([priority, weight, port], name) => {
            RData::SRV(SRV::new(priority, weight, port, wire_name(&name)?))
        }
        RecordValue::Txt(strings) => RData::TXT(TXT::try_new(strings.into_iter()).ok()?),
    })
}
