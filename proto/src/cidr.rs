//! Converts the addresses in messages to and from types that are always valid.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::agent::{Cidr, Host};

impl From<Ipv4Net> for Cidr {
    fn from(net: Ipv4Net) -> Self {
        Self {
            address: net.network().into(),
            prefix: net.prefix_len().into(),
        }
    }
}

impl Cidr {
    /// `None` if the prefix is longer than 32.
    pub fn net(self) -> Option<Ipv4Net> {
        Ipv4Net::new(self.address.into(), self.prefix.try_into().ok()?)
            .ok()
            .map(|net| net.trunc())
    }
}

impl Host {
    /// The machine's address outside the task network.
    #[must_use]
    pub fn machine_address(&self) -> Ipv4Addr {
        self.wireguard
            .as_ref()
            .map_or(self.address, |it| it.address)
            .into()
    }
}
