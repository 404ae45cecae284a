//! The volumes, tmpfs mounts, secrets and configs of a Compose service.

use std::path::Path;

use serde_json::{Value, json};

use super::Reader;
use super::container::texts_by_key;
use super::item::{Item, Result};

pub(super) const STICKY_LABEL: &str = "quorate.sticky";
/// Secrets Manager's limit.
const FILE_MAX_BYTES: u64 = 65_536;
const TMPFS_DEFAULT_MIB: u64 = 1024;

#[derive(Default)]
struct Mounts {
    volumes: Vec<Value>,
    points: Vec<Value>,
    tmpfs: Vec<Value>,
    files: Vec<Value>,
}

/// Letters and digits stay, and everything else becomes a hyphen.
fn plain(text: &str) -> String {
    text.replace(|one: char| !one.is_ascii_alphanumeric() && one != '_', "-")
}

/// Byte for byte, since the container gets a copy.
fn small_text(path: &Path) -> Result<String> {
    let fits = path
        .metadata()
        .map_err(|error| error.to_string())
        .map(|found| found.is_file() && (1..=FILE_MAX_BYTES).contains(&found.len()));
    let text = fits.and_then(|fits| {
        fits.then(|| std::fs::read_to_string(path).ok())
            .flatten()
            .ok_or_else(|| "it is not a text file of 1 byte to 64 KiB".to_owned())
    });
    text.map_err(|error| format!("{}: {error}", path.display()))
}

impl Reader {
    /// Returns the definition's volumes.
    pub(super) fn mounts(
        &mut self,
        service: &str,
        item: &mut Item,
        container: &mut Value,
    ) -> Result<Vec<Value>> {
        let mut mounts = Mounts::default();
        for volume in item.take("volumes").items() {
            self.volume(service, volume, &mut mounts)?;
        }
        for one in item.take("tmpfs").items() {
            let text = one.required()?;
            let (path, options) = text.split_once(':').unwrap_or((&text, ""));
            let (sizes, options): (Vec<&str>, Vec<&str>) = options
                .split_terminator(',')
                .partition(|option| option.starts_with("size="));
            let size = Item {
                value: sizes.first().map(|size| &size["size=".len()..]).into(),
                ..one.clone()
            };
            mounts.tmpfs.push(json!({"containerPath": path, "size": size.mib()?.unwrap_or(TMPFS_DEFAULT_MIB), "mountOptions": options}));
        }
        for (section, directory) in [("secrets", "/run/secrets"), ("configs", "/")] {
            for mut one in item.take(section).items() {
                let source = if one.value.is_object() {
                    one.take("source")
                } else {
                    one.clone()
                };
                let target = one.take("target").text()?.unwrap_or(source.required()?);
                mounts.files.push(json!({"name": Path::new(directory).join(target), "valueFrom": self.secret(section, &source)?}));
                if one.value.is_object() {
                    one.note_rest(&mut self.project.notes);
                }
            }
        }
        (container["mountPoints"], container["secrets"]) =
            (mounts.points.into(), mounts.files.into());
        container["linuxParameters"]["tmpfs"] = mounts.tmpfs.into();
        Ok(mounts.volumes)
    }

    /// `[SOURCE:]TARGET[:MODE]`, or a mapping.
    fn volume(&mut self, service: &str, mut item: Item, mounts: &mut Mounts) -> Result<()> {
        let (source, target, is_read_only, is_bind) = if item.value.is_object() {
            let (kind, target) = (item.take("type").text()?, item.take("target").required()?);
            let (source, is_read_only) = (
                item.take("source").text()?.unwrap_or_default(),
                item.take("read_only").is_true()?,
            );
            let mut tmpfs = item.take("tmpfs");
            let size = tmpfs.take("size").mib()?.unwrap_or(TMPFS_DEFAULT_MIB);
            [tmpfs, item.take("bind"), item.take("volume"), item.clone()]
                .into_iter()
                .for_each(|rest| rest.note_rest(&mut self.project.notes));
            match kind.as_deref() {
                None | Some("volume" | "bind") => (
                    source,
                    target,
                    is_read_only,
                    kind.as_deref() == Some("bind"),
                ),
                Some("tmpfs") => {
                    mounts
                        .tmpfs
                        .push(json!({"containerPath": target, "size": size}));
                    return Ok(());
                }
                Some(other) => return Err(item.error(format!("the type {other} is not supported"))),
            }
        } else {
            let text = item.required()?;
            let (source, rest) = text.split_once(':').unwrap_or(("", &text));
            let (target, modes) = rest.split_once(':').unwrap_or((rest, "rw"));
            let others = modes
                .split(',')
                .filter(|mode| !["ro", "rw", "cached", "delegated", "consistent"].contains(mode));
            self.project
                .notes
                .extend(others.map(|mode| item.error(format!("the mode {mode} is not supported"))));
            (
                source.to_owned(),
                target.to_owned(),
                modes.split(',').any(|mode| mode == "ro"),
                source.starts_with(['.', '~']),
            )
        };
        let own_name = format!("mount-{}", mounts.points.len());
        let volume = match () {
            () if source.is_empty() => json!({"name": own_name}),
            () if source.starts_with('/') => {
                json!({"name": own_name, "host": {"sourcePath": source}})
            }
            () if is_bind => {
                match small_text(&self.directory.join(&source)) {
                    Ok(text) => {
                        let name = format!("{}files/{service}/{}", self.project.secret_prefix(), mounts.files.len());
                        self.project.secrets.insert(name.clone(), text);
                        mounts.files.push(json!({"name": target, "valueFrom": name}));
                        self.project.notes.extend((!is_read_only).then(|| item.error("the container gets a read-only copy of the file")));
                    }
                    Err(_) => self.project.notes.push(item.error(format!("{source} is not mounted, because it is not on the instances; put it in the image"))),
                }
                return Ok(());
            }
            () => self.named_volume(&source, &item)?,
        };
        mounts.points.push(json!({"sourceVolume": volume["name"], "containerPath": target, "readOnly": is_read_only}));
        if !mounts.volumes.contains(&volume) {
            mounts.volumes.push(volume);
        }
        Ok(())
    }

    fn declared(&self, section: &'static str, name: &str, user: &Item) -> Result<Item> {
        self.declared
            .get(&(section, name.to_owned()))
            .cloned()
            .ok_or_else(|| user.error(format!("{name} is not in the top-level `{section}`")))
    }

    /// A local volume is sticky. One with a driver or its options is taken to be the same on every machine.
    fn named_volume(&mut self, source: &str, user: &Item) -> Result<Value> {
        let mut item = self.declared("volumes", source, user)?;
        let is_external = item.take("external").is_true()?;
        let name = item.take("name").text()?.unwrap_or_else(|| {
            if is_external {
                source.to_owned()
            } else {
                format!("{}_{source}", self.project.name)
            }
        });
        if plain(&name) != name {
            self.project.notes.push(item.error(format!(
                "the volume is named {}, because a name has only letters, digits, - and _",
                plain(&name)
            )));
        }
        let (driver, options, mut labels) = (
            item.take("driver").text()?,
            texts_by_key(item.take("driver_opts"))?,
            texts_by_key(item.take("labels"))?,
        );
        if driver.as_deref().is_none_or(|driver| driver == "local")
            && options.get("type").is_none_or(|kind| kind == "none")
        {
            labels.insert(STICKY_LABEL.to_owned(), "true".into());
        }
        item.note_rest(&mut self.project.notes);
        Ok(
            json!({"name": plain(&name), "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": !is_external, "driver": driver, "driverOpts": options, "labels": labels}}),
        )
    }

    /// The secret's name. An external one must exist under its own.
    fn secret(&mut self, section: &'static str, source: &Item) -> Result<String> {
        let key = source.required()?;
        let mut item = self.declared(section, &key, source)?;
        let name = item.take("name").text()?;
        if item.take("external").is_true()? {
            return Ok(name.unwrap_or(key));
        }
        let value = match (item.take("file").text()?, item.take("environment").text()?) {
            (Some(file), _) => {
                small_text(&self.directory.join(file)).map_err(|error| item.error(error))?
            }
            (_, Some(variable)) => self
                .variables
                .values
                .get(&variable)
                .cloned()
                .unwrap_or_default(),
            _ => item.take("content").text()?.unwrap_or_default(),
        };
        if !(1..=FILE_MAX_BYTES).contains(&(value.len() as u64)) {
            return Err(item
                .error("it needs a value of 1 byte to 64 KiB from file, environment or content"));
        }
        item.note_rest(&mut self.project.notes);
        let name = format!("{}{section}/{key}", self.project.secret_prefix());
        self.project.secrets.insert(name.clone(), value);
        Ok(name)
    }
}
