//! Aliases that keep the released names of renamed items working.

use std::io;
use std::path::Path;

use quorate_core::Item;
use tokio::time::Instant;

pub use crate::BootstrapOptions as Beginning;
use crate::{Consensus, NewClusterError, OfflineStore, ProposeError, Proposed};

impl Consensus {
    /// The name of [`Self::spawn_blocking`] in the first release.
    #[doc(hidden)]
    pub async fn aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.spawn_blocking(work).await
    }

    #[doc(hidden)]
    pub async fn propose_owed(
        &self,
        items: Vec<Item>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.propose_internal(items, deadline).await
    }
}

impl OfflineStore {
    /// The name of [`Self::force_new_cluster`] in the first release.
    #[doc(hidden)]
    pub fn begin_anew(&self, directory: &Path) -> Result<String, NewClusterError> {
        self.force_new_cluster(directory)
    }
}
