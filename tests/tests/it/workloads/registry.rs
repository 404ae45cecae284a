//! Debian's `docker-registry` on loopback, with a password.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use quorate_tests::ecs::{IMAGE, TASK_LIMIT};
use quorate_tests::harness::eventually;
use quorate_tests::tools::run;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tempfile::TempDir;

pub(super) const USER: &str = "team";
/// A password whose base64 encoding contains `+` and `/` at any alignment.
pub(super) const PASSWORD: &str = "registry~~~???password";
/// `USER:PASSWORD` in base64.
const AUTH: &str = "dGVhbTpyZWdpc3RyeX5+fj8/P3Bhc3N3b3Jk";

pub(super) struct Registry {
    address: String,
    process: Child,
    folder: TempDir,
}

impl Registry {
    pub(super) async fn start() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let address = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let address = address.expect("a free port").to_string();
        let path = |name: &str| folder.path().join(name);
        let config = json!({
            "version": "0.1", "http": {"addr": address}, "storage": {"filesystem": {"rootdirectory": path("data")}},
            "auth": {"htpasswd": {"realm": "test", "path": path("htpasswd")}},
        });
        for (name, content) in [
            ("htpasswd", run("htpasswd", &["-Bbn", USER, PASSWORD])),
            ("registry.yml", config.to_string()),
            (
                "config.json",
                json!({"auths": {&address: {"auth": AUTH}}}).to_string(),
            ),
        ] {
            fs::write(path(name), content).expect("a file can be written");
        }
        let mut command = Command::new("docker-registry");
        command
            .arg("serve")
            .arg(path("registry.yml"))
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let process = command.spawn().expect("docker-registry starts");
        let registry = Self {
            address,
            process,
            folder,
        };
        eventually("the registry listens", TASK_LIMIT, || async {
            TcpStream::connect(&registry.address).ok()
        })
        .await;
        registry
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The directory of a Docker `config.json` that has the password.
    pub(super) fn docker_config(&self) -> &Path {
        self.folder.path()
    }

    pub(super) fn image(&self) -> String {
        format!("{}/app:latest", self.address)
    }

    /// Moves the tag to busybox with `VERSION` in its environment, and leaves no copy in the engine.
    pub(super) fn publish(&self, version: u32) {
        let made = run("docker", &["create", IMAGE]);
        let change = format!("ENV VERSION={version}");
        let id = run("docker", &["commit", "--change", &change, made.trim()]);
        run_quietly(&["rm", made.trim()]);
        // The engine may hold the previous version under this tag; it gets the tag back.
        let previous = run("docker", &["images", "--quiet", &self.image()]);
        run_quietly(&["tag", id.trim(), &self.image()]);
        run_quietly(&[
            "--config",
            &self.docker_config().to_string_lossy(),
            "push",
            &self.image(),
        ]);
        run_quietly(&["rmi", &self.image()]);
        if !previous.is_empty() {
            run_quietly(&["tag", previous.trim(), &self.image()]);
        }
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("the registry is our child");
    }
}

fn run_quietly(arguments: &[&str]) {
    drop(run("docker", arguments));
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let repository = format!("{}/app", self.address);
        if let Ok(listed) = Command::new("docker")
            .args(["images", "--quiet", &repository])
            .output()
        {
            let ids = String::from_utf8_lossy(&listed.stdout).into_owned();
            let _ = Command::new("docker")
                .args(["rmi", "--force"])
                .args(ids.lines())
                .output();
        }
    }
}
