//! The site of an instance, and how other machines reach the instance on the encrypted task network.

use quorate_resources::Resource as _;
use quorate_resources::sites::{
    self, ENDPOINT_ATTRIBUTE, KEY_ATTRIBUTE, NetworkConfiguration, RELAY_ATTRIBUTE, SITE_ATTRIBUTE,
    WIREGUARD_PORT,
};

use crate::State;
use crate::state::Instance;
use crate::table::RowKey;

/// What other instances need to make an instance their WireGuard peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireGuardPeer {
    /// In base64. An instance without a key exchanges no traffic with other instances.
    pub public_key: Option<String>,
    /// The `HOST:PORT` that machines of other sites connect to.
    pub public_endpoint: Option<String>,
    /// Whether the instance forwards traffic between sites that have no public endpoint.
    pub is_relay: bool,
}

impl State {
    /// The cluster's network settings. An unreadable row counts as encrypted, so that nothing falls back to clear text.
    #[must_use]
    pub fn network_configuration(&self) -> NetworkConfiguration {
        let key = RowKey::new(NetworkConfiguration::KIND, NetworkConfiguration::ID);
        self.table()
            .get(&key)
            .map_or_else(NetworkConfiguration::default, |row| {
                row.read().unwrap_or(NetworkConfiguration {
                    is_encrypted: true,
                    ..NetworkConfiguration::default()
                })
            })
    }

    /// Whether the task network uses WireGuard.
    #[must_use]
    pub fn encrypts_network(&self) -> bool {
        self.network_configuration().is_encrypted
    }

    /// The only outside ranges that tasks may reach, if this cluster is a drill that does not allow every address.
    #[must_use]
    pub fn confinement(&self) -> Option<Vec<ipnet::Ipv4Net>> {
        if self.mode() != crate::restoration::Mode::Drill {
            return None;
        }
        let allowed = self.network_configuration().drill_destinations;
        allowed
            .iter()
            .all(|range| range.prefix_len() > 0)
            .then_some(allowed)
    }

    /// The addresses that agents connect to: the public addresses, and then the peer address of each node.
    #[must_use]
    pub fn addresses_for_agents(&self) -> Vec<String> {
        let mut all = self.network_configuration().public_addresses;
        for node in self.present_nodes() {
            if !all.contains(&node.peer_address) {
                all.push(node.peer_address.clone());
            }
        }
        all
    }
}

impl Instance {
    /// The name of its site, which is empty if it has none.
    #[must_use]
    pub fn site(&self) -> &str {
        self.attribute(SITE_ATTRIBUTE).unwrap_or_default()
    }

    /// Whether its address is a loopback address, so that no traffic to it crosses a network.
    #[must_use]
    pub fn is_on_loopback(&self) -> bool {
        self.attribute(super::ADDRESS_ATTRIBUTE)
            .and_then(|text| text.parse().ok())
            .is_some_and(|address: std::net::Ipv4Addr| address.is_loopback())
    }

    /// Its agent's public WireGuard key. PutAttributes cannot override it.
    #[must_use]
    pub fn wireguard_key(&self) -> Option<&str> {
        self.attributes.get(KEY_ATTRIBUTE).map(String::as_str)
    }

    /// The instance as a WireGuard peer. A public address is an endpoint, unless an attribute names another.
    #[must_use]
    pub fn wireguard_peer(&self) -> WireGuardPeer {
        let own = self
            .network
            .as_ref()
            .map(|it| it.offer.host)
            .filter(|it| sites::is_public(*it));
        let public_endpoint = match self.attribute(ENDPOINT_ATTRIBUTE) {
            Some(text) => sites::parse_endpoint(text),
            None => own.map(|address| format!("{address}:{WIREGUARD_PORT}")),
        };
        WireGuardPeer {
            public_key: self.wireguard_key().map(str::to_owned),
            is_relay: public_endpoint.is_some() && self.attribute(RELAY_ATTRIBUTE) != Some("false"),
            public_endpoint,
        }
    }
}
