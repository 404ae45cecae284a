//! Joins a new machine to a control plane: it presents its token to a member, and receives the member list and the key file.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use quorate_core::ArnScope;
use quorate_core::ids::NodeId;
use quorate_pki::Trust;
use quorate_proto::peer::relay_client::RelayClient;
use quorate_proto::peer::{JoinReply, JoinRequest};
use quorate_raft::{Arrival, Connect, ConsensusConfig, Member, StoreError, put_arn_scope};
use quorate_services::keychain::{self, KeyFileError, Keychain};
use tokio::time::{sleep, timeout};

use crate::config::{Config, NodeAddress, Token};
use crate::security;
use crate::security::store::{self, Stored};

/// The timeout of a join request. The member forwards it to the leader, which may have to be elected first.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before all members are asked again.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Why this machine did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The members could not reach this node at its configured address.
    #[error(
        "{key}: other nodes cannot reach {address}; listen on all addresses (0.0.0.0:PORT), or on one that they can reach"
    )]
    OutOfReach {
        /// The listener's setting: `peer` or `api`.
        key: &'static str,
        /// The unreachable address.
        address: String,
    },
    /// A member rejected the request.
    #[error("the cluster refuses this node: {0}")]
    Refused(String),
    /// No member could be asked.
    #[error("could not join through any node that the token names: {0}")]
    Unreachable(String),
    /// The security settings cannot be stored.
    #[error("could not store the cluster's security settings")]
    Security(#[source] std::io::Error),
    /// The deployment's secret in the response cannot be decrypted.
    #[error(
        "the deployment's secret cannot be decrypted with this token; create a new token at a member with: quorate node join"
    )]
    KeyUnreadable(#[from] keychain::NotOpened),
    /// This machine already has the key file of another deployment.
    #[error(
        "key-file: {0} belongs to another deployment. Move it away and join again; joining installs the right key file"
    )]
    OtherKeyFile(String),
    /// The key file cannot be read or written.
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    /// The data directory cannot be read or initialized.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Joins with this machine's real disk and network, and retries without a limit. On return, `directory` holds this node's identity.
pub(crate) async fn join(
    config: &Config,
    token: &Token,
    directory: &Path,
    trust: Trust,
) -> Result<(), JoinError> {
    let here = config.address(token.node);
    check_reach(&here, &token.hosts)?;
    let me = Member {
        node: NodeId(token.node),
        peer_address: here.peer,
        api_address: here.api,
    };
    let mut arriving = ConsensusConfig::new(me.node, vec![me], directory.to_owned());
    arriving.realm = config.arn_scope();
    arriving.engine = config.log_engine;
    arriving.connect = security::connect_as_stranger(trust, None);
    let keep = |key: &str, settings: &str| {
        keep_key(&config.key_file(), key)?;
        serde_json::from_str::<Stored>(settings)
            .map_err(Into::into)
            .and_then(|stored| store::save(&config.data_dir, &stored))
            .map_err(JoinError::Security)
    };
    arrive_with(&arriving, token, keep).await
}

/// Joins a cluster with the disk and the network in `config`, and retries without a limit. `config.members` lists only this node.
/// `keep_key` stores the key file where the node reads it.
///
/// On return the directory is initialized. If it was already initialized, no peer is contacted.
///
/// # Errors
/// Returns a [`JoinError`] for a permanent failure. Transient failures are retried.
///
/// # Panics
/// If the node is not among the members of its own settings.
pub async fn arrive(
    config: &ConsensusConfig,
    token: &Token,
    keep_key: impl FnOnce(&str) -> Result<(), JoinError>,
) -> Result<(), JoinError> {
    arrive_with(config, token, |key, _| keep_key(key)).await
}

/// Like [`arrive`], but `keep` stores both the deployment's secret and the security settings.
async fn arrive_with(
    config: &ConsensusConfig,
    token: &Token,
    keep: impl FnOnce(&str, &str) -> Result<(), JoinError>,
) -> Result<(), JoinError> {
    if quorate_raft::identity(&*config.files, &config.directory)?.is_some() {
        return Ok(());
    }
    let me = config.me().expect("its members have this node").clone();
    let arrival = Arrival::prepare(config, &token.cluster_id)?;
    let request = JoinRequest {
        cluster_id: token.cluster_id.clone(),
        node: config.node.0,
        proof: token.secret.proof().to_vec().into(),
        store_id: arrival.store_id().to_owned(),
        peer_address: me.peer_address,
        api_address: me.api_address,
        version: config.version.clone(),
    };
    let welcome = ask(&config.connect, &token.hosts, &request, &config.realm).await?;
    let key = token.secret.open(welcome.key.into())?;
    keep(&key, &welcome.security)?;
    arrival.settle(welcome.members.into_iter().map(Member::from).collect())?;
    tracing::info!(node = token.node, cluster = %token.cluster_id, "this node was admitted");
    Ok(())
}

/// Asks the members in turn, until a member admits or rejects this node.
async fn ask(
    connect: &Connect,
    hosts: &[String],
    request: &JoinRequest,
    arn_scope: &ArnScope,
) -> Result<JoinReply, JoinError> {
    loop {
        for host in hosts {
            let mut client = RelayClient::new(connect.to(host));
            let mut message = tonic::Request::new(request.clone());
            put_arn_scope(&mut message, arn_scope);
            let reply = timeout(ANSWER_TIMEOUT, client.join(message)).await;
            let why = match reply.map(|reply| reply.map(tonic::Response::into_inner)) {
                Ok(Ok(reply)) if reply.refused.is_empty() => return Ok(reply),
                Ok(Ok(reply)) if !reply.try_again => return Err(JoinError::Refused(reply.refused)),
                Ok(Ok(reply)) => reply.refused,
                Ok(Err(status)) => status.message().to_owned(),
                Err(late) => late.to_string(),
            };
            tracing::warn!(%host, %why, "no member has admitted this node yet; retrying");
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Checks that the members can reach this node. A loopback address is allowed only if a member is on loopback too.
pub(crate) fn check_reach(here: &NodeAddress, hosts: &[String]) -> Result<(), JoinError> {
    let ip = |address: &str| address.parse::<SocketAddr>().ok().map(|at| at.ip());
    let is_loopback = |address: &String| ip(address).is_some_and(|ip| ip.is_loopback());
    let is_local = hosts.iter().any(is_loopback);
    for (key, address) in [("peer", &here.peer), ("api", &here.api)] {
        let is_nowhere = ip(address).is_some_and(|ip| ip.is_unspecified());
        if is_nowhere || is_loopback(address) && !is_local {
            let address = address.clone();
            return Err(JoinError::OutOfReach { key, address });
        }
    }
    Ok(())
}

/// Puts the deployment's secret where this node reads it.
fn keep_key(path: &Path, key: &str) -> Result<(), JoinError> {
    match Keychain::load(path) {
        Ok(found) if found.holds(key) => found.add_keys(key, path).map_err(|source| {
            let path = path.to_owned();
            KeyFileError::Io { path, source }.into()
        }),
        Ok(_) => Err(JoinError::OtherKeyFile(path.display().to_string())),
        Err(KeyFileError::Missing { .. }) => {
            let written = keychain::write_secret(path, &format!("{key}\n"));
            let path = path.to_owned();
            written.map_err(|source| KeyFileError::Io { path, source }.into())
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_elsewhere_cannot_reach_a_loopback_address() {
        let here = |peer: &str| NodeAddress {
            peer: peer.to_owned(),
            api: "10.0.0.4:6570".to_owned(),
        };
        let (near, far) = (["127.0.0.1:1".to_owned()], ["10.0.0.1:1".to_owned()]);
        let is_fit = |peer, hosts| check_reach(&here(peer), hosts).is_ok();
        assert!(is_fit("10.0.0.4:1", &far) && is_fit("db4:1", &far));
        assert!(is_fit("127.0.0.1:1", &near) && !is_fit("127.0.0.1:1", &far));
        assert!(!is_fit("0.0.0.0:1", &near));
    }
}
