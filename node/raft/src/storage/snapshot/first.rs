//! Writes the initial snapshot of a restored or recovered cluster into a new directory.

use std::path::Path;

use quorate_core::State;

use super::{Header, SnapshotError, UNFINISHED, create, file, name};
use crate::files::Files;
use crate::storage::throttle::Throttle;

/// Writes `state` as a snapshot in `directory`. Returns the state as read back from disk, so that the caller can verify it.
pub(crate) fn write_first(
    files: &dyn Files,
    directory: &Path,
    header: &Header,
    state: &State,
) -> Result<State, SnapshotError> {
    let draft = directory.join(format!("{UNFINISHED}first"));
    let path = directory.join(name(header.applied_state.last));
    let written = create(files, directory)
        .and_then(|()| file::write(files, &draft, header, state, Throttle::FULL))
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
