//! Translates bind mounts of local paths. A path that a service writes becomes a sticky volume. A read-only path is copied to each task.
//!
//! A volume's name depends only on its own path. If one path lies inside another, the inner volume is also mounted inside the
//! outer mount, so that every service sees the same tree.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_resources::host_paths::is_system_path;
use quorate_resources::task_definition::{DockerVolume, Volume};

use super::item::{Item, Result};
use super::merge::clean;
use super::mounts::{Mount, Mounts, sticky};
use super::{Reader, unique};

/// Name endings of files that programs write. These files count as data even if they contain text.
const DATA_ENDINGS: [&str; 6] = [".db", ".sqlite", ".sqlite3", ".log", ".rdb", "acme.json"];

/// Local files that become the initial content of a volume.
#[derive(Clone, Default)]
pub struct Seed {
    /// A directory, or a file, which gets the name [`Seed::FILE`].
    pub path: PathBuf,
    /// Whether the seed fills a sticky volume, to which services can write.
    pub is_data: bool,
    /// Relative paths on which something else is mounted. They are created empty.
    pub mount_points: BTreeSet<PathBuf>,
    /// The mount points that are files rather than directories.
    pub mounted_files: BTreeSet<PathBuf>,
}

impl Seed {
    pub const FILE: &str = "file";
}

/// Whether the path is missing, or is a directory without entries. A path that cannot be read does not count as empty.
pub(super) fn is_empty(path: &Path) -> bool {
    path.read_dir().map_or_else(
        |error| error.kind() == std::io::ErrorKind::NotFound,
        // These files only make Git keep a directory whose content it ignores.
        |mut all| {
            all.all(|it| {
                it.is_ok_and(|it| {
                    matches!(
                        it.file_name().to_str(),
                        Some(".gitkeep" | ".keep" | ".gitignore")
                    )
                })
            })
        },
    )
}

fn has_content(path: &Path) -> bool {
    path.exists() && path.read_dir().map_or(true, |mut all| all.next().is_some())
}

const SQLITE_HEADER: &[u8] = b"SQLite format";

/// Reads the first bytes of a file. The result is empty if the file cannot be read.
fn header(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    let _ = std::fs::File::open(path)
        .and_then(|it| it.take(SQLITE_HEADER.len() as u64).read_to_end(&mut start));
    start
}

/// Detects an SQLite database by its header, or by its extension if the file is empty.
fn may_be_sqlite(path: &Path) -> bool {
    match &*header(path) {
        [] => path
            .extension()
            .is_some_and(|it| matches!(it.to_str(), Some("db" | "db3" | "sqlite" | "sqlite3"))),
        start => start == SQLITE_HEADER,
    }
}

/// Whether the service is expected to write to the path. A single file without `:ro` is usually configuration, so a file counts
/// only with an explicit `:rw` or if it looks like data.
fn is_data(path: &Path, read_only: Option<bool>) -> bool {
    read_only != Some(true)
        && (!path.is_file()
            || read_only == Some(false)
            || DATA_ENDINGS
                .iter()
                .any(|it| path.to_string_lossy().ends_with(it))
            || matches!(&*header(path), [] | SQLITE_HEADER))
}

impl Reader {
    /// Finds the local paths that become sticky volumes. Disabled services count too, so that a profile does not change where data is stored.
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
            // Paths built from `$PWD` become relative. A mount with equal source and target is left alone, because it is meant
            // for the machine's Docker.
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
                    is_data(&path, mount["read_only"].as_bool()),
                    path,
                    clean(Path::new(source)).display().to_string(),
                ));
            }
        }
        for (is_written, path, source) in &local {
            // A path below a writable directory is normally data too. But existing content in the project's own directory is source code.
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
            && !is_data(&path, mount.is_read_only.then_some(true));
        if source.starts_with('/') && !is_of_project && !self.data.contains_key(&path) {
            if !is_system_path(&path) {
                self.project.notes.differs(
                    &mount.item,
                    "this is a path on the instance, not on this machine",
                );
                mounts.has_host_data |= !mount.is_read_only;
                if path.starts_with(&self.directory)
                    && self.directory.parent().is_some()
                    && has_content(&path)
                {
                    self.project.notes.risk(&mount.item, "an absolute path is not uploaded, so the instance may not have this data; to upload it, use a path that starts with ./");
                }
            }
            mounts.add(Volume::of_host(mounts.next_name(), source), mount);
            return Ok(());
        }
        match path.metadata() {
            Ok(found) if !found.is_dir() && !found.is_file() => {
                return Err(mount.item.error(format!(
                    "{source} is neither a file nor a directory, so it cannot be sent to an instance"
                )));
            }
            _ if self.data.contains_key(&path) => {}
            Ok(found) if found.is_file() => {
                if !mount.is_read_only {
                    self.project
                        .notes
                        .differs(&mount.item, "mounted read-only, unless you add :rw");
                }
                return self.file(&path, None, mount, mounts);
            }
            Ok(_) => self.copy(&path, mount, mounts),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(mount.item.error(format!("{source}: {error}")));
            }
            Err(_) => {
                if !self.data.keys().any(|it| it.starts_with(&path)) {
                    self.project.notes.differs(
                        &mount.item,
                        "the path does not exist on this machine, so the mount is empty",
                    );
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

    /// Mounts a read-only, per-task volume with a copy of the path's current content.
    pub(super) fn copy(&mut self, path: &Path, mount: &Mount, mounts: &mut Mounts) {
        let name = mounts.next_name();
        if path.is_file() {
            self.extensions
                .sub_paths
                .insert(mount.target.clone(), Seed::FILE.to_owned());
        }
        let docker = DockerVolume {
            scope: "task".to_owned(),
            ..DockerVolume::default()
        };
        mounts.add(
            Volume {
                docker_volume_configuration: Some(docker),
                ..Volume::of_task(&name)
            },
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
            // Also mount the whole volume, because a backup pauses the containers that mount the volume itself.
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
        // An unreadable path gets a seed too, so that the upload reports the error.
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
        } else {
            self.project.empty_paths.insert(name, path.to_owned());
        }
    }

    /// Reads the `x-quorate` of a named volume, which names the directory that fills the volume.
    pub(super) fn import(&mut self, volume: &str, mut item: Item) -> Result<()> {
        super::domains::check_keys(&item, &["from"])?;
        let from = item.take("from");
        let path = self.local_path(&from.required()?);
        if path.exists() && !path.is_dir() {
            return Err(from.error("expected a directory"));
        }
        // The directory may be deleted once the volume has its data.
        if is_empty(&path) {
            self.project
                .empty_paths
                .insert(volume.to_owned(), path.clone());
        } else {
            let seed = Seed {
                path: path.clone(),
                is_data: true,
                ..Seed::default()
            };
            self.project.seeds.insert(volume.to_owned(), seed);
        }
        self.project.imports.insert(volume.to_owned(), path);
        Ok(())
    }
}
