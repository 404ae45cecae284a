//! Pairs this node's file system with the threads that run blocking I/O.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tokio::time::sleep;

use crate::files::Files;
use crate::threads::Threads;

/// A node's file system and I/O threads. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) files: Arc<dyn Files>,
    pub(crate) threads: Threads,
}

impl Disk {
    /// Runs blocking I/O without stalling the async runtime.
    ///
    /// # Errors
    /// As [`Threads::spawn_blocking`].
    pub(crate) async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let done = self.threads.spawn_blocking(work).await;
        self.simulate_latency().await;
        done
    }

    /// Sleeps for the latency that a simulated disk has accumulated. Does nothing for a real disk.
    pub(crate) async fn simulate_latency(&self) {
        let took = self.files.take_latency();
        if !took.is_zero() {
            sleep(took).await;
        }
    }
}

/// The total size of the files below a directory. A file that is deleted meanwhile is skipped.
pub(crate) fn bytes_below(files: &dyn Files, dir: &Path) -> u64 {
    let names = files.list(dir).unwrap_or_default();
    let of = |name: String| {
        let path = dir.join(name);
        match files.metadata(&path) {
            Ok(found) if found.is_file => found.len,
            Ok(_) => bytes_below(files, &path),
            Err(_) => 0,
        }
    };
    names.into_iter().map(of).sum()
}
