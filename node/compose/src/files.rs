//! Translates secrets, configs and mounted files. A secret or a small text file is delivered through Secrets Manager, and any
//! other file through the registry.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_resources::extensions::{BASE64_SUFFIX, FileMode};
use quorate_resources::task_definition::Secret;

use super::item::{Item, Result};
use super::mounts::{Mount, Mounts};
use super::{Reader, external_name};

/// Secrets Manager's limit.
pub(super) const VALUE_MAX_BYTES: u64 = 65_536;
/// The most bytes whose base64 fits [`VALUE_MAX_BYTES`].
const BINARY_MAX_BYTES: u64 = VALUE_MAX_BYTES / 4 * 3;
const DEFAULT_MODE: u32 = 0o644;

impl Reader {
    /// Mounts a local file. If the Compose file declares it as a secret or config, `secret` is its name in Secrets Manager.
    pub(super) fn file(
        &mut self,
        path: &Path,
        secret: Option<String>,
        mount: &Mount,
        mounts: &mut Mounts,
    ) -> Result<()> {
        let found = path
            .metadata()
            .map_err(|error| mount.item.error(format!("{}: {error}", path.display())))?;
        let is_secret =
            secret.as_ref().is_some_and(|it| it.contains("/secrets/")) && found.len() > 0;
        // An executable is copied unless it is a declared secret, because the file system for secrets may forbid execution.
        let fits = found.is_file()
            && (1..=VALUE_MAX_BYTES).contains(&found.len())
            && (is_secret || found.mode() & 0o111 == 0);
        let bytes = fits
            .then(|| std::fs::read(path))
            .transpose()
            .map_err(|error| mount.item.error(format!("{}: {error}", path.display())))?;
        let (target, text) = match bytes.map(String::from_utf8) {
            Some(Ok(text)) => (mount.target.clone(), text),
            Some(Err(binary)) if is_secret && found.len() <= BINARY_MAX_BYTES => (
                format!("{}{BASE64_SUFFIX}", mount.target),
                BASE64_STANDARD.encode(binary.as_bytes()),
            ),
            _ if is_secret => {
                return Err(mount.item.error(
                    "a secret must be one file, with up to 64 KiB of text or 48 KiB of other data. If it need not be encrypted, list it under configs",
                ));
            }
            _ => {
                self.copy(path, mount, mounts);
                return Ok(());
            }
        };
        // A declared secret keeps the default, readable mode, because the user who runs `up` is seldom the container's user.
        if secret.is_none() && found.mode() & 0o777 != DEFAULT_MODE {
            self.extensions.file_modes.insert(
                mount.target.clone(),
                FileMode {
                    mode: found.mode() & 0o777,
                    uid: found.uid(),
                    gid: found.gid(),
                },
            );
        }
        let name = secret.unwrap_or_else(|| {
            format!(
                "{}files/{}/{}",
                self.project.secret_prefix(),
                mounts.service,
                mounts.files.len()
            )
        });
        mounts.files.push(Secret::new(target, &name));
        self.project.secrets.insert(name, text);
        Ok(())
    }

    /// Translates an item of a service's `secrets` or `configs`. An external item must already exist in Secrets Manager under its own name.
    pub(super) fn secret(
        &mut self,
        section: &'static str,
        mut used: Item,
        mounts: &mut Mounts,
    ) -> Result<()> {
        let key = used.take("source").required()?;
        let target = Path::new(if section == "secrets" {
            "/run/secrets"
        } else {
            "/"
        })
        .join(used.take("target").text()?.as_ref().unwrap_or(&key))
        .display()
        .to_string();
        self.add_file_mode(&target, &mut used, mounts)?;
        let (mut item, own_name) = (
            self.declared(section, &key, &used)?,
            format!("{}{section}/{key}", self.project.secret_prefix()),
        );
        match (external_name(&mut item)?, item.take("file").text()?) {
            ((true, name), _) => mounts.files.push(Secret::new(target, name.unwrap_or(key))),
            (_, Some(file)) => self.file(
                &self.local_path(&file),
                Some(own_name),
                &Mount {
                    item: item.clone(),
                    target,
                    is_read_only: true,
                },
                mounts,
            )?,
            (_, None) => {
                let value = item
                    .take("environment")
                    .text()?
                    .and_then(|name| self.variables.values.get(&name).cloned())
                    .or(item.take("content").text()?);
                let value = value.filter(|it| (1..=VALUE_MAX_BYTES).contains(&(it.len() as u64))).ok_or_else(|| item.error("it needs a value of 1 byte to 64 KiB from file, environment or content"))?;
                mounts.files.push(Secret::new(target, &own_name));
                self.project.secrets.insert(own_name, value);
            }
        }
        [used, item]
            .into_iter()
            .for_each(|rest| self.project.notes.rest(rest));
        Ok(())
    }

    /// Records the mode and owner of a secret or config, if the service gives any.
    fn add_file_mode(&mut self, target: &str, used: &mut Item, mounts: &Mounts) -> Result<()> {
        let mode = used.take("mode");
        let bits = match mode.value.as_str() {
            Some(text) => Some(
                u32::from_str_radix(text.trim_start_matches("0o"), 8)
                    .map_err(|_| mode.error("expected a mode such as 0440"))?,
            ),
            None => mode.parse("a mode such as 0440")?,
        };
        let (uid, gid) = (
            used.take("uid").parse("a number")?,
            used.take("gid").parse("a number")?,
        );
        let owner = uid.or(mounts.uid);
        if owner.or(gid).is_none() && bits.is_some_and(|it| it & 0o004 == 0) {
            self.project
                .notes
                .differs(&mode, "only root can read it, unless you add uid");
        }
        if bits.or(uid).or(gid).is_some() {
            self.extensions.file_modes.insert(
                target.to_owned(),
                FileMode {
                    mode: bits.unwrap_or(DEFAULT_MODE),
                    uid: owner.unwrap_or(0),
                    gid: gid.unwrap_or(0),
                },
            );
        }
        Ok(())
    }
}
