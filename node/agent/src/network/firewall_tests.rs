//! Tests the `nft` scripts that are generated for changes of the endpoint table.
#![allow(clippy::unwrap_used)]

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use quorate_dataplane::{OwnNetwork, Table};
use quorate_proto::agent::table_entry::Value;
use quorate_proto::agent::{Interface, Rule, TableEntry, TableUpdate};

use super::firewall::Firewall;

struct Fixture(Table, Firewall);

impl Fixture {
    /// A local task in `sg-db`, which `sg-app` may reach.
    fn new() -> Self {
        let own = OwnNetwork {
            host: Ipv4Addr::new(192, 0, 2, 1),
            subnet: net("10.0.0.0/24"),
            range: net("10.0.0.0/16"),
            vxlan_port: 6573,
            is_encrypted: false,
        };
        let mut fixture = Self(Table::default(), Firewall::new(own, 51679));
        fixture.change([
            ("db", task("10.0.0.2", &["sg-db"])),
            ("rule", rule(None, &["sg-app"])),
        ]);
        fixture
    }

    fn change<const N: usize>(&mut self, entries: [(&str, Option<Value>); N]) -> String {
        let entries = entries
            .map(|(key, value)| TableEntry {
                key: key.into(),
                value,
            })
            .to_vec();
        self.1
            .apply(&self.0.apply(TableUpdate {
                entries,
                ..TableUpdate::default()
            }))
            .replace("ip quorate_0a000000_24 ", "")
    }
}

fn net(text: &str) -> Ipv4Net {
    text.parse().unwrap()
}

fn task(address: &str, groups: &[&str]) -> Option<Value> {
    let address = address.parse::<Ipv4Addr>().unwrap().into();
    Some(Value::Interface(Interface {
        address,
        subnet_id: "sg-app".into(),
        groups: groups.iter().map(|id| (*id).into()).collect(),
        ..Interface::default()
    }))
}

fn rule(cidr: Option<&str>, labels: &[&str]) -> Option<Value> {
    let (cidr, labels) = (
        cidr.map(|cidr| net(cidr).into()),
        labels.iter().map(|id| (*id).into()).collect(),
    );
    Some(Value::Rule(Rule {
        group: "sg-db".into(),
        protocol: Some(6),
        from: Some(5432),
        to: Some(5432),
        cidr,
        labels,
        ..Rule::default()
    }))
}

#[test]
fn a_remote_task_costs_one_element_and_only_if_a_local_rule_names_its_group() {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.change([("a", task("10.0.1.2", &["sg-app"]))]),
        "add element members_sg_app { 10.0.1.2 }\n"
    );
    assert_eq!(
        fixture.change([("b", task("10.0.1.3", &["sg-other"]))]),
        "",
        "a subnet's id is no group"
    );
    assert_eq!(
        fixture.change([("0", task("10.0.1.2", &["sg-app"])), ("a", None)]),
        "",
        "the address passed to another member"
    );
    assert_eq!(
        fixture.change([("0", None)]),
        "delete element members_sg_app { 10.0.1.2 }\n"
    );
}

#[test]
fn rules_and_sets_come_and_go_with_local_tasks() {
    let mut fixture = Fixture::new();
    let chains = [
        "ingress",
        "egress",
        "vpcs",
        "routes",
        "acl_in",
        "acl_in_reply",
        "acl_out",
        "acl_out_reply",
        "host_ports",
        "outside",
    ];
    let flush = chains
        .map(|chain| format!("flush chain {chain}\n"))
        .concat();
    let metadata = "add rule outside ip daddr 169.254.169.254 th dport != 53 reject\n";
    fixture.change([("a", task("10.0.1.2", &["sg-app"]))]);
    assert_eq!(
        fixture.change([("db", None)]),
        format!("{flush}delete set members_sg_app\n{metadata}")
    );
    let sets =
        "add set members_sg_app { type ipv4_addr; }\nadd element members_sg_app { 10.0.1.2 }\n";
    // A task without groups admits the cluster.
    let expected = "add rule ingress ip daddr { 10.0.0.4 } ip saddr 10.0.0.0/16 accept\nadd rule ingress ip daddr { 10.0.0.4 } ip saddr @hosts accept\n\
        add rule egress ip saddr { 10.0.0.4 } accept\n\
        add rule ingress ip daddr { 10.0.0.3 } ip saddr @members_sg_app meta l4proto 6 th dport 5432 accept\n";
    assert_eq!(
        fixture.change([
            ("db", task("10.0.0.3", &["sg-db"])),
            ("open", task("10.0.0.4", &[]))
        ]),
        format!("{flush}{sets}{metadata}{expected}")
    );
}

#[test]
fn a_vpc_subnet_inside_the_task_range_matches_only_its_tasks() {
    let mut fixture = Fixture::new();
    assert!(
        !fixture
            .change([("rule", rule(Some("10.0.1.0/24"), &["subnet-1"]))])
            .contains("10.0.1.0/24")
    );
    assert!(
        fixture
            .change([("rule", rule(Some("10.9.1.0/24"), &["subnet-1"]))])
            .contains("ip saddr 10.9.1.0/24")
    );
    assert!(
        fixture
            .change([("rule", rule(Some("10.0.1.7/32"), &[]))])
            .contains("ip saddr 10.0.1.7/32")
    );
}
