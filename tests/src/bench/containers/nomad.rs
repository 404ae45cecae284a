//! Runs Nomad for comparison: one agent that is both server and client, with its state on disk.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::ask;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use super::{COMMAND, IMAGE, LIMIT, Sample, watch};
use crate::harness::eventually;
use crate::tools::{run, tool};

pub(super) const LABEL: &str = "com.hashicorp.nomad.alloc_id";
const ADDRESS: &str = "127.0.0.1:4646";
/// Configures Nomad not to contact cloud metadata services, Consul or the update server.
const CONFIGURATION: &str = r#"
bind_addr = "127.0.0.1"
disable_update_check = true
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
consul { auto_advertise = false, server_auto_join = false, client_auto_join = false }
server { enabled = true, bootstrap_expect = 1 }
client {
  enabled = true, network_interface = "lo", cpu_total_compute = 4000, gc_max_allocs = 10000, gc_disk_usage_threshold = 100
  options { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault", "driver.allowlist" = "docker" }
}
plugin "docker" { config { gc { image = false } } }
"#;

pub(super) struct Nomad {
    pub(super) process: Child,
    folder: TempDir,
}

async fn send(method: &str, path: &str, body: Value) -> Result<()> {
    let done = Command::new("curl")
        .args([
            "-s",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-X",
            method,
            "-d",
            &body.to_string(),
            &format!("http://{ADDRESS}/v1/{path}"),
        ])
        .output()
        .await?;
    ensure!(
        done.status.success(),
        "Nomad refused {path}: {}",
        String::from_utf8_lossy(&done.stdout)
    );
    Ok(())
}

async fn read(path: &str) -> Result<Value> {
    Ok(serde_json::from_str(
        &ask(ADDRESS, &format!("/v1/{path}")).await?.body,
    )?)
}

impl Nomad {
    pub(super) async fn start() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        std::fs::write(folder.path().join("nomad.hcl"), CONFIGURATION)?;
        // Use another tag, because Nomad always pulls `latest`.
        let _ = run("docker", &["tag", IMAGE, &format!("{IMAGE}:local")]);
        let process = Command::new(tool("QUORATE_NOMAD", "nomad"))
            .args(["agent", "-config=nomad.hcl", "-data-dir"])
            .arg(folder.path())
            .current_dir(&folder)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .context("start Nomad")?;
        eventually("Nomad's client is ready", LIMIT, || async {
            read("nodes").await.ok().filter(|it| {
                it[0]["Status"] == "ready" && it[0]["Drivers"]["docker"]["Healthy"] == true
            })
        })
        .await;
        Ok(Self { process, folder })
    }

    pub(super) async fn create(&self, name: &str, count: usize) -> Result<Sample> {
        let (config, began) = (
            json!({"image": format!("{IMAGE}:local"), "args": COMMAND}),
            Instant::now(),
        );
        let task = json!({"Name": "main", "Driver": "docker", "Config": config, "Resources": {"CPU": 8, "MemoryMB": 16}, "KillSignal": "SIGKILL", "LogConfig": {"MaxFiles": 1}});
        send("POST", "jobs", json!({"Job": {"ID": name, "TaskGroups": [{"Name": "main", "Count": count, "EphemeralDisk": {"SizeMB": 20}, "Tasks": [task]}]}})).await?;
        watch("nomad", count, began, || async {
            Ok(
                read(&format!("job/{name}/summary")).await?["Summary"]["main"]["Running"]
                    .as_u64()
                    .unwrap_or(0) as usize,
            )
        })
        .await
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        send("DELETE", &format!("job/{name}?purge=true"), Value::Null).await
    }
}

impl Drop for Nomad {
    fn drop(&mut self) {
        let _ = self.process.start_kill();
        let _ = std::process::Command::new("sh")
            .args(["-c", "grep -o \" $0/[^ ]*\" /proc/mounts | xargs -r umount"])
            .arg(self.folder.path())
            .status();
    }
}
