//! A snapshot that is being received. The partial file survives an interrupted transfer and a restart, and the next transfer of the same snapshot
//! resumes after it. A complete one is verified and installed.
//!
//! Another node or version may encode the same state differently. So the sender compares a checksum of the partial file with its own before it
//! resumes, and the partial file needs no fsync.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use quorate_proto::peer;

use super::{LogId, Snapshots, UNFINISHED, name};
use crate::files::{File, Files, Open};

/// The file name prefix of a partially received snapshot.
const PARTIAL: &str = "incoming-";
/// How much of a partial file is read at a time.
const PIECE_BYTES: usize = 1 << 20;

/// Passes the first `bytes` of a file to `visit`, piece by piece, each with its offset.
fn read_pieces(
    file: &dyn File,
    bytes: u64,
    mut visit: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    for at in (0..bytes).step_by(PIECE_BYTES) {
        let wanted = usize::try_from(bytes - at).map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES));
        file.read_exact_at(&mut buffer[..wanted], at)?;
        visit(&buffer[..wanted], at)?;
    }
    Ok(())
}

/// The CRC-32C of the first `bytes` of a file.
pub(crate) fn checksum(file: &dyn File, bytes: u64) -> io::Result<u32> {
    let mut crc = 0;
    read_pieces(file, bytes, |piece, _| {
        crc = crc32c::crc32c_append(crc, piece);
        Ok(())
    })?;
    Ok(crc)
}

impl Snapshots {
    /// The length and checksum of the partial file for the snapshot that ends with `last`.
    pub(crate) async fn held(&self, last: Option<LogId>) -> io::Result<peer::SnapshotHeldReply> {
        let (this, path) = (self.clone(), self.partial(last));
        let held = self.disk().spawn_blocking(move || {
            let file = match this.files().open(&path, Open::Read) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    return Ok(peer::SnapshotHeldReply::default());
                }
                file => file?,
            };
            let bytes = file.len()?;
            let crc = checksum(&*file, bytes)?;
            Ok(peer::SnapshotHeldReply { bytes, crc })
        });
        held.await?
    }

    /// Receives the snapshot that ends with `last`, after the first `offset` bytes, which are already here. This cancels an earlier transfer, whose
    /// sender has given up or no longer leads.
    pub(crate) async fn take(
        &self,
        last: Option<LogId>,
        offset: u64,
    ) -> io::Result<IncomingTransfer> {
        let (this, path) = (self.clone(), self.partial(last));
        let begun = self.disk().spawn_blocking(move || {
            let mut turn = this.shared.turn.lock();
            *turn += 1;
            // Transfers of other snapshots will not be resumed, so delete their partial files.
            this.forget_partials(|held| held == name(last))?;
            let how = if offset == 0 {
                Open::Create
            } else {
                Open::ReadWrite
            };
            let file = this.files().open(&path, how)?;
            if file.len()? < offset {
                let why = "the receiver has less of the snapshot than the sender expects";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
            }
            file.set_len(offset)?;
            // After a failed fsync, the kernel keeps the data in its cache and never writes it. Only a new write reaches the disk.
            read_pieces(&*file, offset, |piece, at| file.write_all_at(piece, at))?;
            Ok((*turn, path, file))
        });
        let (turn, path, file) = begun.await?.map_err(with_advice)?;
        Ok(IncomingTransfer {
            snapshots: self.clone(),
            file: file.into(),
            path,
            turn,
            position: offset,
        })
    }

    fn partial(&self, last: Option<LogId>) -> PathBuf {
        let directory = &self.shared.directory;
        directory.join(format!("{UNFINISHED}{PARTIAL}{}", name(last)))
    }

    /// Deletes the partial files of all snapshots whose names `wanted` rejects.
    pub(super) fn forget_partials(&self, wanted: impl Fn(&str) -> bool) -> io::Result<()> {
        let directory = &self.shared.directory;
        for file in self.files().list(directory)? {
            if arrived_of(&file).is_some_and(|snapshot| !wanted(snapshot)) {
                self.files().remove_file(&directory.join(&file))?;
            }
        }
        Ok(())
    }
}

/// If `file` is a partial file, returns the name of its snapshot.
pub(super) fn arrived_of(file: &str) -> Option<&str> {
    file.strip_prefix(UNFINISHED)?.strip_prefix(PARTIAL)
}

/// An incoming snapshot transfer in progress.
pub(crate) struct IncomingTransfer {
    snapshots: Snapshots,
    file: Arc<dyn File>,
    path: PathBuf,
    turn: u64,
    position: u64,
}

impl IncomingTransfer {
    /// The number of bytes received so far.
    pub(crate) fn position(&self) -> u64 {
        self.position
    }

    /// Appends received data to the partial file.
    pub(crate) async fn add(&mut self, data: Bytes) -> io::Result<()> {
        let (file, at, turn) = (Arc::clone(&self.file), self.position, self.turn);
        self.position += data.len() as u64;
        let snapshots = self.snapshots.clone();
        let added = self.snapshots.disk().spawn_blocking(move || {
            // Hold the lock while writing, so that this transfer cannot write into a newer transfer's file.
            let newest = snapshots.shared.turn.lock();
            is_its_turn(turn, *newest)?;
            file.write_all_at(&data, at)
        });
        added.await?.map_err(with_advice)
    }

    /// Fsyncs the complete file, and renames it so that no other transfer touches it.
    pub(crate) async fn finish(self) -> io::Result<Incoming> {
        let disk = self.snapshots.disk().clone();
        let finished = disk.spawn_blocking(move || {
            self.file.sync_data()?;
            let snapshots = &self.snapshots;
            let newest = snapshots.shared.turn.lock();
            is_its_turn(self.turn, *newest)?;
            let path = snapshots
                .shared
                .directory
                .join(format!("{UNFINISHED}whole-{}", self.turn));
            snapshots.files().rename(&self.path, &path)?;
            let files = Arc::clone(&snapshots.disk().files);
            Ok(Incoming { files, path })
        });
        finished.await?.map_err(with_advice)
    }
}

fn with_advice(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ (io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => io::Error::new(
            kind,
            format!("a snapshot cannot be received; free some space: {error}"),
        ),
        _ => error,
    }
}

fn is_its_turn(turn: u64, newest: u64) -> io::Result<()> {
    if turn == newest {
        Ok(())
    } else {
        Err(io::Error::other("a newer snapshot transfer has started"))
    }
}

/// A received file that is not installed yet; removed when it is dropped.
#[derive(Debug)]
pub(crate) struct Incoming {
    files: Arc<dyn Files>,
    /// The file's path.
    pub(crate) path: PathBuf,
}

impl Drop for Incoming {
    fn drop(&mut self) {
        // Installing renames the file, so it may no longer exist here.
        let _ = self.files.remove_file(&self.path);
    }
}
