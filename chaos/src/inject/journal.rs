//! A write-ahead journal of active faults. A fault's undo steps are saved before it is injected, so another process can undo it
//! even after the tool is killed.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::undo::Undo;

const JOURNAL: &str = "faults.jsonl";
const LOCK: &str = "faults.lock";

/// A journal longer than this is compacted once no fault is active, because the guard process reads it several times a second.
const LENGTH_MAX: u64 = 64 << 10;

/// The journal entry of a fault that has not been undone yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// The fault's id, which increases within a cluster.
    pub id: u64,
    /// The action's name, for messages.
    pub name: String,
    /// The deadline after which the guard process undoes the fault, in milliseconds since boot.
    pub until_ms: u64,
    /// The steps that undo the fault, in order. Each step is idempotent.
    pub undo: Vec<Undo>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line {
    Open(Open),
    Closed(u64),
}

/// The fault journal of one cluster. Processes that share it take turns through [`Journal::lock`].
#[derive(Clone, Debug)]
pub struct Journal {
    directory: PathBuf,
}

impl Journal {
    /// The journal of the cluster in this directory.
    #[must_use]
    pub fn of(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
        }
    }

    /// Takes the exclusive lock for injecting and undoing faults. The lock is released when the file is dropped or the process exits.
    ///
    /// # Errors
    /// If the lock file cannot be created or locked.
    pub fn lock(&self) -> io::Result<File> {
        let lock = File::create(self.directory.join(LOCK))?;
        lock.lock()?;
        Ok(lock)
    }

    /// The id for the next fault.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub fn next_id(&self) -> io::Result<u64> {
        let lines = self.lines()?;
        let ids = lines.iter().map(|line| match line {
            Line::Open(open) => open.id,
            Line::Closed(id) => *id,
        });
        Ok(ids.max().map_or(1, |last| last + 1))
    }

    /// Appends a fault's entry and fsyncs the journal.
    ///
    /// # Errors
    /// If the entry cannot be written. The caller must then not inject the fault.
    pub fn open(&self, open: &Open) -> io::Result<()> {
        self.append(&Line::Open(open.clone()))
    }

    /// Records that a fault has been undone. The caller must hold the lock.
    ///
    /// # Errors
    /// If the journal cannot be written.
    pub fn close(&self, id: u64) -> io::Result<()> {
        self.append(&Line::Closed(id))?;
        let path = self.directory.join(JOURNAL);
        if fs::metadata(&path)?.len() > LENGTH_MAX && self.still_open()?.is_empty() {
            // Keep one line, so that ids continue from the highest id used.
            let last = Line::Closed(self.next_id()? - 1);
            let draft = path.with_extension("draft");
            fs::write(&draft, line(&last)?)?;
            fs::rename(&draft, &path)?;
        }
        Ok(())
    }

    /// The faults that have not been undone, oldest first.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub fn still_open(&self) -> io::Result<Vec<Open>> {
        let mut open = BTreeMap::new();
        for line in self.lines()? {
            match line {
                Line::Open(fault) => drop(open.insert(fault.id, fault)),
                Line::Closed(id) => drop(open.remove(&id)),
            }
        }
        Ok(open.into_values().collect())
    }

    fn append(&self, what: &Line) -> io::Result<()> {
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .open(self.directory.join(JOURNAL))?;
        let mut before = Vec::new();
        file.read_to_end(&mut before)?;
        // Truncate any partial line that a killed writer left. It would corrupt the line appended after it.
        let complete = before.iter().rposition(|byte| *byte == b'\n');
        let complete = complete.map_or(0, |end| end + 1);
        if complete < before.len() {
            file.set_len(complete as u64)?;
        }
        file.write_all(&line(what)?)?;
        file.sync_data()
    }

    /// Reads all complete lines. A partial last line is ignored, because its writer died before acting on it.
    fn lines(&self) -> io::Result<Vec<Line>> {
        let text = match fs::read_to_string(self.directory.join(JOURNAL)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            text => text?,
        };
        let complete = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        complete
            .map(|line| Ok(serde_json::from_str(line)?))
            .collect()
    }
}

fn line(what: &Line) -> io::Result<Vec<u8>> {
    let mut text = serde_json::to_vec(what)?;
    text.push(b'\n');
    Ok(text)
}

/// The time since boot. It is the same for all processes and is unaffected by changes to the wall clock.
#[must_use]
pub fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds = text
        .split(' ')
        .next()
        .and_then(|seconds| seconds.parse().ok());
    Duration::from_secs_f64(seconds.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fault(id: u64) -> Open {
        Open {
            id,
            name: "cut".to_owned(),
            until_ms: 5,
            undo: vec![Undo::Resume {
                member: "n1".to_owned(),
            }],
        }
    }

    #[test]
    fn compaction_keeps_open_faults_and_the_next_id() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::of(folder.path());
        let long = Open {
            name: "x".repeat(usize::try_from(LENGTH_MAX).unwrap()),
            ..fault(1)
        };
        let length = || fs::metadata(folder.path().join(JOURNAL)).unwrap().len();
        journal.open(&long).unwrap();
        journal.open(&fault(2)).unwrap();
        journal.close(1).unwrap();
        assert!(length() > LENGTH_MAX, "the second one is open");
        journal.close(2).unwrap();
        assert!(length() < 100);
        assert_eq!(journal.still_open().unwrap(), []);
        assert_eq!(journal.next_id().unwrap(), 3);
    }

    #[test]
    fn what_was_opened_and_not_closed_has_to_be_undone() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::of(folder.path());
        assert_eq!(journal.next_id().unwrap(), 1);
        for id in 1..=3 {
            journal.open(&fault(id)).unwrap();
        }
        journal.close(2).unwrap();
        assert_eq!(journal.still_open().unwrap(), [fault(1), fault(3)]);
        assert_eq!(journal.next_id().unwrap(), 4);
        // Simulate a tool that was killed in the middle of a write.
        let mut file = OpenOptions::new()
            .append(true)
            .open(folder.path().join(JOURNAL))
            .unwrap();
        file.write_all(br#"{"open":{"id":4"#).unwrap();
        assert_eq!(journal.still_open().unwrap().len(), 2);
        journal.close(1).unwrap();
        assert_eq!(journal.still_open().unwrap(), [fault(3)]);
    }
}
