//! Records a real run to a file while it is in progress, one event per line, in time order.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Event, What};

/// The name of the history file in a run's directory.
pub const HISTORY_FILE: &str = "history.jsonl";

/// Writes events as they happen. Clones write to the same file.
///
/// Writes are unbuffered, so the history is complete up to the last event even if the process is killed.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    began: Instant,
    inner: Mutex<Inner>,
}

struct Inner {
    file: File,
    calls: u64,
    /// The first write that failed; nothing is written after it.
    error: Option<io::Error>,
}

impl Recorder {
    /// Creates the history file in `directory`, creating the directory if needed. Event times count from this call.
    ///
    /// # Errors
    /// If the file cannot be created or already exists.
    pub fn create(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let file = File::create_new(directory.join(HISTORY_FILE))?;
        let inner = Inner {
            file,
            calls: 0,
            error: None,
        };
        Ok(Self(Arc::new(Shared {
            began: Instant::now(),
            inner: Mutex::new(inner),
        })))
    }

    /// Appends an event with the current time. [`Recorder::finish`] reports any write error.
    pub fn note(&self, what: What) {
        let mut inner = self.0.inner.lock();
        if inner.error.is_some() {
            return;
        }
        // The clock is read under the lock, so that lines are in the order of their times.
        let event = Event::at(self.elapsed(), what);
        let written = serde_json::to_vec(&event).map_err(io::Error::from);
        let written = written.and_then(|mut line| {
            line.push(b'\n');
            inner.file.write_all(&line)
        });
        inner.error = written.err();
    }

    /// Allocates the id of the next call.
    #[must_use]
    pub fn number(&self) -> u64 {
        let mut inner = self.0.inner.lock();
        inner.calls += 1;
        inner.calls
    }

    /// How long the run has lasted.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.began.elapsed()
    }

    /// Fsyncs the history file.
    ///
    /// # Errors
    /// If the fsync or any earlier write failed. An incomplete history cannot be checked reliably.
    pub fn finish(&self) -> io::Result<()> {
        let mut inner = self.0.inner.lock();
        match inner.error.take() {
            Some(error) => Err(error),
            None => inner.file.sync_all(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::super::read;
    use super::*;

    #[test]
    fn what_is_noted_can_be_read_while_the_run_goes_on() {
        let folder = tempfile::tempdir().unwrap();
        let recorder = Recorder::create(folder.path()).unwrap();
        let other = recorder.clone();
        recorder.note(What::AgentUp { host: 1 });
        other.note(What::Healed);
        let file = File::open(folder.path().join(HISTORY_FILE)).unwrap();
        let events = read(BufReader::new(file)).unwrap();
        let kinds: Vec<What> = events.iter().map(|event| event.what.clone()).collect();
        assert_eq!(kinds, [What::AgentUp { host: 1 }, What::Healed]);
        assert!(events[0].at_us <= events[1].at_us);
        recorder.finish().unwrap();
    }

    #[test]
    fn a_history_is_never_written_over() {
        let folder = tempfile::tempdir().unwrap();
        Recorder::create(folder.path()).unwrap();
        let again = Recorder::create(folder.path()).err().unwrap();
        assert_eq!(again.kind(), io::ErrorKind::AlreadyExists);
    }
}
