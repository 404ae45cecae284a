//! Tests recovery from the permanent loss of most or all nodes. The commands that Quorate prints must restore the cluster without
//! disturbing running tasks.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_chaos::cluster::{ProcessId, ask};
use quorate_client::ClientError;
use quorate_tests::ecs::{Ecs, TASK_LIMIT};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::{Value, json};

/// The timeout for the alarm. A node checks its peers after five seconds without a leader, or later on a busy machine.
const ALARM_LIMIT: Duration = Duration::from_secs(60);
/// Longer than a node tries to answer a call.
const CALL_LIMIT: Duration = Duration::from_secs(45);
/// The timeout for scheduled backups to appear. They run every second.
const BACKUP_LIMIT: Duration = Duration::from_secs(60);
const KEPT: usize = 2;

/// The timeout for two nodes to start, catch up and become voters.
const JOIN_LIMIT: Duration = Duration::from_secs(90);

/// Exit codes of the commands.
const FAILED: i32 = 1;
const DATA_DIR: i32 = 73;

/// The running tasks, as recorded before the disaster.
struct Story {
    any: Ecs,
    definition: String,
    tasks: Vec<String>,
    before: Vec<Value>,
    processes: Vec<ProcessId>,
}

impl Story {
    async fn begin(cluster: &TestCluster) -> Self {
        let any = cluster.any();
        let definition = any.register_sleeper("steady").await;
        let tasks = any.run(&definition, 4).await;
        Self {
            before: any.running(&tasks).await,
            processes: cluster.task_processes(),
            any,
            definition,
            tasks,
        }
    }

    /// The same tasks run in the same processes, and agents take new ones.
    async fn goes_on(&self, cluster: &TestCluster, node: &str) {
        let ecs = cluster.ecs(&[node]);
        let after = ecs.running(&self.tasks).await;
        for (before, after) in self.before.iter().zip(&after) {
            for member in ["taskArn", "startedAt", "containerInstanceArn"] {
                assert_eq!(before[member], after[member]);
            }
        }
        let now = cluster.task_processes();
        assert!(
            self.processes.iter().all(|process| now.contains(process)),
            "a running task was touched: {:?} became {now:?}",
            self.processes
        );
        let anew = ecs.run(&self.definition, 2).await;
        ecs.running(&anew).await;
    }
}

/// Joins two nodes to the recovered node with the runbook's command, then checks that the cluster works without the recovered node.
async fn others_join(cluster: &mut TestCluster, first: &str) {
    let operator = Operator::of(cluster);
    let mut joined = Vec::new();
    for _ in 0..2 {
        let invited = json_of(&operator, &["node", "join"]);
        let token = invited["token"].as_str().expect("a token");
        joined.push(cluster.join(token).expect("a node more can be started"));
    }
    let client = cluster.client(&[first], CALL_LIMIT);
    let client = client.expect("it is a node");
    eventually("all three vote", JOIN_LIMIT, || async {
        let all = client.call_quorate("ListNodes", json!({})).await.ok()?;
        let nodes = all["nodes"].as_array()?.iter();
        let votes = |node: &&Value| matches!(node["role"].as_str(), Some("LEADER" | "FOLLOWER"));
        (nodes.filter(votes).count() == 3).then_some(())
    })
    .await;
    for node in &joined {
        cluster.settled(node).await;
    }
    cluster.stop(first).expect("a node can be stopped");
    cluster.serve().await;
}

fn data_dir(cluster: &TestCluster, node: &str) -> PathBuf {
    let member = cluster.member(node).expect("the story names a member");
    member.data_dir(cluster.directory())
}

/// Kills the node and deletes its data.
fn destroy(cluster: &mut TestCluster, node: &str) {
    cluster.kill(node).expect("a node can be killed");
    fs::remove_dir_all(data_dir(cluster, node)).expect("its data can be removed");
}

/// Extracts the arguments of the `quorate` command that `text` suggests.
fn printed_command(text: &str) -> Vec<String> {
    let (_, command) = text
        .rsplit_once(": quorate ")
        .unwrap_or_else(|| panic!("no command in: {text}"));
    let line = command.lines().next().expect("a line is there");
    line.split(' ').map(str::to_owned).collect()
}

fn run_printed(operator: &Operator, text: &str) -> String {
    let command = printed_command(text);
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    operator.ok(&words)
}

#[tokio::test]
async fn two_of_three_nodes_are_destroyed_and_the_printed_command_brings_the_cluster_back() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let story = Story::begin(&cluster).await;
    let operator = Operator::of(&cluster);
    let leader = cluster.the_leader().await;
    let survivor = cluster.followers().await.remove(0);
    let others = ["n1", "n2", "n3"]
        .into_iter()
        .filter(|node| *node != survivor);
    let others: Vec<&str> = others.collect();
    assert!(others.contains(&&*leader));
    for node in &others {
        destroy(&mut cluster, node);
    }

    // The surviving node reports which nodes are missing and which command to run.
    let addresses = cluster
        .member(&survivor)
        .expect("it is a member")
        .addresses
        .clone();
    let health = addresses.expect("it is a node").health;
    let said = eventually("the node says what to do", ALARM_LIMIT, || async {
        let ready = ask(&health, "/readyz").await.ok()?;
        (ready.status == 503 && ready.body.contains("quorate recover")).then_some(ready.body)
    })
    .await;
    let missing = others.iter().map(|node| {
        let member = cluster.member(node).expect("it is a member");
        let peer = &member.addresses.as_ref().expect("it is a node").peer;
        format!("node {} at {peer}", node.trim_start_matches('n'))
    });
    let missing = missing.collect::<Vec<_>>().join(" and ");
    assert!(said.contains(&missing), "{missing:?} is not in: {said}");
    let client = cluster
        .client(&[&survivor], CALL_LIMIT)
        .expect("it is a node");
    match client
        .call("CreateCluster", json!({"clusterName": "late"}))
        .await
    {
        Err(ClientError::Exception { message, .. }) => {
            assert!(message.contains(&missing), "{message}");
        }
        other => panic!("without a majority nothing is written: {other:?}"),
    }

    let command = printed_command(&said);
    let words: Vec<&str> = command.iter().map(String::as_str).collect();
    let (code, _, refused) = operator.run(&words);
    assert_eq!(code, DATA_DIR, "not while the node runs: {refused}");
    cluster
        .stop(&survivor)
        .expect("a node without a majority can be stopped");
    let outlook = run_printed(&operator, &said);
    assert!(outlook.contains("Nothing was changed"), "{outlook}");
    println!("{outlook}");
    println!("{}", run_printed(&operator, &outlook));
    cluster
        .start(&survivor)
        .expect("the node starts on its data");
    cluster.serve().await;
    story.goes_on(&cluster, &survivor).await;
    others_join(&mut cluster, &survivor).await;
    let new = cluster.the_leader().await;
    story.goes_on(&cluster, &new).await;
}

#[tokio::test]
async fn nodes_that_return_after_a_recovery_stop_and_take_no_agent() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let (story, operator) = (Story::begin(&cluster).await, Operator::of(&cluster));
    for node in ["n1", "n2", "n3"] {
        cluster.settled(node).await;
    }
    for node in ["n3", "n2", "n1"] {
        cluster.kill(node).expect("a node can be killed");
    }
    let _ = operator.ok(&[
        "recover",
        "--data-dir",
        &text(&data_dir(&cluster, "n1")),
        "--confirm",
    ]);
    cluster.start("n1").expect("the node starts on its data");
    cluster.serve().await;
    eventually(
        "the agents have seen the new cluster",
        ALARM_LIMIT,
        || async {
            let has_seen = |agent| {
                fs::read_to_string(data_dir(&cluster, agent).join("identity.json"))
                    .is_ok_and(|stored| stored.contains("superseded"))
            };
            (has_seen("a1") && has_seen("a2")).then_some(())
        },
    )
    .await;
    let later = cluster.ecs(&["n1"]).run(&story.definition, 2).await;
    cluster.ecs(&["n1"]).running(&later).await;
    let processes = cluster.task_processes();

    // First only the agents can tell the old nodes, and then only the survivor.
    for (down, up) in [
        (&["n1"][..], &["n2", "n3"][..]),
        (&["a1", "a2"], &["n1", "n2", "n3"]),
    ] {
        down.iter()
            .for_each(|name| cluster.stop(name).expect("it runs"));
        up.iter()
            .for_each(|name| cluster.start(name).expect("it starts on its data"));
        for node in ["n2", "n3"] {
            eventually("the old node stops", ALARM_LIMIT, || async {
                (!cluster.member(node).ok()?.is_alive()).then_some(())
            })
            .await;
            assert_ne!(cluster.exit_code(node).expect("it was our child"), Some(0));
            assert!(
                cluster.log_tail(node).contains("replaced by a recovery"),
                "{}",
                cluster.log_tail(node)
            );
        }
        assert_eq!(cluster.task_processes(), processes);
    }
    ["a1", "a2"]
        .iter()
        .for_each(|name| cluster.start(name).expect("it starts on its data"));
    cluster.serve().await;
    cluster.ecs(&["n1"]).running(&later).await;
    story.goes_on(&cluster, "n1").await;
}

#[tokio::test]
async fn every_node_is_destroyed_and_a_backup_begins_a_new_cluster() {
    let folder = tempfile::tempdir().expect("there is a place for temporary files");
    let kept = folder.path().join("kept");
    let schedule = [
        "--backup-dir",
        &kept.to_string_lossy(),
        "--backup-every",
        "1s",
        "--backup-keep",
    ]
    .map(str::to_owned);
    let mut cluster = TestCluster::start(|options| {
        options.node_arguments = schedule.to_vec();
        options.node_arguments.push(KEPT.to_string());
    })
    .await;
    let story = Story::begin(&cluster).await;
    let operator = Operator::of(&cluster);
    let file = folder.path().join("saved.backup");
    let key_file = text(&cluster.directory().join("secret.key"));
    let saved = json_of(&operator, &["backup", "save", &text(&file)]);
    assert_eq!(saved["keyFile"], Value::Null, "{saved}");

    // This task is not in the backup, so it is stopped after the restore.
    let late = story.any.run(&story.definition, 1).await;
    story.any.running(&late).await;
    the_schedule_is_kept(&kept, &story.any, &operator, &key_file).await;
    for node in ["n1", "n2", "n3"] {
        destroy(&mut cluster, node);
    }

    let data_dir = text(&data_dir(&cluster, "n1"));
    let inspected = json_of(
        &operator,
        &["backup", "inspect", &text(&file), "--key-file", &key_file],
    );
    assert_eq!(inspected["digest"], saved["digest"]);
    assert_eq!(inspected["contents"]["tasks"], 4, "{inspected}");
    a_damaged_one_is_refused(&operator, &file, &data_dir, &key_file);
    let restore = [
        "backup",
        "restore",
        &text(&file),
        "--data-dir",
        &data_dir,
        "--key-file",
        &key_file,
    ];
    let restored = json_of(&operator, &restore);
    assert_eq!(restored["digest"], saved["digest"]);
    assert_ne!(restored["restored"]["clusterId"], saved["clusterId"]);
    let (code, _, refused) = operator.run(&restore);
    assert_eq!(code, DATA_DIR, "it is not empty any more: {refused}");

    cluster
        .start("n1")
        .expect("the node starts on what was restored");
    cluster.serve().await;
    story.goes_on(&cluster, "n1").await;
    let ecs = cluster.ecs(&["n1"]);
    eventually(
        "what the backup does not know is stopped",
        TASK_LIMIT,
        || async {
            // Four as before, and two new ones.
            (cluster.task_processes().len() == 6 && ecs.task_arns().await.len() == 6).then_some(())
        },
    )
    .await;
    others_join(&mut cluster, "n1").await;
    let new = cluster.the_leader().await;
    story.goes_on(&cluster, &new).await;
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

fn json_of(operator: &Operator, arguments: &[&str]) -> Value {
    let printed = operator.ok(&[arguments, &["--output", "json"]].concat());
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("{error}: {printed}"))
}

/// Checks that each node retains its newest backups, and that each backup is complete.
async fn the_schedule_is_kept(directory: &Path, ecs: &Ecs, operator: &Operator, key_file: &str) {
    let list = || {
        let names = fs::read_dir(directory)
            .ok()?
            .flatten()
            .map(|entry| entry.path());
        let backups = names.filter(|path| path.extension().is_some_and(|last| last == "backup"));
        Some(backups.collect::<Vec<_>>())
    };
    // A copy is inspected, because its node may delete the original at any time.
    let copy = directory.with_file_name("scheduled.backup");
    eventually(
        "every node has as many as it keeps",
        BACKUP_LIMIT,
        || async {
            // Change the state, because an unchanged state is not backed up again.
            ecs.register_sleeper("changing").await;
            let all = list().filter(|all| all.len() == 3 * KEPT)?;
            fs::copy(&all[0], &copy).ok()
        },
    )
    .await;
    let inspected = json_of(
        operator,
        &["backup", "inspect", &text(&copy), "--key-file", key_file],
    );
    assert!(
        inspected["contents"]["containerInstances"].is_number(),
        "{inspected}"
    );
}

fn a_damaged_one_is_refused(operator: &Operator, file: &Path, data_dir: &str, key_file: &str) {
    let mut bytes = fs::read(file).expect("the backup can be read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    let damaged = file.with_extension("damaged");
    fs::write(&damaged, bytes).expect("a file can be written");
    let (damaged, restore) = (text(&damaged), ["--data-dir", data_dir]);
    for arguments in [
        vec!["backup", "inspect", &damaged],
        [&["backup", "restore", &damaged], &restore[..]].concat(),
    ] {
        let (code, _, refused) =
            operator.run(&[&arguments[..], &["--key-file", key_file]].concat());
        assert_eq!(code, FAILED, "{refused}");
        assert!(refused.contains("damaged"), "{refused}");
    }
    assert!(!Path::new(data_dir).exists(), "nothing was changed");
}
