//! Copies a process's output from a pipe into a file that is rotated, so that a talkative task cannot fill the disk.
//!
//! Each file records how many lines came before it, so that a reader can count those that it missed.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use rustix::fs::{XattrFlags, fgetxattr, fsetxattr};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// Size at which a file is rotated, and how many older files are kept: 50 MiB for each of the two streams.
const FILE_BYTES: u64 = 10 << 20;
pub(super) const OLDER_FILES: u32 = 4;
const BUFFER_BYTES: usize = 16 << 10;
/// An extended attribute: a little-endian `u64`.
const LINES_BEFORE: &str = "user.quorate.lines-before";

/// The lines that the process wrote before this file. `None` for other files, and on a file system without extended attributes.
pub(crate) fn lines_before(file: &File) -> Option<u64> {
    let mut value = [0; 8];
    fgetxattr(file, LINES_BEFORE, &mut value).ok()?;
    Some(u64::from_le_bytes(value))
}

pub(crate) fn count_lines(bytes: &[u8]) -> u64 {
    memchr::memchr_iter(b'\n', bytes).count() as u64
}

/// A log file `NAME` that is rotated to `NAME.1`, `NAME.2` and so on.
pub(crate) struct RotatingFile {
    path: PathBuf,
    file: File,
    length: u64,
    pub(crate) limit: u64,
    /// The total number of lines across all files, including lines that could not be written.
    lines: u64,
}

impl RotatingFile {
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::options()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(&path)?;
        let written = fs::read(&path)?;
        Ok(Self {
            path,
            lines: lines_before(&file).unwrap_or(0) + count_lines(&written),
            file,
            length: written.len() as u64,
            limit: FILE_BYTES,
        })
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let before = self.lines;
        self.lines += count_lines(bytes);
        if self.length >= self.limit {
            let older = |number: u32| self.path.with_extension(number.to_string());
            for number in (1..OLDER_FILES).rev() {
                // The older file does not exist until there have been that many rotations.
                let _ = fs::rename(older(number), older(number + 1));
            }
            fs::rename(&self.path, older(1))?;
            *self = Self {
                limit: self.limit,
                lines: self.lines,
                ..Self::open(self.path.clone())?
            };
            // If this fails, a reader reports a gap of unknown size.
            let _ = fsetxattr(
                &self.file,
                LINES_BEFORE,
                &before.to_le_bytes(),
                XattrFlags::empty(),
            );
        }
        self.length += bytes.len() as u64;
        self.file.write_all(bytes)
    }

    /// Copies until the pipe is closed. Output that cannot be written is dropped, so that a full disk does not block the process.
    pub(super) async fn copy_from(mut self, mut pipe: impl AsyncRead + Unpin) {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
            let _ = self.write(&buffer[..count]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_files_are_kept() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = RotatingFile::open(directory.path().join("stdout")).unwrap();
        log.limit = 1;
        (0..9).for_each(|number| log.write(number.to_string().as_bytes()).unwrap());
        let read = |name: &str| fs::read_to_string(directory.path().join(name)).ok();
        assert_eq!(
            ["stdout", "stdout.1", "stdout.4", "stdout.5"].map(read),
            [Some("8".into()), Some("7".into()), Some("4".into()), None]
        );
    }
}
