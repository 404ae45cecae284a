//! The subnet of an instance, and the addresses in it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// A node's settings for the instances that register at it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSettings {
    /// Subnets are taken from this range.
    pub range: Ipv4Net,
    /// The prefix length of each subnet.
    pub subnet_prefix: u8,
    /// The UDP port of vxlan.
    pub vxlan_port: u16,
}

impl Default for NetworkSettings {
    fn default() -> Self {
        Self {
            range: Ipv4Net::new_assert(Ipv4Addr::new(10, 216, 0, 0), 14),
            subnet_prefix: 24,
            vxlan_port: 6573,
        }
    }
}

impl NetworkSettings {
    /// Validates the settings. The error contains the invalid setting's name and the reason.
    pub fn check(&self) -> Result<(), (&'static str, &'static str)> {
        let first = self.range.network();
        let is_reserved =
            first.is_loopback() || first.is_link_local() || !(1..224).contains(&first.octets()[0]);
        if self.range != self.range.trunc() || self.range.prefix_len() < 8 || is_reserved {
            return Err((
                "task-network-range",
                "must be a unicast network of at most /8, such as 10.216.0.0/14",
            ));
        }
        if !(self.range.prefix_len().max(20)..=30).contains(&self.subnet_prefix) {
            return Err((
                "task-subnet-prefix",
                "must be between 20 and 30, and no shorter than the prefix of task-network-range",
            ));
        }
        if self.vxlan_port == 0 {
            return Err(("vxlan-port", "must not be 0"));
        }
        Ok(())
    }

    /// The first of a host's routes that overlaps the range.
    #[must_use]
    pub fn overlap(&self, routes: &[Ipv4Net]) -> Option<Ipv4Net> {
        routes
            .iter()
            .copied()
            .find(|route| route.contains(&self.range) || self.range.contains(route))
    }

    /// The lowest subnet that overlaps none of `taken`, which are disjoint and ascending. Apply calls this, so its results must never change.
    pub(crate) fn free_subnet(&self, taken: impl Iterator<Item = Ipv4Net>) -> Option<Ipv4Net> {
        let size = 1_u64 << 32_u8.checked_sub(self.subnet_prefix)?;
        let number = |address: Ipv4Addr| u64::from(address.to_bits());
        let mut first = number(self.range.network());
        for other in taken {
            if number(other.network()) >= first + size {
                break;
            }
            first = first.max((number(other.broadcast()) + 1).next_multiple_of(size));
        }
        let subnet = Ipv4Net::new(
            Ipv4Addr::from_bits(first.try_into().ok()?),
            self.subnet_prefix,
        )
        .ok()?;
        self.range.contains(&subnet).then_some(subnet)
    }
}

/// The part of a registration by which an instance joins the task network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkOffer {
    /// The address at which other instances send it vxlan packets.
    pub host: Ipv4Addr,
    /// The settings of the node that received the registration.
    pub settings: NetworkSettings,
}

/// An instance's part of the task network. The instance keeps it until it is deregistered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceNetwork {
    /// The offer that the subnet was allocated for.
    pub offer: NetworkOffer,
    /// Its first address is the gateway; the others are for tasks.
    pub subnet: Ipv4Net,
    /// False if the newest registration came without an offer. Running tasks keep their addresses, and new ones get none.
    pub is_enabled: bool,
    /// The addresses of its tasks that are not STOPPED.
    pub taken: BTreeSet<Ipv4Addr>,
    /// The address given last. The search continues after it, so that a freed address is reused as late as possible.
    pub cursor: Ipv4Addr,
}

impl InstanceNetwork {
    pub(crate) fn new(offer: NetworkOffer, subnet: Ipv4Net) -> Self {
        Self {
            offer,
            subnet,
            is_enabled: true,
            taken: BTreeSet::new(),
            cursor: subnet.network(),
        }
    }

    /// The instance's own address on the task network.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.subnet.network().to_bits() + 1)
    }

    /// How many more tasks can get an address.
    #[must_use]
    pub fn free_count(&self) -> usize {
        self.pool().len().saturating_sub(self.taken.len())
    }

    /// The free addresses, in the order in which they are given out.
    pub(crate) fn free(&self) -> impl Iterator<Item = Ipv4Addr> {
        let pool = self.pool();
        let next = (self.cursor.to_bits() + 1).clamp(pool.start, pool.end);
        let all = (next..pool.end)
            .chain(pool.start..next)
            .map(Ipv4Addr::from_bits);
        all.filter(|address| !self.taken.contains(address))
    }

    pub(crate) fn is_free(&self, address: Ipv4Addr) -> bool {
        self.pool().contains(&address.to_bits()) && !self.taken.contains(&address)
    }

    fn pool(&self) -> std::ops::Range<u32> {
        self.gateway().to_bits() + 1..self.subnet.broadcast().to_bits()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn nets(texts: &[&str]) -> Vec<Ipv4Net> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_subnet_is_the_lowest_that_overlaps_no_other() {
        let settings = NetworkSettings {
            range: "10.0.0.0/22".parse().unwrap(),
            ..NetworkSettings::default()
        };
        let free = |taken| {
            settings
                .free_subnet(nets(taken).into_iter())
                .map(|subnet| subnet.to_string())
        };
        assert_eq!(free(&["9.0.0.0/24", "10.0.1.0/24"]).unwrap(), "10.0.0.0/24");
        assert_eq!(
            free(&["10.0.0.0/24", "10.0.1.8/29", "10.0.3.0/24"]).unwrap(),
            "10.0.2.0/24"
        );
        assert_eq!(free(&["10.0.0.0/23", "10.0.2.0/23"]), None);
    }

    #[test]
    fn a_route_overlaps_from_inside_and_from_outside() {
        let overlaps = |route| {
            NetworkSettings::default()
                .overlap(&nets(&[route]))
                .is_some()
        };
        assert_eq!(
            ["10.0.0.0/8", "10.217.3.4/32", "10.220.0.0/14"].map(overlaps),
            [true, true, false]
        );
    }

    #[test]
    fn a_freed_address_is_given_out_last() {
        let offer = NetworkOffer {
            host: Ipv4Addr::LOCALHOST,
            settings: NetworkSettings::default(),
        };
        let mut network = InstanceNetwork::new(offer, "10.0.0.8/29".parse().unwrap());
        let order = |network: &InstanceNetwork| {
            network
                .free()
                .map(|address| address.octets()[3])
                .collect::<Vec<_>>()
        };
        assert_eq!(order(&network), [10, 11, 12, 13, 14]);
        network.cursor = Ipv4Addr::new(10, 0, 0, 11);
        network.taken.insert(network.cursor);
        assert_eq!(
            (order(&network), network.free_count()),
            (vec![12, 13, 14, 10], 4)
        );
    }
}
