//! Stores the *mark* of a sticky volume's copy: a small record of whether the copy was written to or superseded.
//!
//! The file is beside the volume's `_data` directory. No container sees it there, it survives a reinstallation of the agent, and Docker deletes it
//! with the volume. If the agent cannot reach that directory, or the volume has another driver, the file is in the agent's data directory.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_resources::copy_mark::CopyMark;

use super::api::EngineVolume;

const FILE_NAME: &str = "quorate-mark.json";

/// The file that holds one copy's mark.
pub(super) struct MarkFile(PathBuf);

impl MarkFile {
    /// The file in the volume's own directory, if the agent can write there.
    pub(super) fn beside(volume: &EngineVolume) -> Option<Self> {
        let directory = Path::new(&volume.mountpoint).parent()?;
        let is_usable = volume.driver == "local"
            && directory.ends_with(&volume.name)
            && rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).is_ok();
        is_usable.then(|| Self(directory.join(FILE_NAME)))
    }

    /// The file for a volume whose own directory cannot be used.
    pub(super) fn in_data_dir(data_dir: &Path, docker_name: &str) -> Self {
        Self(data_dir.join("marks").join(docker_name).join(FILE_NAME))
    }

    pub(super) fn of(volume: &EngineVolume, data_dir: &Path) -> Self {
        Self::beside(volume).unwrap_or_else(|| Self::in_data_dir(data_dir, &volume.name))
    }

    /// The path of another file about the same copy.
    pub(super) fn sibling(&self, name: &str) -> PathBuf {
        self.0.with_file_name(name)
    }

    /// Reads the mark. A damaged file counts as absent, which makes the copy count as written to.
    pub(super) fn read(&self) -> io::Result<Option<CopyMark>> {
        match fs::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(serde_json::from_slice(&bytes?).inspect_err(|error| tracing::warn!(path = %self.0.display(), %error, "the mark of a volume is damaged")).ok()),
        }
    }

    /// Writes the changed mark, unless the file or its absence already says the same.
    pub(super) async fn update(
        self,
        change: impl FnOnce(Option<CopyMark>) -> CopyMark + Send + 'static,
    ) -> io::Result<CopyMark> {
        tokio::task::spawn_blocking(move || {
            let directory = self.0.parent().expect("the path ends with the file's name");
            fs::create_dir_all(directory)?;
            // Lock the directory, because several agents can share one engine.
            let lock = File::open(directory)?;
            lock.lock()?;
            let before = self.read()?;
            let after = change(before);
            if after != before.unwrap_or(CopyMark::UNMARKED) {
                quorate_files::write_private(&self.0, &serde_json::to_vec(&after)?)?;
            }
            Ok(after)
        })
        .await?
    }

    pub(super) fn remove(&self) -> io::Result<()> {
        quorate_files::remove_file(&self.0)
    }
}
