//! The state version that a data directory has reached. A program that does not know it refuses to start.

use std::io;

use bytes::Bytes;
use quorate_core::version::StateVersion;

use super::log_store::LogStore;
use crate::start_error::StartError;

/// The catalogue's entry for the version that the state on this disk has come to.
pub(crate) const CATALOGUED: &str = "state-version";

/// The log holds what this program does not know. To leave it out would make this node differ from the others for good.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {index} of the log is of a newer program ({what}): start this node with the program that the other nodes run"
)]
pub(crate) struct Unknown {
    /// The entry.
    pub(crate) index: u64,
    /// The unknown item.
    pub(crate) what: String,
}

/// Refuses a disk whose state has come to a version that this program does not know.
pub(crate) fn check(log: &LogStore, known: StateVersion) -> Result<(), StartError> {
    let Some(bytes) = log.catalogue_get(CATALOGUED) else {
        return Ok(());
    };
    let number = bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u32::from(*byte));
    let found = StateVersion(number);
    if found <= known {
        return Ok(());
    }
    Err(StartError::StateTooNew { found, known })
}

/// Notes on disk, for [`check`] at the next start, that the state's version has risen, if it has.
pub(crate) async fn note(log: &LogStore, from: StateVersion, to: StateVersion) -> io::Result<()> {
    if to <= from {
        return Ok(());
    }
    log.catalogue_put(CATALOGUED, Some(entry(to))).await
}

/// The catalogue's entry for a version.
pub(crate) fn entry(version: StateVersion) -> Bytes {
    Bytes::copy_from_slice(&version.0.to_be_bytes())
}
