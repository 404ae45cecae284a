//! restic's locks: a backup holds a shared lock, and pruning holds an exclusive lock. Plain restic sees these locks, and Quorate sees restic's.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use quorate_proto::agent::StepVolume;
use rustic_core::jiff::Timestamp;
use serde_json::{Value, json};

use crate::encryption::{decrypt, encrypt};
use crate::{Progress, Storage, id_of};

const DIRECTORY: &str = "locks";
/// restic ignores a lock of this age.
const STALE_AFTER: Duration = Duration::from_mins(30);
const REFRESH_EVERY: Duration = Duration::from_mins(5);
/// The operation is aborted if its lock gets this old, well before other programs consider the lock stale.
const REFRESH_LIMIT: Duration = Duration::from_mins(20);
const FILE_MAX_BYTES: u64 = 64 << 10;

/// A lock on a repository, which a thread refreshes. Dropping it begins the release.
pub struct Lock {
    stop: mpsc::Sender<()>,
    refreshing: JoinHandle<()>,
}

struct Holder<S> {
    storage: S,
    volume: StepVolume,
    job: String,
    is_exclusive: bool,
}

impl Lock {
    /// Locks the repository, or fails with `ResourceBusy` on a conflict. If the lock is lost later, `progress` is aborted.
    /// `storage` must keep working after that abort.
    ///
    /// Returns `None` if no lock file is needed, or if the destination would not allow its removal.
    pub fn acquire(
        storage: impl Storage,
        volume: StepVolume,
        job: &str,
        is_exclusive: bool,
        progress: Arc<Progress>,
    ) -> io::Result<Option<Self>> {
        if !volume.uses_locks || storage.list("config")?.is_empty() {
            return Ok(None);
        }
        let holder = Holder {
            storage,
            volume,
            job: job.to_owned(),
            is_exclusive,
        };
        if !holder.storage.may_remove(DIRECTORY)? {
            return holder.check_others("").map(|()| None);
        }
        // Write before listing, so that if two programs lock at once, at least one sees the other's file.
        let path = holder.write()?;
        holder
            .check_others(&path)
            .inspect_err(|_| drop(holder.storage.remove(&path)))?;
        let (stop, stopped) = mpsc::channel();
        let refreshing = thread::Builder::new()
            .name("repository lock".to_owned())
            .spawn(move || holder.refresh_until(&stopped, path, &progress))?;
        Ok(Some(Self { stop, refreshing }))
    }

    /// Waits until the lock file is removed. If the removal fails, the volume's next job removes the file.
    pub fn release(self) {
        drop(self.stop);
        let _ = self.refreshing.join();
    }
}

impl<S: Storage> Holder<S> {
    fn write(&self) -> io::Result<String> {
        // No machine has this host name, so restic does not look for the process.
        let lock = json!({"time": Timestamp::now().to_string(), "exclusive": self.is_exclusive, "hostname": "a Quorate agent", "username": self.job, "pid": std::process::id()});
        let file = encrypt(&self.volume.password, lock.to_string().as_bytes())?;
        let path = format!("{DIRECTORY}/{}", id_of(&file).to_hex().as_str());
        self.storage.write(&path, file.into()).map(|()| path)
    }

    /// Fails if another lock conflicts. Lists twice, because a refresh may replace a lock file between the listing and the read.
    fn check_others(&self, own_path: &str) -> io::Result<()> {
        self.check_listed(own_path)
            .and_then(|()| self.check_listed(own_path))
    }

    fn check_listed(&self, own_path: &str) -> io::Result<()> {
        for path in self
            .storage
            .list(DIRECTORY)?
            .keys()
            .filter(|it| *it != own_path)
        {
            let file = match self.storage.read(path, 0..FILE_MAX_BYTES) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            // An interrupted upload leaves a file that holds no lock.
            let Some(json) = decrypt(&self.volume.password, &file) else {
                continue;
            };
            let lock: Value = serde_json::from_slice(&json)?;
            let [user, host, time] = ["username", "hostname", "time"]
                .map(|member| lock[member].as_str().unwrap_or_default());
            let is_stale = time
                .parse::<Timestamp>()
                .is_ok_and(|at| at < Timestamp::now() - STALE_AFTER);
            if self.volume.own_jobs.iter().any(|job| job == user) {
                let _ = self.storage.remove(path);
            } else if !is_stale && (self.is_exclusive || lock["exclusive"] == true) {
                return Err(io::Error::new(
                    io::ErrorKind::ResourceBusy,
                    format!(
                        "the repository of {} is locked by {user:.64} on {host:.64} since {time:.40}; try again when that program has ended",
                        self.volume.name
                    ),
                ));
            }
        }
        Ok(())
    }

    fn refresh_until(&self, stopped: &mpsc::Receiver<()>, mut path: String, progress: &Progress) {
        let mut written_at = Timestamp::now();
        while stopped.recv_timeout(REFRESH_EVERY) == Err(RecvTimeoutError::Timeout) {
            let now = Timestamp::now();
            if now > written_at + REFRESH_LIMIT {
                progress.abort("the lock of the repository could not be refreshed in time");
            }
            if let Ok(new) = self.write() {
                let _ = self.storage.remove(&std::mem::replace(&mut path, new));
                written_at = now;
            }
        }
        let _ = self.storage.remove(&path);
    }
}
