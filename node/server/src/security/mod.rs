//! A node's side of security: its certificates, who may use its ports, and its audit log.
//!
//! `store` keeps the settings on disk, `monitor` follows the replicated state, `peers` decides who may call which RPC, `listener` serves the
//! peer port, and `api` has the API's certificate.

mod api;
mod audit;
mod limiter;
mod listener;
mod monitor;
pub(crate) mod oidc;
mod peers;
pub(crate) mod revocation;
pub(crate) mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use parking_lot::Mutex;
use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_pki::{Authorities, Credential, PrivateKey, Subject, Trust};
use quorate_proto::peer::PlainCaller;
use quorate_raft::Connect;
use quorate_services::keychain::Keychain;
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::either::Either;

pub(crate) use self::api::{ApiCertificate, ApiIdentity};
pub(crate) use self::audit::{AuditLog, AuditRecord, search as search_audit_log};
pub(crate) use self::limiter::Limiter;
pub(crate) use self::listener::{Connection, TLS_HANDSHAKE, serve_peers, warn_rarely};
use self::store::Stored;
use crate::clock;

/// Clients of plain HTTP that a node remembers for `quorate secure`, and for how long.
const PLAIN_CALLERS_MAX: usize = 100;
const PLAIN_CALLER_KEPT_MS: u64 = 24 * 3_600_000;

/// The security state of one node.
pub struct Security {
    keychain: Arc<Keychain>,
    data_dir: PathBuf,
    node: u64,
    /// The node's TLS key, which is generated at every start.
    key: PrivateKey,
    current: watch::Sender<Arc<Current>>,
    /// The settings as last saved in the data directory.
    saved: Mutex<Stored>,
    pub(crate) api: ApiCertificate,
    pub(crate) audit: AuditLog,
    /// When each principal last called over plain HTTP from each address.
    plain_callers: Mutex<BTreeMap<(String, IpAddr), Millis>>,
    /// Peer addresses that have lately shown a certificate of another CA.
    untrusted: Mutex<BTreeSet<String>>,
    found_untrusted: tokio::sync::Notify,
}

/// The settings and certificates against which connections are checked. An update replaces the whole value.
#[derive(Clone)]
pub(crate) struct Current {
    pub(crate) stored: Stored,
    pub(crate) authorities: Arc<Authorities>,
    /// Nodes that have left the cluster.
    removed: BTreeSet<u64>,
    issued_at: Millis,
    credential: Credential,
    peer_config: Arc<ServerConfig>,
}

impl Current {
    fn new(
        stored: Stored,
        keychain: &Keychain,
        key: &PrivateKey,
        node: u64,
    ) -> Result<Self, Exception> {
        stored.settings.select_key(keychain)?;
        let (authorities, issued_at) = (
            Arc::new(stored.settings.authorities(keychain)?),
            clock::wall(),
        );
        let credential = Credential::new(
            authorities.issue(&key.public(), Subject::Node(node), since_epoch(issued_at)),
            key,
        );
        let peer_config = quorate_pki::peer_server_config(&credential);
        Ok(Self {
            stored,
            authorities,
            removed: BTreeSet::new(),
            issued_at,
            credential,
            peer_config,
        })
    }

    fn trust(&self) -> Trust {
        Trust::Authorities(self.authorities.trusted_fingerprints())
    }
}

impl Security {
    pub(crate) fn data_dir(&self) -> &std::path::Path {
        &self.data_dir
    }

    /// Starts from what the data directory holds. The error says which setting is wrong.
    pub(crate) fn open(
        data_dir: PathBuf,
        node: u64,
        keychain: Arc<Keychain>,
        api: ApiIdentity,
        audit: AuditLog,
    ) -> Result<Arc<Self>, (&'static str, String)> {
        let stored = store::load(&data_dir).map_err(|error| {
            (
                "data-dir",
                format!(
                    "{} cannot be read: {error}",
                    data_dir.join(store::FILE).display()
                ),
            )
        })?;
        let key = PrivateKey::from_seed(&PrivateKey::random_seed());
        let current = Current::new(stored.clone(), &keychain, &key, node)
            .map_err(|error| ("key-file", error.message().to_owned()))?;
        let api =
            ApiCertificate::open(api, &current.authorities).map_err(|why| ("tls-cert", why))?;
        store::save_bundle(&data_dir, &current.authorities);
        let current = watch::Sender::new(Arc::new(current));
        Ok(Arc::new(Self {
            keychain,
            data_dir,
            node,
            key,
            current,
            saved: Mutex::new(stored),
            api,
            audit,
            plain_callers: Mutex::default(),
            untrusted: Mutex::default(),
            found_untrusted: Default::default(),
        }))
    }

    pub(crate) fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.borrow())
    }

    /// The revision of the settings that a restart would find.
    pub(crate) fn saved_revision(&self) -> u64 {
        self.saved.lock().settings.revision
    }

    /// How this node reaches the others.
    pub(crate) fn connect(self: &Arc<Self>) -> Connect {
        let this = Arc::clone(self);
        Connect::over(move |address| {
            let (this, current) = (Arc::clone(&this), this.current());
            let dialing = dial(
                address.clone(),
                current.trust(),
                Some(current.credential.clone()),
                !current.stored.requires_node_tls(),
            );
            dialing.inspect_err(move |error| {
                if error.kind() == io::ErrorKind::InvalidData {
                    this.untrusted.lock().insert(address);
                    this.found_untrusted.notify_one();
                }
            })
        })
    }

    /// How this node reaches the others for blob transfers. It always uses TLS, because every release with blobs supports TLS.
    pub(crate) fn connect_bulk(self: &Arc<Self>) -> Connect {
        let this = Arc::clone(self);
        Connect::bulk_over(move |address| {
            let current = this.current();
            async move {
                quorate_pki::connect_for(
                    quorate_pki::Traffic::Bulk,
                    &address,
                    current.trust(),
                    Some(&current.credential),
                )
                .await
            }
        })
    }

    /// Refuses a call over plain HTTP in a closed cluster.
    pub(crate) fn check_plain_http(&self) -> Result<(), Exception> {
        if self.current.borrow().stored.settings.is_closed {
            let text = "This cluster accepts only HTTPS. Change the endpoint to https:// and set AWS_CA_BUNDLE to the cluster's CA (ca.pem in a node's data directory).";
            return Err(Exception::new(
                quorate_aws::exception::Kind::AccessDenied,
                text,
            ));
        }
        Ok(())
    }

    pub(crate) fn note_plain_caller(&self, principal: &str, source: IpAddr) {
        let mut callers = self.plain_callers.lock();
        callers.insert((principal.to_owned(), source), clock::wall());
        if callers.len() > PLAIN_CALLERS_MAX
            && let Some(oldest) = callers
                .iter()
                .min_by_key(|(_, at)| **at)
                .map(|(caller, _)| caller.clone())
        {
            callers.remove(&oldest);
        }
    }

    pub(crate) fn plain_callers(&self) -> Vec<PlainCaller> {
        let (callers, oldest) = (
            self.plain_callers.lock(),
            clock::wall().minus_ms(PLAIN_CALLER_KEPT_MS),
        );
        let recent = callers.iter().filter(|(_, at)| **at >= oldest);
        recent
            .map(|((principal, source), at)| PlainCaller {
                principal: principal.clone(),
                source: source.to_string(),
                at_ms: at.0,
            })
            .collect()
    }
}

/// How a joining machine connects to nodes.
pub(crate) fn connect_as_stranger(trust: Trust, credential: Option<Credential>) -> Connect {
    Connect::over(move |address| dial(address, trust.clone(), credential.clone(), false))
}

/// With `allows_plain`, a node that fails the handshake is connected to without TLS. That is how founders reach a member with another key file.
async fn dial(
    address: String,
    trust: Trust,
    credential: Option<Credential>,
    allows_plain: bool,
) -> io::Result<Either<tokio_rustls::client::TlsStream<TcpStream>, TcpStream>> {
    match quorate_pki::connect(&address, trust, credential.as_ref()).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && allows_plain => {
            Ok(Either::Right(quorate_raft::connect_tcp(address).await?))
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            warn_rarely(&error.to_string());
            Err(error)
        }
        connected => connected.map(Either::Left),
    }
}

pub(crate) fn since_epoch(at: Millis) -> Duration {
    Duration::from_millis(at.0)
}
