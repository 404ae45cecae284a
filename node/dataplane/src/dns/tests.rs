//! Queries against a table, without sockets.
#![allow(clippy::unwrap_used)]

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use proptest::prelude::*;
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{self as wire, TableEntry, TableUpdate};

use super::Names;
use super::respond::{Decision, Transport, answer_outsider, decide};
use crate::Table;

fn name(service: &str, name: &str, is_default: bool) -> Value {
    let (a_ttl_s, srv_ttl_s) = (
        Some(if is_default { 1 } else { 10 }),
        is_default.then_some(1),
    );
    Value::Name(wire::Name {
        service: service.into(),
        name: name.into(),
        a_ttl_s,
        srv_ttl_s,
        answers_max: 12,
        stable_address: if service == "srv-stable" {
            0xf800_0001
        } else {
            0
        },
        is_default,
    })
}

fn endpoint(number: u32, service: &str, is_healthy: bool) -> Value {
    Value::Endpoint(wire::Endpoint {
        id: format!("{number:032}"),
        address: 0x0a00_0000 + number,
        is_healthy,
        is_starting: false,
        services: vec![wire::Registration {
            service: service.into(),
            port: 80,
        }],
        named_ports: [("_admin._tcp".to_owned(), 81)].into(),
    })
}

fn replacing(values: impl IntoIterator<Item = Value>) -> TableUpdate {
    let entries = values
        .into_iter()
        .enumerate()
        .map(|(key, value)| TableEntry {
            key: key.to_string(),
            value: Some(value),
        });
    TableUpdate {
        replaces: true,
        entries: entries.collect(),
        more: false,
    }
}

fn names(values: impl IntoIterator<Item = Value>) -> Names {
    let mut names = Names::default();
    names.apply(&Table::default().apply(replacing(values)));
    names
}

fn shop() -> Names {
    names([
        name("prod/web", "web.prod.internal", true),
        name("prod/idle", "idle.prod.internal", true),
        Value::Zone("shop.local".into()),
        endpoint(1, "prod/web", true),
        endpoint(2, "prod/web", false),
        name("prod/sick", "sick.prod.internal", true),
        endpoint(3, "prod/sick", false),
        name("srv-stable", "app.v1.shop.local", false),
        endpoint(4, "srv-stable", true),
    ])
}

fn packet(name: &str, kind: RecordType) -> Vec<u8> {
    Message::query()
        .add_query(Query::query(Name::from_ascii(name).unwrap(), kind))
        .to_vec()
        .unwrap()
}

/// `None` if it is forwarded.
fn ask(names: &Names, name: &str, kind: RecordType, transport: Transport) -> Option<Message> {
    match decide((names, &|_| None), &packet(name, kind), transport) {
        Decision::Respond(bytes) => Some(Message::from_vec(&bytes).unwrap()),
        Decision::Forward(_) => None,
        Decision::Drop => panic!("{name} was dropped"),
    }
}

fn summary(names: &Names, name: &str, kind: RecordType) -> String {
    match ask(names, name, kind, Transport::Udp) {
        None => "forwarded".into(),
        Some(response) if response.metadata.response_code == ResponseCode::NXDomain => {
            "NXDOMAIN".into()
        }
        Some(response) => response
            .answers
            .iter()
            .map(|one| format!("{} {}", one.ttl, one.data))
            .collect(),
    }
}

#[test]
fn healthy_members_or_else_all_are_answered_and_other_names_are_forwarded() {
    let member = format!("{:032}.web.prod.internal.", 1);
    for (name, kind, expected) in [
        ("WEB.prod.internal.", RecordType::A, "1 10.0.0.1"),
        ("web.prod.internal.", RecordType::AAAA, ""),
        (
            "web.prod.internal.",
            RecordType::SRV,
            &format!("1 1 1 80 {member}"),
        ),
        (
            "_admin._tcp.web.prod.internal.",
            RecordType::SRV,
            &format!("1 1 1 81 {member}"),
        ),
        (
            "_other._tcp.web.prod.internal.",
            RecordType::SRV,
            "NXDOMAIN",
        ),
        (&member, RecordType::A, "1 10.0.0.1"),
        (
            &format!("{:032}.web.prod.internal.", 2),
            RecordType::A,
            "1 10.0.0.2",
        ),
        ("sick.prod.internal.", RecordType::A, "1 10.0.0.3"),
        ("app.v1.shop.local.", RecordType::A, "10 248.0.0.1"),
        ("tasks.app.v1.shop.local.", RecordType::A, "10 10.0.0.4"),
        ("v1.shop.local.", RecordType::A, ""),
        ("_tcp.web.prod.internal.", RecordType::SRV, ""),
        ("idle.prod.internal.", RecordType::A, ""),
        ("shop.local.", RecordType::A, ""),
        ("none.shop.local.", RecordType::A, "NXDOMAIN"),
        ("db.prod.internal.", RecordType::A, "forwarded"),
        (".", RecordType::NS, "forwarded"),
    ] {
        assert_eq!(summary(&shop(), name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn cloud_map_takes_precedence_for_the_record_types_that_it_has() {
    let names = names([
        name("a/web", "web.a.internal", true),
        name("srv-1", "web.a.internal", false),
        endpoint(1, "a/web", true),
        endpoint(2, "srv-1", true),
    ]);
    assert_eq!(
        summary(&names, "web.a.internal.", RecordType::A),
        "10 10.0.0.2"
    );
    assert!(summary(&names, "web.a.internal.", RecordType::SRV).starts_with("1 1 1 80 "));
}

#[test]
fn a_response_that_does_not_fit_a_datagram_is_whole_over_tcp() {
    let names = names(
        (1..=40)
            .map(|number| endpoint(number, "a/web", true))
            .chain([name("a/web", "web.a.internal", true)]),
    );
    let ask = |kind, transport| ask(&names, "web.a.internal.", kind, transport).unwrap();
    assert_eq!(ask(RecordType::A, Transport::Udp).answers.len(), 12);
    assert!(ask(RecordType::SRV, Transport::Udp).metadata.truncation);
    let whole = ask(RecordType::SRV, Transport::Tcp);
    assert_eq!((whole.answers.len(), whole.additionals.len()), (12, 12));
}

#[test]
fn responses_and_cut_queries_are_dropped() {
    let mut query = packet("web.prod.internal.", RecordType::A);
    for length in 0..query.len() {
        assert!(
            matches!(
                decide((&shop(), &|_| None), &query[..length], Transport::Udp),
                Decision::Drop
            ),
            "{length}"
        );
    }
    query[2] |= 0x80;
    assert!(matches!(
        decide((&shop(), &|_| None), &query, Transport::Udp),
        Decision::Drop
    ));
}

#[test]
fn a_negative_response_names_its_zone() {
    let zones = |response: &Message| {
        Vec::from_iter(
            response
                .authorities
                .iter()
                .map(|one| format!("{} {}", one.name, one.record_type())),
        )
        .concat()
    };
    for name in ["none.shop.local.", "app.v1.shop.local."] {
        assert_eq!(
            zones(&ask(&shop(), name, RecordType::AAAA, Transport::Udp).unwrap()),
            "shop.local. SOA"
        );
    }
    for (name, code, zone) in [
        ("lb.elb.", ResponseCode::NoError, "elb. SOA"),
        ("gone.elb.", ResponseCode::NXDomain, "elb. SOA"),
        ("example.", ResponseCode::Refused, ""),
    ] {
        let bytes = answer_outsider(
            &|name| (name == "lb.elb").then(Vec::new),
            &|name| name == "elb",
            &packet(name, RecordType::AAAA),
            Transport::Udp,
        );
        let response = Message::from_vec(&bytes.unwrap()).unwrap();
        assert_eq!(
            (response.metadata.response_code, &*zones(&response)),
            (code, zone)
        );
    }
}

#[tokio::test]
async fn a_silent_and_a_failing_upstream_server_are_passed_over() {
    let mut servers = Vec::new();
    for code in [
        None,
        Some(ResponseCode::ServFail),
        Some(ResponseCode::NXDomain),
    ] {
        let (socket, mut message) = (
            tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap(),
            [0; 12],
        );
        servers.push(socket.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((_, peer)) = socket.recv_from(&mut message).await {
                let Some(code) = code else { continue };
                message[3] = code.low();
                socket.send_to(&message, peer).await.unwrap();
            }
        });
    }
    let (forwarder, query) = (
        super::forward::Forwarder::default(),
        packet("a.", RecordType::A),
    );
    for (servers, code) in [
        (&servers[..], ResponseCode::NXDomain),
        (&servers[1..2], ResponseCode::ServFail),
    ] {
        assert_eq!(
            forwarder
                .forward(servers, &query, Transport::Udp)
                .await
                .unwrap()[3],
            code.low()
        );
    }
}

proptest! {
    #[test]
    fn a_damaged_query_is_dropped_or_gets_a_valid_response(damage in prop::collection::vec((0..35_usize, any::<u8>()), 1..4)) {
        let mut query = packet("web.prod.internal.", RecordType::SRV);
        damage.into_iter().for_each(|(at, byte)| query[at] = byte);
        if let Decision::Respond(bytes) | Decision::Forward(bytes) = decide((&shop(), &|_| None), &query, Transport::Udp) {
            prop_assert!(Message::from_vec(&bytes).is_ok() && bytes[..2] == query[..2] && bytes.len() <= 512);
        }
    }

    #[test]
    fn following_changes_gives_the_index_of_the_last_table(tables in prop::collection::vec(prop::collection::vec((0..4_u32, 0..2_u8, any::<bool>()), 0..5), 1..5)) {
        let values = |table: &[(u32, u8, bool)]| table.iter().map(|(id, service, is_healthy)| endpoint(*id, &service.to_string(), *is_healthy)).collect::<Vec<_>>();
        let (mut table, mut followed) = (Table::default(), Names::default());
        for next in &tables {
            followed.apply(&table.apply(replacing(values(next))));
            prop_assert_eq!(&followed, &names(values(next)));
        }
    }
}
