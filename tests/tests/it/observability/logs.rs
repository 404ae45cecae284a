//! Tests that every log line arrives exactly once and in order, regardless of its content and of process failures.

use quorate_chaos::cluster::{Member, Runtime};
use quorate_tests::harness::{TestCluster, eventually};
use quorate_tests::tools::Operator;
use serde_json::{Value, json};

use super::{LIMIT, Running, aws, register, run};

/// 100,000 lines of 100 bytes in about ten seconds, which rotates a process's files too.
const NUMBERED: &str = r#"for part in $(seq 0 49); do awk -v p=$part 'BEGIN { for (i = 0; i < 2000; i++) printf "%d %0100d\n", p * 2000 + i, 0 }'; sleep 0.2; done; echo done; sleep 3600"#;

fn assert_numbered(lines: &[String], count: usize) {
    let wrong = lines
        .iter()
        .take(count)
        .enumerate()
        .find(|(place, line)| line.split(' ').next() != Some(&place.to_string()));
    assert_eq!((wrong, lines.len()), (None, count + 1));
}

async fn lines_survive(runtime: Runtime, more: Value) {
    let mut cluster =
        TestCluster::start_enrolled(|options| (options.agents, options.runtime) = (1, runtime))
            .await;
    register(&cluster.any(), "count", NUMBERED, more).await;
    let task = run(&cluster.any(), "count").await;
    let operator = Operator::of(&cluster);
    let follower = Running::start(operator.command(&["logs", "-f", &task]));
    let mut followed = follower.until("15000 ");
    cluster.kill("a1").expect("the agent runs");
    cluster.start("a1").expect("the agent starts");
    followed.extend(follower.until("45000 "));
    let leader = cluster.the_leader().await;
    cluster.kill(&leader).expect("the leader runs");
    followed.extend(follower.until("75000 "));
    cluster.kill("a1").expect("the agent runs");
    cluster.start("a1").expect("the agent starts");
    followed.extend(follower.until("done"));
    assert_numbered(&followed, 100_000);

    // Each of the three nodes is the missing one in turn.
    cluster.kill_machine("a1").expect("the machine runs");
    let mut down = leader;
    for _ in 0..3 {
        let read = eventually("the logs are read", LIMIT, || async {
            Some(operator.run(&["logs", &task]))
                .filter(|(code, _, said)| *code == 0 && said.is_empty())
        })
        .await;
        assert_numbered(
            &read.1.lines().map(str::to_owned).collect::<Vec<_>>(),
            100_000,
        );
        cluster.start(&down).expect("the node starts");
        down = format!("n{}", down[1..].parse::<u8>().expect("a number") % 3 + 1);
        cluster.kill(&down).expect("the node runs");
    }
}

#[tokio::test]
async fn slow_lines_survive_the_replacement_of_every_node() {
    let mut cluster = TestCluster::start_enrolled(|options| options.agents = 1).await;
    register(
        &cluster.any(),
        "count",
        "seq 0 999; echo done; sleep 3600",
        json!({}),
    )
    .await;
    let task = run(&cluster.any(), "count").await;
    Running::start(Operator::of(&cluster).command(&["logs", "-f", &task])).until("done");
    cluster.kill_machine("a1").expect("the machine runs");
    for old in 1..=3 {
        cluster.kill(&format!("n{old}")).expect("the node runs");
        let invited =
            Operator::of(&cluster).ok(&["node", "replace", &old.to_string(), "--output", "json"]);
        let invited: Value = serde_json::from_str(&invited).expect("it prints JSON");
        let new = cluster
            .join(invited["token"].as_str().expect("a token"))
            .expect("a node starts");
        cluster.all_vote().await;
        eventually(
            "every node has checked its blocks against the new one",
            LIMIT,
            || async {
                let has_checked = |member: &Member| {
                    let file = member
                        .data_dir(cluster.directory())
                        .join("logs/replicated-among");
                    let among = std::fs::read_to_string(file).unwrap_or_default();
                    let ids: Vec<&str> = among.trim().split([' ', ',']).skip(1).collect();
                    ids.len() == 2 && (member.name == new || ids.contains(&&new[1..]))
                };
                cluster
                    .living_nodes()
                    .all(|(member, _)| has_checked(member))
                    .then_some(())
            },
        )
        .await;
    }
    let read = Operator::of(&cluster).ok(&["logs", &task]);
    assert_numbered(&read.lines().map(str::to_owned).collect::<Vec<_>>(), 1_000);
}

#[tokio::test]
async fn lines_of_processes_arrive_once_while_an_agent_and_a_node_die() {
    lines_survive(Runtime::Process, json!({})).await;
}

#[tokio::test]
async fn lines_of_containers_arrive_once_across_rotations_while_an_agent_and_a_node_die() {
    lines_survive(Runtime::Docker, json!({"logConfiguration": {"logDriver": "json-file", "options": {"max-size": "1m", "max-file": "30"}}})).await;
}

#[tokio::test]
async fn containers_with_another_log_driver_are_read_through_the_engine() {
    let mut cluster = TestCluster::start(|options| {
        (options.nodes, options.agents, options.runtime) = (1, 1, Runtime::Docker);
    })
    .await;
    let driver = json!({"logConfiguration": {"logDriver": "fluentd", "options": {"fluentd-async": "true", "fluentd-address": "unix:///nonexistent"}}});
    register(&cluster.any(), "count", "for part in $(seq 0 29); do seq ${part}00 ${part}99 | sed 's/^0*\\(.\\)/\\1/'; sleep 0.1; done; printf done", driver).await;
    let follower = Running::start(Operator::of(&cluster).command(&[
        "logs",
        "-f",
        &run(&cluster.any(), "count").await,
    ]));
    let mut lines = follower.until("555");
    cluster.kill("a1").expect("the agent runs");
    cluster.start("a1").expect("the agent starts");
    lines.extend(follower.until("done"));
    assert_numbered(&lines, 3000);
}

async fn attach_passes_on_output_and_code(runtime: Runtime) {
    let cluster = TestCluster::start(|options| {
        (options.nodes, options.agents, options.runtime) = (1, 1, runtime);
        options.agent_arguments = vec!["--cleanup-wait=0s".to_owned()];
    })
    .await;
    let (ecs, operator) = (cluster.any(), Operator::of(&cluster));
    let script = r"printf 'a\377\033[2J\n\n'; echo oops >&2; head -c 10000000 /dev/zero | tr '\0' x; printf '\nend'; exit 3";
    register(&ecs, "job", script, json!({})).await;
    let (code, printed, said) = operator.run(&["task", "run", "job", "--attach"]);
    let lines: Vec<&str> = printed.lines().collect();
    assert_eq!(
        (code, said.as_str(), &lines[..2], lines.last()),
        (3, "oops\n", &["a\u{fffd}\\u001b[2J", ""][..], Some(&"end"))
    );
    assert!(lines.iter().all(|line| line.len() <= 256 << 10));
    assert_eq!(printed.matches('x').count(), 10_000_000);
    assert_eq!(
        operator.run(&["task", "run", "job", "--attach", "--", "true"]),
        (0, String::new(), String::new())
    );
    let (code, _, said) = operator.run(&["task", "run", "job", "--attach", "--", "/nonexistent"]);
    assert!(code == 1 && said.contains("nonexistent"), "{said}");
}

#[tokio::test]
async fn attaching_to_processes_passes_on_hostile_output_and_the_code() {
    attach_passes_on_output_and_code(Runtime::Process).await;
}

#[tokio::test]
async fn attaching_to_containers_passes_on_hostile_output_and_the_code() {
    attach_passes_on_output_and_code(Runtime::Docker).await;
}

#[tokio::test]
async fn the_aws_cli_tails_a_service_through_a_follower_across_a_deployment() {
    let cluster = TestCluster::start(|options| {
        options.node_arguments = vec!["--healthy-after=1s".to_owned()];
    })
    .await;
    let (ecs, follower, operator) = (
        cluster.any(),
        cluster.followers().await.remove(0),
        Operator::of(&cluster),
    );
    let options = json!({"awslogs-group": "/ecs/web", "awslogs-create-group": "true", "awslogs-stream-prefix": "web", "awslogs-datetime-format": "^%Y-%m-%d"});
    let more = json!({"logConfiguration": {"logDriver": "awslogs", "options": options}});
    for release in ["one", "two"] {
        register(&ecs, "web", &format!(r"printf '2026-01-02 ERROR {release}\n  at main\n2026-01-02 ready {release}\n'; sleep 3600"), more.clone()).await;
    }
    ecs.call(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web:1", "desiredCount": 1}),
    )
    .await;
    let own = Running::start(operator.command(&["logs", "-f", "web"]));
    let task = own.until("ready one").remove(0)[..12].to_owned();
    let tail = Running::start(aws(
        &cluster,
        &follower,
        &[
            "logs",
            "tail",
            "/ecs/web",
            "--follow",
            "--filter-pattern",
            "ERROR",
        ],
    ));
    let first = tail.until("at main");
    assert!(
        first.len() == 2
            && first[0].contains(&format!(" web/main/{task}"))
            && first[0].ends_with("ERROR one"),
        "{first:?}"
    );
    ecs.call(
        "UpdateService",
        json!({"service": "web", "taskDefinition": "web:2"}),
    )
    .await;
    assert_eq!(
        (tail.until("ERROR two").len(), own.until("ready two").len()),
        (1, 3)
    );
    assert_eq!(
        operator.ok(&["logs", "web", "--grep", "(?i)READY o", "--since", "1h"]),
        format!("{task} main | 2026-01-02 ready one\n")
    );
    assert_eq!(operator.run(&["logs", "nobody"]).0, 3);
}

#[tokio::test]
async fn a_full_buffer_drops_the_oldest_lines_and_says_how_many() {
    let mut cluster = TestCluster::start(|options| {
        (options.nodes, options.agents) = (1, 1);
        options.agent_arguments = vec!["--log-buffer-mib=1".to_owned()];
    })
    .await;
    let (go, done) = (
        cluster.directory().join("go"),
        cluster.directory().join("done"),
    );
    let script = format!(
        "until [ -e {} ]; do sleep 0.1; done; head -c 5700000 /dev/urandom | base64; sleep 3; touch {}; echo end; sleep 3600",
        go.display(),
        done.display()
    );
    register(&cluster.any(), "noise", &script, json!({})).await;
    let task = run(&cluster.any(), "noise").await;
    cluster.any().running(std::slice::from_ref(&task)).await;
    cluster.kill("n1").expect("the node runs");
    std::fs::write(&go, "").expect("the directory is writable");
    eventually("the task was not blocked", LIMIT, || async {
        done.exists().then_some(())
    })
    .await;
    cluster.start("n1").expect("the node starts");
    cluster.serve().await;
    let lines = Running::start(Operator::of(&cluster).command(&[
        "logs",
        "-f",
        &task,
        "--grep",
        "^(.{70,}|end)$",
    ]));
    let (mut dropped, mut kept) = (0, 0);
    loop {
        match lines.until("").remove(0) {
            line if line == "end" => break,
            line => match line.strip_prefix("[quorate] ") {
                Some(notice) => {
                    dropped += notice
                        .split(' ')
                        .next()
                        .and_then(|count| count.parse::<usize>().ok())
                        .expect("a count");
                }
                None => kept += 1,
            },
        }
    }
    assert!(
        dropped > 0 && dropped + kept == 100_000,
        "{dropped} dropped, {kept} kept"
    );
}

#[tokio::test]
async fn a_long_line_keeps_its_characters_under_awslogs() {
    let cluster = TestCluster::start_enrolled(|options| {
        (options.nodes, options.agents, options.runtime) = (1, 1, Runtime::Docker);
    })
    .await;
    register(
        &cluster.any(),
        "long",
        "yes € | head -n 20000 | tr -d '\\n'; echo; echo done; sleep 3600",
        awslogs(),
    )
    .await;
    let task = run(&cluster.any(), "long").await;
    let lines =
        Running::start(Operator::of(&cluster).command(&["logs", "-f", &task])).until("done");
    assert!(
        lines == ["€".repeat(20_000), "done".to_owned()],
        "{:?}",
        Vec::from_iter(lines.iter().map(String::len))
    );
}

#[tokio::test]
async fn slow_lines_survive_under_awslogs() {
    lines_survive(Runtime::Docker, awslogs()).await;
}

fn awslogs() -> Value {
    json!({"logConfiguration": {"logDriver": "awslogs", "options": {"awslogs-group": "g", "awslogs-region": "us-east-1", "awslogs-create-group": "true"}}})
}
