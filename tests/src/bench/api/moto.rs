//! Runs moto, a popular AWS emulator, as a single server process for the `api` benchmark.

use std::fs::File;
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_client::{Client, ClientConfig};
use serde_json::json;
use tempfile::TempDir;

use crate::ecs::CLUSTER;
use crate::harness::eventually;

const READY_LIMIT: Duration = Duration::from_secs(60);
const CALL_LIMIT: Duration = Duration::from_secs(60);

/// The number of instances. Each has 7,482 MiB and a task needs 4 MiB. moto fills them in order.
const INSTANCES: usize = 20;

/// A moto server process, which is killed on drop.
pub(super) struct Moto {
    port: u16,
    child: Child,
    version: String,
    _folder: TempDir,
}

impl Moto {
    /// Starts the server and registers instances to place tasks on.
    pub(super) async fn start() -> Result<Self> {
        let python = PathBuf::from(
            std::env::var_os("QUORATE_MOTO_PYTHON")
                .context("QUORATE_MOTO_PYTHON, which tests/bench sets, is not set")?,
        );
        let version = version(&python)?;
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let folder = tempfile::tempdir()?;
        let log = File::create(folder.path().join("moto.log"))?;
        // setpriv makes the server exit when the benchmark does, even after a crash.
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--"])
            .arg(&python)
            .args(["-m", "moto.server", "-H", "127.0.0.1", "-p"])
            .arg(port.to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .context("start moto's server")?;
        let moto = Self {
            port,
            child,
            version,
            _folder: folder,
        };
        let client = moto.client()?;
        eventually("moto serves", READY_LIMIT, || async {
            client.call("ListClusters", json!({})).await.ok()
        })
        .await;
        client
            .call("CreateCluster", json!({"clusterName": CLUSTER}))
            .await
            .context("create a cluster")?;
        for machine in machines(&python, port)? {
            let document = json!({"instanceId": machine}).to_string();
            let instance = json!({"cluster": CLUSTER, "instanceIdentityDocument": document});
            client
                .call("RegisterContainerInstance", instance)
                .await
                .context("register an instance")?;
        }
        Ok(moto)
    }

    pub(super) fn version(&self) -> &str {
        &self.version
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns `count` clients that do not share connections.
    pub(super) fn clients(&self, count: usize) -> Result<Vec<Client>> {
        (0..count).map(|_| self.client()).collect()
    }

    fn client(&self) -> Result<Client> {
        Ok(Client::new(ClientConfig {
            endpoints: vec![format!("http://127.0.0.1:{}", self.port)],
            region: "us-east-1".to_owned(),
            access_key_id: "bench".to_owned(),
            secret_access_key: "bench".to_owned(),
            session_token: None,
            timeout: CALL_LIMIT,
        })?)
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        // Ignore the error: the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Creates instances in moto's emulated EC2, because its ECS registers no others.
fn machines(python: &PathBuf, port: u16) -> Result<Vec<String>> {
    const START: &str = r#"
import sys, boto3
ec2 = boto3.client("ec2", "us-east-1", endpoint_url=sys.argv[1], aws_access_key_id="bench", aws_secret_access_key="bench")
count = int(sys.argv[2])
started = ec2.run_instances(ImageId="ami-12c6146b", MinCount=count, MaxCount=count)
print(*(machine["InstanceId"] for machine in started["Instances"]))
"#;
    let endpoint = format!("http://127.0.0.1:{port}");
    let started = Command::new(python)
        .args(["-c", START, &endpoint, &INSTANCES.to_string()])
        .output()
        .context("start machines in moto")?;
    let said = String::from_utf8_lossy(&started.stderr);
    anyhow::ensure!(started.status.success(), "moto starts no machines: {said}");
    let names = String::from_utf8_lossy(&started.stdout);
    Ok(names.split_whitespace().map(str::to_owned).collect())
}

fn version(python: &PathBuf) -> Result<String> {
    let asked = Command::new(python)
        .args(["-c", "import moto; print(moto.__version__)"])
        .output()
        .context("ask moto for its version")?;
    let text = String::from_utf8_lossy(&asked.stdout).trim().to_owned();
    anyhow::ensure!(!text.is_empty(), "{} has no moto", python.display());
    Ok(text)
}
