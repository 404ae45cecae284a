//! Runs the hooks of the agent's settings when the control plane names one.
//!
//! A hook may restart the agent or the machine, so it runs detached and its state is kept in `hook/` in the data directory.
//! `run.json` is written before the hook starts. `output` stays locked while the hook's processes run. `exit` holds the exit
//! code.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::process::Stdio;

use quorate_proto::agent::{HookReport, HookRequest};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tracing::info;

use crate::config::Config;

pub(crate) const HOOKS_MAX: usize = 32;
const OUTPUT_BYTES: u64 = 4000;
/// What a shell reports of a process that SIGKILL ended.
const KILLED: i32 = 137;
/// Enforces the timeout, also while no agent runs. Holds back the exit code during a shutdown, so that an instance is not activated just before it goes down.
const WRAPPER: &str = r#"timeout -s KILL "$2" /bin/sh -c "$0"; code=$?
while [ -e /run/systemd/shutdown/scheduled ] || [ "$(systemctl is-system-running 2>/dev/null)" = stopping ]; do sleep 1; done
echo $code >"$1/exit.new" && mv "$1/exit.new" "$1/exit""#;

#[derive(Serialize, Deserialize)]
struct Run {
    id: String,
    boot: String,
}

/// Starts the requested hook run unless it has already started, and returns its status.
pub type HookRunner = std::sync::Arc<dyn Fn(&HookRequest) -> HookReport + Send + Sync>;

pub(crate) struct Hooks {
    commands: BTreeMap<String, String>,
    directory: PathBuf,
    /// Differs after each start of the machine, also where the machine is a container.
    boot: String,
}

impl Hooks {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            commands: config.hooks.clone(),
            directory: std::path::absolute(config.data_dir.join("hook")).unwrap_or_default(),
            boot: crate::machine::host::boot_id(),
        }
    }

    pub(crate) fn into_runner(self) -> HookRunner {
        std::sync::Arc::new(move |request| self.poll(request))
    }

    fn poll(&self, request: &HookRequest) -> HookReport {
        let known = fs::read(self.directory.join("run.json"))
            .ok()
            .and_then(|bytes| serde_json::from_slice::<Run>(&bytes).ok());
        let outcome = match known.filter(|run| run.id == request.id) {
            Some(run) => self.outcome(&run),
            None => self
                .start(request)
                .err()
                .map(|error| Err(format!("it cannot be started: {error}"))),
        };
        let has_ended = outcome.is_some();
        let error = outcome.and_then(Result::err).unwrap_or_default();
        let output = if error.is_empty() {
            String::new()
        } else {
            self.output().unwrap_or_default()
        };
        HookReport {
            id: request.id.clone(),
            has_ended,
            error,
            output,
        }
    }

    fn start(&self, request: &HookRequest) -> io::Result<()> {
        quorate_files::remove_dir(&self.directory)?;
        let line = self
            .commands
            .get(&request.name)
            .ok_or_else(|| io::Error::other("the agent's settings have no such hook"))?;
        fs::create_dir_all(&self.directory)?;
        fs::set_permissions(
            &self.directory,
            std::os::unix::fs::PermissionsExt::from_mode(0o700),
        )?;
        let output = File::options()
            .append(true)
            .create(true)
            .open(self.directory.join("output"))?;
        output.lock()?;
        self.save(&Run {
            id: request.id.clone(),
            boot: self.boot.clone(),
        })?;
        info!(hook = request.name, "running a hook");
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", WRAPPER, line])
            .arg(&self.directory)
            .arg(request.timeout_s.max(1).to_string())
            .current_dir("/")
            .process_group(0);
        for variable in ["NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC"] {
            command.env_remove(variable);
        }
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .map(drop)
    }

    /// The result of the run, or `None` while the hook is still running.
    fn outcome(&self, run: &Run) -> Option<Result<(), String>> {
        // Check the lock first: a hook writes its exit code before it releases the lock.
        let (is_running, code) = (self.is_running(), self.exit_code());
        Some(match code {
            Some(0) => Ok(()),
            Some(KILLED) => Err("it ran out of time, or was killed".to_owned()),
            // A hook that reboots the machine may be killed by that shutdown, which counts as success.
            None | Some(129..) if run.boot != self.boot => Ok(()),
            Some(code) => Err(format!("it exited with {code}")),
            None if is_running => return None,
            None => Err("it was killed".to_owned()),
        })
    }

    fn save(&self, run: &Run) -> io::Result<()> {
        quorate_files::write_private(&self.directory.join("run.json"), &serde_json::to_vec(run)?)
    }

    fn is_running(&self) -> bool {
        File::open(self.directory.join("output")).is_ok_and(|file| file.try_lock().is_err())
    }

    fn exit_code(&self) -> Option<i32> {
        fs::read_to_string(self.directory.join("exit"))
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    fn output(&self) -> io::Result<String> {
        let (mut file, mut bytes) = (File::open(self.directory.join("output"))?, Vec::new());
        file.seek(SeekFrom::Start(
            file.metadata()?.len().saturating_sub(OUTPUT_BYTES),
        ))?;
        file.take(OUTPUT_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use super::*;

    fn hooks(directory: &Path, line: &str) -> Hooks {
        Hooks::new(&Config {
            data_dir: directory.to_owned(),
            hooks: [("patch".to_owned(), line.to_owned())].into(),
            ..Config::default()
        })
    }

    fn request(id: &str, timeout_s: u64) -> HookRequest {
        HookRequest {
            id: id.to_owned(),
            name: "patch".to_owned(),
            timeout_s,
        }
    }

    /// Each poll uses a new `Hooks`, as if the agent had restarted.
    async fn ended(directory: &Path, line: &str, request: &HookRequest) -> HookReport {
        loop {
            let report = hooks(directory, line).poll(request);
            if report.has_ended {
                return report;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    #[tokio::test]
    async fn a_hook_runs_once_for_each_id_across_restarts_of_the_agent() {
        let directory = tempfile::tempdir().unwrap();
        let count = directory.path().join("count");
        let line = format!("echo run >>{}", count.display());
        for id in ["1", "1", "2"] {
            assert_eq!(
                ended(directory.path(), &line, &request(id, 60)).await.error,
                ""
            );
        }
        assert_eq!(fs::read_to_string(count).unwrap(), "run\nrun\n");
    }

    #[tokio::test]
    async fn a_failure_a_hang_and_an_unknown_name_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let failed = ended(
            directory.path(),
            "seq 9999; echo no space >&2; exit 3",
            &request("1", 60),
        )
        .await;
        assert_eq!(
            (failed.error.as_str(), failed.output.len()),
            ("it exited with 3", 4000)
        );
        assert!(failed.output.ends_with("9999\nno space\n"));
        let hung = ended(
            directory.path(),
            "echo waiting; sleep 600",
            &request("2", 2),
        )
        .await;
        assert_eq!(
            (hung.error.as_str(), &hung.output[..8]),
            ("it ran out of time, or was killed", "waiting\n")
        );
        let unknown = HookRequest {
            name: "echo x".to_owned(),
            ..request("3", 60)
        };
        assert!(
            ended(directory.path(), "true", &unknown)
                .await
                .error
                .contains("no such hook")
        );
    }

    #[tokio::test]
    async fn a_hook_that_a_reboot_ends_has_succeeded() {
        let directory = tempfile::tempdir().unwrap();
        let (mut hooks, request) = (hooks(directory.path(), "sleep 1"), request("1", 60));
        assert!(!hooks.poll(&request).has_ended);
        hooks.boot = "another".to_owned();
        assert_eq!(
            hooks.poll(&request),
            HookReport {
                id: "1".to_owned(),
                has_ended: true,
                ..HookReport::default()
            }
        );
    }
}
