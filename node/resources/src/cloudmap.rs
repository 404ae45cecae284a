//! Cloud Map's namespaces, services, registered instances and operations.

use std::collections::BTreeMap;

kinds! {
    Namespace = "servicediscovery:namespace",
    Service = "servicediscovery:service",
    Instance = "servicediscovery:instance",
    Operation = "servicediscovery:operation",
}

named_enum!(NamespaceType { DnsPrivate = "DNS_PRIVATE", Http = "HTTP" });

/// With the value `true`, a service's A record is an address that outlives its instances.
pub const STABLE_ADDRESS_TAG: &str = "quorate:stable-address";
/// The prefix of a tag key that gives a service another DNS name. The tag's value lists the security groups whose tasks can
/// resolve the name.
pub const ALIAS_TAG_PREFIX: &str = "quorate:alias:";
pub const IPV4_ATTRIBUTE: &str = "AWS_INSTANCE_IPV4";
pub const PORT_ATTRIBUTE: &str = "AWS_INSTANCE_PORT";

pascal_case! {
    pub struct Namespace {
        pub id: String,
        pub arn: String,
        pub name: String,
        pub description: Option<String>,
        pub creator_request_id: Option<String>,
        pub create_date: f64,
        pub r#type: NamespaceType,
        pub properties: NamespaceProperties,
    }

    pub struct NamespaceProperties {
        pub dns_properties: Option<DnsProperties>,
        pub http_properties: HttpProperties,
    }

    pub struct DnsProperties {
        pub hosted_zone_id: String,
        #[serde(rename = "SOA")]
        pub soa: Soa,
    }

    #[derive(Default)]
    pub struct Soa {
        #[serde(rename = "TTL")]
        pub ttl: i64,
    }

    pub struct HttpProperties {
        pub http_name: String,
    }

    pub struct Service {
        pub id: String,
        pub arn: String,
        pub name: String,
        pub description: Option<String>,
        pub creator_request_id: Option<String>,
        pub create_date: f64,
        pub namespace_id: String,
        pub r#type: String,
        pub dns_config: Option<DnsConfig>,
        pub health_check_custom_config: Option<CustomHealthCheck>,
        /// Set while it has [`STABLE_ADDRESS_TAG`].
        pub stable_address: Option<std::net::Ipv4Addr>,
        /// Derived from the [`ALIAS_TAG_PREFIX`] tags. Each entry is a name and a security group, separated by a space.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub aliases: Vec<String>,
    }

    pub struct DnsConfig {
        pub namespace_id: String,
        pub routing_policy: String,
        pub dns_records: Vec<DnsRecord>,
    }

    pub struct DnsRecord {
        pub r#type: String,
        #[serde(rename = "TTL")]
        pub ttl: i64,
    }

    pub struct CustomHealthCheck {
        pub failure_threshold: Option<i64>,
    }

    /// An instance that `RegisterInstance` created. The row's id is `SERVICE/INSTANCE`.
    pub struct Instance {
        pub id: String,
        pub attributes: BTreeMap<String, String>,
        pub creator_request_id: Option<String>,
        pub is_healthy: bool,
    }

    pub struct Operation {
        pub id: String,
        pub r#type: String,
        pub status: String,
        pub targets: OperationTargets,
        pub create_date: f64,
        pub update_date: f64,
    }
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub struct OperationTargets {
    pub namespace: Option<String>,
    pub service: Option<String>,
    pub instance: Option<String>,
}

impl Namespace {
    /// The DNS domain of the namespace, if it has one.
    pub fn zone(&self) -> Option<String> {
        (self.r#type == NamespaceType::DnsPrivate).then(|| self.name.to_lowercase())
    }
}

impl Service {
    pub fn records(&self) -> &[DnsRecord] {
        self.dns_config
            .as_ref()
            .map_or(&[], |config| &config.dns_records)
    }
}
