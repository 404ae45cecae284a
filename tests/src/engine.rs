//! Runs a private Docker engine for one test, with the test image loaded.

use std::fs::File;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::ecs::{IMAGE, TASK_LIMIT};
use crate::harness::eventually;
use crate::tools::run;

/// A private `dockerd` process, which is stopped on drop.
#[derive(Debug)]
pub struct Engine {
    folder: TempDir,
    /// The launcher command before `dockerd`, and the flags after it.
    words: (String, String),
    process: Option<Child>,
}

impl Engine {
    /// Starts an engine. `launcher` is a command prefix that enters a network namespace. If it is empty, the test must already be
    /// in a new namespace.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn new(launcher: &str, flags: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut engine = Self {
            folder,
            words: (launcher.to_owned(), flags.to_owned()),
            process: None,
        };
        engine.start().await;
        let loaded = run(
            "sh",
            &[
                "-c",
                "docker save $0 | docker --host $1 load",
                IMAGE,
                &engine.host(),
            ],
        );
        assert!(loaded.contains(IMAGE), "{loaded}");
        engine
    }

    /// Returns the engine's URL, for `docker --host`.
    #[must_use]
    pub fn host(&self) -> String {
        format!("unix://{}/docker.sock", self.folder.path().display())
    }

    /// Restarts the engine after [`Self::stop`].
    ///
    /// # Panics
    /// If it does not answer in time.
    pub async fn start(&mut self) {
        let script = "PATH=$PATH:/usr/sbin:/sbin; echo $3 >daemon.json
            exec $1 dockerd --host $0 --config-file $PWD/daemon.json --data-root $PWD/data --exec-root $PWD/run \
            --pidfile $PWD/pid $2 --containerd-namespace quorate-test";
        let log = File::create(self.folder.path().join("log")).expect("a file can be written");
        let mut command = Command::new("sh");
        // `tests/with-docker --newer` sets it.
        let config = match std::env::var_os("QUORATE_TEST_CONTAINERD_STORE") {
            Some(_) => {
                r#"{"storage-driver": "native", "features": {"containerd-snapshotter": true}}"#
            }
            None => r#"{"storage-driver": "vfs"}"#,
        };
        command.args([
            "-c",
            script,
            &self.host(),
            &self.words.0,
            &self.words.1,
            config,
        ]);
        self.process = Some(
            command
                .current_dir(self.folder.path())
                .stderr(log)
                .spawn()
                .expect("dockerd starts"),
        );
        eventually("the engine answers", TASK_LIMIT, || async {
            let asked = Command::new("docker")
                .args(["--host", &self.host(), "version"])
                .output();
            asked.ok()?.status.success().then_some(())
        })
        .await;
    }

    /// Stops the engine with SIGTERM.
    pub fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = kill_process(Pid::from_child(&process), Signal::TERM);
            let _ = process.wait();
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let remove = "docker --host $0 ps -aq | xargs -r docker --host $0 rm --force";
        let _ = Command::new("sh")
            .args(["-c", remove, &self.host()])
            .output();
        self.stop();
        let unmount = "grep -o \" $0/[^ ]*\" /proc/mounts | sort -r | xargs -r umount";
        let _ = Command::new("sh")
            .args(["-c", unmount])
            .arg(self.folder.path())
            .output();
    }
}

/// Asserts that the calling thread's network namespace has only a loopback interface.
///
/// # Panics
/// If the namespace has another interface.
pub fn assert_isolated() {
    let links = run("ip", &["-brief", "link"]);
    assert!(
        !links.contains("docker0") && !links.contains("eth0"),
        "run it with tests/isolate: {links}"
    );
}
