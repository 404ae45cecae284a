//! Deletes the files of a node or an agent. A data directory may be shared with other files, so only Quorate's own names are deleted.

use std::fs;
use std::io;
use std::path::Path;

use crate::failure::{Exit, Failure};
use crate::unit::{self, Unit};

/// An agent's files and directories.
const AGENT_NAMES: &str = "assignments containers exits faults health hook identity.json identity-tokens images.json layers lock logs \
    machine.json marks metadata.json network paused-for-seed registry-port secrets tasks volumes wireguard.key";
/// A node's files and directories.
const NODE_NAMES: &str = "address audit.log audit-denials.log audit-reads.log backups blobs ca.pem consensus first-access-key \
    first-join-tokens founding logs metrics secret.key security.json";
const EMPTY_SETTINGS: &str =
    "# This machine has left its cluster. `quorate init` and `quorate join` write new settings.\n";

/// The result of erasing.
#[derive(Default)]
pub(super) struct Erased {
    /// Descriptions of what is still on the machine.
    pub(super) kept: Vec<String>,
}

impl Erased {
    pub(super) fn agent(
        &mut self,
        config: &quorate_agent::Config,
        settings: Option<&Path>,
    ) -> Result<(), Failure> {
        delete_named(&config.data_dir, AGENT_NAMES)?;
        self.finish(&Unit::AGENT, &config.data_dir, settings)
    }

    pub(super) fn node(
        &mut self,
        config: &quorate_server::Config,
        settings: Option<&Path>,
    ) -> Result<(), Failure> {
        delete_named(&config.data_dir, NODE_NAMES)?;
        let key_file = config.key_file();
        if key_file.starts_with(&config.data_dir) {
            delete(&key_file)?;
        } else {
            // It may be the user's own copy, or another node's.
            self.kept.push(format!(
                "the key file {}. Delete it unless you need it",
                key_file.display()
            ));
        }
        let backups = config.backup_dir.clone();
        if backups.as_ref() == Some(&unit::packaged_backups()) {
            delete(&unit::packaged_backups())?;
        }
        // The user chose these directories, and other nodes may share them.
        for directory in backups
            .into_iter()
            .chain([config.blob_dir()])
            .filter(|path| path.exists())
        {
            self.kept
                .push(format!("the directory {}", directory.display()));
        }
        self.finish(&Unit::SERVER, &config.data_dir, settings)
    }

    /// Removes the settings, which may have a join token, and then the directory. The settings go last, so that a failed run can be repeated.
    fn finish(
        &mut self,
        unit: &Unit,
        data_dir: &Path,
        settings: Option<&Path>,
    ) -> Result<(), Failure> {
        let own_file = unit.file_in(data_dir).canonicalize().ok();
        match settings {
            Some(file) if own_file.is_some() && file.canonicalize().ok() == own_file => {
                delete(file)?;
            }
            Some(file) => fs::write(file, EMPTY_SETTINGS).map_err(failed(file))?,
            None => {}
        }
        match fs::remove_dir(data_dir) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {
                self.kept
                    .push(format!("other files in {}", data_dir.display()));
                Ok(())
            }
            // A mount point cannot be removed, and is empty by now.
            Err(error)
                if !matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::ResourceBusy
                ) =>
            {
                Err(failed(data_dir)(error))
            }
            _ => Ok(()),
        }
    }
}

fn delete_named(directory: &Path, names: &str) -> Result<(), Failure> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed(directory))?,
    };
    for entry in entries {
        let path = entry.map_err(failed(directory))?.path();
        let found = path.file_name().unwrap_or_default().to_string_lossy();
        if names.split(' ').any(|name| is_form_of(&found, name)) {
            delete(&path)?;
        }
    }
    Ok(())
}

/// Whether `found` is the name itself, or a rotated, temporary or set-aside form of it.
fn is_form_of(found: &str, name: &str) -> bool {
    let has_forms = name.contains('.') || name == "consensus";
    // A temporary file is hidden.
    let rest = found.strip_prefix('.').unwrap_or(found).strip_prefix(name);
    found == name || has_forms && rest.is_some_and(|rest| rest.starts_with('.'))
}

fn delete(path: &Path) -> Result<(), Failure> {
    let result = if path.is_dir() {
        quorate_files::remove_dir(path)
    } else {
        quorate_files::remove_file(path)
    };
    result.map_err(failed(path))
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        Failure::new(Exit::DataDir, format!("cannot delete {}", path.display()))
            .because(error)
            .next("fix the cause, and run as root: quorate leave --erase-only")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quorates_own_names_are_erased() {
        for (found, name, is_own) in [
            ("logs", "logs", true),
            (".logs", "logs", false),
            ("logs.old", "logs", false),
            ("audit.log.1", "audit.log", true),
            (".secret.key.tmp", "secret.key", true),
            (".secret.key", "secret.key", false),
        ] {
            assert_eq!(is_form_of(found, name), is_own, "{found}");
        }
    }
}
