//! The first snapshot of a directory that no node has used yet: a cluster begins with it.

use std::path::Path;

use quorate_core::State;

use super::{Header, SnapshotError, UNFINISHED, create, file, name};
use crate::files::Files;
use crate::storage::throttle::Pace;

/// Writes `state` into `directory`, and gives what the disk gives back.
pub(crate) fn write_first(
    files: &dyn Files,
    directory: &Path,
    header: &Header,
    state: &State,
) -> Result<State, SnapshotError> {
    let draft = directory.join(format!("{UNFINISHED}first"));
    let path = directory.join(name(header.moment.last));
    let written = create(files, directory)
        .and_then(|()| file::write(files, &draft, header, state, Pace::FULL))
        .and_then(|()| files.rename(&draft, &path))
        .and_then(|()| files.sync_dir(directory));
    written.map_err(|source| SnapshotError::Io {
        doing: "write",
        path: path.clone(),
        source,
    })?;
    let read = file::read(files, &path);
    let (_, state, _) = read.map_err(|source| SnapshotError::Damaged { path, source })?;
    Ok(state)
}
