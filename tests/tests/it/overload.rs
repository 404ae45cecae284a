//! Tests backpressure: an overloaded node rejects excess requests, and the clients retry. There must be no election or lost
//! agent, a task must still start, and memory must stay within the bound in docs/reference/production.md.
//!
//! The flood consists of large, slowly sent writes, because the limit on buffered bodies does not depend on the machine's speed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use quorate_client::{Client, ClientError, client_token};
use quorate_tests::ecs::{CLUSTER, Ecs, TASK_LIMIT, strings};
use quorate_tests::harness::{CALL_LIMIT, TestCluster, eventually, holds, is_in_time};
use quorate_tests::raw::{Answer, Request};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// How long the flood lasts once it is there.
const FLOOD: Duration = Duration::from_secs(20);
/// The number of clients that write to the leader. The leader can buffer 128 bodies of 1 MiB.
const WRITERS: usize = 800;
/// A body may have 1 MiB.
const BODY_BYTES: usize = 1_000_000;
/// How long a body takes to arrive; a node waits for ten seconds.
const ARRIVES_IN: Duration = Duration::from_secs(3);
/// The delay between the starts of two writers, so that they do not all finish together.
const APART: Duration = Duration::from_millis(5);
/// The number of reading clients per node.
const READERS: usize = 16;
/// How long a client backs off after a rejection, as SDKs do.
const PAUSE: Duration = Duration::from_secs(2);

/// The outcome recorded for an accepted call.
const TAKEN: &str = "200";
const REFUSED: &str = "400 ThrottlingException";

/// The memory bound from docs/reference/production.md: request bodies, pending writes, history and log. Forwarded requests are
/// negligible here. The sum is doubled for unused buffer capacity and the program itself. Buffering every writer's body would
/// exceed it.
const MEMORY_MAX_MIB: u64 = 2 * (128 + 64 + 32 + 32);
/// The response time of an idle node on a slow machine.
const AT_ONCE: Duration = Duration::from_secs(2);

/// The number of calls with each outcome.
type Answers = Arc<Mutex<BTreeMap<String, u64>>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_without_room_are_told_so_and_nobody_else_notices() {
    let cluster = TestCluster::start(|_| {}).await;
    let definition = cluster.any().register_sleeper("steady").await;
    let leader = cluster.the_leader().await;
    let follower = cluster.followers().await.remove(0);
    let (crowded, calm) = (cluster.ecs(&[&leader]), cluster.ecs(&[&follower]));
    let before = offices(&calm).await;
    assert!(before.is_some(), "the nodes are listed");

    let answers = Answers::default();
    let mut callers = flood(&cluster, &leader, &answers).await;
    eventually("callers are refused", CALL_LIMIT, || async {
        let answers = answers.lock().expect("nobody panics with it");
        answers.contains_key(REFUSED).then_some(())
    })
    .await;
    start_a_task(&crowded, &definition).await;
    holds("both agents are connected", FLOOD, || async {
        let instances = calm.instances().await;
        let connected = |one: &&Value| one["agentConnected"] == true;
        instances.iter().filter(connected).count() == 2
    })
    .await;

    callers.abort_all();
    while let Some(ended) = callers.join_next().await {
        let is_aborted = ended.is_err_and(|error| error.is_cancelled());
        assert!(is_aborted, "a caller was answered in a strange way");
    }
    let asked = Instant::now();
    let create = json!({"clusterName": "afterwards"});
    patiently(&crowded, "CreateCluster", create).await;
    let took = asked.elapsed();
    assert!(is_in_time(took, AT_ONCE), "{took:?} after the flood");

    let answers = answers.lock().expect("nobody panics with it").clone();
    println!("{answers:?}");
    let heard: Vec<&str> = answers.keys().map(String::as_str).collect();
    assert_eq!(heard, [TAKEN, REFUSED], "{answers:?}");
    eventually("the same leader in the same term", CALL_LIMIT, || async {
        (offices(&calm).await == before).then_some(())
    })
    .await;
    memory_stayed_bounded(&cluster);
}

/// Role and term of each node.
async fn offices(ecs: &Ecs) -> Option<Value> {
    let all = ecs.client().call_quorate("ListNodes", json!({})).await;
    let all = all.ok()?;
    let nodes = all["nodes"].as_array()?.iter();
    let offices = nodes.map(|node| json!([node["role"], node["term"]]));
    Some(offices.collect())
}

/// Starts clients that continuously send large writes to the leader and reads to every node.
async fn flood(cluster: &TestCluster, leader: &str, answers: &Answers) -> JoinSet<()> {
    let mut callers = JoinSet::new();
    for (node, _) in cluster.living_nodes() {
        let client = cluster.client(&[&node.name], CALL_LIMIT);
        let client = client.expect("it is a node");
        for _ in 0..READERS {
            callers.spawn(read(client.clone(), Arc::clone(answers)));
        }
    }
    let settings = json!([{"name": "containerInsights", "value": "disabled"}]);
    // Members that the model does not know are passed over, as by AWS.
    let filler = "x".repeat(BODY_BYTES);
    let body = json!({"cluster": CLUSTER, "settings": settings, "filler": filler});
    let request = Request::ecs(cluster, leader, "UpdateClusterSettings", body.to_string());
    let (bytes, address) = (Arc::new(request.bytes()), request.address);
    for _ in 0..WRITERS {
        let (address, bytes) = (address.clone(), Arc::clone(&bytes));
        callers.spawn(write(address, bytes, Arc::clone(answers)));
        sleep(APART).await;
    }
    callers
}

async fn read(client: Client, answers: Answers) {
    loop {
        let body = json!({"clusters": [CLUSTER]});
        let answer = match client.call("DescribeClusters", body).await {
            Ok(_) => TAKEN.to_owned(),
            Err(ClientError::Exception { status, code, .. }) => format!("{status} {code}"),
            Err(other) => format!("{other:?}"),
        };
        note(&answers, answer).await;
    }
}

async fn write(address: String, request: Arc<Vec<u8>>, answers: Answers) {
    loop {
        let answer = match send_slowly(&address, &request).await {
            Ok(answer) if answer.status == 200 => TAKEN.to_owned(),
            Ok(answer) => format!("{} {}", answer.status, answer.exception().0),
            Err(error) => format!("{error:?}"),
        };
        note(&answers, answer).await;
    }
}

/// Counts a response, and backs off if it was a rejection.
async fn note(answers: &Answers, answer: String) {
    let is_refused = answer == REFUSED;
    *answers
        .lock()
        .expect("nobody panics with it")
        .entry(answer)
        .or_default() += 1;
    if is_refused {
        sleep(PAUSE).await;
    }
}

/// Sends a request with its last byte delayed, and returns the response. An overloaded node responds without waiting for that byte.
async fn send_slowly(address: &str, request: &[u8]) -> io::Result<Answer> {
    let mut stream = TcpStream::connect(address).await?;
    let (most, last) = request.split_at(request.len() - 1);
    let mut answer = Vec::new();
    // A node that refuses hangs up without having read everything: then sending fails, and there is an answer all the same.
    if stream.write_all(most).await.is_ok() {
        let early = timeout(ARRIVES_IN, stream.read_to_end(&mut answer)).await;
        if early.is_err() {
            let _ = stream.write_all(last).await;
        }
    }
    let read = stream.read_to_end(&mut answer).await;
    let answer = Answer::parse(&answer);
    answer.ok_or_else(|| io::Error::other(format!("no answer: {read:?}")))
}

/// Retries a call while the node is overloaded.
async fn patiently(ecs: &Ecs, operation: &str, body: Value) -> Value {
    eventually(operation, TASK_LIMIT, || async {
        match ecs.client().call(operation, body.clone()).await {
            Ok(answer) => Some(answer),
            Err(error) if error.code() == Some("ThrottlingException") => None,
            Err(error) => panic!("{operation}: {error:?}"),
        }
    })
    .await
}

/// Starts a task through an overloaded node, and waits until it runs.
async fn start_a_task(ecs: &Ecs, definition: &str) {
    let token = client_token();
    let run = json!({"cluster": CLUSTER, "taskDefinition": definition, "clientToken": token});
    let started = patiently(ecs, "RunTask", run).await;
    let tasks = strings(&started["tasks"], "taskArn");
    assert_eq!(tasks.len(), 1, "{started}");
    let task = json!({"cluster": CLUSTER, "tasks": tasks});
    eventually("the task runs", TASK_LIMIT, || async {
        let described = patiently(ecs, "DescribeTasks", task.clone()).await;
        (described["tasks"][0]["lastStatus"] == "RUNNING").then_some(())
    })
    .await;
}

/// Checks each node's peak memory use.
fn memory_stayed_bounded(cluster: &TestCluster) {
    for (node, _) in cluster.living_nodes() {
        let pid = node.process.expect("it lives").pid;
        let status = fs::read_to_string(format!("/proc/{pid}/status"));
        let status = status.expect("it lives");
        let most = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let most = most.expect("Linux says it").trim().trim_end_matches(" kB");
        let most = most.parse::<u64>().expect("it is a number") / 1024;
        println!("{} held {most} MiB at most", node.name);
        assert!(most <= MEMORY_MAX_MIB, "{}: {most} MiB", node.name);
    }
}
