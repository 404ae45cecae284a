//! Guards against server-side request forgery: checks every URL that a caller can make a node connect to. The module does no I/O.
//!
//! A node checks each address that a name resolves to, connects to that address, and follows no redirect.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use http::Uri;
use ipnet::IpNet;
use quorate_core::State;

use crate::access::Subject;
use crate::context::Context;
use crate::shared_rows::notification_settings::NotificationSettings;

/// The default ports of nodes and agents.
const DEFAULT_PORTS: RangeInclusive<u16> = 6570..=6579;

/// Decides which addresses a non-administrator's URL may resolve to.
#[derive(Clone, Default)]
pub struct Guard {
    allowed: Vec<IpNet>,
    /// The nodes' own ports. Each has the node's IP address, unless the node is known by a host name.
    own: Vec<(Option<IpAddr>, u16)>,
}

impl Guard {
    /// Builds the guard from the nodes and the settings in `state`.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let addresses = state
            .present_nodes()
            .flat_map(|node| [&node.api_address, &node.peer_address]);
        let own = addresses.filter_map(|address| {
            let (host, port) = address.rsplit_once(':')?;
            Some((literal(host), port.parse().ok()?))
        });
        Self {
            allowed: NotificationSettings::of(state).allowed_addresses,
            own: own.collect(),
        }
    }

    /// Adds a port that the state does not know.
    pub fn add_own_port(&mut self, port: u16) {
        self.own.push((None, port));
    }

    /// Checks an address. The error is a message for the caller.
    pub fn check(&self, address: SocketAddr) -> Result<(), String> {
        let (ip, port) = (canonical(address.ip()), address.port());
        // A machine can have addresses that the state does not know, so a node's port is rejected on every address. The standard
        // web ports are too common for that.
        let is_own = |(host, own): &(Option<IpAddr>, u16)| {
            *own == port && (!matches!(port, 80 | 443) || *host == Some(ip))
        };
        let why = match ip {
            _ if self.allowed.iter().any(|range| range.contains(&ip)) => return Ok(()),
            _ if ip.is_loopback() || ip.is_unspecified() => "a loopback address",
            IpAddr::V4(ip) if ip.octets()[0] == 0 => "a loopback address",
            // 100.100.100.200 is the metadata service of Alibaba Cloud.
            IpAddr::V4(ip) if ip.is_link_local() || ip.octets() == [100, 100, 100, 200] => {
                "a link-local address"
            }
            // EC2 has its metadata service in fd00:ec2::/32.
            IpAddr::V6(ip)
                if ip.is_unicast_link_local() || ip.segments()[..2] == [0xfd00, 0xec2] =>
            {
                "a link-local address"
            }
            _ if DEFAULT_PORTS.contains(&port) || self.own.iter().any(is_own) => {
                "one of the cluster's own ports"
            }
            _ => return Ok(()),
        };
        Err(format!(
            "{address} has {why}, which only an administrator's URL may have. To allow it: quorate alerts configure --allow-address {}",
            IpNet::from(ip)
        ))
    }
}

/// The IPv4 address inside a mapped, compatible or NAT64 address.
fn canonical(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V6(ip)
            if ip > Ipv6Addr::LOCALHOST
                && matches!(
                    ip.segments(),
                    [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0x64, 0xff9b, 0, 0, 0, 0, ..]
                ) =>
        {
            Ipv4Addr::from_bits(ip.to_bits() as u32).into()
        }
        _ => ip,
    }
}

fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// The host without brackets, and the port.
#[must_use]
pub fn host_and_port(url: &Uri) -> (&str, u16) {
    (
        url.host().unwrap_or_default().trim_matches(['[', ']']),
        url.port_u16()
            .unwrap_or(if url.scheme_str() == Some("https") {
                443
            } else {
                80
            }),
    )
}

/// Returns whether the guard applies to a URL that this caller sets. Rejects the URL at once if it is certain to fail the guard.
pub fn admit(cx: &Context<'_>, url: &Uri) -> Result<bool, String> {
    if Subject::of(cx).is_unrestricted() {
        return Ok(false);
    }
    let (host, port) = host_and_port(url);
    let ip = literal(host).or((host == "localhost").then_some(Ipv4Addr::LOCALHOST.into()));
    ip.map_or(Ok(()), |ip| Guard::of(cx.state).check((ip, port).into()))
        .map(|()| true)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn local_addresses_and_own_ports_are_refused_unless_they_are_allowed() {
        let guard = Guard {
            allowed: vec!["127.0.0.9/32".parse().unwrap()],
            own: vec![(None, 7000), (literal("10.0.0.1"), 443)],
        };
        let refused = "127.0.0.1:80 127.8.8.8:1 0.0.0.0:80 0.1.2.3:80 [::]:80 [::1]:80 [::ffff:127.0.0.1]:80 [::127.0.0.1]:80 169.254.1.1:80 [fe80::1]:80 \
            [64:ff9b::169.254.1.1]:80 [fd00:ec2::9]:80 10.0.0.2:6571 10.0.0.2:7000 10.0.0.1:443 [::ffff:10.0.0.1]:443";
        for (all, passes) in [
            (refused, false),
            (
                "10.0.0.1:80 10.0.0.2:443 [2001:db8::1]:443 127.0.0.9:6570",
                true,
            ),
        ] {
            for address in all.split(' ') {
                assert_eq!(
                    guard.check(address.parse().unwrap()).is_ok(),
                    passes,
                    "{address}"
                );
            }
        }
    }
}
