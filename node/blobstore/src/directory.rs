//! A directory of blob files named by digest, on a node or in a backup. A file gets its final name only after it is verified and
//! fsynced. All functions here block.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_raft::entropy;
use quorate_raft::files::{File, Files, Open};
use ring::digest::{Context, SHA256, SHA512};

use crate::{BlobError, CHUNK_BYTES, Digest};

const UNFINISHED: &str = "unfinished-";
/// The subdirectory for files whose content does not match their digest. Only an operator deletes them.
const DAMAGED: &str = "damaged";
/// The prefix of an empty marker directory that names the owning cluster. Only the owner may delete files that it has no record of.
const OWNER: &str = "owner-";
/// A blob is fsynced after this many bytes. On a shared disk, this bounds the data that Raft's fsync may have to wait for.
const SYNC_EVERY_BYTES: u64 = 32 << 20;

/// The digest of some bytes.
#[must_use]
pub fn sha256(bytes: &[u8]) -> Digest {
    Digest::from_hash(ring::digest::digest(&SHA256, bytes).as_ref())
}

/// A blob directory. It is created on the first write.
#[derive(Clone)]
pub struct Directory {
    files: Arc<dyn Files>,
    path: PathBuf,
    reserve_bytes: u64,
    free_bytes: fn(&Path) -> io::Result<u64>,
}

impl Directory {
    /// A directory without a free-space reserve.
    pub fn new(files: Arc<dyn Files>, path: PathBuf) -> Self {
        Self {
            files,
            path,
            reserve_bytes: 0,
            free_bytes: |_| Ok(u64::MAX),
        }
    }

    /// Rejects writes that would leave less than `reserve_bytes` free on the disk.
    #[must_use]
    pub fn with_reserve(
        self,
        reserve_bytes: u64,
        free_bytes: fn(&Path) -> io::Result<u64>,
    ) -> Self {
        Self {
            reserve_bytes,
            free_bytes,
            ..self
        }
    }

    fn path_of(&self, digest: &Digest) -> PathBuf {
        self.path.join(digest.file_name())
    }

    /// Whether the directory has a file with this digest and size.
    #[must_use]
    pub fn has(&self, digest: &Digest, size: u64) -> bool {
        self.files
            .metadata(&self.path_of(digest))
            .is_ok_and(|found| found.is_file && found.len == size)
    }

    /// The size of each blob.
    pub(crate) fn list(&self) -> io::Result<BTreeMap<Digest, u64>> {
        let names = match self.files.list(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let entry = |name: &String| {
            Some((
                Digest::of_file_name(name)?,
                self.files.metadata(&self.path.join(name)).ok()?.len,
            ))
        };
        Ok(names.iter().filter_map(entry).collect())
    }

    pub(crate) fn open(&self, digest: &Digest) -> io::Result<Box<dyn File>> {
        self.files.open(&self.path_of(digest), Open::Read)
    }

    pub(crate) fn remove(&self, digest: &Digest) -> io::Result<()> {
        self.files.remove_file(&self.path_of(digest))
    }

    /// The subdirectory of damaged files.
    pub(crate) fn damaged(&self) -> Self {
        Self {
            path: self.path.join(DAMAGED),
            ..self.clone()
        }
    }

    /// Moves a damaged file aside instead of deleting it, because it may be the only copy and most of it is readable.
    pub(crate) fn set_aside(&self, digest: &Digest) -> io::Result<()> {
        self.files.metadata(&self.path_of(digest))?;
        let damaged = self.damaged();
        self.files.create_dir_all(&damaged.path)?;
        self.files
            .rename(&self.path_of(digest), &damaged.path_of(digest))?;
        damaged.sync()
    }

    /// Returns whether `cluster` owns the directory, after claiming it if `may_claim` allows. The argument of `may_claim` is
    /// whether another cluster is the owner.
    pub(crate) fn claim(
        &self,
        cluster: &str,
        may_claim: impl FnOnce(bool) -> bool,
    ) -> io::Result<bool> {
        let own = format!("{OWNER}{cluster}");
        let present = self
            .files
            .list(&self.path)?
            .into_iter()
            .find(|name| name.starts_with(OWNER));
        match present {
            Some(name) if name == own => {}
            _ if !may_claim(present.is_some()) => return Ok(false),
            Some(other) => self
                .files
                .rename(&self.path.join(other), &self.path.join(own))?,
            None => self.files.create_dir_all(&self.path.join(own))?,
        }
        Ok(true)
    }

    /// Whether the file exists and its content matches `digest`.
    pub(crate) fn is_intact(&self, digest: &Digest) -> io::Result<bool> {
        match self.open(digest) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            file => Ok(hash_like(digest, &*file?)? == *digest),
        }
    }

    /// Fsyncs the directory and its parent.
    pub(crate) fn sync(&self) -> io::Result<()> {
        self.files.sync_dir(&self.path)?;
        let parent = self.path.parent().filter(|it| !it.as_os_str().is_empty());
        self.files.sync_dir(parent.unwrap_or(Path::new(".")))
    }

    /// Removes the temporary files left by an earlier process.
    pub fn remove_unfinished(&self) {
        let names = self.files.list(&self.path).unwrap_or_default();
        for name in names.iter().filter(|name| name.starts_with(UNFINISHED)) {
            let _ = self.files.remove_file(&self.path.join(name));
        }
    }

    fn check_room(&self, bytes: u64) -> Result<(), BlobError> {
        let free = (self.free_bytes)(&self.path)?;
        if free.saturating_sub(bytes) < self.reserve_bytes {
            return Err(BlobError::Full(format!(
                "the disk of {} has {} MiB free, and blob-reserve-mib keeps {} MiB of it",
                self.path.display(),
                free >> 20,
                self.reserve_bytes >> 20
            )));
        }
        Ok(())
    }

    /// Checks that `bytes` fit, and that a further quarter of the reserve then stays free for images.
    pub(crate) fn check_room_for_backup(&self, bytes: u64) -> Result<(), BlobError> {
        self.files.create_dir_all(&self.path)?;
        let with_images = Self {
            reserve_bytes: self.reserve_bytes.saturating_add(self.reserve_bytes / 4),
            ..self.clone()
        };
        with_images.check_room(bytes)
    }

    /// Begins a file, if there is room for `expected_bytes`.
    pub fn create(&self, expected_bytes: u64) -> Result<Writer, BlobError> {
        self.files.create_dir_all(&self.path)?;
        self.check_room(expected_bytes)?;
        let path = self
            .path
            .join(format!("{UNFINISHED}{:032x}", entropy::number()));
        Ok(Writer {
            file: self.files.open(&path, Open::Create)?,
            directory: self.clone(),
            path,
            size: 0,
            hasher: Context::new(&SHA256),
        })
    }

    /// Copies a blob of another directory, and verifies it.
    pub fn copy_from(&self, source: &Self, digest: &Digest) -> Result<(), BlobError> {
        let file = source.open(digest)?;
        let mut writer = self.create(file.len()?)?;
        each_chunk(&*file, |chunk| writer.write(chunk))?;
        writer.finish(digest)
    }
}

/// An unfinished file. Dropping it removes the file.
pub struct Writer {
    directory: Directory,
    path: PathBuf,
    file: Box<dyn File>,
    pub(crate) size: u64,
    hasher: Context,
}

impl Writer {
    /// Appends. After an error the writer must be dropped.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), BlobError> {
        self.directory.check_room(bytes.len() as u64)?;
        self.file.write_all_at(bytes, self.size)?;
        self.hasher.update(bytes);
        let before = self.size;
        self.size += bytes.len() as u64;
        if before / SYNC_EVERY_BYTES != self.size / SYNC_EVERY_BYTES {
            self.file.sync_data()?;
        }
        Ok(())
    }

    /// Verifies the content, and makes it durable under its digest.
    pub fn finish(self, digest: &Digest) -> Result<(), BlobError> {
        let found = match digest.is_sha256() {
            true => Digest::from_hash(self.hasher.clone().finish().as_ref()),
            false => hash_like(digest, &*self.file)?,
        };
        if found != *digest {
            return Err(BlobError::WrongDigest(format!(
                "the content has the digest {found}, not {digest}"
            )));
        }
        self.file.sync_data()?;
        self.directory
            .files
            .rename(&self.path, &self.directory.path_of(digest))?;
        Ok(self.directory.sync()?)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let _ = self.directory.files.remove_file(&self.path);
    }
}

/// The file's digest by the algorithm of `digest`.
fn hash_like(digest: &Digest, file: &dyn File) -> io::Result<Digest> {
    let mut hasher = Context::new(if digest.is_sha256() { &SHA256 } else { &SHA512 });
    each_chunk(file, |chunk| {
        hasher.update(chunk);
        io::Result::Ok(())
    })?;
    Ok(Digest::from_hash(hasher.finish().as_ref()))
}

fn each_chunk<E: From<io::Error>>(
    file: &dyn File,
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let (mut buffer, mut offset) = (
        vec![0; file.len()?.clamp(1, CHUNK_BYTES as u64) as usize],
        0,
    );
    while let count @ 1.. = file.read_at(&mut buffer, offset)? {
        take(&buffer[..count])?;
        offset += count as u64;
    }
    Ok(())
}
