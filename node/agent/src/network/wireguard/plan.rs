//! Decides which instances are this machine's WireGuard peers, and through which relay it reaches the other instances. Does no I/O.
//!
//! WireGuard accepts a source address only from the peer that the address is routed to, so both ends of a relayed connection must
//! use the same relay. Every machine therefore chooses the first relay that answers, in the order of the relays' subnets.

use std::collections::BTreeMap;

use ipnet::Ipv4Net;
use quorate_resources::sites::WIREGUARD_PORT;

use super::key::PublicKey;
use crate::network::firewall::Peer;

/// How this machine exchanges packets with another instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// This machine connects to this `HOST:PORT`.
    Dial(String),
    /// The other machine connects to this machine's public endpoint.
    Wait,
    /// Neither machine can connect to the other.
    Relayed,
}

/// A WireGuard peer as it should be configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WantedPeer {
    pub(super) instance: String,
    /// `None` if the peer connects to this machine.
    pub(super) endpoint: Option<String>,
    /// The peer's subnet comes first.
    pub(super) allowed: Vec<Ipv4Net>,
    /// This machine connects to the peer at another site, or may use the peer as its relay.
    pub(super) is_pinged: bool,
}

fn public_endpoint(host: &Peer) -> Option<&String> {
    host.wireguard
        .as_ref()
        .map(|it| &it.public_endpoint)
        .filter(|it| !it.is_empty())
}

pub(crate) fn key_of(host: &Peer) -> Option<PublicKey> {
    PublicKey::parse(&host.wireguard.as_ref()?.public_key)
}

pub(crate) fn path(own: &Peer, other: &Peer) -> Path {
    match (
        other.is_at_other_site,
        public_endpoint(other),
        public_endpoint(own),
    ) {
        (false, ..) => Path::Dial(format!("{}:{WIREGUARD_PORT}", other.host)),
        (true, Some(endpoint), _) => Path::Dial(endpoint.clone()),
        (true, None, Some(_)) => Path::Wait,
        (true, None, None) => Path::Relayed,
    }
}

/// The peers of `own`. The chosen relay also gets `range`, in which WireGuard prefers the subnets of direct peers.
pub(super) fn peers(
    own: &Peer,
    others: &[&Peer],
    range: Ipv4Net,
    answers: impl Fn(&PublicKey) -> bool,
) -> BTreeMap<PublicKey, WantedPeer> {
    let mut wanted = BTreeMap::new();
    let mut relays = Vec::new();
    let needs_relay = others.iter().any(|it| path(own, it) == Path::Relayed);
    for (other, key) in others.iter().filter_map(|it| Some((it, key_of(it)?))) {
        let endpoint = match path(own, other) {
            Path::Dial(endpoint) => Some(endpoint),
            Path::Wait => None,
            Path::Relayed => continue,
        };
        let is_relay = other.wireguard.as_ref().is_some_and(|it| it.is_relay);
        if is_relay {
            relays.push((!answers(&key), other.subnet, key));
        }
        wanted.entry(key).or_insert(WantedPeer {
            instance: other.instance.clone(),
            is_pinged: other.is_at_other_site && endpoint.is_some() || is_relay && needs_relay,
            endpoint,
            allowed: vec![other.subnet],
        });
    }
    if let Some(relay) = relays
        .iter()
        .min()
        .filter(|_| needs_relay)
        .and_then(|(.., key)| wanted.get_mut(key))
    {
        relay.allowed.push(range);
    }
    wanted
}

#[cfg(test)]
mod tests {
    use quorate_proto::agent::Wireguard;

    use super::*;

    /// An instance at 192.168.1.NUMBER with the subnet 10.216.NUMBER.0/24.
    fn host(number: u8, is_at_other_site: bool, endpoint: &str) -> Peer {
        Peer {
            instance: format!("i{number}"),
            host: [192, 168, 1, number].into(),
            subnet: Ipv4Net::new_assert([10, 216, number, 0].into(), 24),
            is_at_other_site,
            wireguard: Some(Wireguard {
                public_key: PublicKey([number; 32]).base64(),
                public_endpoint: endpoint.to_owned(),
                is_relay: !endpoint.is_empty(),
                address: 0,
            }),
        }
    }

    fn plan(own: &Peer, others: &[&Peer], dead: &[u8]) -> Vec<String> {
        let peers = peers(own, others, "10.216.0.0/14".parse().unwrap(), |key| {
            !dead.contains(&key.0[0])
        });
        let line = |it: &WantedPeer| {
            format!(
                "{} {} {:?}",
                it.instance,
                it.endpoint.as_deref().unwrap_or("-"),
                it.allowed
            )
        };
        peers.values().map(line).collect()
    }

    #[test]
    fn a_shop_reaches_other_shops_through_the_first_relay_that_answers() {
        let (first, second) = (
            host(1, true, "a.example:6578"),
            host(2, true, "b.example:6578"),
        );
        let (own, neighbour, shop) = (host(3, false, ""), host(4, false, ""), host(5, true, ""));
        let all = [&second, &first, &neighbour, &shop];
        assert_eq!(
            plan(&own, &all, &[]),
            [
                "i1 a.example:6578 [10.216.1.0/24, 10.216.0.0/14]",
                "i2 b.example:6578 [10.216.2.0/24]",
                "i4 192.168.1.4:6578 [10.216.4.0/24]"
            ]
        );
        assert_eq!(
            plan(&own, &all, &[1])[..2],
            [
                "i1 a.example:6578 [10.216.1.0/24]",
                "i2 b.example:6578 [10.216.2.0/24, 10.216.0.0/14]"
            ]
        );
        assert_eq!(plan(&own, &all, &[1, 2]), plan(&own, &all, &[]));
        assert_eq!(
            plan(&own, &[&first], &[]),
            ["i1 a.example:6578 [10.216.1.0/24]"]
        );
    }

    #[test]
    fn a_public_machine_waits_for_shops_and_skips_a_machine_without_a_key() {
        let keyless = Peer {
            wireguard: Some(Wireguard::default()),
            ..host(2, false, "")
        };
        let own = host(1, false, "a.example:6578");
        assert_eq!(
            plan(&own, &[&keyless, &host(5, true, "")], &[]),
            ["i5 - [10.216.5.0/24]"]
        );
    }

    #[test]
    fn a_machine_that_may_not_relay_gets_only_its_own_subnet() {
        let mut public = host(1, true, "a.example:6578");
        public.wireguard.as_mut().unwrap().is_relay = false;
        assert_eq!(
            plan(&host(3, false, ""), &[&public, &host(5, true, "")], &[]),
            ["i1 a.example:6578 [10.216.1.0/24]"]
        );
    }
}
