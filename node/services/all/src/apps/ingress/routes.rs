//! The rules that lead a URL to target groups, and the redirects from HTTP to HTTPS.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::balancing::rows;
use quorate_core::ids::ServiceKey;
use quorate_operations as api;
use quorate_resources::elbv2::{
    Action, ActionKind, Condition, Listener, Rule, SHARED_BALANCER, forwarded,
};
use quorate_services_base::records::Record;

use super::address::{Address, HTTP_PORT, HTTPS_PORT, covers};
use super::certificates::{self, Chosen};
use super::listeners::{self, Balancer};
use super::{by_arn, claims, in_use};
use crate::apps::steps::Steps;

/// ELBv2's highest rule priority.
const PRIORITY_MAX: u32 = 50_000;

/// A URL that is to lead to a service.
pub(crate) struct Route<'a> {
    pub(crate) service: &'a ServiceKey,
    pub(crate) balancer: &'a Balancer,
    /// An address without a host name stands for the listener's default route.
    pub(crate) address: &'a Address,
    /// The target group that receives the traffic.
    pub(crate) group: &'a str,
    /// The idle target group of an Express service. Such a service shares its host name with no other rule of the listener.
    pub(crate) alternate: Option<&'a str>,
    /// The target groups from which the route may take the URL.
    pub(crate) replaces: &'a [String],
    /// Whether a new route on port 443 also gets a redirect from port 80.
    pub(crate) redirects: bool,
}

/// The resources that serve a route.
pub(crate) struct Routed {
    pub(crate) listener: String,
    /// Empty for a default route.
    pub(crate) rule: String,
    pub(crate) certificate: Option<Chosen>,
}

impl Route<'_> {
    pub(crate) fn ensure(&self, steps: &mut Steps<'_>) -> Result<Routed, Exception> {
        let address = self.address;
        let is_new = !addresses_of(&steps.state, self.balancer, self.group).contains(address);
        claims::claim(steps, self, is_new)?;
        let (listener, certificate) = listeners::listen(steps, self.balancer, address)?;
        let rule = self.forward(steps, &listener)?;
        if is_new
            && self.redirects
            && address.has_tls
            && address.port == HTTPS_PORT
            && !address.host.is_empty()
        {
            self.try_redirect(steps);
        }
        Ok(Routed {
            listener: listener.data.listener_arn,
            rule,
            certificate,
        })
    }

    fn actions(&self) -> Vec<api::elbv2::Action> {
        vec![match self.alternate {
            None => api::elbv2::Action {
                r#type: "forward".into(),
                target_group_arn: self.group.to_owned(),
                ..Default::default()
            },
            Some(idle) => api::elbv2::Action {
                r#type: "forward".into(),
                forward_config: api::elbv2::ForwardActionConfig {
                    target_groups: vec![
                        api::elbv2::TargetGroupTuple {
                            target_group_arn: self.group.to_owned(),
                            weight: Some(100),
                        },
                        api::elbv2::TargetGroupTuple {
                            target_group_arn: idle.to_owned(),
                            weight: Some(0),
                        },
                    ],
                },
                ..Default::default()
            },
        }]
    }

    /// Creates or changes the host's rule, and returns its ARN. A route without a host name changes the listener's default
    /// actions instead, and returns an empty ARN.
    fn forward(
        &self,
        steps: &mut Steps<'_>,
        listener: &Record<Listener>,
    ) -> Result<String, Exception> {
        let host = &self.address.host;
        let taken = || {
            in_use(format!(
                "{} already leads elsewhere. Choose another host name or port, or remove the route that uses this address.",
                self.address.or_host(&self.balancer.data.dns_name).url()
            ))
        };
        remove_redirect(steps, listener, host);
        let rules = rules_of(&steps.state, listener);
        let own = rules.iter().find(|it| is_only_for(it, host));
        if own.is_none() && !host.is_empty() {
            if self.alternate.is_some() && rules.iter().any(|it| hosts(it).contains(host)) {
                return Err(taken());
            }
            return create_rule(steps, listener, host, &self.actions());
        }
        if let Some(other) = rules
            .iter()
            .take_while(|it| !is_only_for(it, host))
            .find(|it| takes_all(it, host))
        {
            return Err(in_use(format!(
                "The rule with priority {} of port {} takes the requests first.",
                other.priority, listener.data.port
            )));
        }
        let actions = own.map_or(&listener.data.default_actions, |it| &it.actions);
        let rule_arn = own.map(|rule| rule.rule_arn.clone()).unwrap_or_default();
        if forwards_to(actions, self.group) {
            return Ok(rule_arn);
        }
        let may_replace_group =
            matches!(forwarded(actions), [only] if self.replaces.contains(&only.target_group_arn));
        let is_fixed_response = actions
            .iter()
            .all(|action| matches!(action.kind, ActionKind::FixedResponse { .. }));
        let is_unused_default = own.is_none() && is_fixed_response;
        if !may_replace_group && !is_unused_default {
            return Err(taken());
        }
        if own.is_some() {
            steps.write(&api::elbv2::ModifyRule {
                rule_arn: rule_arn.clone(),
                actions: self.actions(),
            })?;
        } else {
            steps.write(&api::elbv2::ModifyListener {
                listener_arn: listener.data.listener_arn.clone(),
                default_actions: self.actions(),
                ..Default::default()
            })?;
        }
        Ok(rule_arn)
    }

    /// Adds the redirect, unless port 80 is not available or already serves the host name.
    fn try_redirect(&self, steps: &mut Steps<'_>) {
        let host = &self.address.host;
        if claims::is_on_other_balancer(steps, self) {
            return;
        }
        let Ok(listener) = listeners::ensure(steps, self.balancer, HTTP_PORT, None) else {
            return;
        };
        let is_held = steps
            .state
            .ingress_instances()
            .any(|it| it.contested_ports().any(|held| held.port == HTTP_PORT));
        let is_served = forwards_to(&listener.data.default_actions, self.group)
            || rules_of(&steps.state, &listener)
                .iter()
                .any(|it| hosts(it).contains(host));
        if is_held || is_served || create_rule(steps, &listener, host, &redirect()).is_err() {
            listeners::remove_if_unused(steps, &listener.data.listener_arn);
        }
    }
}

fn redirect() -> Vec<api::elbv2::Action> {
    vec![api::elbv2::Action {
        r#type: "redirect".into(),
        redirect_config: api::elbv2::RedirectActionConfig {
            protocol: "HTTPS".into(),
            port: "443".into(),
            status_code: "HTTP_301".into(),
            ..Default::default()
        },
        ..Default::default()
    }]
}

/// Whether the rule is the redirect that this module creates for `host`.
fn is_redirect(rule: &Rule, host: &str) -> bool {
    is_only_for(rule, host) && rule.redirects_to_https()
}

/// Returns whether there was a redirect.
fn remove_redirect(steps: &mut Steps<'_>, listener: &Record<Listener>, host: &str) -> bool {
    if listener.data.port != HTTP_PORT {
        return false;
    }
    let found = rules_of(&steps.state, listener)
        .into_iter()
        .find(|it| is_redirect(it, host));
    if let Some(rule) = &found {
        steps.remove(&api::elbv2::DeleteRule {
            rule_arn: rule.rule_arn.clone(),
        });
    }
    found.is_some()
}

fn priority(rule: &Rule) -> u32 {
    rule.priority.parse().unwrap_or(PRIORITY_MAX)
}

/// The rules of a listener, in the order of their priorities.
fn rules_of(state: &State, listener: &Record<Listener>) -> Vec<Rule> {
    let mut rules =
        Vec::from_iter(Record::<Rule>::referring(state, &listener.key).map(|it| it.data));
    rules.sort_by_key(priority);
    rules
}

pub(super) fn hosts(rule: &Rule) -> &[String] {
    let found = rule.conditions.iter().find_map(|it| match it {
        Condition::HostHeader { values, .. } => Some(&values[..]),
        _ => None,
    });
    found.unwrap_or_default()
}

fn is_only_for(rule: &Rule, host: &str) -> bool {
    rule.only_host() == Some(host)
}

fn forwards_to(actions: &[Action], group: &str) -> bool {
    forwarded(actions)
        .iter()
        .any(|it| it.target_group_arn == group)
}

/// Whether the rule matches every request for the host.
fn takes_all(rule: &Rule, host: &str) -> bool {
    rule.conditions.iter().all(|it| match it {
        Condition::HostHeader { values, .. } => values.iter().any(|it| covers(it, host)),
        Condition::PathPattern { values, .. } => {
            values.iter().any(|it| matches!(&**it, "*" | "/*"))
        }
        _ => false,
    })
}

/// Whether `rule` must come after a new rule for `host`.
fn must_follow_host_rule(rule: &Rule, host: &str) -> bool {
    let has_wildcard = hosts(rule)
        .iter()
        .any(|pattern| pattern != host && covers(pattern, host));
    let is_general = hosts(rule).is_empty() || has_wildcard;
    let may_forward_host = is_general && !forwarded(&rule.actions).is_empty();
    let leaves_no_later_priority = priority(rule) == PRIORITY_MAX;
    takes_all(rule, host) || may_forward_host || leaves_no_later_priority
}

/// Creates a host rule just before the first rule that would take the host's requests, or else after every rule.
fn create_rule(
    steps: &mut Steps<'_>,
    listener: &Record<Listener>,
    host: &str,
    actions: &[api::elbv2::Action],
) -> Result<String, Exception> {
    let rules = rules_of(&steps.state, listener);
    let position = rules
        .iter()
        .position(|rule| must_follow_host_rule(rule, host))
        .unwrap_or(rules.len());
    let (earlier, later) = rules.split_at(position);
    let own = earlier.last().map_or(1, |rule| priority(rule) + 1);
    // To free the priority `own`, the priority numbers of the later rules each grow by one, up to the first gap.
    let mut moved = Vec::new();
    for (rule, needed) in later.iter().zip(own..) {
        if priority(rule) != needed {
            break;
        }
        moved.push(api::elbv2::RulePriorityPair {
            rule_arn: rule.rule_arn.clone(),
            priority: Some((needed + 1).into()),
        });
    }
    if !moved.is_empty() {
        steps.write(&api::elbv2::SetRulePriorities {
            rule_priorities: moved,
        })?;
    }
    let body = api::elbv2::CreateRule {
        listener_arn: listener.data.listener_arn.clone(),
        priority: own.into(),
        conditions: vec![api::elbv2::RuleCondition {
            field: "host-header".into(),
            values: vec![host.to_owned()],
            ..Default::default()
        }],
        actions: actions.to_vec(),
    };
    let mut created = steps.call(&body)?;
    Ok(created.rules.pop().unwrap_or_default().rule_arn)
}

/// The addresses at which a balancer forwards to a group.
fn addresses_of(state: &State, balancer: &Balancer, group: &str) -> Vec<Address> {
    let rules = Vec::from_iter(
        rows::key(group)
            .iter()
            .flat_map(|key| Record::<Rule>::referring(state, key)),
    );
    let mut all = Vec::new();
    for listener in Record::<Listener>::referring(state, &balancer.key) {
        let own = rules
            .iter()
            .filter(|it| it.references.contains(&listener.key));
        let default = forwards_to(&listener.data.default_actions, group).then(String::new);
        let names = own
            .flat_map(|it| hosts(&it.data))
            .map(|it| it.to_lowercase())
            .chain(default);
        all.extend(names.map(|host| Address {
            has_tls: listener.data.protocol.has_tls(),
            host,
            port: listener.data.port,
        }));
    }
    all
}

/// The URLs of the shared balancer that forward to a group, sorted. A default route has the balancer's DNS name.
pub(crate) fn urls_of(state: &State, group_arn: &str) -> Vec<String> {
    let Some(balancer) = listeners::balancer_named(state, SHARED_BALANCER) else {
        return Vec::new();
    };
    let all = addresses_of(state, &balancer, group_arn);
    Vec::from_iter(BTreeSet::from_iter(
        all.iter()
            .map(|it| it.or_host(&balancer.data.dns_name).url()),
    ))
}

/// Whether the balancer has a TLS listener on port 443 with a rule for `host` alone.
fn has_https_rule(state: &State, balancer: &Balancer, host: &str) -> bool {
    let Some(listener) = listeners::on_port(state, balancer, HTTPS_PORT) else {
        return false;
    };
    listener.data.protocol.has_tls()
        && rules_of(state, &listener)
            .iter()
            .any(|rule| is_only_for(rule, host))
}

/// Removes the route from `url` to a group, and what only that route used. The group stays, and the cluster keeps the host name.
pub(crate) fn remove_route(steps: &mut Steps<'_>, group_arn: &str, url: &str) {
    let Some((address, balancer)) =
        Address::parse(url).zip(listeners::balancer_named(&steps.state, SHARED_BALANCER))
    else {
        return;
    };
    let Some(listener) = listeners::on_port(&steps.state, &balancer, address.port)
        .filter(|it| it.data.protocol.has_tls() == address.has_tls)
    else {
        return;
    };
    let host = &address.host;
    let rules = rules_of(&steps.state, &listener);
    if let Some(rule) = rules
        .iter()
        .find(|it| is_only_for(it, host) && forwards_to(&it.actions, group_arn))
    {
        let becomes_redirect =
            address.port == HTTP_PORT && has_https_rule(&steps.state, &balancer, host);
        if becomes_redirect {
            steps.remove(&api::elbv2::ModifyRule {
                rule_arn: rule.rule_arn.clone(),
                actions: redirect(),
            });
        } else {
            steps.remove(&api::elbv2::DeleteRule {
                rule_arn: rule.rule_arn.clone(),
            });
        }
    } else if *host == balancer.data.dns_name
        && forwards_to(&listener.data.default_actions, group_arn)
    {
        steps.remove(&api::elbv2::ModifyListener {
            listener_arn: listener.data.listener_arn.clone(),
            default_actions: listeners::not_found(),
            ..Default::default()
        });
    } else {
        return;
    }
    release(steps, &listener.data.listener_arn, host, None);
}

/// Removes the redirect, the listener and the certificates that are unused after the rule for `host` was deleted. `certificate` is
/// a certificate that is known to have been requested for that rule.
pub(crate) fn release(
    steps: &mut Steps<'_>,
    listener_arn: &str,
    host: &str,
    certificate: Option<String>,
) {
    let mut unused = BTreeSet::from_iter(certificate);
    if let Some(listener) = by_arn::<Listener>(&steps.state, listener_arn) {
        if rules_of(&steps.state, &listener)
            .iter()
            .flat_map(hosts)
            .any(|it| it == host)
        {
            return;
        }
        unused.extend(certificates::requested_for(
            &steps.state,
            &listener.data,
            host,
        ));
        if listener.data.port == HTTPS_PORT
            && let Some(balancer) = by_arn(&steps.state, &listener.data.load_balancer_arn)
            && let Some(plain) = listeners::on_port(&steps.state, &balancer, HTTP_PORT)
            && remove_redirect(steps, &plain, host)
        {
            listeners::remove_if_unused(steps, &plain.data.listener_arn);
        }
        listeners::remove_if_unused(steps, listener_arn);
    }
    for arn in unused {
        certificates::remove(steps, listener_arn, &arn);
    }
}
