//! Decides the response to one DNS message. Pure, but for the order of records.

use std::net::Ipv4Addr;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use quorate_proto::agent as wire;
use rand::seq::{IteratorRandom as _, SliceRandom as _};

use super::names::{Member, Names};

/// The size that avoids fragmentation on any usual path (DNS Flag Day 2020).
const UDP_PAYLOAD_BYTES: u16 = 1232;
/// For the names of balancers and aliases: what fits 512 bytes, and how long a client may keep a dead instance.
const PROXY_ANSWERS: usize = 8;
const PROXY_TTL_S: u32 = 5;
/// How long a resolver may remember that a name has no record. A service can appear at any moment.
const NEGATIVE_TTL_S: u32 = 1;
/// Before the name of a service with a stable address, it gives the members' own, as in Docker Swarm.
const MEMBERS_LABEL: &str = "tasks";

/// How a message arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

pub(super) enum Decision {
    /// It is malformed, or no query.
    Drop,
    Respond(Vec<u8>),
    /// It is for the machine's resolver. The bytes are the response in case that fails.
    Forward(Vec<u8>),
}

/// The addresses of a balancer's name or of an alias; `None` for any other name.
pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<Vec<Ipv4Addr>>;

/// The response code for one of the cluster's names, and how many of its last labels are its zone.
type Found = (ResponseCode, usize);

/// Answers only for `lookup` and the zones of its names, as an authoritative server does.
pub(super) fn answer_outsider(
    lookup: Lookup<'_>,
    is_zone: &dyn Fn(&str) -> bool,
    packet: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let answer = |query: &Query, response: &mut Message| {
        let labels = labels(query);
        let split = (0..labels.len()).find(|split| is_zone(&labels[*split..].join(".")))?;
        let exists = answer_from(lookup, query, response).is_some() || split == 0;
        Some((code(exists), labels.len() - split))
    };
    match respond(packet, transport, false, answer) {
        Decision::Respond(response) | Decision::Forward(response) => Some(response),
        Decision::Drop => None,
    }
}

pub(super) fn decide(
    (names, lookup): (&Names, Lookup<'_>),
    packet: &[u8],
    transport: Transport,
) -> Decision {
    respond(packet, transport, true, |query, response| {
        answer_from(lookup, query, response).or_else(|| answer(names, query, response))
    })
}

fn respond(
    packet: &[u8],
    transport: Transport,
    is_recursive: bool,
    answer: impl Fn(&Query, &mut Message) -> Option<Found>,
) -> Decision {
    let Ok(request) = Message::from_vec(packet) else {
        return Decision::Drop;
    };
    let ([query], MessageType::Query) = (&request.queries[..], request.metadata.message_type)
    else {
        return Decision::Drop;
    };
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata = Metadata::response_from_request(&request.metadata);
    response.metadata.recursion_available = is_recursive;
    response.add_query(query.clone());
    if request.edns.is_some() {
        response
            .edns
            .get_or_insert_with(Edns::new)
            .set_max_payload(UDP_PAYLOAD_BYTES);
    }
    let code = match (request.metadata.op_code, query.query_class) {
        _ if request.version() > 0 => Some(ResponseCode::BADVERS),
        (OpCode::Query, DNSClass::IN) => answer(query, &mut response).map(|(code, zone_labels)| {
            add_soa(query, query.name.trim_to(zone_labels), &mut response);
            code
        }),
        _ => Some(ResponseCode::NotImp),
    };
    response.metadata.authoritative = code.is_some();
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
    match (encode(response, limit.into()), code) {
        (None, _) => Decision::Drop,
        (Some(bytes), Some(_)) => Decision::Respond(bytes),
        (Some(bytes), None) => Decision::Forward(bytes),
    }
}

/// Additional records go first. If the answers do not fit either, the client has to ask again by TCP.
fn encode(mut response: Message, limit: usize) -> Option<Vec<u8>> {
    let fitting = |message: &Message| message.to_vec().ok().filter(|bytes| bytes.len() <= limit);
    fitting(&response).or_else(|| {
        response.additionals.clear();
        fitting(&response).or_else(|| fitting(&response.truncate()))
    })
}

/// RFC 2308, section 3: a response without answers names the zone, and says how long it holds.
fn add_soa(query: &Query, zone: Name, response: &mut Message) {
    let section = match query.query_type {
        _ if !response.answers.is_empty() => return,
        RecordType::SOA if zone == query.name => &mut response.answers,
        _ => &mut response.authorities,
    };
    // The other numbers are for secondary servers, which there are none of.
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
        .map(|label| String::from_utf8_lossy(label).to_lowercase())
        .collect()
}

/// `None` if the name is not the cluster's.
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
            .extend((query.query_type == RecordType::A).then(|| address(member, ttl)));
        return true;
    }
    let is_whole = prefix.is_empty()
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
        (RecordType::A, Some((service, ttl)), _)
            if prefix.is_empty() && service.stable_address != 0 =>
        {
            response.answers.push(Record::from_rdata(
                query.name.clone(),
                ttl,
                RData::A(A(service.stable_address.into())),
            ));
        }
        (RecordType::A, Some((service, ttl)), _) if is_whole => {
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
        (RecordType::SRV, _, Some((service, ttl))) => {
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
        _ => {}
    }
    is_whole
        || !services.is_empty() && matches!(prefix, "_tcp" | "_udp")
        || services.iter().any(|service| {
            names
                .members(service, "")
                .any(|one| port(one, prefix).is_some())
        })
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
        let mut chosen =
            all.choose_multiple(generator, service.answers_max.min(u8::MAX.into()) as usize);
        chosen.shuffle(generator);
        chosen
    })
}

fn answer_from(lookup: Lookup<'_>, query: &Query, response: &mut Message) -> Option<Found> {
    let mut addresses = lookup(query.name.to_ascii().to_lowercase().trim_end_matches('.'))?;
    crate::random::draw(|generator| addresses.shuffle(generator));
    let records = addresses
        .into_iter()
        .take(PROXY_ANSWERS)
        .map(|address| Record::from_rdata(query.name.clone(), PROXY_TTL_S, RData::A(A(address))));
    response
        .answers
        .extend(records.filter(|_| query.query_type == RecordType::A));
    Some((ResponseCode::NoError, query.name.iter().len()))
}
