//! The rows of Route 53. Names are in lower case, without the final dot and without escapes.

mod values;
mod zones;

pub use self::values::{RecordValue, parse_name};
pub use self::zones::{CHAIN_MAX, Lookup, Zones};

/// The labels of a zone's name servers, below its own name.
pub const NAME_SERVERS: [&str; 4] = ["ns-1", "ns-2", "ns-3", "ns-4"];

named_enum!(RecordType { A = "A", Aaaa = "AAAA", Caa = "CAA", Cname = "CNAME", Mx = "MX", Ns = "NS", Ptr = "PTR", Soa = "SOA", Srv = "SRV", Txt = "TXT" });

pascal_case! {
    pub struct HostedZone {
        pub id: String,
        pub name: String,
        pub caller_reference: String,
        pub comment: Option<String>,
        /// The associated VPCs. A private zone has at least one.
        pub vpcs: Vec<Vpc>,
    }

    pub struct Vpc {
        #[serde(rename = "VPCId")]
        pub id: Option<String>,
        #[serde(rename = "VPCRegion")]
        pub region: Option<String>,
    }

    /// The records of one name and type. The row's id is [`set_id`].
    pub struct RecordSet {
        pub name: String,
        pub r#type: RecordType,
        /// An alias has no TTL and no values.
        pub ttl: Option<u32>,
        /// The values as the caller sent them. Each parses as a [`RecordValue`].
        pub values: Vec<String>,
        pub alias_target: Option<AliasTarget>,
    }

    pub struct AliasTarget {
        pub hosted_zone_id: String,
        #[serde(rename = "DNSName")]
        pub dns_name: String,
        pub evaluate_target_health: bool,
    }
}

kinds!(
    HostedZone = "route53:hostedzone",
    RecordSet = "route53:record-set"
);

impl HostedZone {
    pub fn is_private(&self) -> bool {
        !self.vpcs.is_empty()
    }

    pub fn contains(&self, name: &str) -> bool {
        suffixes(name).any(|suffix| suffix == self.name)
    }
}

impl RecordSet {
    /// Where an alias or a CNAME record leads.
    pub fn target(&self) -> Option<String> {
        match (&self.alias_target, self.r#type) {
            (Some(alias), _) => Some(alias.dns_name.clone()),
            (None, RecordType::Cname) => parse_name(self.values.first()?.trim()).ok(),
            _ => None,
        }
    }
}

/// AWS's console and CDK put `dualstack.` before a balancer's name.
pub fn balancer_name(target: &str) -> &str {
    target.strip_prefix("dualstack.").unwrap_or(target)
}

/// The name with its labels reversed, as in `com.example.www.`. Route 53 sorts lists by this form.
pub fn reversed(name: &str) -> String {
    name.rsplit('.').flat_map(|label| [label, "."]).collect()
}

/// The row id of a record set. With an empty type, the result is the common prefix of all sets of that name.
pub fn set_id(zone: &str, name: &str, record_type: &str) -> String {
    format!("{zone}/{} {record_type}", reversed(name))
}

/// The name, its parent, and so on.
fn suffixes(name: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1))
}
