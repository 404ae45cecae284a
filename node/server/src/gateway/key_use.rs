//! Tracks which access keys call this node, and periodically records their last use in the state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use quorate_operations::admin;
use quorate_services::admin::key_times::{KEYS_MAX, is_use_news};
use tokio::time::sleep;

use super::Gateway;

const RECORD_EVERY: Duration = Duration::from_secs(2);

/// The keys that have called since the last round.
#[derive(Clone, Default)]
pub(super) struct UsedKeys(Arc<RwLock<BTreeSet<String>>>);

impl UsedKeys {
    pub(super) fn note(&self, id: &str) {
        let is_new = {
            let used = self.0.read();
            used.len() < KEYS_MAX && !used.contains(id)
        };
        if is_new {
            self.0.write().insert(id.to_owned());
        }
    }
}

impl Gateway {
    /// Records the keys' use until the future is dropped. A use that cannot be recorded, for example without a leader, is lost.
    /// The key's next use is recorded again.
    pub(crate) async fn record_key_use(self) {
        loop {
            sleep(RECORD_EVERY).await;
            let mut used = std::mem::take(&mut *self.used_keys.0.write());
            let (state, now) = (self.consensus.state(), self.consensus.clock().wall());
            used.retain(|id| is_use_news(&state, id, now));
            drop(state);
            if !used.is_empty() {
                let request = admin::RecordAccessKeyUse {
                    access_key_ids: used,
                };
                let _ = Box::pin(self.call_internally("node/keys", None, &request, None)).await;
            }
        }
    }
}
