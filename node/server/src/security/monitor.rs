//! Keeps a node's security state current: follows the replicated settings, renews certificates, and ends plain connections between nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_raft::{Connect, Consensus};
use quorate_services::security::SecuritySettings;
use tokio::time::sleep;

use super::{Current, Security, listener, store};
use crate::clock;

/// The time within which a node's removal or a new setting takes effect.
const FOLLOW_EVERY: Duration = Duration::from_millis(100);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The pause before a member that lost its disk is notified. It is much shorter than a single node waits before founding a cluster.
const NOTIFY_EVERY: Duration = Duration::from_millis(200);
const WARN_EVERY: Duration = Duration::from_secs(3600);
/// A certificate is renewed after half of its lifetime.
const RENEW_AFTER_MS: u64 = 30 * 60_000;

impl Security {
    /// Runs until dropped.
    pub(crate) async fn monitor(self: Arc<Self>, consensus: Consensus) {
        let follow = async {
            let mut applied = consensus.applied();
            loop {
                self.follow(&consensus);
                self.save(&consensus).await;
                self.audit.flush(&consensus).await;
                // Also wake on a timer, because the certificate must be renewed even if nothing changes.
                tokio::select! {
                Ok(()) = applied.changed() => {}
                () = self.audit.recorded.notified() => {}
                () = sleep(CHECK_EVERY) => continue,
                }
                sleep(FOLLOW_EVERY).await;
            }
        };
        let reload = async {
            loop {
                sleep(CHECK_EVERY).await;
                self.api.reload();
            }
        };
        tokio::join!(
            follow,
            reload,
            self.verify_nodes(&consensus),
            self.notify_emptied_members(&consensus),
            self.warn_while_open()
        );
    }

    /// Adopts the security settings in the replicated state, unless the saved settings are newer. Also renews the certificates
    /// when they are due.
    pub(crate) fn follow(&self, consensus: &Consensus) {
        let (state, mut next) = (consensus.state(), Current::clone(&self.current()));
        let settings = SecuritySettings::of(&state);
        let is_newer = settings.revision > next.stored.settings.revision;
        let is_reissued = is_newer || clock::wall().0.abs_diff(next.issued_at.0) > RENEW_AFTER_MS;
        if is_newer {
            next.stored.settings = settings;
        }
        if is_reissued {
            let is_closed = next.stored.settings.is_closed;
            next = match Current::new(next.stored, &self.keychain, &self.key, self.node) {
                Ok(next) => next,
                Err(error) => {
                    // A wrong key file must not leave a closed cluster open.
                    if is_closed && !self.current().stored.settings.is_closed {
                        self.current
                            .send_modify(|it| Arc::make_mut(it).stored.settings.is_closed = true);
                    }
                    return listener::warn_rarely(error.message());
                }
            };
            self.api.reissue(&next.authorities);
        }
        // A node that is being removed votes until the membership has changed.
        let removed = state.nodes().filter(|record| record.removed_at.is_some());
        let removed = removed.filter(|record| {
            consensus
                .status()
                .members
                .iter()
                .all(|member| member.node != record.node)
        });
        next.removed = removed.map(|record| record.node.0).collect();
        for (kind, is_accepted) in [
            ("plain_http", !next.stored.settings.is_closed),
            ("agents_without_token", !next.stored.settings.is_closed),
            ("plain_nodes", !next.stored.requires_node_tls()),
        ] {
            metrics::gauge!("quorate_insecure_access_accepted", "kind" => kind)
                .set(f64::from(u8::from(is_accepted)));
        }
        if is_reissued || next.removed != self.current().removed {
            self.current.send_replace(Arc::new(next));
        }
    }

    async fn save(&self, consensus: &Consensus) {
        let (current, data_dir) = (self.current(), self.data_dir.clone());
        if *self.saved.lock() == current.stored {
            return;
        }
        let written = consensus.spawn_blocking(move || {
            store::save_bundle(&data_dir, &current.authorities);
            store::save(&data_dir, &current.stored).map(|()| current.stored.clone())
        });
        match written.await.flatten() {
            Ok(stored) => *self.saved.lock() = stored,
            Err(error) => {
                listener::warn_rarely(&format!("{} cannot be written: {error}", store::FILE));
            }
        }
    }

    /// Starts to require TLS between nodes, once no node can be downgraded and every node has shown that it has the same CA.
    async fn verify_nodes(&self, consensus: &Consensus) {
        let mut verified = BTreeSet::from([consensus.node()]);
        while !self.current().stored.requires_node_tls() {
            sleep(CHECK_EVERY).await;
            let members = consensus.status().members;
            if !consensus.state().has_base_version() || members.is_empty() {
                continue;
            }
            for member in &members {
                if verified.contains(&member.node) {
                    continue;
                }
                match quorate_pki::connect(&member.peer_address, self.current().trust(), None).await
                {
                    Ok(_) => drop(verified.insert(member.node)),
                    Err(error) => listener::warn_rarely(&format!(
                        "nodes are still accepted without TLS, because of node {}: {error}",
                        member.node
                    )),
                }
            }
            if members.iter().all(|member| verified.contains(&member.node)) {
                self.current
                    .send_modify(|current| Arc::make_mut(current).stored.has_verified_nodes = true);
                tracing::info!("nodes now have to authenticate with mutual TLS");
            }
        }
    }

    /// Tells a member that lost its disk that the cluster knows it with another store. Such a member also lost its key file and
    /// made a new CA, so TLS calls to it fail. It accepts plain calls until it has founded a cluster, so the notice is sent
    /// without TLS.
    async fn notify_emptied_members(&self, consensus: &Consensus) {
        loop {
            self.found_untrusted.notified().await;
            sleep(NOTIFY_EVERY).await;
            let addresses = std::mem::take(&mut *self.untrusted.lock());
            let notices = addresses
                .iter()
                .map(|address| consensus.name_recorded_store(address, Connect::tcp()));
            join_all(notices).await;
        }
    }

    async fn warn_while_open(&self) {
        while !self.current().stored.settings.is_closed {
            tracing::warn!(
                "this cluster accepts plain HTTP and agents without a token; `quorate secure` closes both"
            );
            sleep(WARN_EVERY).await;
        }
    }
}
