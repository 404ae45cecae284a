//! The rows of the generic table that load balancing acts on.

use std::collections::BTreeSet;

use quorate_resources::Resource;
use quorate_resources::elbv2::{
    self, Action, ActionKind, Listener, LoadBalancer, Rule, TargetGroup, WeightedGroup,
};
use quorate_resources::route53::{HostedZone, RecordSet};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{TargetHealth, WHOLE};
use crate::documents::{Document, Protocol};
use crate::state::{HostPort, State};
use crate::table::{Row, RowKey, RowValue, Transaction};
use crate::time::Millis;

/// The kind of a load balancer.
pub const BALANCER: &str = LoadBalancer::KIND;
/// The kind of a listener.
pub const LISTENER: &str = Listener::KIND;
/// The kind of a listener's rule.
pub const RULE: &str = Rule::KIND;
/// The kind of a target group.
pub const GROUP: &str = TargetGroup::KIND;
/// The kind of a target added by `RegisterTargets`. Its id starts with its group's id.
pub const TARGET: &str = "elasticloadbalancing:target";
/// The kind of a hosted zone.
pub const ZONE: &str = HostedZone::KIND;
/// The kind of a hosted zone's record set.
pub const RECORD_SET: &str = RecordSet::KIND;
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
    /// The checkers' results.
    pub health: TargetHealth,
    /// Set once it is deregistered.
    pub drains_until: Option<Millis>,
}

impl Resource for RegisteredTarget {
    const KIND: &'static str = TARGET;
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

/// Whether a group exists. Service Connect groups always exist.
pub(crate) fn exists(state: &State, group: &str) -> bool {
    key(group).is_none_or(|key| state.table().get(&key).is_some())
}

/// Whether anything needs a proxy.
pub(crate) fn has_any(state: &State) -> bool {
    [BALANCER, GROUP, ZONE]
        .iter()
        .any(|kind| state.table().resources(kind, "").next().is_some())
}

/// The deregistration delay of a group.
#[must_use]
pub fn drain_ms(state: &State, group: &str) -> u64 {
    let stated = || {
        row(state, group)?
            .read::<TargetGroup>()?
            .deregistration_delay_s()
    };
    stated().unwrap_or(CONNECT_DRAIN_S) * 1000
}

/// See [`TargetGroup::has_implicit_check`].
pub(crate) fn has_implicit_check(state: &State, group: &str) -> bool {
    row(state, group)
        .and_then(Row::read::<TargetGroup>)
        .is_some_and(|it| it.has_implicit_check())
}

/// The transport protocols of a listener or a target group.
pub fn transports(protocol: elbv2::Protocol) -> impl Iterator<Item = Protocol> {
    let each = protocol.transports().iter();
    each.map(|is_udp| {
        if *is_udp {
            Protocol::Udp
        } else {
            Protocol::Tcp
        }
    })
}

/// The host ports that a listener binds.
#[must_use]
pub fn ports_of(listener: &Listener) -> Vec<HostPort> {
    let ports = (!listener.is_private)
        .then_some(listener.port)
        .into_iter()
        .chain(listener.gateway_port);
    ports
        .flat_map(|port| {
            transports(listener.protocol).map(move |protocol| HostPort { protocol, port })
        })
        .collect()
}

pub(crate) fn listener_ports(state: &State) -> BTreeSet<HostPort> {
    let listeners = state.table().resources(LISTENER, "").filter_map(Row::read);
    listeners.flat_map(|listener| ports_of(&listener)).collect()
}

/// Replaces a row's body and adds references. Does nothing if a referenced row no longer exists.
pub(crate) fn rewrite(
    state: &mut State,
    row: &Row,
    body: &impl Serialize,
    references: impl Iterator<Item = RowKey>,
) {
    let Ok(serde_json::Value::Object(body)) = serde_json::to_value(body) else {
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

/// The actions of a rule, or the default actions of a listener.
#[must_use]
pub fn actions_of(row: &Row) -> Option<Vec<Action>> {
    match row.key.kind.as_str() {
        RULE => Some(row.read::<Rule>()?.actions),
        _ => Some(row.read::<Listener>()?.default_actions),
    }
}

/// Whether a rule or listener exists and its action is `forward`.
pub(crate) fn forwards(state: &State, rule: &str) -> bool {
    let actions = row(state, rule).and_then(actions_of);
    actions.is_some_and(|actions| !elbv2::forwarded(&actions).is_empty())
}

/// Makes a rule or listener forward `share` thousandths to `group`, and the rest to `other`. Does nothing if its action is not `forward`.
pub(crate) fn set_weights(state: &mut State, rule: &str, (group, other): (&str, &str), share: u16) {
    let Some((row, mut actions)) =
        row(state, rule).and_then(|row| Some((row.clone(), actions_of(row)?)))
    else {
        return;
    };
    let Some(ActionKind::Forward {
        target_group_arn,
        forward_config,
    }) = actions.first_mut().map(|action| &mut action.kind)
    else {
        return;
    };
    // A weight is at most 999.
    let (unit, groups) = (
        if share.is_multiple_of(10) { 10 } else { 1 },
        &mut forward_config.target_groups,
    );
    for (arn, weight) in [(other, WHOLE - share), (group, share)] {
        let entry = WeightedGroup {
            target_group_arn: arn.to_owned(),
            weight: (weight / unit).into(),
        };
        match groups.iter_mut().find(|one| one.target_group_arn == arn) {
            Some(listed) => *listed = entry,
            None => groups.push(entry),
        }
    }
    *target_group_arn = None;
    // Replicas of every release must store the same bytes, so the other members are not parsed and written again.
    let (mut body, member) = (
        row.value.body.object(),
        if row.key.kind == RULE {
            "Actions"
        } else {
            "DefaultActions"
        },
    );
    body.extend(quorate_resources::object(&json!({member: actions})));
    rewrite(
        state,
        &row,
        &body,
        [group, other].into_iter().filter_map(key),
    );
}
