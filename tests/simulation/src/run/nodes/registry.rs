//! A node's blob store and registry, in the worlds that have images.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_blobstore::{Directory, StoreSettings, Timing, sha256};
use quorate_core::{ArnScope, State};
use quorate_raft::files::Files;
use quorate_raft::{BootstrapOptions, Connect, force_new_cluster};
use quorate_server::registry::Registry;
use quorate_server::{Keychain, NodeServices};

use super::Node;
use crate::plan::Scenario;
use crate::world::Incarnation;
use crate::world::files::Disk;

const BLOBS: &str = "/quorate/blobs";
/// Short enough that files are removed within a run.
pub(in crate::run) const TIMING: Timing = Timing {
    pass: Duration::from_millis(500),
    round: Duration::from_secs(4),
    hold: Duration::from_secs(30),
    unknown_kept: Duration::from_secs(45),
};

pub(in crate::run) fn has_blob(disk: &Disk, bytes: &[u8]) -> bool {
    disk.has(&Path::new(BLOBS).join(sha256(bytes).file_name()), bytes)
}

fn settings(files: Arc<dyn Files>, connect: Connect) -> StoreSettings {
    StoreSettings {
        directory: Directory::new(files, BLOBS.into()),
        bucket: None,
        connect,
        timing: TIMING,
    }
}

impl Node {
    pub(super) fn open_registry(&self, incarnation: &Incarnation, services: &NodeServices) {
        let has_images = self
            .shared
            .cluster
            .get()
            .is_some_and(|it| it.plan().scenario == Some(Scenario::Images));
        let Some(files) = self.shared.now.lock().files.clone().filter(|_| has_images) else {
            return;
        };
        let (network, incarnation) = (self.shared.network.clone(), incarnation.clone());
        let registry = services.open_registry(settings(
            files,
            Connect::new(move |address| network.wire(&incarnation, address)),
        ));
        self.shared.now.lock().registry = Some(registry);
    }

    pub(in crate::run) fn registry(&self) -> Option<(Incarnation, Arc<Registry>)> {
        let now = self.shared.now.lock();
        now.incarnation.clone().zip(now.registry.clone())
    }

    /// Starts a single-node cluster from the backup `state`. It has no network, and runs on a copy of this node's disk with its current blobs.
    pub(in crate::run) async fn restore(
        &self,
        state: &State,
    ) -> anyhow::Result<(NodeServices, Arc<Registry>, Disk)> {
        let (disk, id) = (
            Disk::new(0, (100, 200), self.shared.trace.clone()),
            self.shared.id,
        );
        disk.put_back(self.disk().image());
        let mut config = self.shared.config.clone();
        config.members.retain(|member| member.node == id);
        (config.directory, config.files) = (
            "/quorate/restored".into(),
            Arc::new(disk.mount(&Incarnation::begin(self.place(), u32::MAX))),
        );
        config.connect = Connect::over(|_| async {
            Err::<tokio::io::DuplexStream, _>(std::io::ErrorKind::NotConnected.into())
        });
        let store = state
            .node(id)
            .and_then(|it| it.store)
            .ok_or_else(|| anyhow::anyhow!("the backup lacks the node"))?;
        let options = BootstrapOptions {
            state,
            replaces: "saved",
            commands: quorate_services::lifecycle::restoration::first_commands(
                state,
                quorate_core::restoration::Mode::Active,
                config.clock.wall(),
            ),
            term: 1_000,
            node: config.members[0].clone(),
            store,
            engine: config.engine,
            files: Arc::clone(&config.files),
            at: config.clock.wall(),
        };
        force_new_cluster(&config.directory, &options)?;
        let blobs = settings(Arc::clone(&config.files), config.connect.clone());
        let scope = ArnScope {
            region: "us-east-1".into(),
            account: "000000000000".into(),
        };
        let services = NodeServices::open(
            quorate_raft::start(config).await?,
            scope,
            self.shared.policy,
            Arc::new(Keychain::new([7; 32])),
        );
        let registry = services.open_registry(blobs);
        Ok((services, registry, disk))
    }
}
