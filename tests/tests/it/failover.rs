//! Kills the leader while clients start tasks. Every call must get a response, every acknowledged task must exist exactly once,
//! and running tasks must keep running. Also tests that a leadership transfer fails no call, and which calls the
//! client repeats at another node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use quorate_client::{client_token, is_read_only};
use quorate_services::{Operation, OperationKind, Service};
use quorate_tests::ecs::{CLUSTER, Ecs, strings};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::Instant;

const CLIENTS: usize = 8;

/// The maximum number of calls per client, so that the machine can run all tasks as real processes.
const CALLS_MAX: usize = 30;

/// How long a call is retried with the same client token. An election takes a second or two.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

const TRANSFERS: usize = 5;

/// Calls that are answered between two transfers, so that each happens under load, and to a leader that knows its followers.
const BETWEEN: usize = 150;

/// Room for every task on every agent.
const ROOM: [&str; 4] = ["--cpu", "1000000", "--memory", "1000000"];

/// One acknowledged call.
struct Acknowledged {
    issued: Instant,
    answered: Instant,
    token: String,
    task: String,
}

#[tokio::test]
async fn nothing_acknowledged_is_lost_or_doubled_when_the_leader_is_killed() {
    let mut cluster =
        TestCluster::start(|options| options.agent_arguments = ROOM.map(str::to_owned).to_vec())
            .await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let steady = any.run(&definition, 4).await;
    let before = any.running(&steady).await;
    let processes = cluster.task_processes();

    let leader = cluster.the_leader().await;
    let survivors = cluster.followers().await;
    let survivors: Vec<&str> = survivors.iter().map(String::as_str).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let acknowledged = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    for at in 0..CLIENTS {
        // Half of the clients know the survivors only: their calls must not even be interrupted.
        let patient = at % 2 == 0;
        let ecs = if patient {
            cluster.ecs(&survivors)
        } else {
            cluster.any()
        };
        clients.spawn(run_tasks(
            ecs,
            definition.clone(),
            patient,
            Arc::clone(&stop),
            Arc::clone(&acknowledged),
        ));
    }
    eventually("calls are answered", ANSWER_LIMIT, || async {
        (acknowledged.load(Ordering::Relaxed) >= 2 * CLIENTS).then_some(())
    })
    .await;

    let half = page_of_instances(&cluster.ecs(&[&leader]), None).await;

    let killed = Instant::now();
    cluster.kill(&leader).expect("the leader can be killed");
    let at_kill = acknowledged.load(Ordering::Relaxed);
    eventually("calls are answered again", ANSWER_LIMIT, || async {
        (acknowledged.load(Ordering::Relaxed) >= at_kill + 3 * CLIENTS).then_some(())
    })
    .await;
    stop.store(true, Ordering::Relaxed);
    let calls: Vec<Acknowledged> = clients.join_all().await.into_iter().flatten().collect();

    let first = calls
        .iter()
        .filter(|call| call.issued > killed)
        .map(|call| call.answered - killed)
        .min();
    let window = first.expect("calls were issued after the kill");
    let longest = calls
        .iter()
        .map(|call| call.answered - call.issued)
        .max()
        .unwrap_or_default();
    println!(
        "from kill -9 of the leader to the first acknowledged write issued after it: {} ms",
        window.as_millis()
    );
    println!(
        "{} calls, every one answered; the longest took {} ms",
        calls.len(),
        longest.as_millis()
    );

    // A pagination token stays valid under the new leader.
    let rest = page_of_instances(&cluster.ecs(&survivors), Some(&half["nextToken"])).await;
    assert_ne!(rest["containerInstanceArns"], half["containerInstanceArns"]);
    assert_eq!(rest.get("nextToken"), None, "there are two instances");

    each_exists_exactly_once(&cluster.ecs(&survivors), &calls, &steady).await;
    let after = cluster.ecs(&survivors).describe_tasks(&steady).await;
    for (before, after) in before.iter().zip(&after) {
        assert_eq!(
            (&before["taskArn"], &before["startedAt"]),
            (&after["taskArn"], &after["startedAt"])
        );
        assert_eq!(
            before["containers"][0]["runtimeId"],
            after["containers"][0]["runtimeId"]
        );
        assert_eq!(after["lastStatus"], "RUNNING");
    }
    let now = cluster.task_processes();
    assert!(
        processes.iter().all(|process| now.contains(process)),
        "a running task was touched: {processes:?} became {now:?}"
    );
}

/// A page with one of the two container instances: the first, or the one behind a token.
async fn page_of_instances(ecs: &Ecs, token: Option<&Value>) -> Value {
    let input = json!({"cluster": CLUSTER, "maxResults": 1, "nextToken": token});
    let page = ecs.call("ListContainerInstances", input).await;
    let arns = page["containerInstanceArns"].as_array().map(Vec::len);
    assert_eq!(arns, Some(1), "{page}");
    page
}

/// Runs one task after the other, each with a token of its own, and gives what was acknowledged.
async fn run_tasks(
    ecs: Ecs,
    definition: String,
    patient: bool,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
) -> Vec<Acknowledged> {
    let mut calls = Vec::new();
    while !stop.load(Ordering::Relaxed) && calls.len() < CALLS_MAX {
        let (token, issued) = (client_token(), Instant::now());
        let body = json!({"cluster": CLUSTER, "taskDefinition": definition, "clientToken": token});
        let answer = if patient {
            ecs.client().call("RunTask", body).await
        } else {
            ecs.client()
                .call_until("RunTask", body, issued + ANSWER_LIMIT)
                .await
        };
        let answer = answer.unwrap_or_else(|error| {
            panic!("a call was lost (survivors only: {patient}): {error:?}")
        });
        let tasks = strings(&answer["tasks"], "taskArn");
        assert_eq!(
            (tasks.len(), &answer["failures"]),
            (1, &json!([])),
            "{answer}"
        );
        calls.extend(tasks.into_iter().map(|task| Acknowledged {
            issued,
            answered: Instant::now(),
            token: token.clone(),
            task,
        }));
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    calls
}

/// Checks that exactly the acknowledged tasks exist, and that each client token still returns its original task.
async fn each_exists_exactly_once(ecs: &Ecs, calls: &[Acknowledged], steady: &[String]) {
    let expected: BTreeSet<&str> = calls
        .iter()
        .map(|call| call.task.as_str())
        .chain(steady.iter().map(String::as_str))
        .collect();
    assert_eq!(
        expected.len(),
        calls.len() + steady.len(),
        "no two calls were given one task"
    );
    let listed = ecs.task_arns().await;
    let listed: BTreeSet<&str> = listed.iter().map(String::as_str).collect();
    assert_eq!(listed, expected, "the acknowledged tasks and no others");
    for call in calls.iter().rev().take(CLIENTS) {
        let body =
            json!({"cluster": CLUSTER, "taskDefinition": "steady:1", "clientToken": call.token});
        let again = ecs.call("RunTask", body).await;
        assert_eq!(
            strings(&again["tasks"], "taskArn"),
            [call.task.as_str()],
            "the token is remembered"
        );
    }
}

#[tokio::test]
async fn no_call_fails_when_leadership_is_handed_over() {
    let cluster = TestCluster::start(|options| options.agents = 0).await;
    let stop = Arc::new(AtomicBool::new(false));
    let answered = Arc::new(AtomicUsize::new(0));
    let mut callers = JoinSet::new();
    let mut nodes = ["n1", "n2", "n3"];
    for node in nodes {
        callers.spawn(call_once_each(
            cluster.ecs(&[node]),
            format!("by-{node}"),
            Arc::clone(&stop),
            Arc::clone(&answered),
        ));
    }
    // Whoever leads now is the last in turn.
    let leader = cluster.the_leader().await;
    let place = nodes.iter().position(|node| *node == leader);
    nodes.rotate_left(place.expect("it is one of the three") + 1);
    let operator = Operator::of(&cluster);
    for next in nodes.into_iter().cycle().take(TRANSFERS) {
        let before = answered.load(Ordering::Relaxed);
        eventually("calls are answered", ANSWER_LIMIT, || async {
            (answered.load(Ordering::Relaxed) >= before + BETWEEN).then_some(())
        })
        .await;
        // `ok` would block the callers.
        let transfer = operator.command(&["node", "transfer", next.trim_start_matches('n')]);
        let output = Command::from(transfer).output().await;
        let output = output.expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "to {next}: {said}");
        assert_eq!(cluster.the_leader().await, next);
    }
    stop.store(true, Ordering::Relaxed);
    let longest = callers.join_all().await.into_iter().max();
    println!(
        "{TRANSFERS} transfers, {} calls and no error; the longest call took {} ms",
        answered.load(Ordering::Relaxed),
        longest.unwrap_or_default().as_millis()
    );
}

/// Writes to one node and reads back, without retries. Returns the longest latency.
async fn call_once_each(
    ecs: Ecs,
    family: String,
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicUsize>,
) -> Duration {
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let issued = Instant::now();
        let written = ecs.register_sleeper(&family).await;
        let written_at = Instant::now();
        let read = ecs
            .call("DescribeTaskDefinition", json!({"taskDefinition": family}))
            .await;
        let newest = &read["taskDefinition"]["revision"];
        assert_eq!(format!("{family}:{newest}"), written, "what was written");
        longest = longest.max(written_at - issued).max(written_at.elapsed());
        answered.fetch_add(2, Ordering::Relaxed);
    }
    longest
}

#[test]
fn the_client_repeats_every_read_and_no_write() {
    // Any node answers these operations, but they store data, issue credentials or authorize a stream.
    let with_effects = [
        "AssumeRole",
        "AssumeRoleWithWebIdentity",
        "CheckBackupDestination",
        "CreateConsoleLink",
        "DistributeKeyFile",
        "ExecuteCommand",
        "ExecuteCommandAsUser",
        "ForwardPort",
        "PutImage",
        "PutLogEvents",
        "PutMetricData",
        "RefreshVolumeBackups",
        "SaveBackup",
        "SubmitAttachmentStateChanges",
        "WatchEvents",
    ];
    let misclassified: Vec<String> = Service::all()
        .flat_map(Service::operations)
        .filter(|row| {
            let is_read = row.kind() != OperationKind::Write && !with_effects.contains(&row.name);
            is_read_only(row.name) != is_read
        })
        .map(Operation::action)
        .collect();
    assert_eq!(misclassified, Vec::<String>::new());
}
