//! A node that nobody leads says who is missing, and what to do about it: at once, because whoever looks may be woken for it.

use std::path::Path;

use quorate_raft::Consensus;

/// Puts it into the log whenever it changes, and when it is over. Goes on until dropped.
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
