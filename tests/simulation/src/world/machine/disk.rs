//! A machine's disk: the agent's files on it, and images of the whole disk for clones and rollbacks.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use quorate_agent::runtime::ContainerKey;
use quorate_agent::{AssignmentStore, Boot, IdentityStore};

use super::volumes::DiskCopy;
use super::{Container, Machine};

/// How long it takes to store the assignments. The write is lost if the agent dies meanwhile.
const WRITE: Duration = Duration::from_millis(20);

/// The data directory of a machine's agent.
#[derive(Clone)]
pub struct AgentFiles {
    /// The machine.
    pub machine: Machine,
    /// Whether to simulate an older release, which has no claims and does not store assignments.
    pub is_older: bool,
}

impl fmt::Debug for AgentFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the files of h{}", self.machine.number)
    }
}

impl IdentityStore for AgentFiles {
    fn path(&self) -> &Path {
        Path::new("/agent/identity.json")
    }

    fn load(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.machine.inner.lock().identity.clone())
    }

    fn store(&self, bytes: &[u8]) -> io::Result<()> {
        self.machine.inner.lock().identity = Some(bytes.to_vec());
        Ok(())
    }

    fn boot(&self) -> Option<Boot> {
        let id = format!(
            "h{}-{}",
            self.machine.number,
            self.machine.inner.lock().boots
        );
        (!self.is_older).then(|| Boot {
            id,
            directory: String::new(),
        })
    }

    fn assignments(&self) -> Option<Arc<dyn AssignmentStore>> {
        (!self.is_older).then(|| Arc::new(self.clone()) as _)
    }
}

impl AssignmentStore for AgentFiles {
    fn load(&self) -> io::Result<Vec<u8>> {
        Ok(self.machine.inner.lock().assignments.clone())
    }

    fn store(&self, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>> {
        let machine = self.machine.clone();
        Box::pin(async move {
            tokio::time::sleep(WRITE).await;
            machine.inner.lock().assignments = bytes;
            Ok(())
        })
    }
}

/// A snapshot of a machine's disk.
#[derive(Clone)]
pub struct DiskImage {
    identity: Option<Vec<u8>>,
    assignments: Vec<u8>,
    containers: BTreeMap<ContainerKey, Container>,
    volumes: BTreeMap<(String, u64), DiskCopy>,
}

impl Machine {
    /// Takes a snapshot while the machine runs.
    #[must_use]
    pub fn disk_image(&self) -> DiskImage {
        let inner = self.inner.lock();
        // The simulated engine treats a created container as one that is about to run, which is not true after a boot from this image.
        let mut containers = inner.containers.clone();
        containers.retain(|_, it| it.state != super::ListedState::Created);
        DiskImage {
            identity: inner.identity.clone(),
            assignments: inner.assignments.clone(),
            containers,
            volumes: inner.volumes.clone(),
        }
    }

    /// Boots from `image`. A volume copy that is being loaded or has all `writes` is not rolled back, because no software could
    /// recover its data.
    pub fn boot_from(&self, image: DiskImage, writes: u64) {
        let mut inner = self.inner.lock();
        inner.identity = image.identity;
        inner.assignments = image.assignments;
        inner.containers = image.containers;
        for (key, old) in image.volumes {
            if inner
                .volumes
                .get(&key)
                .is_none_or(|it| it.was_mounted && it.writes < writes)
            {
                inner.volumes.insert(key, old);
            }
        }
        inner.changed();
        drop(inner);
        self.lose_power();
    }
}
