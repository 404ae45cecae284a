//! Where a volume's repository is, its password, and the records of its files in the blob store.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::table::RowKey;
use quorate_operations::admin;
use quorate_operations::admin::GetVolumePassword;
use quorate_operations::admin::ReadVolumeRepository;
use quorate_resources::blobs::{Blob, Digest};
use quorate_services_base::context::Context;
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record, Resource};
pub use quorate_services_base::shared_rows::backup_destination::BucketAccess;
use quorate_services_base::shared_rows::blobs;
use serde::{Deserialize, Serialize};

use super::destinations::Address;
use super::ownership::RepositoryId;
use super::policy::BLOB_STORE;
use super::rows::{Backup, Volume};
use super::{describe, destinations};

pub const CONFIG: &str = "config";
pub const DIRECTORIES: [&str; 4] = ["data", "index", "keys", "snapshots"];
/// restic's lock files.
pub const LOCKS: &str = "locks";
/// The directory for quarantined files, each named `DIRECTORY-HASH`.
pub const DAMAGED: &str = "damaged";
/// The maximum number of file records removed at once, which keeps the log entry small. The next backup removes more.
const REMOVED_AT_ONCE: usize = 100;

/// A repository file in the blob store. The row's id is the id of its [`StoredFiles`], followed by its path.
#[derive(Serialize, Deserialize)]
pub struct File {
    digest: Digest,
}

impl Resource for File {
    const KIND: &'static str = "quorate:volume-file";
}

/// Where a repository is stored. The string is the repository's path below the destination.
#[derive(Clone)]
pub enum Location {
    BlobStore(StoredFiles),
    External(Address, String),
}

/// The path of the volume's repository in the blob store.
fn path_of(volume: &Record<Volume>) -> String {
    volume.data.repository_at(None).path(volume.id())
}

/// A repository at a destination, as restic's `--repo` takes it.
pub fn restic_location(url: &str, path: &str) -> String {
    let scheme = if url.starts_with('/') { "" } else { "s3:" };
    format!("{scheme}{}/{path}", url.trim_end_matches('/'))
}

/// Where a file is once it has been set aside.
pub fn damaged_path(path: &str) -> String {
    format!("{DAMAGED}/{}", path.replace('/', "-"))
}

/// Where a file is in restic's layout; `None` if a repository has no such path.
pub fn layout(path: &str) -> Option<String> {
    let Some((directory, hash)) = path.split_once('/') else {
        return (path == CONFIG).then(|| path.to_owned());
    };
    let (kind, digits) = if directory == DAMAGED {
        hash.split_once('-')?
    } else {
        (directory, hash)
    };
    format!("sha256:{digits}")
        .parse::<Digest>()
        .ok()
        .filter(|_| DIRECTORIES.contains(&kind) || kind == LOCKS)?;
    Some(if directory == "data" {
        format!("data/{hash:.2}/{hash}")
    } else {
        path.to_owned()
    })
}

/// The inverse of [`layout`].
pub fn from_layout(stored: &str) -> Option<String> {
    let parts = stored.split_once('/').zip(stored.rsplit_once('/'));
    let path = parts.map_or_else(
        || stored.to_owned(),
        |((directory, _), (_, hash))| format!("{directory}/{hash}"),
    );
    (layout(&path)? == stored).then_some(path)
}

impl Location {
    pub(super) fn of(
        state: &State,
        keychain: &Keychain,
        volume: &Record<Volume>,
        (destination, repository): (&str, &RepositoryId),
    ) -> Result<Self, Exception> {
        Ok(match destinations::find(state, destination)? {
            Some(destination) => {
                Self::External(destination.address(keychain)?, repository.path(volume.id()))
            }
            None => Self::BlobStore(StoredFiles::of(volume)),
        })
    }
}

/// A repository in the blob store.
#[derive(Clone)]
pub struct StoredFiles {
    path: String,
    /// The volume's cluster, for which the files count.
    owner: Option<ClusterName>,
}

impl StoredFiles {
    pub fn of(volume: &Record<Volume>) -> Self {
        Self {
            path: path_of(volume),
            owner: volume.id().split('/').next().and_then(|it| it.parse().ok()),
        }
    }

    /// The packs whose blob no node has, with their digests. A node may have set such a blob's damaged file aside.
    pub fn lost_packs<'a>(&self, state: &'a State) -> Vec<(&'a str, Digest)> {
        let lost = self
            .paths(state, "data/")
            .into_iter()
            .filter(|path| self.is_lost(state, path));
        lost.filter_map(|path| Some((path, self.digest(state, path)?)))
            .collect()
    }

    /// Renames a file's record, and so keeps its blob.
    pub fn set_aside(&self, state: &State, path: &str, changes: &mut Changes) {
        if let Some(old) = Record::<File>::at(state, &self.key(path)) {
            changes.delete(&old);
            let mut new = Record::upsert(state, &self.key(&damaged_path(path)).id, old.data);
            new.references = old.references;
            changes.put(&new);
        }
    }

    fn key(&self, path: &str) -> RowKey {
        RowKey::new(File::KIND, &format!("{}/{path}", self.path))
    }

    fn digest(&self, state: &State, path: &str) -> Option<Digest> {
        Some(Record::<File>::at(state, &self.key(path))?.data.digest)
    }

    /// The recorded paths that start with `prefix`, including those of lost files.
    fn paths<'a>(&self, state: &'a State, prefix: &str) -> Vec<&'a str> {
        let prefix = self.key(prefix).id;
        state
            .table()
            .resources(File::KIND, &prefix)
            .map(|row| &row.key.id[self.path.len() + 1..])
            .collect()
    }

    /// A file's digest and size. `None` if the file is not recorded, or if no node has its blob.
    pub fn get(&self, state: &State, path: &str) -> Option<(Digest, u64)> {
        let digest = self.digest(state, path)?;
        let blob = state
            .table()
            .read(digest.as_str())
            .filter(|blob| blobs::is_available(state, blob))?;
        Some((digest, blob.size))
    }

    /// Whether the file is recorded but no node has its blob.
    fn is_lost(&self, state: &State, path: &str) -> bool {
        self.get(state, path).is_none() && self.digest(state, path).is_some()
    }

    /// The sizes of the files whose paths start with `prefix`.
    pub fn list(&self, state: &State, prefix: &str) -> BTreeMap<String, u64> {
        self.paths(state, prefix)
            .into_iter()
            .filter_map(|path| Some((path.to_owned(), self.get(state, path)?.1)))
            .collect()
    }

    pub fn record(
        &self,
        state: &State,
        path: &str,
        (digest, stored): (&Digest, &Blob),
        changes: &mut Changes,
    ) -> Result<(), Exception> {
        let (key, file) = (
            self.key(path),
            File {
                digest: digest.clone(),
            },
        );
        let mut row = match Record::try_at(state, &key)? {
            Some(old) => old.replaced(file),
            None => Record::with_key(key, file),
        };
        row.references = vec![blobs::record(
            state,
            self.owner.as_ref(),
            digest,
            stored,
            changes,
        )?];
        changes.put(&row);
        Ok(())
    }

    pub fn remove(&self, path: &str, changes: &mut Changes) {
        changes.delete_key(self.key(path));
    }
}

/// The paths of the files without which a backup cannot be found.
fn entry_files(backup: &Backup) -> [String; 2] {
    [
        CONFIG.to_owned(),
        format!("snapshots/{}", backup.saved.snapshot),
    ]
}

/// Whether the destination has lost the backup's snapshot. For the blob store, that happens after a restore without blobs.
pub fn is_missing(state: &State, volume: &Record<Volume>, backup: &Backup) -> bool {
    let files = StoredFiles::of(volume);
    backup.is_absent
        || backup.destination == BLOB_STORE
            && entry_files(backup)
                .iter()
                .any(|path| files.is_lost(state, path))
}

/// The paths of lost files, which pruning cannot see. The list is limited to this volume's share in a job with `volumes` volumes.
pub fn lost_files(state: &State, volume: &Record<Volume>, volumes: usize) -> Vec<String> {
    let files = StoredFiles::of(volume);
    // Snapshots sort last, and must go before their data.
    let paths = files.paths(state, "").into_iter().rev();
    paths
        .filter(|path| files.is_lost(state, path))
        .take(REMOVED_AT_ONCE.div_ceil(volumes))
        .map(str::to_owned)
        .collect()
}

/// Deletes the records of files that were lost before a successful pruning, which shows that no backup needs them.
/// If any of the files has reappeared, all records are kept, because that file may be a snapshot that needs the others.
pub fn remove_lost_files(
    state: &State,
    volume: &Record<Volume>,
    paths: &[String],
    changes: &mut Changes,
) {
    let files = StoredFiles::of(volume);
    if paths.iter().all(|path| files.is_lost(state, path)) {
        for path in paths {
            files.remove(path, changes);
        }
    }
}

/// The volumes, as `CLUSTER/NAME`, whose backups in the blob store need a blob that a copy of the store lacks.
pub fn incomplete_volumes(state: &State, has_blob: impl Fn(&str) -> bool) -> Vec<String> {
    let is_incomplete = |volume: &Record<Volume>| {
        let files = StoredFiles::of(volume);
        let stored = volume
            .data
            .backups
            .iter()
            .filter(|it| it.destination == BLOB_STORE);
        let needed = Vec::from_iter(stored.flat_map(entry_files));
        let has_file = |path: &String| {
            files
                .digest(state, path)
                .is_some_and(|digest| has_blob(digest.as_str()))
        };
        !needed.is_empty()
            && !needed
                .iter()
                .chain(
                    files
                        .list(state, "")
                        .keys()
                        .filter(|path| !path.starts_with(DAMAGED)),
                )
                .all(has_file)
    };
    Record::<Volume>::list(state, "")
        .filter(is_incomplete)
        .map(|volume| volume.id().to_owned())
        .collect()
}

/// Checks that the blob store has room for `bytes`. Backups leave 5% of the quota free, for pruning and for images.
pub fn check_room(state: &State, files: &StoredFiles, bytes: u64) -> Result<(), String> {
    blobs::check_share(state, files.owner.as_ref(), bytes).map_err(|it| it.message().to_owned())?;
    (blobs::room_bytes(state) >= bytes + blobs::quota_bytes(state) / 20).then_some(()).ok_or_else(|| {
        format!("the cluster's blob store is nearly full. Delete backups with `quorate volume forget`, choose another destination, or run: quorate quota set {} NUMBER", quorate_services_base::quotas::BLOB_MIB)
    })
}

pub fn get_password(
    cx: &Context<'_>,
    request: GetVolumePassword,
) -> Result<admin::VolumeRepository, Exception> {
    let volume = describe::existing(
        cx.state,
        &clusters::existing(cx, request.cluster.as_deref())?.name,
        &request.name,
    )?;
    let chosen = match &request.backup {
        Some(id) => Some(super::choice::named_backup(
            &request.name,
            &volume.data,
            id,
        )?),
        None => volume
            .data
            .history()
            .next_back()
            .or(volume.data.backups.last()),
    };
    let repository = volume
        .data
        .repository_at(chosen.and_then(|it| it.repository));
    let location = |backup: &Backup| {
        let name = &backup.destination;
        let id = Some(volume.data.repository_at(backup.repository))
            .filter(|it| it.seed == repository.seed)?;
        let url = destinations::find(cx.state, name).ok()??.data.url;
        Some((name.clone(), restic_location(&url, &id.path(volume.id()))))
    };
    Ok(admin::VolumeRepository {
        password: repository
            .password(cx.keychain, volume.id())
            .ok_or_else(|| {
                Exception::client(
                    "The volume has no repository yet. Its first backup creates the repository.",
                )
            })?,
        locations: volume
            .data
            .history()
            .filter(|_| request.backup.is_none())
            .chain(chosen)
            .filter_map(location)
            .collect(),
    })
}

/// The answer to ReadVolumeRepository, or the file that the node must read for it.
pub enum Read {
    List(admin::VolumeRepositoryFiles),
    File {
        files: StoredFiles,
        path: String,
        start: u64,
    },
}

impl Read {
    pub fn of(cx: &Context<'_>, input: Input) -> Result<Self, Exception> {
        let request: ReadVolumeRepository = input.read()?;
        let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
        let volume = describe::existing(cx.state, cluster, &request.name)?;
        if volume
            .data
            .backups
            .iter()
            .all(|it| it.destination != BLOB_STORE)
        {
            return Err(Exception::client(
                "The volume has no backup in the cluster's own store. restic reads other destinations directly; see `quorate volume password`.",
            ));
        }
        let files = StoredFiles::of(&volume);
        if let Some(stored) = request.path {
            let path = from_layout(&stored).filter(|path| files.get(cx.state, path).is_some());
            let path = path.ok_or_else(|| Exception::client(format!("The repository has no file {stored:.80}. It may have been pruned meanwhile; try again.")))?;
            let start = request.start.into();
            return Ok(Self::File { files, path, start });
        }
        super::start::check_idle(cx.state, cluster, &request.name)?;
        let sizes = files.list(cx.state, "").into_iter();
        let backups = volume.data.backups.iter();
        Ok(Self::List(admin::VolumeRepositoryFiles {
            sizes: sizes
                .filter_map(|(path, size)| Some((layout(&path)?, size)))
                .collect(),
            missing_backups: backups
                .filter(|it| it.destination == BLOB_STORE && is_missing(cx.state, &volume, it))
                .map(|it| it.id.clone())
                .collect(),
            data: String::new(),
        }))
    }
}
