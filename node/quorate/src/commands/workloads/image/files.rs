//! Uploads a local directory or file to the registry, as the initial content of a volume.

use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_client::Client;
use quorate_compose::Seed;
use quorate_presentation::bytes;
use quorate_resources::extensions::SEED_ROOT;
use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};
use walkdir::WalkDir;

use super::push::{Content, send};
use crate::failure::{Exit, Failure};

/// The size limit for read-only content. It is lower because every task gets its own copy.
const COPY_BYTES_MAX: u64 = 1 << 30;
const DATA_BYTES_MAX: u64 = 20 << 30;
const ENTRIES_MAX: usize = 1_000_000;

struct Entry {
    path: PathBuf,
    /// The entry's path inside the volume.
    name: PathBuf,
    metadata: Metadata,
}

pub(crate) struct Files {
    seed: Seed,
    entries: Vec<Entry>,
    /// A hash of the files' names, contents, modes and owners. Timestamps are not included.
    pub(crate) tag: String,
}

fn named(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

pub(super) fn hash_entry(
    hasher: &mut Sha256,
    name: &Path,
    path: &Path,
    metadata: &Metadata,
) -> io::Result<()> {
    hasher.update(name.as_os_str().as_encoded_bytes());
    hasher.update(format!(
        "\0{} {}\0",
        metadata.mode(),
        if metadata.is_dir() { 0 } else { metadata.len() }
    ));
    if metadata.is_symlink() {
        hasher.update(path.read_link()?.as_os_str().as_encoded_bytes());
    }
    if metadata.is_file() {
        let (mut file, mut piece) = (File::open(path)?, vec![0; 1 << 16]);
        while let length @ 1.. = file.read(&mut piece)? {
            hasher.update(&piece[..length]);
        }
    }
    Ok(())
}

/// Lists the entries to upload. Sockets, pipes and devices hold no data, and are skipped.
fn list(seed: &Seed) -> io::Result<Vec<Entry>> {
    let root = match seed.path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other?,
    };
    let (mut entries, mut size, most) = (
        Vec::new(),
        0,
        if seed.is_data {
            DATA_BYTES_MAX
        } else {
            COPY_BYTES_MAX
        },
    );
    let is_file = root.is_file();
    let name = |path: &Path| {
        path.strip_prefix(&root)
            .ok()
            .filter(|_| !is_file)
            .unwrap_or(Path::new(Seed::FILE))
            .to_owned()
    };
    for found in WalkDir::new(&root)
        .sort_by_file_name()
        .into_iter()
        .filter_entry(|it| !seed.mount_points.contains(&name(it.path())))
    {
        let (metadata, path) = quorate_compose::walked(found)?;
        size += metadata.len();
        if size > most || entries.len() == ENTRIES_MAX {
            return Err(io::Error::other(format!(
                "it has more than {} or {ENTRIES_MAX} files; copy it to the instance, and mount it by its absolute path",
                bytes(most)
            )));
        }
        if metadata.is_dir() || metadata.is_file() || metadata.is_symlink() {
            entries.push(Entry {
                name: name(&path),
                path,
                metadata,
            });
        }
    }
    Ok(entries)
}

fn unreadable(seed: &Seed) -> impl Fn(io::Error) -> Failure {
    |error| {
        Failure::new(
            Exit::Usage,
            format!("cannot send {}: {error}", seed.path.display()),
        )
    }
}

impl Files {
    pub(crate) fn read(seed: &Seed) -> Result<Self, Failure> {
        Self::hash(seed, list(seed).map_err(unreadable(seed))?)
    }

    /// Reads the files only if they are readable, and small enough to read at every `up`.
    pub(crate) fn read_if_small(seed: &Seed) -> Option<Self> {
        let entries = list(seed).ok()?;
        let size: u64 = entries.iter().map(|it| it.metadata.len()).sum();
        (size <= quorate_compose::CONTENT_BYTES_MAX).then(|| Self::hash(seed, entries).ok())?
    }

    fn hash(seed: &Seed, entries: Vec<Entry>) -> Result<Self, Failure> {
        let mut hasher = Sha256::new();
        hasher.update(format!("{:?} {:?}", seed.mount_points, seed.mounted_files));
        for Entry {
            path,
            name,
            metadata,
        } in &entries
        {
            hasher.update(format!("{} {} ", metadata.uid(), metadata.gid()));
            hash_entry(&mut hasher, name, path, metadata)
                .map_err(named(path))
                .map_err(unreadable(seed))?;
        }
        Ok(Self {
            seed: seed.clone(),
            entries,
            tag: hex::encode(&hasher.finalize()[..16]),
        })
    }

    fn pack(&self) -> io::Result<File> {
        let (file, root) = (tempfile::tempfile()?, Path::new(SEED_ROOT));
        let mut archive =
            tar::Builder::new(GzEncoder::new(BufWriter::new(&file), Compression::fast()));
        archive.follow_symlinks(false);
        archive.sparse(false);
        for entry in &self.entries {
            archive
                .append_path_with_name(&entry.path, root.join(&entry.name))
                .map_err(named(&entry.path))?;
        }
        for name in self
            .entries
            .is_empty()
            .then(PathBuf::new)
            .iter()
            .chain(&self.seed.mount_points)
        {
            let mut header = Header::new_gnu();
            header.set_entry_type(if self.seed.mounted_files.contains(name) {
                EntryType::Regular
            } else {
                EntryType::Directory
            });
            header.set_mode(0o755);
            header.set_size(0);
            archive.append_data(&mut header, root.join(name), io::empty())?;
        }
        archive.into_inner()?.finish()?.into_inner()?;
        let version = |it: &Entry| {
            (
                it.name.clone(),
                it.metadata.len(),
                it.metadata.ctime(),
                it.metadata.ctime_nsec(),
            )
        };
        if list(&self.seed)?
            .iter()
            .map(version)
            .ne(self.entries.iter().map(version))
        {
            return Err(io::Error::other(
                "it changed while it was read; stop the program that writes to it, and try again",
            ));
        }
        Ok(file)
    }

    /// Uploads the files as an image, and returns the manifest's digest.
    pub(crate) async fn push(&self, client: &Client, repository: &str) -> Result<String, Failure> {
        let (file, path) = (
            self.pack().map_err(unreadable(&self.seed))?,
            self.seed.path.to_string_lossy(),
        );
        Ok(send(
            client,
            Content::Files(&file, &crate::escape::value(&path)),
            repository,
            &self.tag,
        )
        .await?
        .0
        .to_string())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn content_and_modes_make_the_tag_and_a_directory_in_use_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let (file, seed) = (
            folder.path().join("a"),
            Seed {
                path: folder.path().to_owned(),
                mount_points: ["inner".into()].into(),
                ..Seed::default()
            },
        );
        let written = |text| {
            fs::write(&file, text).unwrap();
            Files::read(&seed).unwrap()
        };
        let first = written("1");
        first.pack().unwrap();
        assert_ne!(written("22").tag, first.tag);
        assert!(first.pack().unwrap_err().to_string().contains("changed"));
        fs::create_dir_all(folder.path().join("inner/ignored")).unwrap();
        assert_eq!(written("1").tag, first.tag);
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700)).unwrap();
        assert_ne!(written("1").tag, first.tag);
    }
}
