//! The files of a task on the host: its directory in the agent's data directory, and its secret files, by default on tmpfs.
//!
//! The task's directory is created before any of its other resources, so a restarted agent can find leftovers by listing the directories.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_resources::extensions::BASE64_SUFFIX;

use super::api::Mount;
use super::volumes::bind;
use crate::config::Config;
use crate::runtime::{ContainerKey, ContainerSpec, TaskId};
use crate::tasks::metadata::identity_tokens;

const SHARED_MEMORY: &str = "/dev/shm";
/// `f_type` of tmpfs (`linux/magic.h`).
const TMPFS_MAGIC: i128 = 0x0102_1994;
/// The SELinux label that lets any container use a file. Only containers that mount the file can see it.
const CONTAINER_LABEL: &[u8] = b"system_u:object_r:container_file_t:s0";

pub(super) struct TaskFiles {
    tasks: PathBuf,
    /// Where secret files are written, and where they were written before the setting `keep-secret-files` changed.
    secrets: PathBuf,
    other_secrets: PathBuf,
    /// The engine enforces SELinux, and does not label what it mounts by path.
    needs_labels: bool,
}

impl TaskFiles {
    pub(super) fn new(config: &Config, needs_labels: bool) -> Self {
        let in_memory = Path::new(SHARED_MEMORY).join(format!(
            "quorate-secrets-{}",
            rustix::process::geteuid().as_raw()
        ));
        let on_disk = config.data_dir.join("secrets");
        let (secrets, other_secrets) = if config.keep_secret_files {
            (on_disk, in_memory)
        } else {
            (in_memory, on_disk)
        };
        Self {
            tasks: config.data_dir.join("tasks"),
            secrets,
            other_secrets,
            needs_labels,
        }
    }

    pub(super) fn has_secrets(&self, key: &ContainerKey) -> bool {
        [&self.secrets, &self.other_secrets]
            .iter()
            .any(|it| it.join(key.task.to_string()).join(&key.container).exists())
    }

    /// Whether secret files would stay in memory.
    pub(super) fn has_tmpfs() -> bool {
        rustix::fs::statfs(SHARED_MEMORY).is_ok_and(|found| i128::from(found.f_type) == TMPFS_MAGIC)
    }

    pub(super) fn create_directory(&self, task: TaskId) -> io::Result<PathBuf> {
        let directory = self.tasks.join(task.to_string());
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)?;
        Ok(directory)
    }

    pub(super) fn has_directory(&self, task: TaskId) -> bool {
        self.tasks.join(task.to_string()).exists()
    }

    /// The tasks that have a directory.
    pub(super) fn tasks(&self) -> Vec<TaskId> {
        let entries = fs::read_dir(&self.tasks).into_iter().flatten().flatten();
        entries
            .filter_map(|entry| TaskId::parse(entry.file_name().to_str()?))
            .collect()
    }

    /// Creates the directory for the log router's socket. It is world-writable, because the router may run as any user.
    pub(super) fn socket_directory(&self, task: TaskId) -> io::Result<PathBuf> {
        let directory = self.create_directory(task)?.join("socket");
        fs::create_dir_all(&directory)?;
        fs::set_permissions(&directory, Permissions::from_mode(0o777))?;
        self.label(&directory)?;
        Ok(directory)
    }

    /// Writes the container's secret files and returns their mounts. By default any user in the container can read them. On the
    /// host, only the agent's user can.
    pub(super) fn write_secrets(&self, spec: &ContainerSpec) -> io::Result<Vec<Mount>> {
        if spec.resolved.files.is_empty() {
            return Ok(Vec::new());
        }
        let key = &spec.tag.key;
        self.create_directory(key.task)?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.secrets)?;
        // Verify the directory, because any user can create a name in /dev/shm.
        let found = fs::symlink_metadata(&self.secrets)?;
        if !found.is_dir()
            || found.uid() != rustix::process::geteuid().as_raw()
            || found.mode() & 0o077 != 0
        {
            return Err(io::Error::other(format!(
                "cannot store secret files: {} must be a directory that only the agent's user can access",
                self.secrets.display()
            )));
        }
        let directory = self.secrets.join(key.task.to_string()).join(&key.container);
        fs::create_dir_all(&directory)?;
        let files = spec
            .resolved
            .files
            .iter()
            .enumerate()
            .map(|(number, (target, content))| {
                let path = directory.join(number.to_string());
                let (target, content) = file_content(target, content)?;
                let mut file = fs::File::create(&path)?;
                file.write_all(&content)?;
                let wanted = spec.options.extensions.file_modes.get(target);
                fs::set_permissions(
                    &path,
                    Permissions::from_mode(wanted.map_or(0o644, |it| it.mode & 0o777)),
                )?;
                if let Some(it) = wanted.filter(|_| rustix::process::geteuid().is_root()) {
                    std::os::unix::fs::chown(&path, Some(it.uid), Some(it.gid))?;
                }
                self.label(&path)?;
                file.sync_all()?;
                directory
                    .ancestors()
                    .take(3)
                    .try_for_each(|it| fs::File::open(it)?.sync_all())?;
                Ok(bind(&path, target, true))
            });
        files.collect()
    }

    /// The mount of the task's identity token, if the container gets one.
    pub(super) fn token_mount(&self, spec: &ContainerSpec) -> io::Result<Option<Mount>> {
        let Some(directory) = &spec.resolved.token_directory else {
            return Ok(None);
        };
        // Later tokens inherit the label of the directory.
        self.label(directory)?;
        self.label(&directory.join(identity_tokens::FILE))?;
        Ok(Some(bind(directory, identity_tokens::MOUNT_POINT, true)))
    }

    fn label(&self, path: &Path) -> io::Result<()> {
        if self.needs_labels {
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::setxattr(path, "security.selinux", CONTAINER_LABEL, flags)?;
        }
        Ok(())
    }

    pub(super) fn remove_secrets(&self, task: TaskId) -> io::Result<()> {
        let _ = quorate_files::remove_dir(&self.other_secrets.join(task.to_string()));
        quorate_files::remove_dir(&self.secrets.join(task.to_string()))
    }

    pub(super) fn remove_directory(&self, task: TaskId) -> io::Result<()> {
        quorate_files::remove_dir(&self.tasks.join(task.to_string()))
    }
}

/// The path of a secret file in the container, and the file's bytes.
fn file_content<'a>(name: &'a str, value: &str) -> io::Result<(&'a str, Vec<u8>)> {
    let Some(path) = name.strip_suffix(BASE64_SUFFIX) else {
        return Ok((name, value.into()));
    };
    // The decoder's own error would quote a byte of the secret.
    let bytes = BASE64_STANDARD
        .decode(value)
        .map_err(|_| io::Error::other(format!("the secret for {path} is not base64")))?;
    Ok((path, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn under_selinux_a_mounted_directory_is_labelled_for_containers() {
        let directory = tempfile::tempdir().unwrap();
        let task = crate::machine::gpus::tests::asking("a", 0).tag.key.task;
        let path = TaskFiles::new(
            &Config {
                data_dir: directory.path().to_owned(),
                ..Config::default()
            },
            true,
        )
        .socket_directory(task)
        .unwrap();
        let mut label = [0; 64];
        let length = rustix::fs::getxattr(&path, "security.selinux", &mut label[..]).unwrap();
        assert!(label[..length].starts_with(CONTAINER_LABEL));
    }
}
