//! The endpoint table on disk: length-delimited `TableUpdate` messages. The first message is a complete snapshot.
//!
//! The agent appends without fsync, and compacts the file when it has grown. A reader ignores an incomplete last message. If a
//! power failure loses updates, a node sends them again when the agent reconnects.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use prost::Message as _;
use quorate_proto::agent::{TableEntry, TableUpdate};

use crate::table::{Change, Table};

const FILE: &str = "table.log";
/// The file is compacted when it exceeds twice the snapshot's size by this much. That keeps the amortized cost per change constant.
const SLACK_BYTES: usize = 1 << 20;

/// Writes the journal. The agent uses it.
pub struct JournalWriter {
    directory: PathBuf,
    /// The open file and how much may still be appended. `None` if the file has to be rewritten.
    open: Option<(File, usize)>,
}

impl JournalWriter {
    /// Creates a writer, and loads the stored table. The table is empty if there is no journal.
    #[must_use]
    pub fn open(directory: &Path) -> (Self, Table) {
        let mut table = Table::default();
        table.apply_all(JournalReader::new(directory).poll().unwrap_or_default());
        (
            Self {
                directory: directory.to_owned(),
                open: None,
            },
            table,
        )
    }

    /// Whether a table has been written, so that a process may be following it.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.open.is_some() || self.directory.join(FILE).exists()
    }

    /// Appends the changes that led to `table`. After a failure, the next call rewrites the whole table.
    pub fn write(&mut self, changes: &[Change], table: &Table) -> io::Result<()> {
        let entries = changes.iter().map(|change| TableEntry {
            key: change.key.clone(),
            value: change.new.clone(),
        });
        let bytes = TableUpdate {
            entries: entries.collect(),
            ..TableUpdate::default()
        }
        .encode_length_delimited_to_vec();
        self.open = Some(match self.open.take() {
            Some(open) if changes.is_empty() => open,
            Some((mut file, room)) if bytes.len() <= room => {
                file.write_all(&bytes)?;
                (file, room - bytes.len())
            }
            _ => self.rewrite(table)?,
        });
        Ok(())
    }

    fn rewrite(&self, table: &Table) -> io::Result<(File, usize)> {
        let path = self.directory.join(FILE);
        let bytes = table.snapshot().encode_length_delimited_to_vec();
        fs::create_dir_all(&self.directory)?;
        // The table holds the private keys of certificates.
        quorate_files::write_secret(&path, &bytes)?;
        let file = File::options().append(true).open(path)?;
        Ok((file, bytes.len() + SLACK_BYTES))
    }
}

/// Tails the journal. The data plane uses it.
pub(crate) struct JournalReader {
    path: PathBuf,
    file: Option<File>,
    /// The start of a message that is not complete yet.
    rest: Vec<u8>,
}

impl JournalReader {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            path: directory.join(FILE),
            file: None,
            rest: Vec::new(),
        }
    }

    /// The updates since the last call.
    pub(crate) fn poll(&mut self) -> io::Result<Vec<TableUpdate>> {
        let current = fs::metadata(&self.path)?.ino();
        let file = match &mut self.file {
            Some(file) if file.metadata().is_ok_and(|open| open.ino() == current) => file,
            other => {
                self.rest.clear();
                other.insert(File::open(&self.path)?)
            }
        };
        file.read_to_end(&mut self.rest)?;
        let (mut updates, mut unread) = (Vec::new(), self.rest.as_slice());
        loop {
            let mut after = unread;
            let Ok(update) = TableUpdate::decode_length_delimited(&mut after) else {
                break;
            };
            updates.push(update);
            unread = after;
        }
        self.rest = unread.to_vec();
        Ok(updates)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use quorate_proto::agent::table_entry::Value;

    use super::*;

    fn put(writer: &mut JournalWriter, table: &mut Table, key: &str, zone: String) {
        let entries = vec![TableEntry {
            key: key.into(),
            value: Some(Value::Zone(zone)),
        }];
        let changes = table.apply(TableUpdate {
            entries,
            ..TableUpdate::default()
        });
        writer.write(&changes, table).unwrap();
    }

    #[test]
    fn a_reader_follows_appends_and_rewrites_and_the_file_stays_small() {
        let directory = tempfile::tempdir().unwrap();
        let (mut writer, mut table) = JournalWriter::open(directory.path());
        let (mut reader, mut copy) = (JournalReader::new(directory.path()), Table::default());
        for round in 0..300 {
            put(
                &mut writer,
                &mut table,
                &format!("{}", round % 3),
                format!("{round:10000}"),
            );
            if round % 7 == 5 {
                copy.apply_all(reader.poll().unwrap());
                assert_eq!(copy, table);
            }
        }
        assert!(fs::metadata(directory.path().join(FILE)).unwrap().len() < 2 * SLACK_BYTES as u64);
    }

    #[test]
    fn a_torn_last_message_is_ignored_and_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let (mut writer, mut table) = JournalWriter::open(directory.path());
        put(&mut writer, &mut table, "a", "first".into());
        let before = table.clone();
        put(&mut writer, &mut table, "b", "second".into());
        let file = File::options()
            .write(true)
            .open(directory.path().join(FILE))
            .unwrap();
        file.set_len(file.metadata().unwrap().len() - 2).unwrap();
        let (mut writer, mut table) = JournalWriter::open(directory.path());
        assert_eq!(table, before);
        put(&mut writer, &mut table, "c", "third".into());
        assert_eq!(JournalWriter::open(directory.path()).1, table);
    }
}
