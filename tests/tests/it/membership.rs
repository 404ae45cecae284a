//! Tests membership changes under load, through the CLI. Each node is replaced by one with a newer binary, then a node loses its
//! disk, and clients must not be affected. Invalid attempts to join must be rejected with advice.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_chaos::cluster::REGION;
use quorate_client::Client;
use quorate_core::StateVersion;
use quorate_tests::harness::{CALL_LIMIT, TestCluster, eventually, next_binary, quorate_binary};
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

const WRITERS: usize = 3;
/// How long a call is retried. A leadership transfer is quick, and an election takes a second or two.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// The timeout for a new node to become a voter, or for an old node to notice its removal.
const CHANGE_LIMIT: Duration = Duration::from_secs(90);
/// Writes between two changes, so that each happens under load.
const BETWEEN: usize = 30;
/// The exit code of a removed node.
const REMOVED: i32 = 74;
const CONFIG: i32 = 64;

/// `quorate node ...` at one node.
async fn node(cluster: &TestCluster, at: &str, arguments: &[&str]) -> Value {
    let keys = &cluster.identity().key_pair;
    let member = cluster.member(at).expect("it is a member");
    let api = &member.addresses.as_ref().expect("it is a node").api;
    let output = Command::new(quorate_binary())
        .arg("node")
        .args(arguments)
        .args([
            "--output",
            "json",
            "--endpoint-url",
            &format!("http://{api}"),
        ])
        .env("AWS_ACCESS_KEY_ID", &keys.id)
        .env("AWS_SECRET_ACCESS_KEY", &keys.secret)
        .env("AWS_REGION", REGION)
        .output()
        .await
        .expect("the binary runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{arguments:?}: {said}");
    serde_json::from_slice(&output.stdout).expect("JSON was asked for")
}

async fn token(cluster: &TestCluster, at: &str, arguments: &[&str]) -> String {
    let invited = node(cluster, at, arguments).await;
    invited["token"].as_str().expect("a token").to_owned()
}

/// Returns a client of the running nodes.
fn client(cluster: &TestCluster) -> Client {
    let living: Vec<&str> = cluster
        .living_nodes()
        .map(|(member, _)| member.name.as_str())
        .collect();
    cluster
        .client(&living, CALL_LIMIT)
        .expect("living nodes have addresses")
}

/// Creates ECS clusters until the client is withdrawn. Returns their names and the longest latency.
async fn write(
    writer: usize,
    mut clients: watch::Receiver<Client>,
    written: Arc<AtomicUsize>,
) -> (Vec<String>, Duration) {
    let (mut names, mut longest) = (Vec::new(), Duration::ZERO);
    while clients.has_changed().is_ok() {
        let (name, issued) = (format!("w{writer}-{}", names.len()), Instant::now());
        let client = clients.borrow_and_update().clone();
        let body = json!({ "clusterName": name });
        let answer = client
            .call_until("CreateCluster", body, issued + ANSWER_LIMIT)
            .await;
        answer.unwrap_or_else(|error| panic!("{name} was not answered: {error:?}"));
        longest = longest.max(issued.elapsed());
        names.push(name);
        written.fetch_add(1, Ordering::Relaxed);
    }
    (names, longest)
}

/// Background writers whose target nodes can be changed.
struct Load {
    offer: watch::Sender<Client>,
    written: Arc<AtomicUsize>,
    writers: JoinSet<(Vec<String>, Duration)>,
}

impl Load {
    fn start(cluster: &TestCluster) -> Self {
        let (offer, clients) = watch::channel(client(cluster));
        let written = Arc::new(AtomicUsize::new(0));
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(writer, clients.clone(), Arc::clone(&written)));
        }
        Self {
            offer,
            written,
            writers,
        }
    }

    /// Points the writers at the running nodes, and waits for more writes.
    async fn goes_on(&self, cluster: &TestCluster) {
        self.offer.send_replace(client(cluster));
        let before = self.written.load(Ordering::Relaxed);
        eventually("calls are answered", ANSWER_LIMIT, || async {
            (self.written.load(Ordering::Relaxed) >= before + BETWEEN).then_some(())
        })
        .await;
    }

    /// Stops the writers, and returns the names of the ECS clusters that they created.
    async fn end(self) -> BTreeSet<String> {
        drop(self.offer);
        let (mut names, mut longest) = (BTreeSet::new(), Duration::ZERO);
        for (some, wait) in self.writers.join_all().await {
            names.extend(some);
            longest = longest.max(wait);
        }
        println!(
            "{} writes, every one answered; the longest took {} ms",
            names.len(),
            longest.as_millis()
        );
        names
    }
}

/// Replaces a running node, which then exits. Returns the new node's name.
async fn replace(cluster: &mut TestCluster, at: &str, old: &str) -> String {
    let token = token(cluster, at, &["replace", old.trim_start_matches('n')]).await;
    let new = cluster.join(&token).expect("a node more can be started");
    let process = cluster.member(old).expect("it was a member").process;
    let process = process.expect("it was started");
    eventually("the old node ends by itself", CHANGE_LIMIT, || async {
        (!process.is_alive()).then_some(())
    })
    .await;
    let log = cluster.log_tail(old);
    assert!(log.contains("was removed from the cluster"), "{log}");
    let code = cluster.exit_code(old).expect("it was our child");
    assert_eq!(code, Some(REMOVED), "{log}");
    new
}

/// The node that leads dies, and its disk with it; another takes its place.
async fn lose_the_leader(cluster: &mut TestCluster, load: &Load) {
    let lost = cluster.the_leader().await;
    cluster.kill(&lost).expect("a node can be killed");
    let member = cluster.member(&lost).expect("it was a member");
    fs::remove_dir_all(member.data_dir(cluster.directory())).expect("its data can be removed");
    load.goes_on(cluster).await;
    let at = cluster.the_leader().await;
    let token = token(cluster, &at, &["replace", lost.trim_start_matches('n')]).await;
    cluster.join(&token).expect("a node more can be started");
    cluster.all_vote().await;
}

#[tokio::test]
async fn every_node_is_replaced_by_a_newer_one_and_a_disk_is_lost_while_calls_are_answered() {
    let mut cluster = TestCluster::start(|options| options.agents = 1).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let steady = any.run(&definition, 2).await;
    any.running(&steady).await;
    let tasks = cluster.task_processes();

    let load = Load::start(&cluster);
    // A node that joins runs what n1 would run from its next start on, and n1 is not started again.
    let next = next_binary();
    cluster.install("n1", &next).expect("it is a member");
    let mut at = "n2".to_owned();
    for old in ["n1", "n2", "n3"] {
        load.goes_on(&cluster).await;
        at = replace(&mut cluster, &at, old).await;
    }
    load.goes_on(&cluster).await;
    eventually("the state has the new version", CHANGE_LIMIT, || async {
        let ecs = client(&cluster);
        let plan = ecs.call_quorate("DescribeUpgrade", json!({})).await.ok()?;
        (plan["stateVersion"] == StateVersion::NEWEST.0 + 1).then_some(())
    })
    .await;
    lose_the_leader(&mut cluster, &load).await;
    load.goes_on(&cluster).await;
    let written = load.end().await;

    cluster.serve().await;
    nothing_is_lost(&client(&cluster), &written).await;
    let now = cluster.task_processes();
    assert!(
        tasks.iter().all(|task| now.contains(task)),
        "a running task was touched: {tasks:?} became {now:?}"
    );
    for follower in cluster.followers().await {
        cluster.settled(&follower).await;
    }
}

async fn nothing_is_lost(ecs: &Client, written: &BTreeSet<String>) {
    let listed = ecs.paginate("ListClusters", json!({}), "clusterArns").await;
    let listed = listed.expect("the cluster answers");
    let listed: BTreeSet<&str> = listed
        .iter()
        .filter_map(|arn| arn.as_str()?.rsplit('/').next())
        .collect();
    let lost = written
        .iter()
        .filter(|name| !listed.contains(name.as_str()));
    let lost: Vec<&String> = lost.collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
}

/// `quorate server`, until it ends by itself.
async fn server(data_dir: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(quorate_binary());
    command.args(["server", "--data-dir"]).arg(data_dir);
    for listener in ["--api", "--peer", "--health"] {
        command.args([listener, "127.0.0.1:0"]);
    }
    command.args(arguments).kill_on_drop(true);
    let output = timeout(ANSWER_LIMIT, command.output()).await;
    output
        .expect("a start that is refused ends by itself")
        .expect("the binary runs")
}

fn assert_refused(output: &Output, says: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(CONFIG), "{said}");
    assert!(said.contains(says), "{says:?} is not in: {said}");
}

#[tokio::test]
async fn a_machine_that_must_not_join_is_told_what_to_do() {
    let mut cluster = TestCluster::start(|options| {
        options.agents = 0;
        options.nodes = 1;
    })
    .await;
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let used = token(&cluster, "n1", &["join"]).await;
    cluster.join(&used).expect("a node more can be started");
    let learns = || async {
        let all = client(&cluster).call_quorate("ListNodes", json!({})).await;
        let all = all.ok()?;
        (all["nodes"][1]["role"] == "LEARNER").then_some(())
    };
    eventually("the second node learns", CHANGE_LIMIT, learns).await;

    let join = "quorate node join";
    let account = cluster.identity().account.clone();
    let join_with = |token| vec!["--account", &account, "--join", token];
    let output = server(&folder.path().join("other-disk"), &join_with(&used)).await;
    assert_refused(&output, join);
    let fresh = token(&cluster, "n1", &["join"]).await;
    let (id, rest) = fresh.split_once('.').expect("an id comes first");
    let (own, secret) = rest.split_once('.').expect("then the cluster");
    let foreign = format!("{id}.{}.{secret}", "0".repeat(own.len()));
    let output = server(&folder.path().join("stranger"), &join_with(&foreign)).await;
    assert_refused(&output, join);
    // With another account it would print other ARNs.
    let output = server(&folder.path().join("abroad"), &["--join", &fresh]).await;
    assert_refused(&output, &format!("--account {account}"));
    let half = &fresh[..fresh.len() / 2];
    let output = server(&folder.path().join("half"), &join_with(half)).await;
    assert_refused(&output, join);

    // An initialized data directory already has a node identity.
    let begun = cluster.member("n1").expect("it is a member");
    let begun = begun.data_dir(cluster.directory());
    for arguments in [vec!["--init"], vec!["--join", &fresh]] {
        let output = server(&begun, &arguments).await;
        assert_refused(&output, "choose another directory");
    }
}
