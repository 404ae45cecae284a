//! Tests DNS queries against an endpoint table, without sockets.
#![allow(clippy::unwrap_used)]

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use proptest::prelude::*;
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{self as wire, TableEntry, TableUpdate};
use quorate_resources::route53::{self, Zones};

use super::Names;
use super::hosted::Directory;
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
        aliases: Vec::new(),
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
        is_at_other_site: false,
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

fn directory(zones: &Zones) -> Directory<'_> {
    Directory {
        proxied: &|name| (name == "lb.elb").then(Vec::new),
        zones,
        name_servers: &[],
    }
}

/// Returns the response, or `None` if the query would be forwarded.
fn ask(names: &Names, name: &str, kind: RecordType, transport: Transport) -> Option<Message> {
    match decide(
        (names, &directory(&Zones::default())),
        &packet(name, kind),
        transport,
    ) {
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
        ("web.prod.internal.", RecordType::ANY, "1 10.0.0.1"),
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
                decide(
                    (&shop(), &directory(&Zones::default())),
                    &query[..length],
                    Transport::Udp
                ),
                Decision::Drop
            ),
            "{length}"
        );
    }
    query[2] |= 0x80;
    assert!(matches!(
        decide(
            (&shop(), &directory(&Zones::default())),
            &query,
            Transport::Udp
        ),
        Decision::Drop
    ));
}

fn ask_from_outside(packet: &[u8]) -> Message {
    let zones = Zones::default();
    let directory = Directory {
        name_servers: &[[192, 0, 2, 1].into()],
        ..directory(&zones)
    };
    let bytes = answer_outsider(&directory, &|name| name == "elb", packet, Transport::Udp);
    Message::from_vec(&bytes.unwrap()).unwrap()
}

#[test]
fn a_request_without_a_question_gets_an_error() {
    for (opcode, code) in [(0, ResponseCode::FormErr), (15, ResponseCode::NotImp)] {
        let mut header = [0; 12];
        header[2] = opcode << 3;
        assert_eq!(ask_from_outside(&header).metadata.response_code, code);
    }
}

#[test]
fn the_domain_of_balancers_has_a_name_server() {
    for (name, kind, expected) in [
        ("elb.", RecordType::NS, "ns-1.elb."),
        ("ns-1.elb.", RecordType::A, "192.0.2.1"),
        ("ns-1.elb.", RecordType::ANY, "192.0.2.1"),
    ] {
        let response = ask_from_outside(&packet(name, kind));
        assert_eq!(response.answers[0].data.to_string(), expected);
    }
}

#[test]
fn a_mailbox_can_have_an_escaped_dot() {
    for mailbox in [r"Ada\.l.test.", r"ada\056l.test"] {
        let value = route53::RecordValue::parse(
            route53::RecordType::Soa,
            &format!("ns {mailbox} 1 1 1 1 1"),
        );
        let labels = vec!["ada.l".into(), "test".into()];
        assert_eq!(
            value,
            Ok(route53::RecordValue::Soa("ns".into(), labels, [1; 5]))
        );
    }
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
            &directory(&Zones::default()),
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

#[test]
#[expect(clippy::too_many_lines, reason = "one scenario")]
fn tasks_get_private_zones_whole_and_public_zones_before_the_upstream_server() {
    let mut zones = Zones::default();
    for (id, vpcs) in [("private", 1), ("public", 0)] {
        zones.zones.insert(
            id.into(),
            route53::HostedZone {
                id: id.into(),
                name: id.into(),
                caller_reference: id.into(),
                comment: None,
                vpcs: vec![
                    route53::Vpc {
                        id: None,
                        region: None
                    };
                    vpcs
                ],
            },
        );
        for (label, kind, value) in [
            ("a", "A", "192.0.2.1"),
            ("db", "CNAME", "rds.example"),
            ("www", "CNAME", "a.public"),
            ("loop", "CNAME", "loop.public"),
        ] {
            let name = format!("{label}.{id}");
            zones.sets.insert(
                route53::set_id(id, &name, kind),
                route53::RecordSet {
                    name,
                    r#type: route53::RecordType::parse(kind).unwrap(),
                    ttl: Some(60),
                    values: vec![value.into()],
                    alias_target: None,
                },
            );
        }
    }
    for (name, expected) in [
        ("www.private.", "NoError a.public. 192.0.2.1"),
        ("db.private.", "NoError rds.example. 192.0.2.9"),
        ("other.private.", "NXDomain "),
        ("other.public.", "NoError 192.0.2.9"),
        ("loop.private.", "ServFail "),
    ] {
        let bytes = match decide(
            (&shop(), &directory(&zones)),
            &packet(name, RecordType::A),
            Transport::Udp,
        ) {
            Decision::Respond(bytes) => bytes,
            Decision::Forward(pending) => {
                let mut upstream = Message::from_vec(&pending.query).unwrap();
                let asked = upstream.queries[0].name.clone();
                assert!(!asked.to_ascii().contains("private"));
                upstream.answers.push(hickory_proto::rr::Record::from_rdata(
                    asked,
                    5,
                    std::net::Ipv4Addr::new(192, 0, 2, 9).into(),
                ));
                pending.finish(upstream.to_vec().ok()).unwrap()
            }
            Decision::Drop => panic!("{name} was dropped"),
        };
        let response = Message::from_vec(&bytes).unwrap();
        let values = Vec::from_iter(response.answers.iter().map(|one| one.data.to_string()));
        assert_eq!(
            format!("{:?} {}", response.metadata.response_code, values.join(" ")),
            expected
        );
        assert_eq!(response.queries[0].name.to_ascii(), name);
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
        let response = match decide((&shop(), &directory(&Zones::default())), &query, Transport::Udp) {
            Decision::Respond(bytes) => Some(bytes),
            Decision::Forward(pending) => pending.finish(None),
            Decision::Drop => None,
        };
        if let Some(bytes) = response {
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
