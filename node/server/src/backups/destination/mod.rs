//! The files at a destination of backups: a bucket, or a directory that every node has mounted.

mod directory;
pub mod off_site;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;

use bytes::Bytes;
use quorate_blobstore::{BlobError, Bucket, BucketSettings};
use quorate_core::ids::ClusterName;
use quorate_services::volumes::destinations::Address;
use quorate_services::volumes::ownership::Descriptor;
use quorate_services::volumes::repository::from_layout;

use self::directory::Directory;

/// The largest file. Restic's packs have 16 MiB, but the tree of one directory is never split. This limit allows about 800 GiB in
/// one directory.
pub(crate) const FILE_MAX_BYTES: usize = 256 << 20;
/// The largest descriptor or snapshot file.
pub(crate) const SMALL_FILE_MAX_BYTES: u64 = 1 << 20;
/// The kind of error after which another attempt may succeed.
pub(crate) const TRANSIENT: ErrorKind = ErrorKind::Interrupted;

/// A client of one destination. Paths are relative to the destination. An absent file gives `NotFound`.
pub struct DestinationClient(Kind);

enum Kind {
    Bucket(Box<Bucket>),
    Directory(Directory),
}

/// Converts a bucket's error. An absent file becomes `NotFound`, and any other failure becomes [`TRANSIENT`].
pub(crate) fn io_error(error: BlobError) -> io::Error {
    let kind = if matches!(error, BlobError::NotFound(_)) {
        ErrorKind::NotFound
    } else {
        TRANSIENT
    };
    io::Error::new(kind, error.to_string())
}

/// Turns `NotFound` into `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Whether a repository's file has the content that its name says. Only `config` is not named by its hash.
pub(crate) fn is_intact(path: &str, data: &[u8]) -> bool {
    path.split_once('/')
        .is_none_or(|(_, hash)| quorate_blobstore::sha256(data).as_str().ends_with(hash))
}

/// Runs work that computes or waits for a disk.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await?
}

impl DestinationClient {
    /// Creates a client for `address`, without sending a request.
    pub fn open(address: &Address) -> io::Result<Self> {
        Ok(Self(match address {
            Address::Directory(root) => Kind::Directory(Directory::new(root.clone())),
            Address::Bucket(access) => {
                let settings = BucketSettings {
                    url: &access.url,
                    region: &access.region,
                    access_key: (&access.access_key.0, &access.access_key.1),
                };
                Kind::Bucket(Box::new(Bucket::new(&settings).map_err(io::Error::other)?))
            }
        }))
    }

    /// The sizes of all files below a folder, by their paths.
    pub(crate) async fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.sizes(folder, true)).await.map_err(io_error),
            Kind::Directory(it) => it.call(folder, directory::list).await,
        }
    }

    /// The names of the folders directly below a folder.
    pub(crate) async fn folders(&self, folder: &str) -> io::Result<Vec<String>> {
        match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.folders(folder)).await.map_err(io_error),
            Kind::Directory(it) => it.call(folder, directory::folders).await,
        }
    }

    /// The size of a file, or `None` if the file is absent.
    pub(crate) async fn size(&self, path: &str) -> io::Result<Option<u64>> {
        let found = match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.sizes(path, false))
                .await
                .map_err(io_error)?,
            Kind::Directory(it) => it.call(path, directory::list).await?,
        };
        Ok(found.into_values().next())
    }

    /// Reads a byte range of a file. The range may end beyond the file.
    pub(crate) async fn read(&self, path: &str, range: Range<u64>) -> io::Result<Bytes> {
        match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.get(path, range)).await.map_err(io_error),
            Kind::Directory(it) => {
                it.call(path, |root, path| directory::read(&root.join(path), range))
                    .await
            }
        }
    }

    pub(crate) async fn read_all(&self, path: &str) -> io::Result<Bytes> {
        self.read(path, 0..FILE_MAX_BYTES as u64).await
    }

    /// Returns once the whole file is durable.
    pub(crate) async fn write(&self, path: &str, data: Bytes) -> io::Result<()> {
        match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.put(path, data)).await.map_err(io_error),
            Kind::Directory(it) => {
                it.call(path, move |root, path| directory::write(root, path, &data))
                    .await
            }
        }
    }

    /// Deletes a file if it exists. Returns false if the destination does not allow the deletion.
    pub(crate) async fn remove(&self, path: &str) -> io::Result<bool> {
        match &self.0 {
            Kind::Bucket(bucket) => Box::pin(bucket.remove(path)).await.map_err(io_error),
            Kind::Directory(it) => it.call(path, directory::remove).await,
        }
    }

    /// The sizes of the files in one directory of a repository, by their paths as agents name them.
    pub(crate) async fn list_repository(
        &self,
        repository: &str,
        directory: &str,
    ) -> io::Result<BTreeMap<String, u64>> {
        let found = self.list(&format!("{repository}/{directory}")).await?;
        Ok(found
            .into_iter()
            .filter_map(|(path, size)| {
                Some((from_layout(path.get(repository.len() + 1..)?)?, size))
            })
            .collect())
    }

    /// Reads a repository's descriptor. Returns `None` if it is missing, invalid, or describes another folder.
    async fn descriptor(&self, folder: &str) -> io::Result<Option<Descriptor>> {
        let file = match self
            .read(
                &format!("{folder}/{}", Descriptor::FILE),
                0..SMALL_FILE_MAX_BYTES,
            )
            .await
        {
            // A share can have folders of other programs.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
            other => if_present(other)?,
        };
        Ok(file
            .and_then(|it| serde_json::from_slice::<Descriptor>(&it).ok())
            .filter(|it| it.path() == folder))
    }

    /// Writes a repository's descriptor, unless the repository has it.
    pub(crate) async fn describe(&self, repository: &Descriptor) -> io::Result<()> {
        let folder = repository.path();
        if self.descriptor(&folder).await?.is_none() {
            self.write(
                &format!("{folder}/{}", Descriptor::FILE),
                serde_json::to_vec_pretty(repository)?.into(),
            )
            .await?;
        }
        Ok(())
    }

    /// The time of a repository's newest snapshot, in Unix milliseconds.
    pub async fn newest_snapshot_ms(
        &self,
        repository: &Descriptor,
        password: &str,
    ) -> io::Result<Option<u64>> {
        let mut newest = None;
        for path in self
            .list(&format!("{}/snapshots", repository.path()))
            .await?
            .keys()
        {
            let file = if_present(self.read(path, 0..SMALL_FILE_MAX_BYTES).await)?;
            newest = newest
                .max(file.and_then(|it| Some(quorate_volumes::read_snapshot(password, &it)?.1)));
        }
        Ok(newest)
    }

    /// Prepares a new destination. Fails for a directory that systemd deletes when this node stops.
    pub(crate) async fn adopt(&self) -> io::Result<()> {
        match &self.0 {
            Kind::Bucket(_) => Ok(()),
            Kind::Directory(it) => it.adopt().await,
        }
    }

    /// The repositories of all deployments that use the destination, or those of one ECS cluster.
    pub async fn repositories(&self, only: Option<&str>) -> io::Result<Vec<Descriptor>> {
        let mut found = Vec::new();
        let mut clusters = self.folders("").await?;
        clusters
            .retain(|name| name.parse::<ClusterName>().is_ok() && only.is_none_or(|it| it == name));
        for cluster in clusters {
            let folders = match self.folders(&cluster).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => continue,
                other => other?,
            };
            for name in folders {
                found.extend(self.descriptor(&format!("{cluster}/{name}")).await?);
            }
        }
        Ok(found)
    }
}
