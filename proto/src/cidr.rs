//! Converts `Cidr` to and from a type that is always valid.

use ipnet::Ipv4Net;

use crate::agent::Cidr;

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
