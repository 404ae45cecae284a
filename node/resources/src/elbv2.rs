//! Load balancers, listeners, rules and target groups.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Empty;

kinds! {
    LoadBalancer = "elasticloadbalancing:loadbalancer",
    Listener = "elasticloadbalancing:listener",
    Rule = "elasticloadbalancing:listener-rule",
    TargetGroup = "elasticloadbalancing:targetgroup",
}

named_enum!(BalancerType { Application = "application", Network = "network" });
named_enum!(Scheme { InternetFacing = "internet-facing", Internal = "internal" });
named_enum!(Protocol { Http = "HTTP", Https = "HTTPS", Tcp = "TCP", Tls = "TLS", Udp = "UDP", TcpUdp = "TCP_UDP" });
named_enum!(ProtocolVersion { Http1 = "HTTP1", Http2 = "HTTP2", Grpc = "GRPC" });
named_enum!(TargetType { Instance = "instance", Ip = "ip" });

pascal_case! {
    pub struct LoadBalancer {
        pub load_balancer_arn: String,
        pub load_balancer_name: String,
        #[serde(rename = "DNSName")]
        pub dns_name: String,
        pub r#type: BalancerType,
        pub scheme: Scheme,
        pub ip_address_type: String,
        pub canonical_hosted_zone_id: String,
        pub created_time: f64,
        pub vpc_id: Option<String>,
        pub availability_zones: Vec<Zone>,
        pub security_groups: Vec<String>,
        pub enforce_security_group_inbound_rules_on_private_link_traffic: Option<String>,
        /// A copy of the tag `quorate:floating-address`, because proxies do not receive tags.
        pub floating_address: Option<Ipv4Addr>,
        /// A copy of the tag [`HOSTNAMES_TAG`](crate::shared_ports::HOSTNAMES_TAG).
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub hostnames: Vec<String>,
        /// Where tasks reach an internal balancer.
        pub stable_address: Option<Ipv4Addr>,
        pub attributes: Attributes,
    }

    pub struct Zone {
        pub subnet_id: String,
        pub zone_name: Option<String>,
        pub load_balancer_addresses: Vec<Empty>,
    }

    /// A listener. The row's id starts with its load balancer's id.
    pub struct Listener {
        pub listener_arn: String,
        pub load_balancer_arn: String,
        pub port: u16,
        pub protocol: Protocol,
        pub default_actions: Vec<Action>,
        /// The default certificate, if the protocol has TLS.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub certificates: Vec<CertificateArn>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub more_certificates: Vec<CertificateArn>,
        pub ssl_policy: Option<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub alpn_policy: Vec<String>,
        /// The log index at which the listener got its port. See [`precedence`](crate::shared_ports::precedence).
        pub created_at: u64,
        /// Traffic to the balancer's stable address is translated to this port on each ingress instance's gateway.
        pub gateway_port: Option<u16>,
        /// Whether the listener is served only on the task network, because another balancer had its port on the ingress instances.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub is_private: bool,
        /// The address from the tag [`ADDRESS_TAG`].
        pub bind_address: Option<Ipv4Addr>,
        pub attributes: Attributes,
    }

    pub struct CertificateArn {
        pub certificate_arn: String,
    }

    /// A listener rule. The row's id starts with its listener's id.
    pub struct Rule {
        pub rule_arn: String,
        pub priority: String,
        pub is_default: bool,
        pub conditions: Vec<Condition>,
        pub actions: Vec<Action>,
    }

    pub struct Action {
        pub order: Option<i64>,
        #[serde(flatten)]
        pub kind: ActionKind,
    }

    pub struct Forward {
        pub target_groups: Vec<WeightedGroup>,
        pub target_group_stickiness_config: Stickiness,
    }

    pub struct WeightedGroup {
        pub target_group_arn: String,
        pub weight: u32,
    }

    pub struct Stickiness {
        pub enabled: bool,
        pub duration_seconds: Option<i64>,
    }

    pub struct Redirect {
        pub protocol: String,
        pub host: String,
        pub port: String,
        pub path: String,
        pub query: String,
        pub status_code: String,
    }

    pub struct FixedResponse {
        pub status_code: String,
        pub content_type: Option<String>,
        pub message_body: Option<String>,
    }

    pub struct Values<T> {
        pub values: Vec<T>,
    }

    pub struct HeaderValues {
        pub http_header_name: String,
        pub values: Vec<String>,
    }

    pub struct QueryPair {
        pub key: Option<String>,
        pub value: Option<String>,
    }

    pub struct TargetGroup {
        pub target_group_arn: String,
        pub target_group_name: String,
        pub protocol: Protocol,
        /// Only with HTTP and HTTPS.
        pub protocol_version: Option<ProtocolVersion>,
        pub port: u16,
        pub vpc_id: Option<String>,
        pub target_type: TargetType,
        pub ip_address_type: String,
        pub health_check_enabled: bool,
        pub health_check_protocol: Protocol,
        /// A number, or `traffic-port`.
        pub health_check_port: String,
        pub health_check_path: Option<String>,
        pub health_check_interval_seconds: u64,
        pub health_check_timeout_seconds: u64,
        pub healthy_threshold_count: u32,
        pub unhealthy_threshold_count: u32,
        pub matcher: Option<Matcher>,
        pub attributes: Attributes,
    }

    /// The status codes that pass a health check. A stored matcher has exactly one member set.
    pub struct Matcher {
        pub http_code: Option<String>,
        pub grpc_code: Option<String>,
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    tag = "Type",
    rename_all = "kebab-case",
    rename_all_fields = "PascalCase"
)]
pub enum ActionKind {
    Forward {
        /// Repeats the only group, until a deployment shifts traffic.
        target_group_arn: Option<String>,
        forward_config: Forward,
    },
    Redirect {
        redirect_config: Redirect,
    },
    FixedResponse {
        fixed_response_config: FixedResponse,
    },
}

/// A rule's condition. `values` duplicates the values of the nested configuration, because AWS returns both forms.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(
    tag = "Field",
    rename_all = "kebab-case",
    rename_all_fields = "PascalCase"
)]
pub enum Condition {
    HostHeader {
        values: Vec<String>,
        host_header_config: Values<String>,
    },
    PathPattern {
        values: Vec<String>,
        path_pattern_config: Values<String>,
    },
    HttpHeader {
        http_header_config: HeaderValues,
    },
    QueryString {
        query_string_config: Values<QueryPair>,
    },
    HttpRequestMethod {
        http_request_method_config: Values<String>,
    },
    SourceIp {
        source_ip_config: Values<String>,
    },
}

/// Every attribute that the resource's type has, defaults included.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Attributes(pub BTreeMap<String, String>);

impl Attributes {
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub fn get<T: FromStr>(&self, name: &str) -> Option<T> {
        self.text(name).parse().ok()
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.text(name) == "true"
    }
}

impl Protocol {
    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Self::Https | Self::Tls)
    }

    /// One entry for each socket that the protocol needs: true for UDP, false for TCP.
    pub fn transports(self) -> &'static [bool] {
        match self {
            Self::Udp => &[true],
            Self::TcpUdp => &[false, true],
            Self::Http | Self::Https | Self::Tcp | Self::Tls => &[false],
        }
    }
}

/// On an HTTP target group: requests are forwarded as Traefik forwards them, and not as an Application Load Balancer does.
pub const REVERSE_PROXY_ATTRIBUTE: &str = "quorate.reverse_proxy.enabled";
/// With [`REVERSE_PROXY_ATTRIBUTE`]: the address ranges, separated by commas, whose forwarding headers are believed.
pub const TRUSTED_PROXIES_ATTRIBUTE: &str = "quorate.reverse_proxy.trusted_proxies";
/// On a target group: replaces the idle timeout of the balancer or the listener. With 0, a connection may be quiet while its peers live.
pub const IDLE_TIMEOUT_ATTRIBUTE: &str = "quorate.idle_timeout.seconds";
/// On a TCP or UDP target group: a task sees the client's address as the source of its connections.
pub const CLIENT_ADDRESS_ATTRIBUTE: &str = "preserve_client_ip.enabled";
/// The attribute of an agent whose proxy applies [`CLIENT_ADDRESS_ATTRIBUTE`].
pub const CLIENT_ADDRESS_CAPABILITY: &str = "quorate.capability.client-addresses";

impl Rule {
    /// The rule's host name, if the rule tests nothing else.
    #[must_use]
    pub fn only_host(&self) -> Option<&str> {
        match &self.conditions[..] {
            [Condition::HostHeader { values, .. }] if values.len() == 1 => Some(&values[0]),
            _ => None,
        }
    }

    /// Whether the rule only redirects to the same URL on HTTPS.
    #[must_use]
    pub fn redirects_to_https(&self) -> bool {
        self.actions.iter().all(|it| match &it.kind {
            ActionKind::Redirect {
                redirect_config: to,
            } => {
                [&to.protocol, &to.host, &to.port, &to.path, &to.query]
                    == ["HTTPS", "#{host}", "443", "/#{path}", "#{query}"]
            }
            _ => false,
        })
    }
}

/// The statuses that pass the health check which Quorate adds if the user names no path.
pub const IMPLICIT_MATCHER: &str = "200-499";

impl TargetGroup {
    /// Whether the health check only asks if anything answers, as the checks of a domain and of a published port do by default.
    pub fn has_implicit_check(&self) -> bool {
        let codes = self.matcher.as_ref().and_then(|it| it.http_code.as_deref());
        !self.health_check_protocol.is_http()
            || self.health_check_path.as_deref() == Some("/") && codes == Some(IMPLICIT_MATCHER)
    }

    pub fn deregistration_delay_s(&self) -> Option<u64> {
        self.attributes.get("deregistration_delay.timeout_seconds")
    }
}

/// The groups that the actions of a listener or a rule forward to.
pub fn forwarded(actions: &[Action]) -> &[WeightedGroup] {
    match actions.first().map(|action| &action.kind) {
        Some(ActionKind::Forward { forward_config, .. }) => &forward_config.target_groups,
        _ => &[],
    }
}

/// The cipher suites that listeners offer: IANA's number, and OpenSSL's name, which AWS uses.
pub const TLS13_CIPHERS: [(u16, &str); 3] = [
    (0x1302, "TLS_AES_256_GCM_SHA384"),
    (0x1301, "TLS_AES_128_GCM_SHA256"),
    (0x1303, "TLS_CHACHA20_POLY1305_SHA256"),
];
pub const TLS12_CIPHERS: [(u16, &str); 6] = [
    (0xc02c, "ECDHE-ECDSA-AES256-GCM-SHA384"),
    (0xc02b, "ECDHE-ECDSA-AES128-GCM-SHA256"),
    (0xcca9, "ECDHE-ECDSA-CHACHA20-POLY1305"),
    (0xc030, "ECDHE-RSA-AES256-GCM-SHA384"),
    (0xc02f, "ECDHE-RSA-AES128-GCM-SHA256"),
    (0xcca8, "ECDHE-RSA-CHACHA20-POLY1305"),
];

/// Whether the policy allows only TLS 1.3. All other policies get TLS 1.2 and 1.3.
pub fn is_tls13_only(policy: &str) -> bool {
    policy.contains("TLS13-1-3")
}

/// On a new listener of a network balancer: the only address on which it listens.
pub const ADDRESS_TAG: &str = "quorate:address";
/// On an Express service: `SCHEME://[HOST][:PORT]`, in place of HTTPS on 443 at a generated name.
pub const URL_TAG: &str = "quorate:url";
/// The balancer of Express services and of `quorate service expose`. Its subdomains resolve as its name does.
pub const SHARED_BALANCER: &str = "quorate";
/// The shared balancer's response to a host name that no service has.
pub const NOT_EXPOSED: &str = "No service is exposed under this name.\n";
