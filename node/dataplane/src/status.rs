//! The status files through which data-plane processes report to the agent. Each process has its own file, because two run during
//! an upgrade.

use std::fs;
use std::path::{Path, PathBuf};

use prost::Message;
use quorate_proto::agent::ProxyStatus;

const PREFIX: &str = "status.";

/// This process's status file, which is removed on drop.
pub(crate) struct StatusFile {
    path: PathBuf,
    written: Option<ProxyStatus>,
}

impl StatusFile {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            path: directory.join(format!("{PREFIX}{}", std::process::id())),
            written: None,
        }
    }

    /// A write that fails is tried again with the next call. Meanwhile the agent reports the older status, which delays stops but is safe.
    pub(crate) fn write(&mut self, status: ProxyStatus) {
        if self.written.as_ref() != Some(&status)
            && quorate_files::write_unsynced(&self.path, &status.encode_to_vec()).is_ok()
        {
            self.written = Some(status);
        }
    }
}

impl Drop for StatusFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The combined status of all processes; `None` if none is running. Removes the files of processes for which `is_alive` is false.
#[must_use]
pub fn read_status(directory: &Path, is_alive: impl Fn(u32) -> bool) -> Option<ProxyStatus> {
    // An unreadable status must not confirm a drain or a shutdown.
    let unknown = || ProxyStatus {
        is_serving: true,
        ..ProxyStatus::default()
    };
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) => return (error.kind() != std::io::ErrorKind::NotFound).then(unknown),
    };
    let statuses = entries.flatten().filter_map(|entry| {
        if !is_alive(
            entry
                .file_name()
                .to_str()?
                .strip_prefix(PREFIX)?
                .parse()
                .ok()?,
        ) {
            let _ = fs::remove_file(entry.path());
            return None;
        }
        Some(
            fs::read(entry.path())
                .ok()
                .and_then(|bytes| ProxyStatus::decode(&bytes[..]).ok())
                .unwrap_or_else(unknown),
        )
    });
    statuses.reduce(|mut all, mut one| {
        all.drained_through = all.drained_through.min(one.drained_through);
        all.is_serving |= one.is_serving;
        all.busy.append(&mut one.busy);
        all.problems.append(&mut one.problems);
        all.floating.append(&mut one.floating);
        all.verdicts.append(&mut one.verdicts);
        all
    })
}
