//! The `registry` benchmark compares pulling and pushing a 500 MB layer with docker-registry, using curl. It also measures memory
//! use with a 5 GB layer, and counts elections during 50 pulls.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::cluster::Cluster;
use quorate_client::Client;
use serde_json::json;
use tokio::process::{Child, Command};

use super::Options;
use super::figure::{Figure, conclude};
use crate::harness::eventually;
use crate::tools::run;

const LIMIT: Duration = Duration::from_secs(300);
const PULLS: usize = 50;

/// A file of random bytes.
struct Layer {
    path: String,
    digest: String,
    bytes: u64,
}

impl Layer {
    fn new(folder: &Path, bytes: u64) -> Self {
        let path = folder.join("layer").display().to_string();
        let script = "head -c $1 /dev/zero | openssl enc -aes-128-ctr -K $(openssl rand -hex 16) -iv $(openssl rand -hex 16) | tee $0 | openssl sha256 -r; sync $0";
        let hash = run("sh", &["-c", script, &path, &bytes.to_string()]);
        Self {
            path,
            digest: format!("sha256:{hash:.64}"),
            bytes,
        }
    }
}

struct Server {
    origin: String,
    authorization: String,
}

impl Server {
    /// Runs curl, and returns the output that `format` selects.
    fn curl(&self, url: &str, format: &str, more: &[&str]) -> String {
        let url = if url.starts_with('/') {
            format!("{}{url}", self.origin)
        } else {
            url.to_owned()
        };
        run(
            "curl",
            &[
                &[
                    "-sSf",
                    "-o",
                    "/dev/null",
                    "-H",
                    &self.authorization,
                    "-H",
                    "Expect:",
                    "-w",
                    format,
                    &url,
                ],
                more,
            ]
            .concat(),
        )
    }

    /// Pushes the layer with the requests that Docker would send, and returns MB/s.
    fn push(&self, layer: &Layer) -> f64 {
        let (began, location) = (Instant::now(), "%header{location}");
        let url = self.curl("/v2/bench/blobs/uploads/", location, &["-X", "POST"]);
        let url = self.curl(&url, location, &["-X", "PATCH", "-T", &layer.path]);
        self.curl(
            &format!(
                "{url}{}digest={}",
                if url.contains('?') { '&' } else { '?' },
                layer.digest
            ),
            "",
            &["-X", "PUT"],
        );
        layer.bytes as f64 / began.elapsed().as_micros() as f64
    }

    /// Returns MB/s.
    fn pull(&self, layer: &Layer) -> f64 {
        let began = Instant::now();
        assert_eq!(
            self.curl(
                &format!("/v2/bench/blobs/{}", layer.digest),
                "%{size_download}",
                &[]
            ),
            layer.bytes.to_string()
        );
        layer.bytes as f64 / began.elapsed().as_micros() as f64
    }
}

async fn start_peer(folder: &Path) -> Result<(Server, Child)> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let config = json!({"version": "0.1", "log": {"level": "error"}, "http": {"addr": address}, "storage": {"filesystem": {"rootdirectory": folder.join("peer")}}});
    fs::write(folder.join("peer.yml"), config.to_string())?;
    let child = Command::new("docker-registry")
        .arg("serve")
        .arg(folder.join("peer.yml"))
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    eventually("docker-registry listens", LIMIT, || async {
        TcpStream::connect(address).ok()
    })
    .await;
    Ok((
        Server {
            origin: format!("http://{address}"),
            authorization: "Authorization:".to_owned(),
        },
        child,
    ))
}

async fn all_have(cluster: &Cluster, layer: &Layer) {
    let has = |name: &String| {
        cluster
            .directory()
            .join(name)
            .join("blobs")
            .join(layer.digest.replace(':', "-"))
            .exists()
    };
    eventually("every node has the layer", LIMIT, || async {
        cluster.names().iter().all(has).then_some(())
    })
    .await;
}

/// A line of each node's `/proc/PID/status`, in MiB.
fn memory_mib(cluster: &Cluster, name: &str) -> Result<Vec<f64>> {
    let read = |pid| -> Option<f64> {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        Some(
            status
                .split_once(name)?
                .1
                .split_whitespace()
                .next()?
                .parse::<f64>()
                .ok()?
                / 1024.0,
        )
    };
    cluster
        .members()
        .iter()
        .map(|member| {
            member
                .process
                .and_then(|it| read(it.pid))
                .context("a node has ended")
        })
        .collect()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs the benchmark, and returns whether every goal is met.
pub async fn registry(options: &Options) -> Result<bool> {
    let (folder, bytes) = (
        tempfile::tempdir()?,
        if options.quick {
            50_000_000
        } else {
            500_000_000
        },
    );
    let mut cluster = Cluster::launch(&options.cluster(folder.path().join("quorate")))?;
    cluster.serving(LIMIT).await?;
    let client = cluster.client(
        &[&eventually("a leader", LIMIT, || cluster.leader()).await],
        LIMIT,
    )?;
    let own = create_repository(&client).await?;
    let (peer, _running) = start_peer(folder.path()).await?;
    let term = async || {
        client.call_quorate("ListNodes", json!({})).await?["nodes"][0]["term"]
            .as_f64()
            .context("no term")
    };

    let mut layer = Layer::new(folder.path(), 10 * bytes);
    let (before, first_term) = (memory_mib(&cluster, "VmRSS:")?, term().await?);
    own.push(&layer);
    all_have(&cluster, &layer).await;
    let growth = memory_mib(&cluster, "VmHWM:")?
        .iter()
        .zip(before)
        .map(|(peak, before)| peak - before)
        .fold(0.0, f64::max);
    let mut figures = vec![
        Figure::new(
            format!(
                "memory growth of a node with a layer of {} MB",
                layer.bytes / 1_000_000
            ),
            growth,
            "MiB",
        )
        .at_most(64.0),
        Figure::new("elections during that push", term().await? - first_term, "").at_most(0.0),
    ];

    let (mut pushes, mut pulls) = (Vec::new(), Vec::new());
    ensure!(options.pairs() > 0, "--rounds must be positive");
    for _ in 0..options.pairs() {
        layer = Layer::new(folder.path(), bytes);
        pushes.push((peer.push(&layer), own.push(&layer)));
        all_have(&cluster, &layer).await;
        pulls.extend((0..3).map(|_| (peer.pull(&layer), own.pull(&layer))));
    }
    figures.extend(speed_figures("pull", &pulls, 0.9));
    figures.extend(speed_figures("push to three nodes", &pushes, 0.3));

    let before = term().await?;
    std::thread::scope(|threads| (0..PULLS).for_each(|_| drop(threads.spawn(|| own.pull(&layer)))));
    figures.push(
        Figure::new(
            format!("elections during {PULLS} pulls from the leader"),
            term().await? - before,
            "",
        )
        .at_most(0.0),
    );
    Ok(conclude("registry", &figures, options))
}

/// Creates the benchmark's repository, and returns the registry's address and authorization.
async fn create_repository(client: &Client) -> Result<Server> {
    eventually("a repository", LIMIT, || async {
        client
            .call_service(
                "ecr",
                "CreateRepository",
                json!({"repositoryName": "bench"}),
            )
            .await
            .ok()
    })
    .await;
    let token = client
        .call_service("ecr", "GetAuthorizationToken", json!({}))
        .await?;
    let token = token["authorizationData"][0]["authorizationToken"]
        .as_str()
        .context("no token")?;
    Ok(Server {
        origin: client.endpoint(),
        authorization: format!("Authorization: Basic {token}"),
    })
}

/// Each pair has the speed of docker-registry, then the speed of Quorate, in MB/s.
fn speed_figures(name: &str, pairs: &[(f64, f64)], goal: f64) -> [Figure; 2] {
    let of = |pick: fn(&(f64, f64)) -> f64| median(pairs.iter().map(pick).collect());
    [
        Figure::new(format!("{name}: Quorate"), of(|it| it.1), "MB/s"),
        Figure::new(
            format!("{name}: over docker-registry"),
            of(|it| it.1 / it.0),
            "",
        )
        .at_least(goal),
    ]
}
