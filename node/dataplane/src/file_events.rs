//! Waits for a change of some files, by inotify.

use std::io;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;

pub(crate) struct FileEvents(Receiver);

impl FileEvents {
    /// Watches `paths`. Watching a directory covers its files. Fails if the user has no inotify instance left.
    pub(crate) fn watch(paths: &[&Path]) -> io::Result<Self> {
        let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?;
        for path in paths {
            inotify::add_watch(
                &events,
                *path,
                WatchFlags::MODIFY | WatchFlags::ATTRIB | WatchFlags::MOVED_TO | WatchFlags::DELETE,
            )?;
        }
        // An inotify descriptor can be read like a pipe.
        Receiver::from_owned_fd_unchecked(events).map(Self)
    }

    /// Waits until a file has changed since the last call.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        self.0.readable().await?;
        while self.0.try_read(&mut [0; 4096]).is_ok() {}
        Ok(())
    }
}
