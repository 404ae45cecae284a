//! Collects new blobs in packs, and stores the packs and their index files in restic's format.
//!
//! ```text
//! pack:  blob ... blob | header | length of the header      the blobs and the header are encrypted one by one
//! header entry:  kind (1 byte) | stored length (4) | plain length (4) | hash (32)      numbers are little-endian
//! ```

use std::collections::HashSet;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use rustic_core::jiff::Timestamp;
use rustic_core::repofile::{BlobType, IndexBlob, IndexFile, IndexPack};
use rustic_core::{FileType, Id};
use serde_json::json;

use crate::backend::path;
use crate::encryption::{compress, encrypt, encrypt_compressed};
use crate::{Hash, PACK_BYTES, Repository, id_of};

/// The limits of `rustic_core`, which rewrites packs and index files when it prunes.
const TREE_PACK_BYTES: usize = 4 << 20;
const PACK_BLOBS_MAX: usize = 10_000;
const INDEX_BLOBS_MAX: usize = 50_000;

/// The kinds of header entries.
const COMPRESSED_DATA: u8 = 2;
const COMPRESSED_TREE: u8 = 3;

/// A compressed and encrypted blob.
pub(crate) struct SealedBlob {
    bytes: Vec<u8>,
    plain_length: u32,
}

impl SealedBlob {
    pub(crate) fn new(password: &str, plain: &[u8]) -> io::Result<Self> {
        Ok(Self {
            bytes: encrypt(password, &compress(plain)?)?,
            plain_length: length(plain)?,
        })
    }
}

fn length(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(io::Error::other)
}

#[derive(Default)]
struct Pack {
    bytes: Vec<u8>,
    header: Vec<u8>,
    blobs: Vec<IndexBlob>,
}

/// Receives the new blobs of one pass.
pub(crate) struct Packer<'a> {
    password: &'a str,
    data: Pack,
    trees: Pack,
    full: SyncSender<Pack>,
    added: HashSet<(BlobType, Hash)>,
    /// The size of the added blobs before compression.
    pub(crate) plain_bytes: u64,
    /// The size of the added blobs as they are stored.
    pub(crate) stored_bytes: u64,
}

/// Calls `fill`, and returns once all blobs that it has added are stored and indexed. Any failure aborts the operation.
///
/// One pack is uploaded while the next is hashed, and a third may wait. After that, [`Packer::add`] blocks.
pub(crate) fn store<T>(
    repository: &Repository,
    fill: impl FnOnce(&mut Packer<'_>) -> io::Result<T>,
) -> io::Result<T> {
    let progress = &repository.backend.progress;
    let (full, to_hash) = sync_channel::<Pack>(1);
    let (hashed, to_upload) = sync_channel::<(Id, Pack)>(0);
    let result = std::thread::scope(|scope| {
        scope.spawn(move || {
            for pack in to_hash {
                if hashed.send((id_of(&pack.bytes), pack)).is_err() {
                    break;
                }
            }
        });
        scope.spawn(move || {
            if let Err(error) = upload(repository, &to_upload) {
                progress.abort(error);
            }
        });
        let mut packer = Packer {
            password: &repository.volume.password,
            data: Pack::default(),
            trees: Pack::default(),
            full,
            added: HashSet::new(),
            plain_bytes: 0,
            stored_bytes: 0,
        };
        let filled = fill(&mut packer).and_then(|value| {
            packer.close(BlobType::Data)?;
            packer.close(BlobType::Tree)?;
            Ok(value)
        });
        filled.inspect_err(|error| progress.abort(error))
    });
    progress.check().and(result)
}

impl Packer<'_> {
    /// Whether this pass has added the blob.
    pub(crate) fn has(&self, kind: BlobType, hash: Hash) -> bool {
        self.added.contains(&(kind, hash))
    }

    /// Appends a blob to the open pack of its kind, unless this pass has added the blob before.
    pub(crate) fn add(&mut self, kind: BlobType, hash: Hash, blob: &SealedBlob) -> io::Result<()> {
        if !self.added.insert((kind, hash)) {
            return Ok(());
        }
        let (pack, tag, bytes_max) = match kind {
            BlobType::Data => (&mut self.data, COMPRESSED_DATA, PACK_BYTES),
            BlobType::Tree => (&mut self.trees, COMPRESSED_TREE, TREE_PACK_BYTES),
        };
        let stored_length = length(&blob.bytes)?;
        // Go through JSON, because `rustic_core` does not export the type of a blob's location.
        let entry = json!({
            "id": Id::new(hash),
            "type": kind,
            "offset": pack.bytes.len(),
            "length": stored_length,
            "uncompressed_length": blob.plain_length,
        });
        pack.blobs.push(serde_json::from_value(entry)?);
        pack.header.push(tag);
        pack.header.extend(stored_length.to_le_bytes());
        pack.header.extend(blob.plain_length.to_le_bytes());
        pack.header.extend(hash);
        if pack.bytes.is_empty() {
            // The extra room is for the last blob and the header.
            pack.bytes.reserve(bytes_max + bytes_max / 16);
        }
        pack.bytes.extend_from_slice(&blob.bytes);
        self.plain_bytes += u64::from(blob.plain_length);
        self.stored_bytes += u64::from(stored_length);
        if pack.bytes.len() >= bytes_max || pack.blobs.len() >= PACK_BLOBS_MAX {
            self.close(kind)?;
        }
        Ok(())
    }

    /// Appends the header to the open pack of `kind`, and queues the pack for the upload.
    fn close(&mut self, kind: BlobType) -> io::Result<()> {
        let mut pack = std::mem::take(match kind {
            BlobType::Data => &mut self.data,
            BlobType::Tree => &mut self.trees,
        });
        if pack.blobs.is_empty() {
            return Ok(());
        }
        let header = encrypt(self.password, &pack.header)?;
        pack.bytes.extend_from_slice(&header);
        pack.bytes.extend(length(&header)?.to_le_bytes());
        self.full
            .send(pack)
            .map_err(|_| io::Error::other("the upload has ended early"))
    }
}

/// Writes the packs. An index file is written only after all packs that it lists.
fn upload(repository: &Repository, packs: &Receiver<(Id, Pack)>) -> io::Result<()> {
    let mut index = IndexFile::default();
    let mut blob_count = 0;
    for (id, pack) in packs {
        write(repository, FileType::Pack, id, pack.bytes)?;
        blob_count += pack.blobs.len();
        index.packs.push(IndexPack {
            id: id.into(),
            blobs: pack.blobs,
            time: Some(Timestamp::now()),
            size: None,
        });
        if blob_count >= INDEX_BLOBS_MAX {
            write_index(repository, &std::mem::take(&mut index))?;
            blob_count = 0;
        }
    }
    write_index(repository, &index)
}

fn write_index(repository: &Repository, index: &IndexFile) -> io::Result<()> {
    if index.packs.is_empty() {
        return Ok(());
    }
    let file = encrypt_compressed(&repository.volume.password, &serde_json::to_vec(index)?)?;
    write(repository, FileType::Index, id_of(&file), file)
}

fn write(repository: &Repository, kind: FileType, id: Id, file: Vec<u8>) -> io::Result<()> {
    let written = repository
        .backend
        .call(|storage| storage.write(&path(kind, &id), file.into()));
    repository.checked(written)
}
