//! Helpers that both engines use to fsync a directory and to measure its size.

use std::io;
use std::path::Path;

use crate::files::{Files, Open};

/// Fsyncs every file in a directory, the directory itself, and its parent.
pub(super) fn sync_files(files: &dyn Files, dir: &Path) -> io::Result<()> {
    for name in files.list(dir)? {
        let path = dir.join(name);
        if files.metadata(&path)?.is_file {
            files.open(&path, Open::Read)?.sync_data()?;
        }
    }
    files.sync_dir(dir)?;
    dir.parent().map_or(Ok(()), |parent| files.sync_dir(parent))
}

/// Returns the total size and the number of the files directly in `dir`. Both are zero if `dir` does not exist.
pub(super) fn usage(files: &dyn Files, dir: &Path) -> io::Result<(u64, u64)> {
    let names = match files.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((0, 0)),
        names => names?,
    };
    let (mut bytes, mut count) = (0, 0);
    for name in names {
        // A file may be removed between being listed and being measured.
        if let Ok(found) = files.metadata(&dir.join(name))
            && found.is_file
        {
            bytes += found.len;
            count += 1;
        }
    }
    Ok((bytes, count))
}
