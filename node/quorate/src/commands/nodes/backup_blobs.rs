//! Copies the blobs (image layers and volume backups) that a backup refers to. Only blobs that the target directory lacks are copied.

use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_blobstore::{Blob, BlobError, Digest, Directory, records};
use quorate_client::Client;
use quorate_raft::files::Fs;
use quorate_raft::read_backup;
use quorate_server::backups::disaster::Loaded;
use quorate_services::ecr::summaries::incomplete_images;
use quorate_services::volumes::repository::incomplete_volumes;
use serde::Serialize;

use super::backup_source::Source;
use crate::escape;
use crate::failure::{Exit, Failure};

/// Download attempts for each blob. Each attempt uses another node.
const ATTEMPTS: usize = 3;

#[derive(Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Copied {
    copied: usize,
    copied_bytes: u64,
    pub(crate) missing_images: Vec<String>,
    /// The volumes whose backups lack blobs, as `CLUSTER/NAME`.
    pub(crate) missing_volume_backups: Vec<String>,
}

impl Copied {
    fn count(&mut self, digest: &Digest, size: u64, result: Result<(), impl ToString>) {
        match result {
            Ok(()) => {
                (self.copied, self.copied_bytes) = (self.copied + 1, self.copied_bytes + size);
            }
            Err(why) => {
                _ = writeln!(
                    io::stderr(),
                    "quorate: warning: {digest} was not copied: {}",
                    escape::lines(&why.to_string())
                );
            }
        }
    }
}

fn has(directory: &Directory, digest: &str, blob: &Blob) -> bool {
    digest
        .parse()
        .is_ok_and(|digest| directory.has(&digest, blob.size))
}

/// Downloads the backup's blobs that `path` lacks.
pub(crate) async fn save(
    client: &Client,
    backup: impl Read,
    path: PathBuf,
) -> Result<Copied, Failure> {
    let (_, state, _) = read_backup(backup).map_err(io::Error::other)?;
    std::fs::create_dir_all(&path).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot create {}", path.display())).because(error)
    })?;
    let (target, mut copied) = (Directory::new(Arc::new(Fs), path), Copied::default());
    target.remove_unfinished();
    for (digest, blob) in records(&state).filter(|(digest, blob)| !target.has(digest, blob.size)) {
        let mut result = Ok(());
        for _ in 0..ATTEMPTS {
            result = download(client, &target, &digest).await;
            if result.is_ok() {
                break;
            }
            client.skip_endpoint();
        }
        copied.count(&digest, blob.size, result);
    }
    let has_blob = |digest: &str| {
        state
            .table()
            .read(digest)
            .is_some_and(|blob| has(&target, digest, &blob))
    };
    copied.missing_images = incomplete_images(&state, has_blob);
    copied.missing_volume_backups = incomplete_volumes(&state, has_blob);
    Ok(copied)
}

async fn download(client: &Client, target: &Directory, digest: &Digest) -> Result<(), Failure> {
    let failed = |error: BlobError| Failure::new(Exit::Failed, error.to_string());
    let (mut writer, mut pieces) = (
        target.create(0).map_err(failed)?,
        client.backup_blob(&digest.file_name()).await?,
    );
    while let Some(piece) = pieces.next().await? {
        writer.write(&piece).map_err(failed)?;
    }
    writer.finish(digest).map_err(failed)
}

/// Copies the blobs of an off-site backup, or those in the directory `source`, into a new node's directory. Blobs in a bucket count as present.
pub(crate) async fn restore(
    (_, state, _): &Loaded,
    off_site: Option<&Source>,
    source: Option<&Path>,
    path: PathBuf,
) -> Result<Copied, Failure> {
    let (target, mut copied) = (Directory::new(Arc::new(Fs), path), Copied::default());
    if let Some(from) = off_site {
        let fetched =
            from.store
                .fetch_blobs(&from.keychain, state, &target, |digest, size, result| {
                    copied.count(digest, size, result);
                });
        fetched.await.map_err(|error| {
            from.failed(error)
                .next("run the command again; it keeps what it has downloaded")
        })?;
    }
    if let Some(source) = source.map(|path| Directory::new(Arc::new(Fs), path.to_owned())) {
        for (digest, blob) in records(state).filter(|(digest, blob)| {
            source.has(digest, blob.size) && !target.has(digest, blob.size)
        }) {
            copied.count(&digest, blob.size, target.copy_from(&source, &digest));
        }
    }
    let has_blob = |digest: &str| {
        state
            .table()
            .read(digest)
            .is_some_and(|blob| has(&target, digest, &blob) || blob.is_in_bucket())
    };
    copied.missing_images = incomplete_images(state, has_blob);
    copied.missing_volume_backups = incomplete_volumes(state, has_blob);
    Ok(copied)
}
