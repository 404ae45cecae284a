//! The task metadata endpoint (version 4), the task protection endpoint, the container credentials endpoint and the proxy for
//! the API calls of tasks.
//!
//! A container's URL holds the container's `Key` and a MAC of that key, so a container cannot read another task's metadata. Each
//! endpoint uses a different MAC, so a leaked URL does not reveal the other URLs. The port and the MAC key are kept in the data
//! directory, so URLs stay valid when the agent restarts.

mod api_proxy;
mod credentials;
mod documents;
pub(crate) mod identity_tokens;
mod port;
pub(crate) mod sdk_variables;
mod server;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::path::Path;

use hmac::{Hmac, KeyInit as _, Mac as _};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::warn;

pub(crate) use documents::TaskView;
pub(crate) use server::{Query, Server};

use crate::clock;
use crate::config::{AgentError, Config};
use crate::connection::task_requests::NodeClient;
use crate::network::namespace;
use crate::runtime::{ContainerKey, ContainerSpec, MetadataRoute, TaskId};

const FILE: &str = "metadata.json";
/// 128 bits of HMAC-SHA256.
const MAC_BYTES: usize = 16;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Stored {
    port: u16,
    key: String,
}

impl Stored {
    fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data_dir.join(FILE)).ok()?).ok()
    }
}

/// A listener, where it listens, and the token that closes it.
pub(crate) type Listening = (TcpListener, MetadataRoute, CancellationToken);

/// The addresses at which containers reach the endpoint.
pub(crate) struct Endpoint {
    stored: Stored,
    /// Only an agent with a key gets credentials.
    has_key: bool,
    credentials: credentials::Cache,
    tokens: identity_tokens::IdentityTokens,
    /// The connection for the API calls of tasks. An agent that runs tasks as processes has none.
    pub(crate) nodes: Option<crate::connection::transfers::Nodes>,

    open: Mutex<BTreeMap<MetadataRoute, DropGuard>>,
    listeners: mpsc::UnboundedSender<Listening>,
}

impl Endpoint {
    /// Loads or creates the port and the key. The receiver gets each listener that is opened, at most one for each task.
    pub(crate) fn open(
        data_dir: &Path,
        port: Option<u16>,
        has_key: bool,
    ) -> Result<(Self, mpsc::UnboundedReceiver<Listening>), AgentError> {
        let (path, known) = (data_dir.join(FILE), Stored::read(data_dir));
        let mut stored = known.clone().unwrap_or_else(|| Stored {
            port: port.unwrap_or_else(|| port::choose(data_dir)),
            key: clock::unique(),
        });
        stored.port = port.unwrap_or(stored.port);
        if stored.port == port::DEFAULT {
            port::reserve_default(data_dir);
        }
        if known.as_ref() != Some(&stored) {
            let bytes = serde_json::to_vec(&stored).expect("a number and a string are JSON");
            quorate_files::write_private(&path, &bytes).map_err(|source| AgentError::DataDir {
                doing: "write",
                path,
                source,
            })?;
        }
        let (listeners, receiver) = mpsc::unbounded_channel();
        Ok((
            Self {
                stored,
                has_key,
                credentials: credentials::Cache::default(),
                tokens: identity_tokens::IdentityTokens::new(data_dir),
                nodes: None,
                open: Mutex::default(),
                listeners,
            },
            receiver,
        ))
    }

    pub(crate) fn port(&self) -> u16 {
        self.stored.port
    }

    /// The variables that tell a container its URLs. Empty if the endpoint cannot listen on its route.
    pub(crate) fn variables(
        &self,
        route: &MetadataRoute,
        key: &ContainerKey,
    ) -> Vec<(String, String)> {
        let Some(address) = self.listen(route) else {
            return Vec::new();
        };
        let url = |prefix| self.url(address, prefix, key);
        vec![
            ("ECS_CONTAINER_METADATA_URI_V4".to_owned(), url("v4")),
            ("ECS_AGENT_URI".to_owned(), url("api")),
        ]
    }

    /// The variable by which an SDK finds the credentials of its task role; `None` on an agent without a key.
    pub(crate) fn credentials_variable(
        &self,
        route: &MetadataRoute,
        key: &ContainerKey,
    ) -> Result<Option<(String, String)>, String> {
        if !self.has_key {
            return Ok(None);
        }
        let route = credentials::route(route);
        if route == credentials::link_local_route() && !credentials::has_link_local_address() {
            credentials::add_link_local_address()?;
        }
        let address = self
            .listen(&route)
            .ok_or_else(|| format!("port {} is taken", self.stored.port))?;
        Ok(Some((
            "AWS_CONTAINER_CREDENTIALS_FULL_URI".to_owned(),
            self.url(address, "credentials", key),
        )))
    }

    /// Points the AWS SDK of a container with a task role at this cluster, and gives it an identity token if it asks for one.
    pub(crate) async fn configure_sdk(
        &self,
        route: &MetadataRoute,
        node: &NodeClient,
        spec: &mut ContainerSpec,
    ) -> Result<(), String> {
        let is_served = self.has_key && self.nodes.is_some();
        let Some(address) = is_served
            .then(|| self.listen(&credentials::route(route)))
            .flatten()
        else {
            return Ok(());
        };
        let (own, options, key) = (spec.full_environment(), &spec.task.options, &spec.tag.key);
        let url = if sdk_variables::wants_token(options, &own) {
            let provided = self.tokens.provide(node, key.task).await;
            spec.resolved.token_directory =
                Some(provided.map_err(|why| format!("there is no identity token: {why}"))?);
            // The SDK signs with credentials of AWS, so the URL has to identify the task.
            self.url(address, "aws", key)
        } else {
            format!("http://{address}:{}", self.stored.port)
        };
        let variables = sdk_variables::variables(options, &own, &url);
        let names = variables.iter().map(|(name, _)| name.clone());
        spec.resolved.endpoint_variables = names
            .filter(|it| it.starts_with("AWS_ENDPOINT_URL"))
            .collect();
        spec.resolved.environment.extend(variables);
        Ok(())
    }

    /// Serves the containers that an earlier agent has sent to the link-local address.
    pub(crate) fn resume_credentials(&self) {
        if self.has_key && credentials::has_link_local_address() {
            self.listen(&credentials::link_local_route());
        }
    }

    fn url(&self, address: IpAddr, prefix: &str, key: &ContainerKey) -> String {
        let mac = hex::encode(&self.mac(prefix, key).finalize().into_bytes()[..MAC_BYTES]);
        format!(
            "http://{address}:{}/{prefix}/{}.{}.{mac}",
            self.stored.port, key.task, key.container
        )
    }

    /// Listens on a route unless it does already, and returns the address that containers connect to.
    pub(crate) fn listen(&self, route: &MetadataRoute) -> Option<IpAddr> {
        let port = self.stored.port;
        let address = match route {
            MetadataRoute::Address(address) => *address,
            MetadataRoute::Namespace { .. } => Ipv4Addr::LOCALHOST.into(),
        };
        let mut open = self.open.lock();
        if !open.contains_key(route) {
            let bound = match route {
                MetadataRoute::Address(_) => TcpListener::bind((address, port)),
                MetadataRoute::Namespace { pid, .. } => bind_in_namespace(*pid, port),
            };
            let listener = bound
                .inspect_err(|error| warn!(?route, port, %error, "cannot serve task metadata"))
                .ok()?;
            let closed = CancellationToken::new();
            open.insert(route.clone(), closed.clone().drop_guard());
            self.listeners
                .send((listener, route.clone(), closed))
                .ok()?;
        }
        Some(address)
    }

    /// Closes the listener inside a task's network namespace, which would keep that namespace alive, and drops its credentials.
    pub(crate) fn close(&self, ended: TaskId) {
        self.credentials.remove(ended);
        self.tokens.remove(ended);
        self.open.lock().retain(
            |route, _| !matches!(route, MetadataRoute::Namespace { task, .. } if *task == ended),
        );
    }

    /// The container that a URL was made for.
    fn verify(&self, prefix: &str, token: &str) -> Option<ContainerKey> {
        let mut parts = token.splitn(3, '.');
        let key = ContainerKey {
            task: TaskId::parse(parts.next()?)?,
            container: parts.next()?.to_owned(),
        };
        let mac = hex::decode(parts.next()?)
            .ok()
            .filter(|mac| mac.len() == MAC_BYTES)?;
        let is_valid = |prefix| self.mac(prefix, &key).verify_truncated_left(&mac).is_ok();
        (is_valid(prefix) || is_valid(crate::migrate::SHARED_MAC_PREFIX)).then_some(key)
    }

    fn mac(&self, prefix: &str, key: &ContainerKey) -> Hmac<Sha256> {
        let mac = Hmac::new_from_slice(self.stored.key.as_bytes())
            .expect("HMAC takes a key of any length");
        mac.chain_update(prefix).chain_update(key.to_string())
    }
}

/// The metadata port of the agent that `config` describes: the configured port, else the stored port, else the default.
pub(crate) fn expected_port(config: &Config) -> u16 {
    let stored = || Some(Stored::read(&config.data_dir)?.port);
    config
        .metadata_port
        .map(u16::from)
        .or_else(stored)
        .unwrap_or(port::DEFAULT)
}

fn bind_in_namespace(pid: i64, port: u16) -> io::Result<TcpListener> {
    namespace::enter(&namespace::of_process(pid)?, || {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_valid_after_a_restart_and_only_for_its_container() {
        let directory = tempfile::tempdir().unwrap();
        let key = crate::machine::gpus::tests::asking("a", 0).tag.key;
        let route = MetadataRoute::Address(Ipv4Addr::LOCALHOST.into());
        let url = || {
            let (endpoint, _listeners) = Endpoint::open(directory.path(), None, false).unwrap();
            (endpoint.variables(&route, &key).remove(0).1, endpoint)
        };
        let (first, _) = url();
        let (second, endpoint) = url();
        assert_eq!(first, second);
        let token = first.rsplit('/').next().unwrap();
        assert_eq!(endpoint.verify("v4", token).as_ref(), Some(&key));
        assert_eq!(endpoint.verify("credentials", token), None);
        assert_eq!(endpoint.verify("api", token), None);
        let of_earlier_release = endpoint.url(Ipv4Addr::LOCALHOST.into(), "", &key);
        let old_token = of_earlier_release.rsplit('/').next().unwrap();
        assert_eq!(
            endpoint.verify("credentials", old_token).as_ref(),
            Some(&key)
        );
        assert_eq!(
            endpoint.verify("v4", &token.replace(".main.", ".other.")),
            None
        );
        assert_eq!(endpoint.verify("v4", &token[..token.len() - 2]), None);
    }
}
