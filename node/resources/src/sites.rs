//! What nodes and agents agree on about remote sites: the cluster's network settings, and the attributes of instances.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// The attribute with the name of an instance's site. All instances without it form one site.
pub const SITE_ATTRIBUTE: &str = "quorate.site";
/// The attribute with the `HOST[:PORT]` at which other sites reach an instance's WireGuard port, or [`NO_ENDPOINT`].
pub const ENDPOINT_ATTRIBUTE: &str = "quorate.public-endpoint";
/// The value of [`ENDPOINT_ATTRIBUTE`] for a machine that other sites cannot reach, although its address is public.
pub const NO_ENDPOINT: &str = "none";
/// An instance on which this attribute is `false` does not relay traffic between other sites.
pub const RELAY_ATTRIBUTE: &str = "quorate.relay";
/// The attribute with an agent's public WireGuard key, in base64. An agent without WireGuard has none.
pub const KEY_ATTRIBUTE: &str = "quorate.wireguard-key";
/// The attribute of an agent with the setting `metered`.
pub const METERED_ATTRIBUTE: &str = "quorate.metered";
/// The attribute of an agent that can pull the images of a task before the task is assigned.
pub const PULL_CAPABILITY: &str = "quorate.capability.pull-first";
/// The attribute of an agent that enforces network ACLs, the separation of VPCs, guarded host ports and a drill's confinement.
pub const BOUNDARIES_CAPABILITY: &str = "quorate.capability.network-boundaries";
/// The attribute of an agent with the setting `unfiltered-awsvpc`.
pub const UNFILTERED_ATTRIBUTE: &str = "quorate.unfiltered-awsvpc";
/// The text after `(deployment ID)` in the service event that names the machines which a daemon's deployment has not reached.
pub const ABSENT_EVENT: &str = "will reach these disconnected machines when they return:";
/// The text of the service event with which the pulls of a deployment begin.
pub const PULLING_EVENT: &str = "is pulling the new images before it stops the old tasks.";
/// The text after `(service NAME)` in the service event about a failed pull.
pub const PULL_FAILED_EVENT: &str = "was unable to pull the new image";
/// The UDP port of WireGuard on every instance.
pub const WIREGUARD_PORT: u16 = 6578;
/// The seconds between the usage reports of an agent on a metered line.
pub const METERED_USAGE_EVERY_S: u64 = 60;

/// The settings that `quorate network configure` changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkConfiguration {
    /// Whether the task network uses WireGuard instead of VXLAN.
    pub is_encrypted: bool,
    /// Each `HOST:PORT` at which agents of other sites reach a node's peer port.
    pub public_addresses: Vec<String>,
    /// Whether an operator has chosen clear text, as opposed to never having chosen.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_encryption_declined: bool,
    /// The ranges outside the cluster that may connect to the dynamic host ports of load balancers' targets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outside_proxies: Vec<Ipv4Net>,
    /// The ranges outside the cluster that the tasks of a restore drill may connect to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub drill_destinations: Vec<Ipv4Net>,
}

kinds!(NetworkConfiguration = "quorate:network-configuration");

impl NetworkConfiguration {
    /// The id of the only row.
    pub const ID: &str = "cluster";
    /// Keeps a join token below its size limit.
    pub const ADDRESSES_MAX: usize = 7;

    /// The most entries in each list of ranges. Every range is a firewall rule on every instance.
    pub const RANGES_MAX: usize = 100;

    /// Validates the public addresses and the ranges.
    pub fn check(&self) -> Result<(), String> {
        if self
            .outside_proxies
            .len()
            .max(self.drill_destinations.len())
            > Self::RANGES_MAX
        {
            return Err(format!(
                "There can be at most {} address ranges.",
                Self::RANGES_MAX
            ));
        }
        if self.public_addresses.len() > Self::ADDRESSES_MAX {
            return Err(format!(
                "There can be at most {} public addresses.",
                Self::ADDRESSES_MAX
            ));
        }
        match self
            .public_addresses
            .iter()
            .find(|it| !is_host_and_port(it))
        {
            Some(wrong) => Err(format!(
                "The public address {wrong:.300} is not HOST:PORT, as in hq.example.com:443."
            )),
            None => Ok(()),
        }
    }
}

/// Validates the name of a site.
pub fn check_site_name(name: &str) -> Result<(), String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=63).contains(&name.len()) && name.bytes().all(fits) {
        return Ok(());
    }
    Err(
        "The name of a site must have 1 to 63 letters, digits, hyphens, underscores and dots."
            .to_owned(),
    )
}

fn is_host_and_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else {
        return false;
    };
    let is_host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
        Some(literal) => literal.parse::<Ipv6Addr>().is_ok(),
        None => {
            (1..=240).contains(&host.len())
                && host
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        }
    };
    is_host
        && port.bytes().all(|it| it.is_ascii_digit())
        && port.parse::<u16>().is_ok_and(|it| it > 0)
}

/// Parses a value of [`ENDPOINT_ATTRIBUTE`] into `HOST:PORT`. Returns `None` for [`NO_ENDPOINT`] and for invalid text.
#[must_use]
pub fn parse_endpoint(text: &str) -> Option<String> {
    [text.to_owned(), format!("{text}:{WIREGUARD_PORT}")]
        .into_iter()
        .find(|it| text != NO_ENDPOINT && is_host_and_port(it))
}

/// Whether the internet may route to `address`. 100.64.0.0/10 is for carriers' NAT and for VPNs.
#[must_use]
pub fn is_public(address: Ipv4Addr) -> bool {
    !(address.is_private()
        || address.is_loopback()
        || address.is_link_local()
        || address.is_unspecified()
        || matches!(address.octets(), [100, 64..128, ..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_gets_the_default_port() {
        for (text, endpoint) in [
            ("hq.example", Some("hq.example:6578")),
            ("203.0.113.1:51820", Some("203.0.113.1:51820")),
            ("[2001:db8::1]", Some("[2001:db8::1]:6578")),
            ("none", None),
            ("", None),
            ("hq.example:0", None),
            ("udp://hq.example", None),
            ("2001:db8::1", None),
        ] {
            assert_eq!(parse_endpoint(text).as_deref(), endpoint, "{text}");
        }
    }
}
