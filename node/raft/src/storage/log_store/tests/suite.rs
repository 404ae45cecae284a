//! openraft's own storage suite: log store and state machine as a node runs them, on both engines.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::worker::machine;
use super::{EngineKind, LogStore, config, disk, open};
use crate::state_machine::ReplicatedState;
use crate::types::Types;

struct Builder(EngineKind);

impl StoreBuilder<Types, LogStore, ReplicatedState, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, ReplicatedState), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        let store = open(&config(&dir.path().join("node"), self.0)).unwrap();
        let machine = machine(&dir.path().join("node"), disk(), &store).unwrap();
        Ok((dir, store, machine))
    }
}

#[tokio::test]
async fn openraft_suite_on_sled() {
    Suite::test_all(Builder(EngineKind::Sled)).await.unwrap();
}

#[tokio::test]
async fn openraft_suite_on_segments() {
    Suite::test_all(Builder(EngineKind::Segments))
        .await
        .unwrap();
}
