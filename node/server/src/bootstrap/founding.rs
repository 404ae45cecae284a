//! The first start of a cluster that `quorate init` founds: stores its security settings, and makes its first join tokens.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::Item;
use quorate_operations::admin;
use quorate_raft::Consensus;
use quorate_services::keychain::{remove_secret, write_secret};
use quorate_services::security::SecuritySettings;
use tokio::time::{Instant, sleep};

use crate::entropy;
use crate::files::{Files as _, Fs};
use crate::gateway::Gateway;

/// While this file is in the data directory, founding is not finished. It holds the input of ConfigureNetwork.
pub(crate) const MARKER: &str = "founding";
/// The tokens as JSON, for `quorate init` to print and remove.
pub const FIRST_TOKENS: &str = "first-join-tokens";

/// The first tokens stay in shell histories, so they allow only what the installation guide needs: three machines, within an hour.
const TOKEN_TTL_S: u64 = 3600;
const NODE_USES: u32 = 2;
const AGENT_USES: u32 = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(100);

/// Finishes founding, and retries until it succeeds. After a crash the work is repeated, which at worst leaves unused tokens.
pub(crate) async fn finish(consensus: Consensus, gateway: Gateway, data_dir: PathBuf) {
    while !consensus.state().has_base_version() {
        sleep(RETRY).await;
    }
    while let Err(why) = attempt(&consensus, &gateway, &data_dir).await {
        tracing::warn!(why, "the cluster is not founded yet");
        sleep(TIMEOUT).await;
    }
}

async fn attempt(consensus: &Consensus, gateway: &Gateway, data_dir: &Path) -> Result<(), String> {
    // The command is rejected as a conflict if an earlier attempt has stored the settings.
    let item = Item {
        request: entropy::mint().request(),
        command: SecuritySettings::founded().into_command(),
        by: None,
    };
    consensus
        .submit(vec![item], Instant::now() + TIMEOUT)
        .await
        .map_err(|error| error.to_string())?;
    let network = Fs
        .read(&data_dir.join(MARKER))
        .map_err(|error| error.to_string())?;
    if let Ok(request) = serde_json::from_slice::<admin::ConfigureNetwork>(&network) {
        let configured = gateway
            .call_internally("node/init", None, &request, None)
            .await;
        configured.map_err(|status| status.message().to_owned())?;
    }
    let mut tokens = BTreeMap::new();
    for (role, uses) in [("node", NODE_USES), ("agent", AGENT_USES)] {
        let request = admin::CreateJoinToken {
            role: role.to_owned(),
            uses: Some(uses),
            ttl_seconds: Some(TOKEN_TTL_S),
            ..Default::default()
        };
        let made = gateway
            .call_internally("node/init", None, &request, None)
            .await;
        tokens.insert(role, made.map_err(|status| status.message().to_owned())?);
    }
    let text = serde_json::to_string(&tokens).map_err(|error| error.to_string())?;
    let written = write_secret(&data_dir.join(FIRST_TOKENS), &text);
    written
        .and_then(|()| remove_secret(&data_dir.join(MARKER)))
        .map_err(|error| error.to_string())
}
