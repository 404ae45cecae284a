//! Tests the alerts and the dashboard with a real Prometheus. Every metric that they query must exist. No alert may fire on a
//! healthy cluster, and an alert must fire when a node dies.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_chaos::cluster::{Cluster, ask};
use quorate_tests::harness::{TestCluster, eventually};
use serde_json::{Value, json};

/// The timeout for a query result on a busy machine. Rates need two scrapes, one second apart.
const LIMIT: Duration = Duration::from_secs(60);
/// Prometheus' own port is 9090; above it nothing of ours listens.
const PORTS: std::ops::Range<u16> = 9_190..9_290;

#[test]
fn alerts_fire_when_they_should_and_not_before() {
    let mut promtool = Command::new("promtool");
    promtool.args(["test", "rules", "tests/alerts.yml"]);
    let output = promtool.current_dir(root()).output();
    let output = output.unwrap_or_else(|error| panic!("promtool: {error}"));
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test]
async fn every_figure_that_is_asked_for_is_there() {
    let mut cluster = TestCluster::start(|options| options.agents = 1).await;
    let any = cluster.any();
    any.run(&any.register_sleeper("figures").await, 1).await;
    any.refused("DeleteCluster", json!({"cluster": "nobody"}))
        .await;

    let prometheus = Prometheus::watch(&cluster);
    prometheus.has("sum(up) == 3").await;
    for query in dashboard() {
        prometheus.has(&query).await;
    }
    let rules = prometheus.rules().await;
    for rule in &rules {
        assert_eq!(
            (&rule["health"], &rule["state"]),
            (&json!("ok"), &json!("inactive")),
            "{rule}"
        );
        for figure in figures(text(&rule["query"])) {
            prometheus.has(&figure).await;
        }
        leads_somewhere(&rule["annotations"]);
    }

    let follower = cluster.followers().await.remove(0);
    cluster.kill(&follower).expect("a node can be killed");
    prometheus
        .has("ALERTS{alertname=\"QuorateNodeDown\"}")
        .await;
}

/// The queries of all panels, with the dashboard's variables filled in as Grafana would.
fn dashboard() -> Vec<String> {
    let text = fs::read_to_string(root().join("deploy/grafana/quorate.json"));
    let dashboard: Value =
        serde_json::from_str(&text.expect("the dashboard is there")).expect("it is JSON");
    let panels = dashboard["panels"].as_array().expect("it has panels");
    let targets = panels
        .iter()
        .flat_map(|panel| panel["targets"].as_array().expect("a panel asks something"));
    let fill = |target: &Value| {
        self::text(&target["expr"])
            .replace("$job", "quorate")
            .replace("$__rate_interval", "10s")
    };
    targets.map(fill).collect()
}

/// Returns the metric names in a query.
fn figures(query: &str) -> BTreeSet<String> {
    let words = query.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    words
        .filter(|word| word.starts_with("quorate_") || *word == "up")
        .map(str::to_owned)
        .collect()
}

/// Each alert names a section of the runbook.
fn leads_somewhere(annotations: &Value) {
    let runbook = fs::read_to_string(root().join("docs/how-to/runbook.md")).expect("it is there");
    let anchor = |head: &str| {
        let head = head.trim_start_matches('#').trim().to_lowercase();
        format!("runbook.md#{}", head.replace(' ', "-"))
    };
    let mut heads = runbook.lines().filter(|line| line.starts_with('#'));
    let place = text(&annotations["runbook"]);
    assert!(
        heads.any(|head| anchor(head) == place),
        "there is no {place}"
    );
}

fn text(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is no text"))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A Prometheus that scrapes every node once a second and evaluates Quorate's alerts.
struct Prometheus {
    process: Child,
    address: String,
}

impl Prometheus {
    fn watch(cluster: &Cluster) -> Self {
        let folder = cluster.directory().join("prometheus");
        fs::create_dir(&folder).expect("the folder is ours");
        let nodes: Vec<&str> = cluster
            .living_nodes()
            .map(|(_, addresses)| addresses.health.as_str())
            .collect();
        // JSON is YAML, too.
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [root().join("deploy/prometheus/alerts.yml")],
            "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": nodes}]}],
        });
        let file = folder.join("prometheus.yml");
        fs::write(&file, config.to_string()).expect("the folder is ours");
        let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
        let port = PORTS.into_iter().find(is_free).expect("a port is free");
        let address = format!("127.0.0.1:{port}");
        let mut command = Command::new("setpriv");
        command.args([
            "--pdeathsig",
            "KILL",
            "--",
            "prometheus",
            "--log.level=error",
        ]);
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                folder.join("data").display()
            ))
            .arg(format!("--web.listen-address={address}"));
        let process = command.stdout(Stdio::null()).spawn();
        Self {
            process: process.expect("setpriv is there"),
            address,
        }
    }

    async fn get(&self, path: &str) -> Option<Value> {
        let answer = ask(&self.address, path).await.ok()?;
        let answer: Value = serde_json::from_str(&answer.body).ok()?;
        assert_eq!(answer["status"], "success", "{path}: {answer}");
        Some(answer["data"].clone())
    }

    /// Waits until a query gives something.
    async fn has(&self, query: &str) {
        let encoded: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/v1/query?query={encoded}");
        eventually(query, LIMIT, || async {
            let data = self.get(&path).await?;
            let found = data["result"].as_array()?;
            (!found.is_empty()).then_some(())
        })
        .await;
    }

    /// Waits until every rule has been evaluated, and returns the rules.
    async fn rules(&self) -> Vec<Value> {
        eventually("rules that were evaluated", LIMIT, || async {
            let data = self.get("/api/v1/rules").await?;
            let groups = data["groups"].as_array()?.iter();
            let rules = groups.flat_map(|group| group["rules"].as_array().into_iter().flatten());
            let rules: Vec<Value> = rules.cloned().collect();
            let are_known = rules.iter().all(|rule| rule["health"] != "unknown");
            (are_known && !rules.is_empty()).then_some(rules)
        })
        .await
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
