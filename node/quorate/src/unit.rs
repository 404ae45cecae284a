//! The settings file that `quorate init` and `quorate join` write, and the systemd unit that they start where the package is installed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_services::keychain::write_secret;
use toml::Table;

use crate::failure::{Exit, Failure};

const UNIT_FOLDERS: [&str; 2] = ["/etc/systemd/system", "/usr/lib/systemd/system"];
const PACKAGED_SETTINGS: &str = "/etc/quorate";
const PACKAGED_STATE: &str = "/var/lib/quorate";
/// The user and group of a packaged node.
const USER: &str = "quorate";
/// Settings that are paths. They are saved as absolute paths, because the next start may have another working directory.
const PATHS: [&str; 5] = ["data-dir", "key-file", "tls-cert", "tls-key", "backup-dir"];

/// A node or an agent on this machine.
pub(crate) struct Unit {
    /// `server` or `agent`.
    command: &'static str,
    file_name: &'static str,
}

impl Unit {
    pub(crate) const SERVER: Self = Self {
        command: "server",
        file_name: "node.toml",
    };
    pub(crate) const AGENT: Self = Self {
        command: "agent",
        file_name: "agent.toml",
    };

    /// The package's settings file, if systemd runs and has the unit.
    pub(crate) fn packaged_file(&self) -> Option<PathBuf> {
        let has_unit = UNIT_FOLDERS.iter().any(|folder| {
            Path::new(folder)
                .join(format!("{}.service", self.name()))
                .exists()
        });
        let file = Path::new(PACKAGED_SETTINGS).join(self.file_name);
        (has_unit && Path::new("/run/systemd/system").exists() && file.exists()).then_some(file)
    }

    /// The settings file that `init` or `join` has written without `--data-dir`. If there is none, it is the package's file.
    pub(crate) fn default_file(&self) -> PathBuf {
        let in_data_dir = self.file_in(&Path::new(PACKAGED_STATE).join(self.command));
        if self.packaged_file().is_none() && in_data_dir.exists() {
            return in_data_dir;
        }
        Path::new(PACKAGED_SETTINGS).join(self.file_name)
    }

    /// [`Self::default_file`], if that file exists.
    pub(crate) fn existing_file(&self) -> Option<PathBuf> {
        Some(self.default_file()).filter(|file| file.exists())
    }

    pub(crate) fn file_in(&self, data_dir: &Path) -> PathBuf {
        data_dir.join(self.file_name)
    }

    pub(crate) fn name(&self) -> String {
        format!("quorate-{}", self.command)
    }

    /// How the process is started in the foreground.
    pub(crate) fn command_line(&self, file: &Path) -> String {
        format!("quorate {} --config {}", self.command, file.display())
    }

    pub(crate) fn systemctl(&self, verb: &str) -> Result<(), Failure> {
        run(Command::new("systemctl").args([verb, "--quiet", &self.name()]))
            .map_err(|failure| failure.next(format!("journalctl -u {} says why", self.name())))
    }

    pub(crate) fn is_active(&self) -> bool {
        self.systemctl("is-active").is_ok()
    }
}

/// The directory that the node's unit provides for backups.
pub(crate) fn packaged_backups() -> PathBuf {
    Path::new(PACKAGED_STATE).join("backup")
}

/// Makes the packaged node's user the owner of these paths.
pub(crate) fn give_to_node(paths: &[&Path]) -> Result<(), Failure> {
    // Root's umask may have made the parent directory inaccessible to that user.
    run(Command::new("install").args(["-d", "-m", "755", PACKAGED_STATE]))?;
    run(Command::new("chown")
        .args(["-R", &format!("{USER}:{USER}"), "--"])
        .args(paths.iter().filter(|path| path.exists())))
}

/// Lets a packaged node read its settings, and not change them.
pub(crate) fn show_to_node(file: &Path) -> Result<(), Failure> {
    run(Command::new("chgrp").args([USER, "--"]).arg(file))?;
    run(Command::new("chmod").args(["640", "--"]).arg(file))
}

/// Puts `settings` into the file, in place of those with the same keys. Other lines stay. The file gets mode 0600.
pub(crate) fn write_settings(file: &Path, mut settings: Table) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::new(Exit::Config, format!("cannot write {}", file.display())).because(error)
    };
    for (_, value) in settings
        .iter_mut()
        .filter(|(key, _)| PATHS.contains(&key.as_str()))
    {
        if let Some(path) = value.as_str() {
            *value = std::path::absolute(path)
                .map_err(failed)?
                .to_string_lossy()
                .as_ref()
                .into();
        }
    }
    let before = match fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text.map_err(failed)?,
    };
    write_secret(
        file,
        &merged(&before, settings)
            .map_err(io::Error::other)
            .map_err(failed)?,
    )
    .map_err(failed)
}

fn merged(before: &str, settings: Table) -> Result<String, toml::de::Error> {
    let is_replaced = |line: &str| {
        line.split_once('=')
            .is_some_and(|(key, _)| settings.contains_key(key.trim()))
    };
    let new = settings
        .iter()
        .map(|(key, value)| format!("{key} = {value}\n"));
    let text: String = new
        .chain(
            before
                .lines()
                .filter(|line| !is_replaced(line))
                .map(|line| format!("{line}\n")),
        )
        .collect();
    let mut expected: Table = before.parse()?;
    expected.extend(settings);
    // A value that spans lines cannot be replaced line by line. Then the comments are lost.
    Ok(
        if text.parse::<Table>().is_ok_and(|found| found == expected) {
            text
        } else {
            expected.to_string()
        },
    )
}

fn run(command: &mut Command) -> Result<(), Failure> {
    let failed = Failure::new(Exit::Failed, format!("the command {command:?} failed"));
    match command.output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(failed.because(String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(failed.because(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_replace_their_own_lines_only() {
        let new = || "api = \"b\"\nattributes = { x = \"1\" }".parse().unwrap();
        assert_eq!(
            merged("# why\n#api = \"default\"\napi = \"a\"\ncpu = 1\n", new()).unwrap(),
            "api = \"b\"\nattributes = { x = \"1\" }\n# why\n#api = \"default\"\ncpu = 1\n"
        );
        assert_eq!(
            merged("[attributes]\ny = \"2\"\n", new())
                .unwrap()
                .parse::<Table>()
                .unwrap(),
            new()
        );
    }
}
