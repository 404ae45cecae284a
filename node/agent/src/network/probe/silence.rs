//! Explains why another instance does not answer on the task network. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use quorate_dataplane::OwnNetwork;
use quorate_resources::sites::{ENDPOINT_ATTRIBUTE, WIREGUARD_PORT};

use super::hop::{HostPort, allow_elsewhere};
use crate::network::firewall::Peer;
use crate::network::wireguard::{self, Path};

const SITES_ADVICE: &str = "machines at different sites need the encrypted task network, and a site in their join tokens; see docs/how-to/sites.md";

/// What this machine knows about its paths to the other instances.
pub(super) struct Paths {
    pub(super) own: OwnNetwork,
    pub(super) hosts: BTreeMap<String, Peer>,
    /// The instances with which this machine has a WireGuard handshake.
    pub(super) handshakes: BTreeSet<String>,
}

impl Paths {
    /// The problem of an instance on another machine that has this machine's address.
    pub(super) fn same_address(peer: &Peer) -> String {
        format!(
            "{} is another machine with this machine's address, {}; {SITES_ADVICE}",
            peer.instance, peer.host
        )
    }

    pub(super) fn why_silent(&self, peer: &Peer) -> String {
        let Peer { instance, host, .. } = peer;
        let own = self.hosts.values().find(|it| it.subnet == self.own.subnet);
        let allow = |port| allow_elsewhere(HostPort::udp(port, "the task network"));
        match own
            .filter(|_| self.own.is_encrypted)
            .map(|own| wireguard::path(own, peer))
        {
            None if peer.is_at_other_site => {
                format!("no answer from {instance} at {host} over vxlan; {SITES_ADVICE}")
            }
            None => format!(
                "no answer from {instance} at {host} over vxlan; allow UDP port {} between the machines, and ICMP on the task network: {}",
                self.own.vxlan_port,
                allow(self.own.vxlan_port)
            ),
            Some(_) if self.handshakes.contains(instance) => format!(
                "no answer from {instance} over WireGuard, which had a handshake in the last four minutes; check the line to that machine, and allow ICMP on quorate0 there"
            ),
            Some(Path::Dial(_)) if !peer.is_at_other_site && *host == self.own.host => {
                Self::same_address(peer)
            }
            Some(Path::Dial(endpoint)) if peer.is_at_other_site => format!(
                "no WireGuard handshake with {instance} at {endpoint}; allow UDP from this site to that endpoint, and forward the endpoint to port {WIREGUARD_PORT} of that machine"
            ),
            Some(Path::Dial(endpoint)) => format!(
                "no WireGuard handshake with {instance} at {endpoint}; if the two machines are at different sites, join them again with tokens from `quorate token create --site NAME`. Otherwise allow UDP port {WIREGUARD_PORT} between the machines: {}",
                allow(WIREGUARD_PORT)
            ),
            Some(Path::Wait) => format!(
                "no WireGuard handshake with {instance}, which has to connect to this machine's public endpoint; allow UDP port {WIREGUARD_PORT} here, and outbound UDP at that machine's site"
            ),
            Some(Path::Relayed)
                if self
                    .hosts
                    .values()
                    .any(|it| it.wireguard.as_ref().is_some_and(|it| it.is_relay)) =>
            {
                format!(
                    "no answer from {instance} through a relay; fix the problems between the two machines and the relays first, because both machines must reach the same relay"
                )
            }
            Some(Path::Relayed) => format!(
                "no path to {instance} at another site; one machine that both sites reach needs the attribute {ENDPOINT_ATTRIBUTE}, and a join token with --ingress"
            ),
        }
    }
}
