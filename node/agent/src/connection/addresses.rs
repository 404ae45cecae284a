//! The peer addresses of the nodes, and which of them the agent tries next.

use std::collections::BTreeSet;

use tonic::transport::Endpoint;

use crate::clock;
use crate::config::AgentError;
use crate::connection::identity::Identity;

/// The peer addresses that the agent knows, with a cursor at the current address.
#[derive(Debug)]
pub struct Addresses {
    pub(crate) configured: Vec<String>,
    all: Vec<String>,
    at: usize,
}

impl Addresses {
    /// Takes the configured peer addresses (`host:port`). The cursor starts at a random address, so that agents spread over the nodes.
    ///
    /// # Errors
    /// If the list is empty or an entry is not `host:port`.
    pub fn new(configured: Vec<String>) -> Result<Self, AgentError> {
        for address in &configured {
            let is_address = address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            if !is_address || Endpoint::from_shared(format!("http://{address}")).is_err() {
                return Err(AgentError::Config(format!(
                    "node address {address:?} is not host:port"
                )));
            }
        }
        if configured.is_empty() {
            return Err(AgentError::Config(
                "no node address is given; name one or more with --nodes".to_owned(),
            ));
        }
        Ok(Self {
            at: clock::index_below(configured.len()),
            all: configured.clone(),
            configured,
        })
    }

    /// Adds the addresses that an earlier run of the agent stored in `identity`.
    pub(crate) fn recalled(mut self, identity: &Identity) -> Self {
        self.learn(&identity.nodes(&self.configured));
        self
    }

    pub(crate) fn current(&self) -> &str {
        &self.all[self.at]
    }

    /// All addresses, beginning with the current one.
    pub(crate) fn in_order(&self) -> Vec<String> {
        [&self.all[self.at..], &self.all[..self.at]].concat()
    }

    pub(crate) fn select(&mut self, address: &str) {
        self.at = self
            .all
            .iter()
            .position(|it| it == address)
            .unwrap_or(self.at);
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn advance(&mut self) {
        self.at = (self.at + 1) % self.all.len();
    }

    /// Takes the member list that a node sent. The configured addresses are kept, in case the members change while the agent is away.
    pub(crate) fn learn(&mut self, named: &[String]) {
        let current = self.current().to_owned();
        let mut seen = BTreeSet::new();
        let named = named.iter().chain(&self.configured);
        self.all = named
            .filter(|address| seen.insert((*address).clone()))
            .cloned()
            .collect();
        self.at = self
            .all
            .iter()
            .position(|address| *address == current)
            .unwrap_or(0);
    }
}
