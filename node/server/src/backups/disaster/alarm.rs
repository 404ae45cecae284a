//! Logs at once which nodes are missing, and the remedy, when this node has no leader.

use std::path::Path;

use quorate_raft::Consensus;

/// Logs the advice whenever it changes, and logs when a leader is back. Runs until the future is dropped.
pub(crate) async fn alarm(consensus: Consensus, data_dir: &Path) {
    let mut leaderless = consensus.leaderless();
    while leaderless.changed().await.is_ok() {
        let now = leaderless.borrow_and_update().clone();
        match now {
            Some(leaderless) => {
                tracing::error!("no leader: {}", leaderless.advice(data_dir.display()));
            }
            None => tracing::info!("there is a leader again"),
        }
    }
}
