//! A file system wrapper that kills the process at a chosen write operation. This lets tests crash in every step of writing,
//! renaming and installing a snapshot and of purging the log, however short the step is.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Signal, getpid, kill_process};

use crate::files::{File, Files, Fs, Lock, Metadata, Open};

/// Counts down write operations, and kills the process at the last.
#[derive(Clone, Debug)]
pub(super) struct CrashingFiles {
    left: Arc<AtomicU64>,
    /// Only operations on paths that contain this text are counted.
    place: String,
}

impl CrashingFiles {
    /// The environment variable that sets the crash point, as `PATH_PART:COUNT`. If it is unset, the process does not crash.
    pub(super) const AT: &str = "QUORATE_STORAGE_CHILD_DIES_AT";

    pub(super) fn from_env() -> Self {
        let at = std::env::var(Self::AT).unwrap_or_else(|_| format!(":{}", u64::MAX));
        let (place, left) = at.split_once(':').unwrap();
        Self {
            left: Arc::new(AtomicU64::new(left.parse().unwrap())),
            place: place.to_owned(),
        }
    }

    /// Counts an operation on `path`, and returns whether the process must crash now.
    fn is_last(&self, path: &Path) -> bool {
        path.to_string_lossy().contains(&self.place)
            && self.left.fetch_sub(1, Ordering::SeqCst) == 1
    }

    fn count(&self, path: &Path) {
        if self.is_last(path) {
            die();
        }
    }
}

fn die() -> ! {
    kill_process(getpid(), Signal::KILL).unwrap();
    loop {
        std::thread::park();
    }
}

impl Files for CrashingFiles {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        Fs.create_dir_all(dir)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        if how == Open::Create {
            self.count(path);
        }
        Ok(Box::new(CrashingFile {
            file: Fs.open(path, how)?,
            path: path.into(),
            crashing_files: self.clone(),
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        Fs.read(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        Fs.list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        Fs.metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.count(to);
        Fs.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.count(path);
        Fs.remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.count(dir);
        Fs.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        Fs.lock(path)
    }

    fn take_latency(&self) -> Duration {
        Duration::ZERO
    }
}

#[derive(Debug)]
struct CrashingFile {
    file: Box<dyn File>,
    path: Box<Path>,
    crashing_files: CrashingFiles,
}

impl File for CrashingFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if self.crashing_files.is_last(&self.path) {
            // Crash halfway through the write.
            self.file.write_all_at(&bytes[..bytes.len() / 2], offset)?;
            die();
        }
        self.file.write_all_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.crashing_files.count(&self.path);
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.crashing_files.count(&self.path);
        self.file.sync_data()
    }
}
