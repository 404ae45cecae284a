//! The rows of the generic table that load balancing acts on. The ELBv2 and ACM handlers write them, with the member names of their responses.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{TargetHealth, WHOLE};
use crate::documents::{Document, Protocol};
use crate::network::rows::parse;
use crate::state::{HostPort, State};
use crate::table::{Row, RowKey, RowValue, Transaction};
use crate::time::Millis;

/// The kind of a load balancer.
pub const BALANCER: &str = "elasticloadbalancing:loadbalancer";
/// The kind of a listener.
pub const LISTENER: &str = "elasticloadbalancing:listener";
/// The kind of a listener's rule.
pub const RULE: &str = "elasticloadbalancing:listener-rule";
/// The kind of a target group.
pub const GROUP: &str = "elasticloadbalancing:targetgroup";
/// The kind of a target of `RegisterTargets`. Its id starts with that of its group.
pub const TARGET: &str = "elasticloadbalancing:target";
/// The kind of a certificate.
pub const CERTIFICATE: &str = "acm:certificate";

/// How long connections to a Service Connect target may stay open once it drains.
pub const CONNECT_DRAIN_S: u64 = 30;

/// A target of `RegisterTargets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RegisteredTarget {
    /// The ARN of its group.
    pub group: String,
    /// An IPv4 address, or the id of a container instance.
    pub id: String,
    /// Its port.
    pub port: u16,
    /// What the checkers say.
    pub health: TargetHealth,
    /// Set once it is deregistered.
    pub drains_until: Option<Millis>,
}

/// The row that an ARN names, whatever its region and account.
#[must_use]
pub fn key(arn: &str) -> Option<RowKey> {
    let mut parts = arn.strip_prefix("arn:")?.splitn(5, ':');
    let (service, resource) = (parts.nth(1)?, parts.nth(2)?);
    let (kind, id) = resource.split_once('/')?;
    Some(RowKey::new(&format!("{service}:{kind}"), id))
}

fn row<'a>(state: &'a State, arn: &str) -> Option<&'a Row> {
    state.table().get(&key(arn)?)
}

/// Whether a group exists. Those of Service Connect always do.
pub(crate) fn exists(state: &State, group: &str) -> bool {
    key(group).is_none_or(|key| state.table().get(&key).is_some())
}

/// Whether anything needs a proxy.
pub(crate) fn has_any(state: &State) -> bool {
    [BALANCER, GROUP]
        .iter()
        .any(|kind| state.table().resources(kind, "").next().is_some())
}

/// The deregistration delay of a group.
#[must_use]
pub fn drain_ms(state: &State, group: &str) -> u64 {
    let stated = || {
        parse::<Value>(row(state, group)?)?["Attributes"]["deregistration_delay.timeout_seconds"]
            .as_str()?
            .parse()
            .ok()
    };
    stated().unwrap_or(CONNECT_DRAIN_S) * 1000
}

/// The host ports that a listener binds.
#[must_use]
pub fn ports_of(listener: &Value) -> Vec<HostPort> {
    let protocols: &[Protocol] = match listener["Protocol"].as_str() {
        Some("UDP") => &[Protocol::Udp],
        Some("TCP_UDP") => &[Protocol::Tcp, Protocol::Udp],
        _ => &[Protocol::Tcp],
    };
    let port = u16::deserialize(&listener["Port"]).unwrap_or(0);
    protocols
        .iter()
        .map(|&protocol| HostPort { protocol, port })
        .collect()
}

pub(crate) fn listener_ports(state: &State) -> BTreeSet<HostPort> {
    state
        .table()
        .resources(LISTENER, "")
        .filter_map(parse::<Value>)
        .flat_map(|listener| ports_of(&listener))
        .collect()
}

/// Writes a row again with another body and more references. Does nothing if one of those is gone.
pub(crate) fn rewrite(
    state: &mut State,
    row: &Row,
    body: &impl Serialize,
    references: impl Iterator<Item = RowKey>,
) {
    let Ok(Value::Object(body)) = serde_json::to_value(body) else {
        return;
    };
    let references: BTreeSet<RowKey> = row
        .value
        .references
        .iter()
        .cloned()
        .chain(references)
        .collect();
    let value = RowValue {
        body: Document::new(&body),
        references: references.into_iter().collect(),
        ..row.value.clone()
    };
    let _ = state.table.transact(&Transaction {
        puts: vec![(row.key.clone(), value)],
        ..Transaction::default()
    });
}

fn action_pointer(row: &Row) -> &'static str {
    if row.key.kind == RULE {
        "/Actions/0"
    } else {
        "/DefaultActions/0"
    }
}

/// Whether a rule or listener exists and its action is `forward`.
pub(crate) fn forwards(state: &State, rule: &str) -> bool {
    let of = |row: &Row| {
        Some(parse::<Value>(row)?.pointer(action_pointer(row))?["ForwardConfig"].is_object())
    };
    row(state, rule).and_then(of) == Some(true)
}

/// Makes a rule or listener forward `share` thousandths to `group`, and the rest to `other`. One that does not forward is left alone.
pub(crate) fn set_weights(state: &mut State, rule: &str, (group, other): (&str, &str), share: u16) {
    let Some((row, mut body)) =
        row(state, rule).and_then(|row| Some((row.clone(), parse::<Value>(row)?)))
    else {
        return;
    };
    let Some(Value::Object(action)) = body.pointer_mut(action_pointer(&row)) else {
        return;
    };
    let Some(Value::Array(groups)) = action
        .get_mut("ForwardConfig")
        .and_then(|config| config.get_mut("TargetGroups"))
    else {
        return;
    };
    // A weight is at most 999.
    let unit = if share.is_multiple_of(10) { 10 } else { 1 };
    for (arn, weight) in [(other, WHOLE - share), (group, share)] {
        let entry = json!({"TargetGroupArn": arn, "Weight": weight / unit});
        match groups.iter_mut().find(|one| one["TargetGroupArn"] == arn) {
            Some(listed) => *listed = entry,
            None => groups.push(entry),
        }
    }
    action.remove("TargetGroupArn");
    rewrite(
        state,
        &row,
        &body,
        [group, other].into_iter().filter_map(key),
    );
}
