//! Waits for the revocation of the credentials that began a shell, a port forward or a download.

use std::time::Duration;

use quorate_raft::Consensus;
use quorate_services::access::Credential;

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Completes once this node's state shows that the credentials are revoked.
pub(crate) async fn until_revoked(consensus: Consensus, credential: Credential) {
    while !credential.is_revoked(&consensus.state(), consensus.clock().wall()) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
