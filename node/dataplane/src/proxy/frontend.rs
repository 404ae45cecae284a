//! A listener or a Service Connect alias, compiled into what a connection needs. A change of configuration replaces it as a whole.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode};
use quorate_proto::agent as wire;
use quorate_resources::elbv2::{self, ActionKind, Scheme};

use super::group::{Group, evenly, hash};
use super::records::{Balancer, Listener, Records, Redirect};
use super::redirect::ToHttps;
use super::rules::{Condition, Router};
use super::targets::Targets;
use super::tls::{self, Certificate, HTTP1, HTTP2};
use crate::security::{Distance, FilterPolicy, Party};
use crate::traffic::{Tallies, Tally};

pub(super) enum Action {
    Forward(Forward),
    Redirect(Redirect),
    ToHttps(ToHttps),
    Fixed(StatusCode, HeaderValue, Bytes),
}

#[derive(Default)]
pub(super) struct Forward {
    pub(super) groups: Vec<(Arc<Group>, u32)>,
    /// How many seconds a client stays with a group.
    pub(super) stickiness_s: Option<u32>,
    turn: AtomicU64,
}

impl Forward {
    fn new(groups: impl Iterator<Item = (Arc<Group>, u32)>, stickiness_s: Option<u32>) -> Self {
        Self {
            groups: groups.collect(),
            stickiness_s,
            turn: 0.into(),
        }
    }

    /// Chooses a target group according to the weights.
    pub(super) fn choose(&self) -> Option<&Arc<Group>> {
        match &self.groups[..] {
            [(only, 1..)] => Some(only),
            _ => self.at(evenly(self.turn.fetch_add(1, Ordering::Relaxed))),
        }
    }

    /// Chooses a target group for a protocol without cookies. Stickiness is based on the client's address.
    pub(super) fn choose_for(&self, client: IpAddr) -> Option<&Arc<Group>> {
        self.stickiness_s.map_or_else(
            || self.choose(),
            |_| self.at(evenly(hash(&client.to_string()))),
        )
    }

    fn at(&self, fraction: f64) -> Option<&Arc<Group>> {
        let mut left =
            fraction * f64::from(self.groups.iter().map(|(_, weight)| weight).sum::<u32>());
        let found = self.groups.iter().find(|(_, weight)| {
            left -= f64::from(*weight);
            left < 0.0
        });
        found.map(|(group, _)| group)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ForwardedFor {
    Append { with_port: bool },
    Preserve,
    Remove,
}

/// The settings that a load balancer's listener has and a Service Connect alias lacks.
pub(super) struct Ingress {
    pub(super) party: Party,
    is_internal: bool,
    pub(super) forwarded_for: ForwardedFor,
    pub(super) drops_invalid_headers: bool,
    pub(super) logs: bool,
    /// The bucket for the access log. Each line names the bucket, so that the agent can deliver the line.
    pub(super) log_destination: Option<serde_json::Value>,
    pub(super) port: HeaderValue,
    /// Headers to set on every response.
    pub(super) response_headers: Vec<(HeaderName, HeaderValue)>,
    /// The names of the request headers for the TLS version and the cipher suite, if they are enabled.
    pub(super) tls_headers: Option<[HeaderName; 2]>,
    /// The certificates with an ACME order in progress.
    pub(super) challenges: Arc<[Certificate]>,
}

pub(super) struct Frontend {
    /// The name of the load balancer or the alias.
    pub(super) name: String,
    /// The load balancer's ARN; `token` is its hash. They are empty and 0 for an alias.
    pub(super) arn: String,
    pub(super) token: u64,
    /// The load balancer's response counters; `None` for Service Connect.
    pub(super) tally: Option<Arc<Tally>>,
    pub(super) port: u16,
    pub(super) is_http: bool,
    pub(super) has_http2: bool,
    pub(super) tls: Option<quorate_pki::ServerConfigs>,
    pub(super) is_tls13_only: bool,
    /// The idle timeout. For this and the next two limits, zero means no limit.
    pub(super) idle_limit: Duration,
    pub(super) request_limit: Duration,
    pub(super) age_limit: Duration,
    pub(super) router: Router<Action>,
    pub(super) ingress: Option<Ingress>,
}

/// Compiles listeners.
pub(super) struct Compiler<'a> {
    pub(super) tallies: &'a mut Tallies,
    pub(super) records: &'a Records,
    pub(super) targets: &'a mut Targets,
    /// Where this instance's connections to targets come from.
    pub(super) source: Ipv4Addr,
    pub(super) challenges: Arc<[Certificate]>,
    /// For each target group, a load balancer that forwards to it.
    pub(super) users: BTreeMap<String, Party>,
}

impl Compiler<'_> {
    /// Compiles a listener. Also returns a problem if one of its certificates is unusable.
    pub(super) fn listener(
        &mut self,
        balancer: &Balancer,
        listener: &Listener,
    ) -> (Frontend, Option<String>) {
        let attributes = &balancer.attributes;
        let records = self.records;
        let is_http = listener.protocol.is_http();
        let party = self.party(balancer);
        let router = self.router(listener, &party);
        let certificates = Vec::from_iter(records.certificates_of(listener).cloned());
        let is_tls13_only = listener
            .ssl_policy
            .as_deref()
            .is_some_and(elbv2::is_tls13_only);
        let problem = certificates.iter().find_map(|one| {
            Some(format!(
                "the certificate {} {}",
                one.arn,
                one.key.as_ref().err()?
            ))
        });
        let has_http2 = attributes.is_on("routing.http2.enabled");
        let alpn: &[&[u8]] = match listener.alpn_policy.first().map_or("", String::as_str) {
            _ if is_http && has_http2 => &[HTTP2, HTTP1],
            _ if is_http => &[HTTP1],
            "HTTP1Only" => &[HTTP1],
            "HTTP2Only" => &[HTTP2],
            "HTTP2Optional" => &[HTTP1, HTTP2],
            "HTTP2Preferred" => &[HTTP2, HTTP1],
            _ => &[],
        };
        let idle_s = attributes
            .get("idle_timeout.timeout_seconds")
            .or(listener.attributes.get("tcp.idle_timeout.seconds"));
        let frontend = Frontend {
            name: balancer.load_balancer_name.clone(),
            arn: balancer.load_balancer_arn.clone(),
            token: hash(&balancer.load_balancer_arn),
            is_tls13_only,
            tally: Some(self.tallies.of(&balancer.load_balancer_arn)),
            port: listener.port,
            is_http,
            has_http2,
            tls: (!listener.certificates.is_empty())
                .then(|| tls::server_config(certificates, is_tls13_only, alpn)),
            idle_limit: Duration::from_secs(idle_s.unwrap_or(60)),
            request_limit: Duration::ZERO,
            age_limit: Duration::from_secs(
                attributes.get("client_keep_alive.seconds").unwrap_or(0),
            ),
            router,
            ingress: Some(self.ingress(balancer, listener, party)),
        };
        (frontend, problem)
    }

    fn router(&mut self, listener: &Listener, party: &Party) -> Router<Action> {
        let records = self.records;
        let secure = records.secure_listener(listener);
        let domains = secure.map(|it| records.domains_of(it)).unwrap_or_default();
        let secure_router = secure.map(|it| Arc::new(self.router(it, party)));
        let rules = records.rules_of(listener).into_iter().filter_map(|rule| {
            let conditions = rule
                .conditions
                .iter()
                .map(Condition::compile)
                .collect::<Option<_>>()?;
            let domain = rule.only_host().and_then(|host| domains.get(host));
            let action = match (domain, &secure_router) {
                (Some(group), Some(router)) if rule.redirects_to_https() => {
                    Action::ToHttps(ToHttps {
                        group: self.targets.group(group),
                        router: Arc::clone(router),
                    })
                }
                _ => self.action(&rule.actions, party),
            };
            Some((conditions, action))
        });
        Router::new(
            rules.collect(),
            self.action(&listener.default_actions, party),
        )
    }

    /// The load balancer as security groups see it.
    fn party(&self, balancer: &Balancer) -> Party {
        let subnets = balancer
            .availability_zones
            .iter()
            .map(|zone| zone.subnet_id.clone())
            .filter(|id| id.starts_with("subnet-"));
        Party {
            address: self.source,
            groups: balancer.security_groups.clone(),
            subnets: subnets.collect(),
            vpc: balancer.vpc_id.clone().unwrap_or_default(),
            is_instance: true,
        }
    }

    /// The settings that a listener has and an alias lacks.
    fn ingress(&self, balancer: &Balancer, listener: &Listener, party: Party) -> Ingress {
        let attributes = &balancer.attributes;
        Ingress {
            party,
            is_internal: balancer.scheme == Scheme::Internal,
            forwarded_for: match attributes.text("routing.http.xff_header_processing.mode") {
                "preserve" => ForwardedFor::Preserve,
                "remove" => ForwardedFor::Remove,
                _ => ForwardedFor::Append {
                    with_port: attributes.is_on("routing.http.xff_client_port.enabled"),
                },
            },
            drops_invalid_headers: attributes
                .is_on("routing.http.drop_invalid_header_fields.enabled"),
            logs: attributes.is_on("access_logs.s3.enabled"),
log_destination: Some(attributes.text("access_logs.s3.bucket")).filter(|it| !it.is_empty()).map(|bucket| {
serde_json::json!({"bucket": bucket, "prefix": attributes.text("access_logs.s3.prefix"), "arn": balancer.load_balancer_arn})
}),
            port: listener.port.into(),
            response_headers: response_headers(listener),
            tls_headers: attributes
                .is_on("routing.http.x_amzn_tls_version_and_cipher_suite.enabled")
                .then(|| tls_headers(listener)),
            challenges: Arc::clone(&self.challenges),
        }
    }

    fn action(&mut self, actions: &[elbv2::Action], party: &Party) -> Action {
        match actions.first().map(|action| &action.kind) {
            Some(ActionKind::Redirect { redirect_config }) => {
                Action::Redirect(redirect_config.clone())
            }
            Some(ActionKind::FixedResponse {
                fixed_response_config: fixed,
            }) => Action::Fixed(
                fixed
                    .status_code
                    .parse()
                    .unwrap_or(StatusCode::SERVICE_UNAVAILABLE),
                fixed
                    .content_type
                    .as_ref()
                    .and_then(|kind| format!("{kind}; charset=utf-8").parse().ok())
                    .unwrap_or(HeaderValue::from_static("text/plain; charset=utf-8")),
                fixed.message_body.clone().unwrap_or_default().into(),
            ),
            Some(ActionKind::Forward {
                forward_config: forward,
                ..
            }) => {
                self.users.extend(
                    forward
                        .target_groups
                        .iter()
                        .map(|one| (one.target_group_arn.clone(), party.clone())),
                );
                let (groups, stickiness) = (
                    forward.target_groups.iter(),
                    &forward.target_group_stickiness_config,
                );
                Action::Forward(Forward::new(
                    groups.map(|one| (self.targets.group(&one.target_group_arn), one.weight)),
                    stickiness.enabled.then(|| {
                        stickiness
                            .duration_seconds
                            .unwrap_or(0)
                            .try_into()
                            .unwrap_or(0)
                    }),
                ))
            }
            None => Action::Forward(Forward::default()),
        }
    }
}

fn response_headers(listener: &Listener) -> Vec<(HeaderName, HeaderValue)> {
    let set = listener
        .attributes
        .0
        .iter()
        .filter(|(_, value)| !value.is_empty());
    set.filter_map(|(key, value)| {
        let name = key
            .strip_prefix("routing.http.response.")?
            .strip_suffix(".header_value")?;
        Some((
            name.replace('_', "-").parse().ok()?,
            value.trim().parse().ok()?,
        ))
    })
    .collect()
}

fn tls_headers(listener: &Listener) -> [HeaderName; 2] {
    ["x-amzn-tls-version", "x-amzn-tls-cipher-suite"].map(|name| {
        let key = format!(
            "routing.http.request.{}.header_name",
            name.replace('-', "_")
        );
        listener
            .attributes
            .get(&key)
            .unwrap_or(HeaderName::from_static(name))
    })
}

impl Frontend {
    pub(super) fn of_alias(alias: &wire::Alias, targets: &mut Targets) -> Self {
        // A single group gets all traffic, whatever its deployment's weight.
        let groups = alias.groups.iter().map(|(name, weight)| {
            (
                targets.group(name),
                if alias.groups.len() == 1 { 1 } else { *weight },
            )
        });
        Self {
            name: alias.name.clone(),
            arn: String::new(),
            token: 0,
            is_tls13_only: false,
            tally: None,
            port: alias.port as u16,
            is_http: alias.protocol() != wire::alias::Protocol::Tcp,
            has_http2: true,
            tls: None,
            idle_limit: Duration::from_secs(alias.idle_timeout_s.into()),
            request_limit: Duration::from_secs(alias.request_timeout_s.into()),
            age_limit: Duration::ZERO,
            router: Router::new(Vec::new(), Action::Forward(Forward::new(groups, None))),
            ingress: None,
        }
    }

    /// Whether the balancer's scheme, security groups and network ACLs let the client in.
    pub(super) fn admits(&self, policy: &FilterPolicy, client: Ipv4Addr, protocol: u32) -> bool {
        let Some(Ingress {
            party, is_internal, ..
        }) = &self.ingress
        else {
            return true;
        };
        if !is_internal && party.groups.is_empty() && !policy.has_acl(party) {
            return true;
        }
        let from = policy.party(client);
        let is_in_reach = !is_internal
            || policy.distance(client) != Distance::Internet && policy.is_connected(&from, party);
        is_in_reach && policy.admits(&from, party, protocol, self.port)
    }

    pub(super) fn is_internal(&self) -> bool {
        self.ingress
            .as_ref()
            .is_some_and(|ingress| ingress.is_internal)
    }

    /// The action of a listener without rules.
    pub(super) fn forward(&self) -> Option<&Forward> {
        match &self.router.default {
            Action::Forward(forward) => Some(forward),
            Action::Redirect(_) | Action::ToHttps(_) | Action::Fixed(..) => None,
        }
    }
}
