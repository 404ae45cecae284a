//! Service Connect: the aliases of a service, and the virtual addresses that clients resolve them to.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::WHOLE;
use crate::state::{Service, ServiceStatus, State};

/// Virtual addresses are in 240.0.0.0/5, which no network routes.
const VIRTUAL_RANGE: u32 = 0xf000_0000;
const VIRTUAL_PREFIX: u32 = 5;

/// `serviceConnectConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connect {
    /// The namespace's name, in lower case.
    pub namespace: String,
    /// Empty for a service that is only a client.
    pub aliases: Vec<AliasSpec>,
}

/// `appProtocol` of a port mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppProtocol {
    /// None is stated: connections are balanced, not requests.
    Tcp,
    /// `http`.
    Http,
    /// `http2` or `grpc`.
    Http2,
}

/// A name and port under which clients reach a port of the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AliasSpec {
    /// The DNS name, in lower case.
    pub name: String,
    /// The port that clients connect to.
    pub port: u16,
    /// The name of the group of tasks that serve the alias.
    pub group: String,
    /// The protocol that the tasks speak.
    pub protocol: AppProtocol,
    /// The idle timeout, or 0 for no timeout.
    pub idle_timeout_s: u32,
    /// The longest wait for the head of a response; 0: none.
    pub request_timeout_s: u32,
}

impl AliasSpec {
    /// The address that its name resolves to. It depends on the name alone, so it outlasts deployments and cached answers stay right.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        let hash = Sha256::digest(&self.name);
        Ipv4Addr::from_bits(
            VIRTUAL_RANGE
                | u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) >> VIRTUAL_PREFIX,
        )
    }
}

/// An alias as proxies serve it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The namespace's name.
    pub namespace: String,
    /// The alias's settings, from the newest revision that defines it.
    pub spec: AliasSpec,
    /// The weight of each group.
    pub groups: BTreeMap<String, u16>,
}

impl Alias {
    /// Collects the aliases of all deployments of a service.
    #[must_use]
    pub fn of_service(state: &State, service: &Service) -> Vec<Self> {
        let balancing = |id| state.revision(id).map(|revision| &revision.spec.balancing);
        let live = service
            .completed
            .and_then(balancing)
            .is_some_and(|one| one.is_alternate);
        let shifted = service.green().map_or(0, |(_, traffic)| traffic.production);
        let deployments = service
            .deployments
            .iter()
            .filter(|one| service.status != ServiceStatus::Inactive && !service.is_abandoned(one));
        let mut aliases: BTreeMap<(&str, &str, u16), Self> = BTreeMap::new();
        for one in deployments.filter_map(|one| balancing(one.id)) {
            let Some(Connect {
                namespace,
                aliases: specs,
            }) = &one.connect
            else {
                continue;
            };
            for spec in specs {
                let alias = aliases
                    .entry((namespace, &spec.name, spec.port))
                    .or_insert_with(|| Self {
                        namespace: namespace.clone(),
                        spec: spec.clone(),
                        groups: BTreeMap::new(),
                    });
                alias.groups.insert(
                    spec.group.clone(),
                    if one.is_alternate == live {
                        WHOLE - shifted
                    } else {
                        shifted
                    },
                );
            }
        }
        aliases.into_values().collect()
    }
}
