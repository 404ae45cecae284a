//! How the listeners of several balancers share a port of the ingress instances. The API and the proxy go by the same rules.
#![expect(missing_docs, reason = "the sources of names are as ELBv2 calls them")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::elbv2::{Condition, Listener, LoadBalancer, Rule};

/// The tag that lists a balancer's additional host names, separated by spaces.
pub const HOSTNAMES_TAG: &str = "quorate:hostnames";

/// Why a name leads to a balancer, strongest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameSource {
    DnsName,
    PublicRecord,
    Tag,
    /// The same name may lead clients outside the cluster to another balancer.
    PrivateRecord,
    HostRule,
    Certificate,
}

impl NameSource {
    pub fn is_record(self) -> bool {
        matches!(self, Self::PublicRecord | Self::PrivateRecord)
    }
}

/// Maps a balancer's DNS name to the names of the records that point to it.
pub type RecordNames = BTreeMap<String, Vec<(NameSource, String)>>;

/// A host name that routes to a balancer. If several names match a request, the first in sort order wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostName {
    /// The length of a pattern with wildcards. An exact name has none, and so comes first.
    wildcard_length: Option<Reverse<usize>>,
    pub source: NameSource,
    /// In lower case.
    pub pattern: String,
}

impl HostName {
    pub fn new(source: NameSource, name: &str) -> Self {
        Self {
            wildcard_length: name.contains(['*', '?']).then_some(Reverse(name.len())),
            source,
            pattern: name.to_ascii_lowercase(),
        }
    }
}

/// Whether a listener's rules and certificates supply host names for its balancer on a port with or without TLS.
///
/// A listener that only redirects to HTTPS has no names of its own, so plain ports use the names of all listeners. TLS ports do
/// not, because a name that is served only over plain HTTP has no certificate.
pub fn gives_names(listener: &Listener, is_port_tls: bool) -> bool {
    listener.protocol.has_tls() || !is_port_tls
}

/// The names of a balancer, with the rules and certificates of the listeners for which [`gives_names`] holds.
pub fn host_names<'a>(
    balancer: &'a LoadBalancer,
    records: &'a RecordNames,
    rules: impl Iterator<Item = &'a Rule>,
    certified: impl Iterator<Item = &'a String>,
) -> BTreeSet<HostName> {
    let of_rules = rules
        .flat_map(|rule| &rule.conditions)
        .flat_map(|condition| match condition {
            Condition::HostHeader { values, .. } => &values[..],
            _ => &[],
        });
    std::iter::once((NameSource::DnsName, &balancer.dns_name))
        .chain(
            balancer
                .hostnames
                .iter()
                .map(|name| (NameSource::Tag, name)),
        )
        .chain(
            records
                .get(&balancer.dns_name)
                .into_iter()
                .flatten()
                .map(|(source, name)| (*source, name)),
        )
        .chain(of_rules.map(|name| (NameSource::HostRule, name)))
        .chain(certified.map(|name| (NameSource::Certificate, name)))
        // A rule for `*` means every name of its own balancer, not those of others.
        .filter(|(_, name)| name.contains(char::is_alphanumeric))
        .map(|(source, name)| HostName::new(source, name))
        .chain([HostName::new(
            NameSource::DnsName,
            &format!("dualstack.{}", balancer.dns_name),
        )])
        .collect()
}

/// Whether the listener uses the ingress instances' addresses, which all balancers share.
pub fn is_on_instances(balancer: &LoadBalancer, listener: &Listener) -> bool {
    balancer.floating_address.is_none() && !listener.is_private
}

/// Whether two listeners need the same socket.
pub fn overlap(one: &Listener, other: &Listener) -> bool {
    one.port == other.port
        && one
            .protocol
            .transports()
            .iter()
            .any(|it| other.protocol.transports().contains(it))
}

/// Whether two listeners can share a socket, which requires that their clients can be told apart.
pub fn can_share(one: &Listener, other: &Listener) -> bool {
    one.protocol == other.protocol && one.protocol.is_http()
}

/// The sort key of listeners on a shared port. The first listener receives unknown and ambiguous host names. So a new balancer
/// takes no traffic from a running public balancer.
pub fn precedence<'a>(balancer: &LoadBalancer, listener: &'a Listener) -> (bool, u64, &'a str) {
    (
        balancer.stable_address.is_some(),
        listener.created_at,
        &listener.listener_arn,
    )
}

/// Matches a glob in which `*` is any number of bytes and `?` is one byte. The worst-case time is the product of the two lengths.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut read, mut retry) = (0, 0, None);
    while read < text.len() {
        match (pattern.get(at), retry) {
            (Some(b'*'), _) if at + 1 == pattern.len() => return true,
            (Some(b'*'), _) => (at, retry) = (at + 1, Some((at + 1, read + 1))),
            (Some(byte), _) if *byte == b'?' || *byte == text[read] => {
                (at, read) = (at + 1, read + 1);
            }
            (_, Some((after_star, next))) => {
                (at, read, retry) = (after_star, next, Some((after_star, next + 1)));
            }
            (_, None) => return false,
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}
