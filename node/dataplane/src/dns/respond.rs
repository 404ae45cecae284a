//! Builds the response to one DNS message. Does no I/O, and is deterministic except for the order of records.

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, NS, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use quorate_proto::agent as wire;
use quorate_resources::route53::{CHAIN_MAX, NAME_SERVERS, balancer_name};
use rand::seq::{IteratorRandom as _, SliceRandom as _};

use super::hosted::{Directory, address_records, wants_address};
use super::names::{Member, Names};

/// The size that avoids fragmentation on any usual path (DNS Flag Day 2020).
const UDP_PAYLOAD_BYTES: u16 = 1232;
/// How long a resolver may remember that a name has no record. A service can appear at any moment.
const NEGATIVE_TTL_S: u32 = 1;
/// The TTL of the NS record of the balancers' domain.
const NS_TTL_S: u32 = 300;
/// `tasks.NAME` resolves to the members' addresses instead of the service's stable address, as in Docker Swarm.
const MEMBERS_LABEL: &str = "tasks";

/// How a message arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

pub(super) enum Decision {
    /// The message is malformed or is not a query.
    Drop,
    Respond(Vec<u8>),
    Forward(Box<Forward>),
}

/// A query for the machine's resolver.
pub(super) struct Forward {
    /// The client's query, or a query for the target of the last CNAME record in `response`.
    pub(super) query: Vec<u8>,
    /// The partial response. It has an error code until the resolver responds.
    response: Message,
    limit: usize,
}

impl Forward {
    /// Builds the client's response from the upstream resolver's response.
    pub(super) fn finish(self, upstream: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let mut response = self.response;
        // Shorten the negative TTL of `.internal` names. The root zone's NXDOMAIN can be cached for a day, but a service may take such a
        // name at any time.
        let is_internal = response.queries.iter().any(|query| {
            labels(query)
                .last()
                .is_some_and(|label| label == "internal")
        });
        let is_denied = |bytes: &[u8]| {
            Message::from_vec(bytes)
                .is_ok_and(|it| it.metadata.response_code == ResponseCode::NXDomain)
        };
        if response.answers.is_empty()
            && upstream
                .as_deref()
                .is_some_and(|bytes| !(is_internal && is_denied(bytes)))
        {
            return upstream;
        }
        match upstream.and_then(|bytes| Message::from_vec(&bytes).ok()) {
            Some(rest) => {
                response.metadata.response_code = rest.metadata.response_code;
                response.metadata.truncation = rest.metadata.truncation;
                response.answers.extend(rest.answers);
                response.authorities = rest.authorities;
                response
                    .authorities
                    .iter_mut()
                    .for_each(|record| record.ttl = NEGATIVE_TTL_S);
            }
            None => response.answers.clear(),
        }
        encode(response, self.limit)
    }
}

/// The response code for one of the cluster's names, and the number of labels in its zone's name.
type Found = (ResponseCode, usize);

/// Answers only for balancers, their domains and public zones, as an authoritative server does.
pub(super) fn answer_outsider(
    directory: &Directory<'_>,
    is_zone: &dyn Fn(&str) -> bool,
    packet: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let answer = |query: &Query, response: &mut Message| {
        let labels = labels(query);
        let split = (0..labels.len()).find(|split| is_zone(&labels[*split..].join(".")));
        let found = split.map(|split| {
            let exists = answer_from(directory, query, response).is_some()
                || answer_name_server(directory, &labels[..split], query, response);
            (code(exists || split == 0), labels.len() - split)
        });
        or_hosted(found, (directory, false), query, response)
    };
    match respond(packet, transport, false, answer) {
        Decision::Respond(response) => Some(response),
        Decision::Forward(forward) => forward.finish(None),
        Decision::Drop => None,
    }
}

/// Adds the NS record of the balancers' domain, or its server's addresses, unless a public zone has records for the name.
/// `prefix` has the labels before the domain. Returns whether it answered.
fn answer_name_server(
    directory: &Directory<'_>,
    prefix: &[String],
    query: &Query,
    response: &mut Message,
) -> bool {
    let server = NAME_SERVERS[0];
    let records = match (prefix, query.query_type) {
        _ if has_records(directory, &labels(query).join("."), false) => return false,
        ([], RecordType::NS | RecordType::ANY) => {
            let record =
                |name| Record::from_rdata(query.name.clone(), NS_TTL_S, RData::NS(NS(name)));
            Vec::from_iter(query.name.prepend_label(server).map(record))
        }
        ([label], _) if label == server => address_records(query, directory.name_servers.to_vec()),
        _ => return false,
    };
    response.answers.extend(records);
    true
}

/// Whether a hosted zone has records for exactly this name.
fn has_records(directory: &Directory<'_>, name: &str, is_inside: bool) -> bool {
    let zone = directory.zones.zone_of(name, is_inside);
    zone.is_some_and(|zone| !directory.zones.sets_at(&zone.id, name).is_empty())
}

pub(super) fn decide(
    (names, directory): (&Names, &Directory<'_>),
    packet: &[u8],
    transport: Transport,
) -> Decision {
    respond(packet, transport, true, |query, response| {
        let found =
            answer_from(directory, query, response).or_else(|| answer(names, query, response));
        or_hosted(found, (directory, true), query, response)
    })
}

/// Falls back to the hosted zones if no service or balancer answered. Wildcard records do not apply in the domains of services
/// and balancers.
fn or_hosted(
    found: Option<Found>,
    (directory, is_inside): (&Directory<'_>, bool),
    query: &Query,
    response: &mut Message,
) -> Option<ResponseCode> {
    let name = labels(query).join(".");
    if (found.is_none()
        || !is_answered(query, response) && has_records(directory, &name, is_inside))
        && let Some(code) = directory.answer(&name, is_inside, query, response)
    {
        return Some(code);
    }
    let (code, zone_labels) = found?;
    add_soa(query, query.name.trim_to(zone_labels), response);
    Some(code)
}

type Answer<'a> = &'a dyn Fn(&Query, &mut Message) -> Option<ResponseCode>;

/// Follows CNAME records. Returns `None` if the chain leaves the cluster's names, and sets `query` to the external name.
fn follow(answer: Answer<'_>, query: &mut Query, response: &mut Message) -> Option<ResponseCode> {
    for _ in 0..=CHAIN_MAX {
        let before = response.answers.len();
        let code = answer(query, response)?;
        match response.answers.get(before).map(|record| &record.data) {
            Some(RData::CNAME(target))
                if !matches!(query.query_type, RecordType::CNAME | RecordType::ANY) =>
            {
                query.name = target.0.clone();
            }
            _ => return Some(code),
        }
    }
    response.answers.clear();
    Some(ResponseCode::ServFail)
}

fn respond(
    packet: &[u8],
    transport: Transport,
    is_recursive: bool,
    answer: impl Fn(&Query, &mut Message) -> Option<ResponseCode>,
) -> Decision {
    let Ok(request) = Message::from_vec(packet) else {
        return Decision::Drop;
    };
    if request.metadata.message_type != MessageType::Query {
        return Decision::Drop;
    }
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.recursion_available = is_recursive;
    if request.edns.is_some() {
        response
            .edns
            .get_or_insert_with(Edns::new)
            .set_max_payload(UDP_PAYLOAD_BYTES);
    }
    let [query] = &request.queries[..] else {
        return reject_question_count(&request, response);
    };
    response.add_query(query.clone());
    let mut last = query.clone();
    response.metadata.authoritative = true;
    let code = match (request.metadata.op_code, query.query_class) {
        _ if request.version() > 0 => Some(ResponseCode::BADVERS),
        _ if matches!(query.query_type, RecordType::AXFR | RecordType::IXFR) => {
            Some(ResponseCode::NotImp)
        }
        (OpCode::Query, DNSClass::IN) => follow(&answer, &mut last, &mut response)
            .or((!is_recursive && !response.answers.is_empty()).then_some(ResponseCode::NoError)),
        _ => Some(ResponseCode::NotImp),
    };
    response.metadata.authoritative &= code.is_some();
    response.metadata.response_code = code.unwrap_or(if is_recursive {
        ResponseCode::ServFail
    } else {
        ResponseCode::Refused
    });
    let limit = if transport == Transport::Udp {
        request.max_payload().min(UDP_PAYLOAD_BYTES)
    } else {
        u16::MAX
    };
    if code.is_some() {
        return encode(response, limit.into()).map_or(Decision::Drop, Decision::Respond);
    }
    let query = if response.answers.is_empty() {
        Ok(packet.to_vec())
    } else {
        let mut request = request;
        request.queries = vec![last];
        request.to_vec()
    };
    query.map_or(Decision::Drop, |query| {
        Decision::Forward(Box::new(Forward {
            query,
            response,
            limit: limit.into(),
        }))
    })
}

/// Responds to a request that does not have exactly one question (RFC 8906, section 3.1.4, and RFC 9619).
fn reject_question_count(request: &Message, mut response: Message) -> Decision {
    response.metadata.response_code = match request.metadata.op_code {
        _ if request.version() > 0 => ResponseCode::BADVERS,
        OpCode::Query => ResponseCode::FormErr,
        _ => ResponseCode::NotImp,
    };
    response.to_vec().map_or(Decision::Drop, Decision::Respond)
}

/// Encodes within `limit` bytes. Drops additional records first, and then truncates, so that the client retries over TCP.
fn encode(mut response: Message, limit: usize) -> Option<Vec<u8>> {
    let fitting = |message: &Message| message.to_vec().ok().filter(|bytes| bytes.len() <= limit);
    fitting(&response).or_else(|| {
        response.additionals.clear();
        fitting(&response).or_else(|| fitting(&response.truncate()))
    })
}

/// Adds the zone's SOA record to a response without answers, for negative caching (RFC 2308, section 3).
fn add_soa(query: &Query, zone: Name, response: &mut Message) {
    let section = match query.query_type {
        _ if is_answered(query, response) => {
            return;
        }
        RecordType::SOA if zone == query.name => &mut response.answers,
        _ => &mut response.authorities,
    };
    // The serial and the timers matter only to secondary servers, and there are none.
    let soa = SOA::new(
        zone.clone(),
        Name::root(),
        1,
        7200,
        900,
        1_209_600,
        NEGATIVE_TTL_S,
    );
    section.push(Record::from_rdata(zone, NEGATIVE_TTL_S, RData::SOA(soa)));
}

/// Whether the response has a record for the query's name, and not only CNAME records that lead to it.
fn is_answered(query: &Query, response: &Message) -> bool {
    response
        .answers
        .last()
        .is_some_and(|last| last.name == query.name)
}

fn code(exists: bool) -> ResponseCode {
    if exists {
        ResponseCode::NoError
    } else {
        ResponseCode::NXDomain
    }
}

fn labels(query: &Query) -> Vec<String> {
    query
        .name
        .iter()
        .map(|label| {
            String::from_utf8_lossy(label)
                .to_ascii_lowercase()
                .replace(['.', ' '], "?")
        })
        .collect()
}

/// Answers a query for a service's name. Returns `None` if the name does not belong to the cluster.
fn answer(names: &Names, query: &Query, response: &mut Message) -> Option<Found> {
    let labels = labels(query);
    // The longest suffix that is a service or a zone decides.
    (0..labels.len()).find_map(|split| {
        let (prefix, suffix) = (labels[..split].join("."), labels[split..].join("."));
        let services: Vec<&wire::Name> = names.services(&suffix).collect();
        if services.is_empty() && !names.is_zone(&suffix) {
            return None;
        }
        // RFC 8020: NXDOMAIN would also deny every name below it.
        let exists = fill(names, query, (&prefix, &services), response)
            || names.has_below(&labels.join("."));
        let zone = (split..labels.len()).find(|split| names.is_zone(&labels[*split..].join(".")));
        Some((code(exists), labels.len() - zone.unwrap_or(split)))
    })
}

/// Adds the records of `PREFIX.SERVICE`, and says whether that name exists. The prefix is empty, [`MEMBERS_LABEL`], a member's label, or `_PORT._PROTOCOL`.
fn fill(
    names: &Names,
    query: &Query,
    (prefix, services): (&str, &[&wire::Name]),
    response: &mut Message,
) -> bool {
    let address = |member: &Member, ttl| {
        Record::from_rdata(query.name.clone(), ttl, RData::A(A(member.address)))
    };
    let named = services.iter().find_map(|service| {
        Some((
            service,
            names
                .members(service, prefix)
                .next()
                .filter(|one| one.label == prefix)?,
        ))
    });
    if let Some((service, member)) = named {
        let ttl = service.a_ttl_s.or(service.srv_ttl_s).unwrap_or(0);
        response
            .answers
            .extend(wants_address(query).then(|| address(member, ttl)));
        return true;
    }
    let lists_all_members = prefix.is_empty()
        || prefix == MEMBERS_LABEL && services.iter().any(|one| one.stable_address != 0);
    let with_ttl = |ttl: fn(&wire::Name) -> Option<u32>| {
        services
            .iter()
            .find_map(|service| Some((*service, ttl(service)?)))
    };
    match (
        query.query_type,
        with_ttl(|one| one.a_ttl_s),
        with_ttl(|one| one.srv_ttl_s),
    ) {
        (RecordType::A | RecordType::ANY, Some((service, ttl)), _)
            if prefix.is_empty() && service.stable_address != 0 =>
        {
            response.answers.push(Record::from_rdata(
                query.name.clone(),
                ttl,
                RData::A(A(service.stable_address.into())),
            ));
        }
        (RecordType::A | RecordType::ANY, Some((service, ttl)), _) if lists_all_members => {
            // Tasks that publish ports on one machine share its address.
            let distinct: std::collections::BTreeMap<_, _> = names
                .listed(service)
                .map(|one| (one.address, one))
                .collect();
            response.answers.extend(
                sample(service, distinct.into_values())
                    .into_iter()
                    .map(|one| address(one, ttl)),
            );
        }
        (RecordType::SRV | RecordType::ANY, _, Some((service, ttl))) => {
            add_srv_records(names, query, prefix, service, ttl, response);
        }
        _ => {}
    }
    lists_all_members
        || !services.is_empty() && matches!(prefix, "_tcp" | "_udp")
        || services.iter().any(|service| {
            names
                .members(service, "")
                .any(|one| port(one, prefix).is_some())
        })
}

/// Adds SRV records for a sample of the service's members, with their addresses as additional records.
fn add_srv_records(
    names: &Names,
    query: &Query,
    prefix: &str,
    service: &wire::Name,
    ttl: u32,
    response: &mut Message,
) {
    let members = names
        .listed(service)
        .filter_map(|one| Some((one, port(one, prefix)?)));
    for (member, port) in sample(service, members) {
        let labels = member.label.split('.').chain(service.name.split('.'));
        let Ok(target) = Name::from_labels(labels.map(str::as_bytes)) else {
            continue;
        };
        response.additionals.push(Record::from_rdata(
            target.clone(),
            ttl,
            RData::A(A(member.address)),
        ));
        response.answers.push(Record::from_rdata(
            query.name.clone(),
            ttl,
            RData::SRV(SRV::new(1, 1, port, target)),
        ));
    }
}

fn port(member: &Member, prefix: &str) -> Option<u16> {
    if prefix.is_empty() {
        member.port
    } else {
        (*member.named_ports.get(prefix)?).try_into().ok()
    }
}

fn sample<T>(service: &wire::Name, all: impl Iterator<Item = T>) -> Vec<T> {
    crate::random::draw(|generator| {
        let mut chosen = all.sample(generator, service.answers_max.min(u8::MAX.into()) as usize);
        chosen.shuffle(generator);
        chosen
    })
}

fn answer_from(directory: &Directory<'_>, query: &Query, response: &mut Message) -> Option<Found> {
    let name = labels(query).join(".");
    let addresses = (directory.proxied)(&name)
        .or_else(|| (directory.proxied)(balancer_name(&name)))
        .or_else(|| {
            (directory.proxied)(
                name.split_once('.')
                    .filter(|it| it.1.starts_with(quorate_resources::elbv2::SHARED_BALANCER))?
                    .1,
            )
        })?;
    response.answers.extend(address_records(query, addresses));
    Some((ResponseCode::NoError, query.name.iter().len()))
}
