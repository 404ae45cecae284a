//! The settings of the blob store.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_blobstore::{Bucket, BucketSettings, Directory, StoreSettings, Timing};
use quorate_raft::Connect;

use super::{Config, ConfigError};
use crate::files::Fs;

impl Config {
    /// Where this node keeps blobs.
    #[must_use]
    pub fn blob_dir(&self) -> PathBuf {
        self.blob_dir
            .clone()
            .unwrap_or_else(|| self.data_dir.join("blobs"))
    }

    pub(super) fn check_blobs(&self) -> Result<(), ConfigError> {
        let faults = [
            (
                self.blob_s3_url.is_some() != self.blob_s3_key.is_some(),
                "blob-s3-url",
                "and blob-s3-key must be set together",
            ),
            (
                !self
                    .blob_s3_region
                    .bytes()
                    .all(|byte| byte.is_ascii_graphic()),
                "blob-s3-region",
                "must look like us-east-1",
            ),
            (
                self.backup_blobs && self.backup_dir.is_none(),
                "backup-blobs",
                "needs backup-dir",
            ),
            (
                self.backup_blobs
                    && self
                        .backup_dir
                        .as_ref()
                        .is_some_and(|it| it.join("blobs") == self.blob_dir()),
                "backup-blobs",
                "would copy blob-dir to itself; choose another backup-dir",
            ),
        ];
        match faults.into_iter().find(|(is_wrong, ..)| *is_wrong) {
            Some((_, key, why)) => Err(ConfigError {
                key,
                why: why.to_owned(),
            }),
            None => self.bucket().map(drop),
        }
    }

    fn bucket(&self) -> Result<Option<Bucket>, ConfigError> {
        let bucket = self
            .blob_s3_url
            .as_ref()
            .zip(self.blob_s3_key.as_ref())
            .map(|(url, key)| {
                Bucket::new(&BucketSettings {
                    url,
                    region: &self.blob_s3_region,
                    access_key: (&key.id, &key.secret),
                })
            });
        bucket.transpose().map_err(|why| ConfigError {
            key: "blob-s3-url",
            why,
        })
    }

    /// A blob directory at `path` that leaves `blob-reserve-mib` of its disk free.
    pub(crate) fn blob_directory(&self, path: PathBuf) -> Directory {
        let reserve = self.blob_reserve_mib.map_or_else(
            || default_reserve_bytes(&path),
            |mib| mib.saturating_mul(1 << 20),
        );
        Directory::new(Arc::new(Fs), path).with_reserve(reserve, |path| {
            let disk = rustix::fs::statvfs(path)?;
            Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
        })
    }

    pub(crate) fn blob_settings(&self, connect: Connect) -> Result<StoreSettings, ConfigError> {
        Ok(StoreSettings {
            directory: self.blob_directory(self.blob_dir()),
            bucket: self.bucket()?,
            connect,
            timing: Timing::default(),
        })
    }
}

/// Volume backups grow by themselves, so they stop well before the Raft log, the container logs or the tasks run short of space.
fn default_reserve_bytes(directory: &std::path::Path) -> u64 {
    const GIB: u64 = 1 << 30;
    let disk = directory
        .ancestors()
        .chain([".".as_ref()])
        .find_map(|path| rustix::fs::statvfs(path).ok());
    let size = disk.map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
    (size / 5).clamp(GIB, 20 * GIB)
}
