//! Replaces files atomically, so that a reader or a crash finds either the old content or the new.
//!
//! The content is written to a temporary file, called a draft, which is then renamed. A draft's name begins with a dot and ends
//! in `.tmp`. Raft's storage does not use this crate, because the simulation replaces its file system.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tempfile::NamedTempFile;

const PRIVATE: u32 = 0o600;
/// The mode of ordinary files, before the umask is applied.
const SHARED: u32 = 0o666;

/// Replaces a file durably. Only this user may read the file.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_private_via(directory_of(path), path, bytes)
}

/// Like [`write_private`], with the temporary file in `drafts`, which must be on the same file system.
pub fn write_private_via(drafts: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    commit(draft(drafts, PRIVATE, bytes)?, path)
}

/// Like [`write_private`], for a file that holds keys and has one writer. The temporary file has a fixed name, so the next write removes what a crash has left.
pub fn write_secret(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = directory_of(path);
    let name = format!(".{}.tmp", path.file_name().unwrap_or_default().display());
    remove_file(&directory.join(&name))?;
    let draft = tempfile::Builder::new()
        .prefix(&name)
        .rand_bytes(0)
        .permissions(Permissions::from_mode(PRIVATE))
        .tempfile_in(directory)?;
    draft.as_file().write_all(bytes)?;
    commit(draft, path)
}

/// Replaces a file durably, with the usual permissions.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    commit(draft(directory_of(path), SHARED, bytes)?, path)
}

/// Replaces a file without fsync. After a power cut, the file may be empty.
pub fn write_unsynced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    draft(directory_of(path), SHARED, bytes)?.persist(path)?;
    Ok(())
}

fn draft(directory: &Path, mode: u32, bytes: &[u8]) -> io::Result<NamedTempFile> {
    let draft = tempfile::Builder::new()
        .prefix(".")
        .suffix(".tmp")
        .permissions(Permissions::from_mode(mode))
        .tempfile_in(directory)?;
    draft.as_file().write_all(bytes)?;
    Ok(draft)
}

fn commit(draft: NamedTempFile, path: &Path) -> io::Result<()> {
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    File::open(directory_of(path))?.sync_all()
}

fn directory_of(path: &Path) -> &Path {
    path.parent()
        .filter(|it| !it.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Removes a directory tree, if it exists. It tries again if files appear meanwhile, as when the removal ends a process that writes there.
pub fn remove_dir(path: &Path) -> io::Result<()> {
    const RETRIES: usize = 10;
    for _ in 0..RETRIES {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            other => return ignore_absent(other),
        }
    }
    ignore_absent(fs::remove_dir_all(path))
}

/// Removes a file, if it exists.
pub fn remove_file(path: &Path) -> io::Result<()> {
    ignore_absent(fs::remove_file(path))
}

fn ignore_absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_private_file_replaces_a_readable_one_and_no_draft_is_left() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key");
        write(&path, b"old content").unwrap();
        fs::write(directory.path().join(".key.tmp"), "left by a crash").unwrap();
        write_secret(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(
            path.metadata().unwrap().permissions().mode() & 0o777,
            PRIVATE
        );

        write_private_via(directory.path(), &directory.path().join("absent/key"), b"x")
            .unwrap_err();
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
