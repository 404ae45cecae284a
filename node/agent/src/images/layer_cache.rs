//! Keeps what has arrived of an image's layers until the whole image is pulled. Docker discards the layers of a pull that fails or
//! is interrupted by a reboot, and a slow line would have to carry them again.

use std::fs::{self, File};
use std::io::{self, Read as _, SeekFrom};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::task::spawn_blocking;
use tonic::Status;

/// The layers of a pull that never completed are deleted after this time.
const KEPT_FOR: Duration = Duration::from_hours(7 * 24);
/// A layer is kept only if this much space stays free, besides the space for Docker's packed and unpacked copies.
const RESERVE_BYTES: u64 = 1 << 30;
const READ_BYTES: usize = 128 << 10;

type Content = BoxStream<'static, Result<Bytes, Status>>;

/// A directory for each repository, with a file for each layer.
pub(crate) struct LayerCache(pub(crate) PathBuf);

/// The beginning of a layer. Its file is locked, so that only one download appends to it.
pub(crate) struct KeptLayer {
    file: File,
    pub(crate) length: u64,
}

impl LayerCache {
    fn directory(&self, repository: &str) -> PathBuf {
        self.0.join(hex::encode(Sha256::digest(repository)))
    }

    /// Opens the file of a layer with `size` bytes. Returns `None` if the layer has to be downloaded without being kept.
    pub(crate) async fn open(
        &self,
        repository: &str,
        digest: &str,
        size: u64,
    ) -> Option<KeptLayer> {
        let hash = digest
            .strip_prefix("sha256:")
            .filter(|it| it.bytes().all(|byte| byte.is_ascii_hexdigit()))?
            .to_owned();
        let directory = self.directory(repository);
        spawn_blocking(move || open(&directory, &hash, size))
            .await
            .ok()?
            .ok()
    }

    /// Deletes the layers of `repository`, and those of pulls that were given up long ago.
    pub(crate) async fn forget(&self, repository: &str) {
        let (all, own) = (self.0.clone(), self.directory(repository));
        let delete = move || {
            for entry in fs::read_dir(all).into_iter().flatten().flatten() {
                let age = entry
                    .metadata()
                    .and_then(|it| it.modified())
                    .ok()
                    .and_then(|it| it.elapsed().ok());
                if entry.path() == own || age > Some(KEPT_FOR) {
                    let _ = fs::remove_dir_all(entry.path());
                }
            }
        };
        let _ = spawn_blocking(delete).await;
    }
}

fn open(directory: &Path, hash: &str, size: u64) -> io::Result<KeptLayer> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .open(directory.join(hash))?;
    file.try_lock()?;
    let mut length = file.metadata()?.len();
    // A power cut can damage the file. Docker then rejects the completed layer, and its next attempt starts over.
    if length >= size && sha256(&file)? != hash {
        file.set_len(0)?;
        length = 0;
    }
    let disk = rustix::fs::statvfs(directory)?;
    if length == 0
        && disk.f_bavail.saturating_mul(disk.f_frsize)
            < size.saturating_mul(5).saturating_add(RESERVE_BYTES)
    {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(KeptLayer { file, length })
}

fn sha256(mut file: &File) -> io::Result<String> {
    let (mut hasher, mut buffer) = (Sha256::new(), vec![0; READ_BYTES]);
    while let count @ 1.. = file.read(&mut buffer)? {
        hasher.update(&buffer[..count]);
    }
    Ok(hex::encode(hasher.finalize()))
}

impl KeptLayer {
    /// The layer from offset `start`, which is at most `length`: first the kept bytes, and then `rest`, which is kept too.
    pub(crate) async fn serve(self, start: u64, rest: Content) -> io::Result<Content> {
        let mut reader = tokio::fs::File::from_std(self.file.try_clone()?);
        reader.seek(SeekFrom::Start(start)).await?;
        let kept = stream::try_unfold(reader.take(self.length - start), async |mut reader| {
            let mut piece = BytesMut::with_capacity(READ_BYTES);
            let count = reader.read_buf(&mut piece).await?;
            io::Result::Ok((count > 0).then(|| (piece.freeze(), reader)))
        });
        let writer = Some(tokio::fs::File::from_std(self.file));
        let rest = stream::unfold((rest, writer), |(mut rest, mut writer)| async move {
            let piece = rest.next().await?;
            // After a failed write the file stays a correct beginning, and the download goes on without it.
            if let (Ok(piece), Some(file)) = (&piece, &mut writer)
                && (file.write_all(piece).await.is_err() || file.flush().await.is_err())
            {
                writer = None;
            }
            Some((piece, (rest, writer)))
        });
        Ok(kept.map_err(Status::from).chain(rest).boxed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn download(cache: &LayerCache, start: u64, rest: &'static [u8]) -> (u64, Vec<u8>) {
        let digest = format!("sha256:{}", hex::encode(Sha256::digest("abcdef")));
        let kept = cache.open("till", &digest, 6).await.unwrap();
        assert!(
            cache.open("till", &digest, 6).await.is_none(),
            "the file is locked"
        );
        let length = kept.length;
        let content = kept
            .serve(start, stream::iter([Ok(rest.into())]).boxed())
            .await
            .unwrap();
        (
            length,
            content.try_collect::<Vec<_>>().await.unwrap().concat(),
        )
    }

    #[tokio::test]
    async fn a_download_resumes_unless_its_file_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let cache = LayerCache(directory.path().join("layers"));
        assert_eq!(download(&cache, 0, b"abX").await, (0, b"abX".into()));
        assert_eq!(download(&cache, 0, b"def").await, (3, b"abXdef".into()));
        assert_eq!(download(&cache, 0, b"abc").await, (0, b"abc".into()));
        assert_eq!(download(&cache, 1, b"def").await, (3, b"bcdef".into()));
        assert_eq!(download(&cache, 0, b"").await, (6, b"abcdef".into()));
        cache.forget("till").await;
        assert_eq!(download(&cache, 0, b"").await.0, 0);
    }
}
