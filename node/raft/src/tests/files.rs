//! A wrapper around the real file system that adds simulated latency and lets a test observe each operation.

use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use crate::files::{File, Files, Fs, Lock, Metadata, Open};

pub(super) struct Watched {
    hook: Box<dyn Fn() -> Duration + Send + Sync>,
}

impl Watched {
    /// `hook` is called at each operation, and returns the current simulated latency.
    pub(super) fn new(hook: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self {
            hook: Box::new(hook),
        }
    }

    fn fs(&self) -> Fs {
        (self.hook)();
        Fs
    }
}

impl fmt::Debug for Watched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watched")
    }
}

impl Files for Watched {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.fs().create_dir_all(dir)
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        self.fs().open(path, how)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.fs().read(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.fs().list(dir)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.fs().metadata(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.fs().rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.fs().remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.fs().sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.fs().lock(path)
    }

    fn take_latency(&self) -> Duration {
        (self.hook)()
    }
}
