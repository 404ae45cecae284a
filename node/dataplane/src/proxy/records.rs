//! Balancers, listeners, rules and target groups, as the table carries them: ELBv2's JSON, which the API has checked and normalized.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::str::FromStr;

use quorate_proto::agent::table_entry::Value;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::tls::Certificate;
use crate::table::{Change, Table};

#[derive(Clone, Default, Deserialize)]
pub(super) struct Attributes(BTreeMap<String, String>);

impl Attributes {
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name).parse().ok()
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.text(name) == "true"
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Balancer {
    pub(super) load_balancer_arn: String,
    pub(super) load_balancer_name: String,
    #[serde(rename = "DNSName")]
    pub(super) dns_name: String,
    pub(super) scheme: String,
    pub(super) security_groups: Vec<String>,
    pub(super) availability_zones: Vec<Zone>,
    pub(super) floating_address: Option<Ipv4Addr>,
    pub(super) attributes: Attributes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Zone {
    pub(super) subnet_id: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Listener {
    pub(super) listener_arn: String,
    pub(super) load_balancer_arn: String,
    pub(super) port: u16,
    pub(super) protocol: String,
    pub(super) created_at: u64,
    pub(super) default_actions: Vec<Action>,
    pub(super) certificates: Vec<CertificateArn>,
    pub(super) more_certificates: Vec<CertificateArn>,
    pub(super) ssl_policy: String,
    pub(super) alpn_policy: Vec<String>,
    pub(super) attributes: Attributes,
}

impl Listener {
    /// For each of its sockets, whether that is UDP.
    pub(super) fn transports(&self) -> impl Iterator<Item = bool> {
        [false, true]
            .into_iter()
            .filter(|is_udp| self.protocol == "TCP_UDP" || (self.protocol == "UDP") == *is_udp)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CertificateArn {
    pub(super) certificate_arn: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Rule {
    pub(super) priority: String,
    pub(super) conditions: Vec<serde_json::Value>,
    pub(super) actions: Vec<Action>,
}

/// Exactly one member is set.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Action {
    pub(super) forward_config: Option<Forward>,
    pub(super) redirect_config: Option<Redirect>,
    pub(super) fixed_response_config: Option<FixedResponse>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Forward {
    pub(super) target_groups: Vec<Weighted>,
    pub(super) target_group_stickiness_config: Stickiness,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Weighted {
    pub(super) target_group_arn: String,
    pub(super) weight: u32,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Stickiness {
    pub(super) enabled: bool,
    pub(super) duration_seconds: u32,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Redirect {
    pub(super) protocol: String,
    pub(super) host: String,
    pub(super) port: String,
    pub(super) path: String,
    pub(super) query: String,
    pub(super) status_code: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct FixedResponse {
    pub(super) status_code: String,
    pub(super) content_type: Option<String>,
    pub(super) message_body: String,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TargetGroup {
    pub(super) target_group_arn: String,
    pub(super) protocol: String,
    pub(super) protocol_version: String,
    pub(super) health_check_protocol: String,
    pub(super) health_check_port: String,
    pub(super) health_check_path: String,
    pub(super) health_check_interval_seconds: u64,
    pub(super) health_check_timeout_seconds: u64,
    pub(super) healthy_threshold_count: u32,
    pub(super) unhealthy_threshold_count: u32,
    /// `HttpCode` or `GrpcCode`.
    pub(super) matcher: BTreeMap<String, String>,
    pub(super) attributes: Attributes,
}

/// All of them, by their keys in the table. A rule's key starts with its listener's.
#[derive(Default)]
pub(super) struct Records {
    pub(super) balancers: BTreeMap<String, Balancer>,
    pub(super) listeners: BTreeMap<String, Listener>,
    pub(super) rules: BTreeMap<String, Rule>,
    pub(super) groups: BTreeMap<String, TargetGroup>,
    pub(super) certificates: BTreeMap<String, Certificate>,
}

impl Records {
    /// Returns whether the change was about a record.
    pub(super) fn apply(&mut self, Change { key, old, new }: &Change) -> bool {
        fn set<T: DeserializeOwned>(
            map: &mut BTreeMap<String, T>,
            key: &str,
            json: Option<&String>,
        ) {
            map.remove(key);
            map.extend(
                json.and_then(|json| Some((key.to_owned(), serde_json::from_str(json).ok()?))),
            );
        }
        match new.as_ref().or(old.as_ref()) {
            Some(Value::BalancerJson(json)) => {
                set(&mut self.balancers, key, new.as_ref().and(Some(json)));
            }
            Some(Value::ListenerJson(json)) => {
                set(&mut self.listeners, key, new.as_ref().and(Some(json)));
            }
            Some(Value::ListenerRuleJson(json)) => {
                set(&mut self.rules, key, new.as_ref().and(Some(json)));
            }
            Some(Value::TargetGroupJson(json)) => {
                set(&mut self.groups, key, new.as_ref().and(Some(json)));
            }
            Some(Value::Certificate(one)) if new.is_some() => {
                drop(self.certificates.insert(key.clone(), Certificate::new(one)));
            }
            Some(Value::Certificate(_)) => drop(self.certificates.remove(key)),
            _ => return false,
        }
        true
    }

    pub(super) fn balancer_of(&self, listener: &Listener) -> Option<&Balancer> {
        self.balancers
            .get(listener.load_balancer_arn.split_once('/')?.1)
    }

    /// In the order of their priorities.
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

/// A port on which ingress instances serve a load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerPort {
    /// Its number.
    pub number: u16,
    /// Otherwise TCP.
    pub is_udp: bool,
    /// Set if it is open only on this address.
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
    let ports = listeners.flat_map(|(balancer, listener)| {
        listener.transports().map(|is_udp| ListenerPort {
            number: listener.port,
            is_udp,
            floating_address: balancer.floating_address,
        })
    });
    ports.collect()
}
