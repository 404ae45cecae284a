//! Bind mounts of local paths. What a service writes becomes a sticky volume, and what is only read is copied to each task.
//!
//! A volume's name follows from its own path alone. One inside another is mounted there too, so every service sees one tree.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_resources::host_paths::is_system_path;
use serde_json::{Value, json};

use super::item::{Item, Result};
use super::merge::clean;
use super::mounts::{Mount, Mounts, sticky};
use super::{Reader, unique};

/// On a sticky volume that the file does not name: the path that it stands for.
pub const SOURCE_LABEL: &str = "quorate.compose.source";
/// Files that programs write, although they may hold text.
const DATA_ENDINGS: [&str; 6] = [".db", ".sqlite", ".sqlite3", ".log", ".rdb", "acme.json"];

/// The first content of a volume.
#[derive(Clone, Default)]
pub struct Seed {
    /// A directory, or a file, which gets the name [`Seed::FILE`].
    pub path: PathBuf,
    /// It is for a sticky volume, and so is sent once.
    pub is_data: bool,
    /// Relative paths on which something else is mounted. They exist, and are empty.
    pub mount_points: BTreeSet<PathBuf>,
    /// Those of them that are files.
    pub mounted_files: BTreeSet<PathBuf>,
}

impl Seed {
    pub const FILE: &str = "file";
}

fn has_content(path: &Path) -> bool {
    path.exists() && path.read_dir().map_or(true, |mut all| all.next().is_some())
}

const SQLITE_HEADER: &[u8] = b"SQLite format";

/// Empty if the file cannot be read.
fn header(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    let _ = std::fs::File::open(path)
        .and_then(|it| it.take(SQLITE_HEADER.len() as u64).read_to_end(&mut start));
    start
}

/// An empty file is judged by its name.
fn may_be_sqlite(path: &Path) -> bool {
    match &*header(path) {
        [] => path
            .extension()
            .is_some_and(|it| matches!(it.to_str(), Some("db" | "db3" | "sqlite" | "sqlite3"))),
        start => start == SQLITE_HEADER,
    }
}

/// Most files that are mounted without `:ro` are configuration.
fn is_data(path: &Path, mount: &Value) -> bool {
    mount["read_only"] != true
        && (!path.is_file()
            || mount["read_only"] == false
            || DATA_ENDINGS
                .iter()
                .any(|it| path.to_string_lossy().ends_with(it))
            || matches!(&*header(path), [] | SQLITE_HEADER))
}

impl Reader {
    /// Looks at disabled services too, so that a profile does not change where data is.
    pub(super) fn find_data(&mut self, services: &mut [(String, Item)], uses_pwd: bool) {
        let mut local = Vec::new();
        for mount in services
            .iter_mut()
            .filter_map(|(_, it)| it.value.get_mut("volumes")?.as_array_mut())
            .flatten()
            .filter(|it| it["type"] == "bind")
        {
            if let Some(text) = mount["read_only"].as_str() {
                mount["read_only"] =
                    matches!(&*text.to_lowercase(), "true" | "yes" | "on" | "y").into();
            }
            // A path that is the same on both sides is meant for the machine's engine.
            if uses_pwd
                && mount["source"] != mount["target"]
                && self.directory.parent().is_some()
                && let Some(below) = mount["source"]
                    .as_str()
                    .and_then(|it| Path::new(it).strip_prefix(&self.directory).ok())
            {
                mount["source"] = format!("./{}", below.display()).into();
            }
            if let Some(source) = mount["source"].as_str().filter(|it| !it.starts_with('/')) {
                let path = self.local_path(source);
                local.push((
                    is_data(&path, mount),
                    path,
                    clean(Path::new(source)).display().to_string(),
                ));
            }
        }
        for (is_written, path, source) in &local {
            // In a project's own directory, what exists is its source code.
            let holds = |parent: &PathBuf| {
                path.starts_with(parent)
                    && (path == parent
                        || !has_content(path)
                        || !self.directory.starts_with(parent) && !path.is_file())
            };
            if *is_written
                || local
                    .iter()
                    .any(|(is_written, parent, _)| *is_written && holds(parent))
            {
                self.data
                    .entry(path.clone())
                    .or_insert_with(|| source.clone());
            }
        }
    }

    pub(super) fn bind(&mut self, source: &str, mount: &Mount, mounts: &mut Mounts) -> Result<()> {
        let path = self.local_path(source);
        // A directory with an absolute path may hold data on the instance.
        let is_of_project = path.starts_with(&self.directory)
            && self.directory.parent().is_some()
            && path.is_file()
            && !is_data(
                &path,
                &json!({"read_only": mount.is_read_only.then_some(true)}),
            );
        if source.starts_with('/') && !is_of_project && !self.data.contains_key(&path) {
            if !is_system_path(&path) {
                self.project
                    .notes
                    .differs(&mount.item, "a path of the instance, not of this machine");
                mounts.has_host_data |= !mount.is_read_only;
                if path.starts_with(&self.directory)
                    && self.directory.parent().is_some()
                    && has_content(&path)
                {
                    self.project.notes.risk(&mount.item, "the instance may not have this data, and an absolute path is not sent; start it with ./");
                }
            }
            mounts.add(
                json!({"name": mounts.next_name(), "host": {"sourcePath": source}}),
                mount,
            );
            return Ok(());
        }
        match path.metadata() {
            Ok(found) if !found.is_dir() && !found.is_file() => {
                return Err(mount.item.error(format!(
                    "{source} is no file and no directory, so it cannot be sent to an instance"
                )));
            }
            _ if self.data.contains_key(&path) => {}
            Ok(found) if found.is_file() => {
                if !mount.is_read_only {
                    self.project
                        .notes
                        .differs(&mount.item, "read-only, unless you add :rw");
                }
                return self.file(&path, None, mount, mounts);
            }
            Ok(_) => self.copy(&path, mount, mounts),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(mount.item.error(format!("{source}: {error}")));
            }
            Err(_) => {
                if !self.data.keys().any(|it| it.starts_with(&path)) {
                    self.project
                        .notes
                        .differs(&mount.item, "missing here, so empty");
                }
                self.copy(&path, mount, mounts);
            }
        }
        self.mount_data_below(&path, mount, mounts);
        Ok(())
    }

    /// Mounts a volume for each data path at or below `path`.
    fn mount_data_below(&mut self, path: &Path, mount: &Mount, mounts: &mut Mounts) {
        for (inner, source) in self.data.clone() {
            let Ok(below) = inner.strip_prefix(path) else {
                continue;
            };
            let target = clean(&Path::new(&mount.target).join(below))
                .display()
                .to_string();
            if inner == path || !mounts.written_targets.contains(&target) {
                self.data_volume(
                    &inner,
                    &source,
                    &Mount {
                        target,
                        ..mount.clone()
                    },
                    mounts,
                );
            }
        }
    }

    /// A volume of the task, with what the path holds now.
    pub(super) fn copy(&mut self, path: &Path, mount: &Mount, mounts: &mut Mounts) {
        let name = mounts.next_name();
        if path.is_file() {
            self.extensions
                .sub_paths
                .insert(mount.target.clone(), Seed::FILE.to_owned());
        }
        mounts.add(
            json!({"name": name, "dockerVolumeConfiguration": {"scope": "task"}}),
            &Mount {
                is_read_only: true,
                ..mount.clone()
            },
        );
        self.project.seeds.insert(
            name,
            Seed {
                path: path.to_owned(),
                ..Seed::default()
            },
        );
    }

    fn data_volume(&mut self, path: &Path, source: &str, mount: &Mount, mounts: &mut Mounts) {
        let name = format!("{}_{}", self.project.name, unique(source));
        let volume = sticky(
            &name,
            &if source.starts_with(['~', '.']) {
                source.to_owned()
            } else {
                format!("./{source}")
            },
        );
        if path.is_file() {
            self.extensions
                .sub_paths
                .insert(mount.target.clone(), Seed::FILE.to_owned());
            if !mount.is_read_only && may_be_sqlite(path) {
                let why = "SQLite writes a journal beside this file, without which a crash loses data; mount the directory";
                self.project.notes.risk(&mount.item, why);
            }
            // A backup pauses the containers that have the volume itself.
            mounts.add(
                volume.clone(),
                &Mount {
                    target: format!("/.quorate-files/{name}"),
                    is_read_only: true,
                    ..mount.clone()
                },
            );
        }
        mounts.add(volume, mount);
        // One that cannot be looked at must fail when it is sent.
        if path.metadata().map_or_else(
            |error| error.kind() != std::io::ErrorKind::NotFound,
            |it| has_content(path) || it.uid() != 0 || it.mode() & 0o022 != 0,
        ) {
            let mount_points = BTreeSet::from_iter(
                self.data
                    .keys()
                    .filter(|it| *it != path)
                    .filter_map(|it| Some(it.strip_prefix(path).ok()?.to_owned())),
            );
            let mounted_files = mount_points
                .iter()
                .filter(|it| path.join(it).is_file())
                .cloned()
                .collect();
            self.project.seeds.insert(
                name,
                Seed {
                    path: path.to_owned(),
                    is_data: true,
                    mount_points,
                    mounted_files,
                },
            );
        }
    }
}
