//! Decides the response to one DNS message. Pure, but for the order of records.

use std::net::Ipv4Addr;

use hickory_proto::op::{Edns, Message, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use quorate_proto::agent as wire;
use rand::seq::{IteratorRandom as _, SliceRandom as _};

use super::names::{Member, Names};

/// The size that avoids fragmentation on any usual path (DNS Flag Day 2020).
const UDP_PAYLOAD_BYTES: u16 = 1232;
/// For the names of balancers and aliases: what fits 512 bytes, and how long a client may keep a dead instance.
const PROXY_ANSWERS: usize = 8;
const PROXY_TTL_S: u32 = 5;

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

/// Answers only for `lookup`, as an authoritative server does.
pub(crate) fn answer_outsider(lookup: Lookup<'_>, packet: &[u8]) -> Option<Vec<u8>> {
    match decide((&Names::default(), lookup), packet, Transport::Udp) {
        Decision::Respond(response) | Decision::Forward(response) => Some(response),
        Decision::Drop => None,
    }
}

pub(super) fn decide(
    (names, lookup): (&Names, Lookup<'_>),
    packet: &[u8],
    transport: Transport,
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
    response.metadata.recursion_available = true;
    response.add_query(query.clone());
    if request.edns.is_some() {
        response
            .edns
            .get_or_insert_with(Edns::new)
            .set_max_payload(UDP_PAYLOAD_BYTES);
    }
    let code = match (request.metadata.op_code, query.query_class) {
        (OpCode::Query, DNSClass::IN) => answer_from(lookup, query, &mut response)
            .or_else(|| answer(names, query, &mut response)),
        _ => Some(ResponseCode::NotImp),
    };
    response.metadata.authoritative = code.is_some();
    response.metadata.response_code = code.unwrap_or(ResponseCode::ServFail);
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

/// `None` if the name is not the cluster's.
fn answer(names: &Names, query: &Query, response: &mut Message) -> Option<ResponseCode> {
    let labels: Vec<String> = query
        .name
        .iter()
        .map(|label| String::from_utf8_lossy(label).to_lowercase())
        .collect();
    // The longest suffix that is a service or a zone decides.
    (0..labels.len()).find_map(|split| {
        let (prefix, suffix) = (labels[..split].join("."), labels[split..].join("."));
        let services: Vec<&wire::Name> = names.services(&suffix).collect();
        if services.is_empty() && !names.is_zone(&suffix) {
            return None;
        }
        let exists = fill(names, query, (&prefix, &services), response);
        Some(if exists {
            ResponseCode::NoError
        } else {
            ResponseCode::NXDomain
        })
    })
}

/// Adds the records of `PREFIX.SERVICE`, and says whether that name exists. The prefix is empty, a member's label, or `_PORT._PROTOCOL`.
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
        (RecordType::A, Some((service, ttl)), _) if prefix.is_empty() => {
            // Tasks that publish ports on one machine share its address.
            let distinct: std::collections::BTreeMap<_, _> = names
                .members(service, "")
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
                .members(service, "")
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
    prefix.is_empty()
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
    let mut rng = <rand::rngs::SmallRng as rand::SeedableRng>::from_os_rng();
    let mut chosen =
        all.choose_multiple(&mut rng, service.answers_max.min(u8::MAX.into()) as usize);
    chosen.shuffle(&mut rng);
    chosen
}

fn answer_from(lookup: Lookup<'_>, query: &Query, response: &mut Message) -> Option<ResponseCode> {
    let mut addresses = lookup(query.name.to_ascii().to_lowercase().trim_end_matches('.'))?;
    addresses.shuffle(&mut <rand::rngs::SmallRng as rand::SeedableRng>::from_os_rng());
    let records = addresses
        .into_iter()
        .take(PROXY_ANSWERS)
        .map(|address| Record::from_rdata(query.name.clone(), PROXY_TTL_S, RData::A(A(address))));
    response
        .answers
        .extend(records.filter(|_| query.query_type == RecordType::A));
    Some(ResponseCode::NoError)
}
