//! Wakes the collector of a quiet container when its log file changes. All containers share one inotify instance, because a user
//! gets only 128 instances by default.

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;
use tokio::sync::Notify;

/// A write, a rotation or a deletion. A watch ends with its first event, so a flood of output causes no flood of events.
const CHANGES: WatchFlags = WatchFlags::MODIFY
    .union(WatchFlags::MOVE_SELF)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::ONESHOT);

/// The inotify instance, and the collectors that wait for its events.
pub(super) struct WriteEvents {
    /// `None` if the user has no inotify instance left. An inotify descriptor can be read like a pipe.
    queue: Option<Receiver>,
    /// The collector to wake, by watch descriptor.
    waiting: Mutex<BTreeMap<i32, Arc<Notify>>>,
}

/// A watch on the log files of one container, which ends on drop.
pub(super) struct FileWatch<'a> {
    events: &'a WriteEvents,
    descriptors: Vec<i32>,
    changed: Arc<Notify>,
}

impl WriteEvents {
    /// Must be called within a Tokio runtime.
    pub(super) fn new() -> Self {
        let queue = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok();
        Self {
            queue: queue.and_then(|it| Receiver::from_owned_fd_unchecked(it).ok()),
            waiting: Mutex::default(),
        }
    }

    /// Starts to watch the files. Returns `None` if a file is missing or inotify is at a limit. The caller must then poll.
    pub(super) fn watch(&self, paths: &[&Path]) -> Option<FileWatch<'_>> {
        let queue = self.queue.as_ref()?;
        let mut watch = FileWatch {
            events: self,
            descriptors: Vec::new(),
            changed: Arc::default(),
        };
        for path in paths {
            // The lock is taken first, so that an immediate event finds its entry.
            let mut waiting = self.waiting.lock();
            let descriptor = inotify::add_watch(queue, *path, CHANGES).ok()?;
            waiting.insert(descriptor, Arc::clone(&watch.changed));
            watch.descriptors.push(descriptor);
        }
        Some(watch)
    }

    /// Delivers events until the future is dropped.
    pub(super) async fn run(&self) -> ! {
        if let Some(queue) = &self.queue {
            while queue.readable().await.is_ok() {
                let _ = queue.try_io(|| self.deliver(queue));
            }
        }
        std::future::pending().await
    }

    /// Delivers the queued events, and fails with `WouldBlock` after the last event.
    fn deliver(&self, queue: &Receiver) -> io::Result<()> {
        let mut buffer = [MaybeUninit::<u8>::uninit(); 1024];
        let mut reader = inotify::Reader::new(queue, &mut buffer);
        loop {
            let descriptor = reader.next()?.wd();
            let waiting = self.waiting.lock();
            if descriptor < 0 {
                // The queue has overflowed, so any file may have changed.
                waiting.values().for_each(|it| it.notify_one());
            } else if let Some(changed) = waiting.get(&descriptor) {
                changed.notify_one();
            }
        }
    }
}

impl FileWatch<'_> {
    /// Waits until a file has changed since the watch began. Only the first change of each file is reported.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl Drop for FileWatch<'_> {
    fn drop(&mut self) {
        let Some(queue) = &self.events.queue else {
            return;
        };
        for descriptor in &self.descriptors {
            self.events.waiting.lock().remove(descriptor);
            // This fails if an event has already ended the watch.
            let _ = inotify::remove_watch(queue, *descriptor);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use futures::FutureExt as _;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_write_a_rotation_and_a_deletion_wake_only_the_watch_of_their_file() {
        let directory = tempfile::tempdir().unwrap();
        let [log, other] = ["log", "other"].map(|name| directory.path().join(name));
        let events = WriteEvents::new();
        fs::write(&other, "").unwrap();
        assert!(events.watch(&[other.as_path(), log.as_path()]).is_none());
        let unchanged = events.watch(&[other.as_path()]).unwrap();
        for change in ["write", "rotate", "delete"] {
            fs::write(&log, "").unwrap();
            let _open = fs::File::open(&log).unwrap();
            let watch = events.watch(&[log.as_path()]).unwrap();
            match change {
                "write" => fs::write(&log, "line").unwrap(),
                "rotate" => fs::rename(&log, log.with_extension("1")).unwrap(),
                _ => fs::remove_file(&log).unwrap(),
            }
            tokio::select! {
                never = events.run() => match never {},
                woken = timeout(Duration::from_secs(30), watch.changed()) => woken.expect(change),
            }
        }
        assert!(unchanged.changed().now_or_never().is_none());
        drop(unchanged);
        assert!(events.waiting.lock().is_empty());
    }
}
