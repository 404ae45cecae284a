//! Keeps a file with the other members' peer addresses, one per line. `quorate doctor` reads it, because it has no credentials to
//! ask the API. `own_address` uses it to find the route to the peers.

use std::path::PathBuf;
use std::time::Duration;

use quorate_raft::Consensus;
use tokio::time::sleep;

use crate::Config;
use crate::files::{Files as _, Fs, Open};

const FILE: &str = "peers";
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Reads the file of the node with these settings. Returns `None` if the node has not written it.
#[must_use]
pub fn last_known_peers(config: &Config) -> Option<Vec<String>> {
    let text = String::from_utf8(Fs.read(&config.consensus_dir().join(FILE)).ok()?).ok()?;
    Some(text.lines().map(str::to_owned).collect())
}

/// Rewrites the file in `directory` whenever the members change, until dropped.
pub(crate) async fn keep(consensus: Consensus, directory: PathBuf) {
    let mut written = None;
    loop {
        sleep(CHECK_EVERY).await;
        let status = consensus.status();
        let others = status.members.iter().filter(|one| one.node != status.node);
        let text: String = others.map(|one| one.peer_address.clone() + "\n").collect();
        if status.members.is_empty() || written.as_ref() == Some(&text) {
            continue;
        }
        let path = directory.join(FILE);
        let writing = consensus.spawn_blocking(move || {
            Fs.open(&path, Open::Create)?
                .write_all_at(text.as_bytes(), 0)?;
            Ok(text)
        });
        // Ignore errors: the Raft log reports a failing disk, and the next iteration retries.
        written = writing.await.flatten().ok();
    }
}
