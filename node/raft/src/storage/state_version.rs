//! The state version that a data directory has reached. A program that does not know it refuses to start.

use std::io;

use bytes::Bytes;
use quorate_core::version::StateVersion;

use super::log_store::LogStore;
use crate::start_error::StartError;

/// The catalogue key for the stored state's version.
pub(crate) const CATALOGUE_KEY: &str = "state-version";

/// A log entry is too new for this program. Skipping it would make this node diverge permanently.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {index} of the log requires a newer program ({what}): start this node with the program that the other nodes run"
)]
pub(crate) struct Unknown {
    /// The entry's index.
    pub(crate) index: u64,
    /// The unknown item.
    pub(crate) what: String,
}

/// Fails if the stored state version is newer than `known`.
pub(crate) fn check(log: &LogStore, known: StateVersion) -> Result<(), StartError> {
    let Some(bytes) = log.catalogue_get(CATALOGUE_KEY) else {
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

/// If the state version has risen, stores the new version for [`check`] at the next start.
pub(crate) async fn note(log: &LogStore, from: StateVersion, to: StateVersion) -> io::Result<()> {
    if to <= from {
        return Ok(());
    }
    log.catalogue_put(CATALOGUE_KEY, Some(entry(to))).await
}

/// The catalogue's entry for a version.
pub(crate) fn entry(version: StateVersion) -> Bytes {
    Bytes::copy_from_slice(&version.0.to_be_bytes())
}
