//! Looks for the host paths that projects mount, so that their tasks are placed on a machine that has them.

use std::io::ErrorKind;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_proto::agent::HostPath;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// How often the paths are looked for again.
const INTERVAL: Duration = Duration::from_secs(5);

/// The search for the paths. It runs on its own thread, because a path on a network file system can block.
#[derive(Default)]
pub(super) struct PathSearch {
    wanted: Vec<String>,
    began_at: Option<Instant>,
    running: Option<JoinHandle<Vec<HostPath>>>,
    found: Vec<HostPath>,
}

impl PathSearch {
    /// Takes the paths that a node asks for.
    pub(super) fn ask(&mut self, wanted: Vec<String>) {
        let is_due =
            wanted != self.wanted || self.began_at.is_none_or(|it| it.elapsed() > INTERVAL);
        if wanted.is_empty() {
            self.found.clear();
        } else if is_due && self.running.is_none() {
            self.wanted.clone_from(&wanted);
            self.began_at = Some(Instant::now());
            self.running = Some(tokio::task::spawn_blocking(|| {
                wanted.into_iter().map(look).collect()
            }));
        }
    }

    /// The result of the last search that has ended.
    pub(super) fn report(&mut self) -> Vec<HostPath> {
        if let Some(ended) = self
            .running
            .take_if(|it| it.is_finished())
            .and_then(|it| it.now_or_never())
        {
            self.found = ended.unwrap_or_default();
        }
        self.found.clone()
    }
}

/// A path that the agent may not read counts as present, because the engine can mount it.
fn look(path: String) -> HostPath {
    let (exists, is_empty) = match std::fs::read_dir(&path) {
        Ok(mut entries) => (true, entries.next().is_none()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => (true, false),
        Err(_) => (std::fs::exists(&path).unwrap_or(false), false),
    };
    HostPath {
        path,
        exists,
        is_empty,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_file_and_a_directory_with_entries_have_content() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("empty")).unwrap();
        std::fs::write(root.path().join("file"), "").unwrap();
        let seen = ["", "empty", "file", "missing", "file/below"].map(|name| {
            let found = super::look(root.path().join(name).display().to_string());
            (found.exists, found.is_empty)
        });
        assert_eq!(
            seen,
            [
                (true, false),
                (true, true),
                (true, false),
                (false, false),
                (false, false)
            ]
        );
    }
}
