//! The files with tasks' identity tokens, which an AWS SDK exchanges for the credentials of an AWS role.
//!
//! Each task has a directory that its containers mount, so that a new token replaces the old token atomically. The directories
//! are on disk, so that a container can start again after a reboot while no node answers.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_proto::agent::request::Kind;
use tokio::time::timeout;

use crate::clock;
use crate::connection::task_requests::NodeClient;
use crate::runtime::TaskId;

/// Where containers see their task's directory.
pub(crate) const MOUNT_POINT: &str = "/var/run/secrets/quorate";
pub(crate) const FILE: &str = "token";
/// A token lasts an hour, so a task always has one that outlasts 40 minutes without the control plane.
const RENEW_AFTER_MS: i64 = 20 * 60_000;
const NODE_WAIT: Duration = Duration::from_secs(15);

/// The directory that holds the directories of all tasks.
pub(crate) struct IdentityTokens(PathBuf);

impl IdentityTokens {
    pub(super) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("identity-tokens"))
    }

    fn directory(&self, task: TaskId) -> PathBuf {
        self.0.join(task.to_string())
    }

    /// Returns the task's directory with a token in it. If no node answers, an old token has to do until the next renewal.
    pub(crate) async fn provide(&self, node: &NodeClient, task: TaskId) -> Result<PathBuf, String> {
        let directory = self.directory(task);
        if self.is_due(task)
            && let Err(why) = self.renew(node, task).await
            && !directory.join(FILE).exists()
        {
            return Err(why);
        }
        Ok(directory)
    }

    /// The tasks whose token has to be renewed.
    pub(super) fn due(&self) -> Vec<TaskId> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let tasks = entries.filter_map(|it| TaskId::parse(it.file_name().to_str()?));
        tasks
            .filter(|it| self.directory(*it).join(FILE).exists() && self.is_due(*it))
            .collect()
    }

    fn is_due(&self, task: TaskId) -> bool {
        let written = fs::metadata(self.directory(task).join(FILE)).and_then(|it| it.modified());
        let written = written
            .ok()
            .and_then(|it| jiff::Timestamp::try_from(it).ok());
        written.is_none_or(|it| (clock::wall_ms() - it.as_millisecond()).abs() >= RENEW_AFTER_MS)
    }

    pub(super) async fn renew(&self, node: &NodeClient, task: TaskId) -> Result<(), String> {
        let answer = timeout(NODE_WAIT, node.request(task, Kind::IdentityToken(true))).await;
        let token = answer
            .map_err(|_| "no node answered".to_owned())??
            .remove("token");
        self.write(task, &token.unwrap_or_default())
            .map_err(|error| format!("it cannot be written: {error}"))
    }

    /// Any user in a container can read the file. On the host, only the agent's user can.
    fn write(&self, task: TaskId, token: &str) -> io::Result<()> {
        let directory = self.directory(task);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&directory)?;
        fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
        let next = directory.join(".next");
        fs::write(&next, token)?;
        fs::set_permissions(&next, Permissions::from_mode(0o644))?;
        fs::rename(next, directory.join(FILE))
    }

    pub(super) fn remove(&self, task: TaskId) {
        if let Err(error) = quorate_files::remove_dir(&self.directory(task)) {
            tracing::warn!(%task, %error, "cannot remove the task's identity token");
        }
    }
}
