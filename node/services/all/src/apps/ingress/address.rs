//! URLs on the shared balancer, and the names that Quorate generates.

use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_services_base::request::derived_id;
use quorate_services_network::cloudmap::is_dns_name;
use sha2::{Digest as _, Sha256};

pub(super) const HTTP_PORT: u16 = 80;
pub(super) const HTTPS_PORT: u16 = 443;
/// The length of a name's readable part. With a hyphen and the hash, the name reaches the limit of 32 characters.
const NAME_KEPT: usize = 23;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Address {
    pub(crate) has_tls: bool,
    /// In lower case. The host name can have wildcards, and is empty if none was chosen.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Address {
    pub(crate) fn new(has_tls: bool, host: &str, port: Option<u16>) -> Option<Self> {
        let is_name = host.is_empty() || is_dns_name(&host.replace(['*', '?'], "a"));
        (is_name && port != Some(0)).then(|| Self {
            has_tls,
            host: host.to_lowercase(),
            port: port.unwrap_or(usual_port(has_tls)),
        })
    }

    /// Parses `http://[HOST][:PORT]` or `https://[HOST][:PORT]`.
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let (scheme, rest) = url
            .split_once("://")
            .filter(|it| ["http", "https"].contains(&it.0))?;
        let rest = rest.trim_end_matches('/');
        match rest.split_once(':') {
            Some((host, port)) => Self::new(scheme == "https", host, Some(port.parse().ok()?)),
            None => Self::new(scheme == "https", rest, None),
        }
    }

    pub(crate) fn has_wildcard(&self) -> bool {
        self.host.contains(['*', '?'])
    }

    pub(super) fn has_usual_port(&self) -> bool {
        self.port == usual_port(self.has_tls)
    }

    /// The same address, with `host` if it has no host name.
    pub(crate) fn or_host(&self, host: &str) -> Self {
        Self {
            host: if self.host.is_empty() {
                host
            } else {
                &self.host
            }
            .to_owned(),
            ..*self
        }
    }

    pub(crate) fn url(&self) -> String {
        let scheme = if self.has_tls { "https" } else { "http" };
        if self.has_usual_port() {
            format!("{scheme}://{}", self.host)
        } else {
            format!("{scheme}://{}:{}", self.host, self.port)
        }
    }
}

fn usual_port(has_tls: bool) -> u16 {
    if has_tls { HTTPS_PORT } else { HTTP_PORT }
}

/// Whether a rule's host pattern matches a host name.
pub(super) fn covers(pattern: &str, host: &str) -> bool {
    quorate_resources::shared_ports::matches(pattern.to_lowercase().as_bytes(), host.as_bytes())
}

/// A DNS label that is unique to the service.
pub(crate) fn label(key: &ServiceKey) -> String {
    let words = key.name.as_str().split(['-', '_']);
    let plain = Vec::from_iter(words.filter(|it| !it.is_empty()))
        .join("-")
        .to_lowercase();
    if key.cluster == ClusterName::default_cluster()
        && plain == key.name.as_str()
        && plain.len() < 64
    {
        return plain;
    }
    let hash = derived_id("", format!("{}/{}", key.cluster, key.name));
    format!("{plain:.40}-{hash:.9}")
        .trim_start_matches('-')
        .to_owned()
}

/// A name for a balancer or a target group: the start of `readable`, and a hash of `identity`.
pub(crate) fn unique_name(readable: &str, identity: &str) -> String {
    let readable = readable.replace('_', "-");
    let start = readable.trim_start_matches('-');
    let hash = hex::encode(&Sha256::digest(identity)[..4]);
    format!("{start:.NAME_KEPT$}-{hash}")
        .trim_start_matches('-')
        .to_owned()
}
