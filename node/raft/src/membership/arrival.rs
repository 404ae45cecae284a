//! The data directory of a new node before it is admitted. Its id comes from its token, and is stored permanently on admission.

use std::sync::Arc;

use quorate_core::ids::StoreId;
use quorate_proto::peer;

use super::Member;
use crate::config::ConsensusConfig;
use crate::files::Lock;
use crate::storage::disk::Disk;
use crate::storage::guard::Guard;
use crate::storage::log_store::{self, StoreConfig, StoreError};

/// The data directory of a joining node. It stays locked until this value is dropped.
pub struct Arrival {
    guard: Guard,
    _lock: Box<dyn Lock>,
}

impl Arrival {
    /// Prepares the directory for the node of `config` in `cluster_id`. Trying again after a crash finds the same store.
    ///
    /// # Errors
    /// If the directory cannot be used, or is already initialized.
    pub fn prepare(config: &ConsensusConfig, cluster_id: &str) -> Result<Self, StoreError> {
        let (directory, node) = (&config.directory, config.node.0);
        let (lock, mut guard) = log_store::hold(&StoreConfig {
            disk: Disk {
                files: Arc::clone(&config.files),
                threads: config.threads,
            },
            dir: directory.clone(),
            engine: config.engine,
            cluster_id: cluster_id.to_owned(),
            node,
            store_id: StoreId::from_u128(crate::entropy::number()).to_string(),
        })?;
        let record = guard.record();
        if record.is_initialized() {
            return Err(StoreError::Foreign {
                dir: directory.clone(),
                what: "node",
                found: record.node.to_string(),
                wanted: node.to_string(),
            });
        }
        if record.node != node || record.cluster_id != cluster_id {
            guard.update(|record| {
                record.node = node;
                cluster_id.clone_into(&mut record.cluster_id);
            })?;
        }
        Ok(Self { guard, _lock: lock })
    }

    /// The id of this data directory, which the cluster records for the node.
    #[must_use]
    pub fn store_id(&self) -> &str {
        &self.guard.record().store_id
    }

    /// Records that the members in `hosts` admitted the node. From now on the directory belongs to that node.
    ///
    /// # Errors
    /// If the guard file cannot be written.
    pub fn settle(mut self, hosts: Vec<Member>) -> Result<(), StoreError> {
        let hosts = hosts.into_iter().map(peer::Member::from).collect();
        self.guard.update(|record| record.hosts = hosts)
    }
}
