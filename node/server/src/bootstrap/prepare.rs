//! Prepares a data directory for `quorate init` and `quorate join`. Afterwards the node starts without `init` or `join` in its settings.

use std::time::Duration;

use quorate_pki::{Credential, JoinToken, PrivateKey, Trust};
use quorate_proto::machine::machines_client::MachinesClient;
use quorate_proto::machine::{InviteReply, InviteRequest};
use quorate_raft::StartError;
use quorate_resources::sites::NetworkConfiguration;
use quorate_services::keychain::{Keychain, write_secret};
use quorate_services::security::SecuritySettings;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use crate::ServerError;
use crate::backups::disaster::Restored;
use crate::bootstrap::joining::{self, JoinError};
use crate::bootstrap::listeners::{self, BeginError, Listeners};
use crate::bootstrap::{founding, own_address};
use crate::config::{Config, ConfigError, Token};
use crate::files::Fs;
use crate::security::connect_as_stranger;
use crate::security::store::{self, Stored};

/// How long a joining machine tries nodes that do not answer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);

/// Prepares the data directory so that the node's next start founds a closed (TLS-only) cluster. Sets `advertise` if the node
/// listens on all addresses.
pub fn prepare_founding(
    config: &mut Config,
    network: &NetworkConfiguration,
) -> Result<(), ServerError> {
    prepare(config, &[])?;
    let stored = Stored {
        settings: SecuritySettings::founded(),
        has_verified_nodes: true,
    };
    let input = serde_json::json!({"encrypted": network.is_encrypted, "publicAddresses": network.public_addresses});
    let written = store::save(&config.data_dir, &stored)
        .and_then(|()| write_secret(&config.data_dir.join(founding::MARKER), &input.to_string()));
    Ok(written.map_err(|source| BeginError::DataDirectory {
        path: config.data_dir.clone(),
        source,
    })?)
}

/// Joins a cluster, and initializes the data directory for the new member. Sets `advertise`, `region` and `account` unless they are set.
/// Returns the node's id, and the cluster's other shared settings as flags.
pub async fn join_cluster(
    config: &mut Config,
    token: &JoinToken,
) -> Result<(u64, Map<String, Value>), ServerError> {
    prepare(config, &token.addresses)?;
    joining::check_reach(&config.address(0), &token.addresses)?;
    let trust = Trust::Authorities(vec![token.authority.clone()]);
    let reply = invitation(token, &trust).await?;
    let defaults = Config::default();
    for (setting, default, ours) in [
        (&mut config.region, defaults.region, reply.region),
        (&mut config.account, defaults.account, reply.account),
    ] {
        if *setting == default {
            *setting = ours;
        }
    }
    let invitation: Token = reply.invitation.parse().map_err(JoinError::Refused)?;
    joining::join(config, &invitation, &config.consensus_dir(), trust).await?;
    let mut shared = Config::restored_settings(&reply.settings);
    shared.retain(|key, _| {
        !["account", "cluster-name", "region", "tls-name"].contains(&key.as_str())
    });
    Ok((invitation.node, shared))
}

/// Writes `first-access-key` for a node that was restored. Returns whether the backup has a key for it.
pub fn write_restored_access_key(
    config: &Config,
    restored: &Restored,
    keychain: &Keychain,
) -> std::io::Result<bool> {
    crate::bootstrap::first_key::write_restored(
        config,
        &restored.node.api_address,
        &restored.state,
        keychain,
    )
}

/// Checks for problems that would keep the node from starting, so that they do not waste a token.
fn prepare(config: &mut Config, hosts: &[String]) -> Result<(), ServerError> {
    config.check()?;
    let older_ways = [
        ("init", config.init),
        ("join", config.join.is_some()),
        ("nodes", !config.nodes.0.is_empty()),
        ("node-id", config.node_id.is_some_and(|id| id != 1)),
    ];
    if let Some((key, _)) = older_ways.into_iter().find(|(_, is_set)| *is_set) {
        return Err(ConfigError {
            key,
            why: "does not apply to `quorate init` and `quorate join`; remove it".to_owned(),
        }
        .into());
    }
    listeners::prepare_directory(&config.data_dir)?;
    if let Some(known) =
        quorate_raft::identity(&Fs, &config.consensus_dir()).map_err(StartError::from)?
    {
        return Err(ServerError::AlreadyInitialized {
            directory: config.data_dir.clone(),
            node: known.node,
            cluster_id: known.cluster_id,
        });
    }
    Listeners::bind(config)?;
    if own_address::is_followed(config) {
        config.advertise = own_address::detect(hosts).map(own_address::as_host);
    }
    if config.advertise.is_none() && config.peer.ip().is_unspecified() {
        return Err(ConfigError {
            key: "advertise",
            why:
                "this machine's address cannot be detected; pass the address at which other machines reach it"
                    .to_owned(),
        }
        .into());
    }
    Ok(())
}

async fn invitation(token: &JoinToken, trust: &Trust) -> Result<InviteReply, JoinError> {
    let key = PrivateKey::from_seed(&PrivateKey::random_seed());
    let (connect, deadline) = (
        connect_as_stranger(
            trust.clone(),
            Some(Credential::new(key.self_signed(), &key)),
        ),
        Instant::now() + JOIN_TIMEOUT,
    );
    loop {
        let mut failures = Vec::new();
        let mut untrusted = 0;
        for address in &token.addresses {
            let mut client = MachinesClient::new(connect.to(address));
            match timeout(
                JOIN_TIMEOUT,
                client.invite_node(InviteRequest {
                    token: token.to_string(),
                }),
            )
            .await
            {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                    return Err(JoinError::Refused(status.message().to_owned()));
                }
                Ok(Err(status)) => {
                    untrusted += usize::from(quorate_pki::is_untrusted(&status));
                    failures.push(format!("{address}: {}", status.message()));
                }
                Err(_) => failures.push(format!("{address}: no answer")),
            }
        }
        if Instant::now() >= deadline || untrusted == failures.len() {
            return Err(JoinError::Unreachable(failures.join("; ")));
        }
        sleep(RETRY).await;
    }
}
