//! Tests failures around agents: an agent restarts, its node dies, the whole control plane dies, or the agent is lost permanently.

use std::time::Duration;

use quorate_chaos::cluster::{ProcessId, Runtime};
use quorate_tests::ecs::TASK_LIMIT;
use quorate_tests::harness::{TestCluster, eventually, holds, is_in_time};
use quorate_tests::tools::{Operator, run};
use serde_json::{Value, json};
use tokio::time::Instant;

/// An agent must reconnect within five seconds. If the leader died, an election may add to that.
const RECONNECT_LIMIT: Duration = Duration::from_secs(5);
const ELECTION_LIMIT: Duration = Duration::from_secs(5);

/// The `lost-after` setting: short enough to expire during a test, but longer than any election.
const LOST_AFTER: Duration = Duration::from_secs(5);
/// The agent's heartbeat interval, as set by the `Welcome` message.
const HEARTBEAT: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_killed_agent_adopts_its_processes_and_starts_none_twice() {
    let mut cluster = TestCluster::start(|options| options.agents = 1).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 3).await;
    let before = any.running(&tasks).await;
    let processes = cluster.task_processes();
    assert_eq!(processes.len(), 3);

    // A task exits while the agent is down. Its exit code must still be reported.
    cluster.kill_all_agents(&["a1"]).await;
    end(processes[0]);
    cluster.start("a1").expect("the agent starts again");
    cluster.serve().await;

    let stopped = eventually("the end of a task is seen", TASK_LIMIT, || async {
        any.describe_tasks(&tasks)
            .await
            .into_iter()
            .find(|task| task["lastStatus"] == "STOPPED")
    })
    .await;
    assert_eq!(stopped["stopCode"], "EssentialContainerExited");
    assert_eq!(stopped["containers"][0]["exitCode"], 137, "{stopped}");
    assert_eq!(
        cluster.task_processes(),
        processes[1..],
        "adopted, none started twice"
    );
    let after = any.describe_tasks(&tasks).await;
    for task in after
        .iter()
        .filter(|task| task["taskArn"] != stopped["taskArn"])
    {
        let earlier = before
            .iter()
            .find(|earlier| earlier["taskArn"] == task["taskArn"])
            .expect("the same tasks");
        assert_eq!(task["startedAt"], earlier["startedAt"]);
        assert_eq!(
            task["containers"][0]["runtimeId"],
            earlier["containers"][0]["runtimeId"]
        );
        assert_eq!(task["lastStatus"], "RUNNING");
    }
    assert_eq!(any.instances().await.len(), 1, "it is the same instance");
}

#[tokio::test]
async fn a_killed_agent_adopts_its_containers_and_starts_none_twice() {
    let mut cluster = TestCluster::start(|options| {
        options.agents = 1;
        options.runtime = Runtime::Docker;
    })
    .await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 2).await;
    any.running(&tasks).await;
    let before: Vec<String> = tasks.iter().map(|task| containers(task)).collect();

    cluster.kill_all_agents(&["a1"]).await;
    cluster.start("a1").expect("the agent starts again");
    cluster.serve().await;
    // A task that is placed and runs shows that the agent has worked through what it found.
    let another = any.run(&definition, 1).await;
    any.running(&another).await;

    let after: Vec<String> = tasks.iter().map(|task| containers(task)).collect();
    assert_eq!(after, before, "the same containers, none started twice");
    any.running(&tasks).await;
}

#[tokio::test]
async fn an_agent_moves_to_another_node_within_seconds() {
    let mut cluster = TestCluster::start(|_| {}).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 2).await;
    any.running(&tasks).await;
    let processes = cluster.task_processes();

    // Trying all three nodes includes the node that the agent is connected to.
    for node in ["n1", "n2", "n3"] {
        let killed = Instant::now();
        cluster.kill(node).expect("a node can be killed");
        let task = any.run(&definition, 2).await;
        any.running(&task).await;
        let took = killed.elapsed();
        println!(
            "{node} killed; tasks on both agents run {} ms later",
            took.as_millis()
        );
        assert!(
            is_in_time(took, RECONNECT_LIMIT + ELECTION_LIMIT),
            "{took:?}"
        );
        any.stop(&task).await;
        cluster.start(node).expect("a node starts on its data");
        cluster.serve().await;
    }
    assert_eq!(cluster.task_processes(), processes);
}

#[tokio::test]
async fn tasks_go_on_while_the_control_plane_is_gone() {
    let mut cluster = TestCluster::start(|options| options.lost_after = LOST_AFTER).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 3).await;
    let before = any.running(&tasks).await;
    let processes = cluster.task_processes();

    for node in ["n1", "n2", "n3"] {
        cluster.kill(node).expect("a node can be killed");
    }
    // Wait longer than `lost-after`. This time must not count, because no node could receive heartbeats.
    holds(
        "the tasks' processes",
        LOST_AFTER + Duration::from_secs(1),
        || async { cluster.task_processes() == processes },
    )
    .await;
    for node in ["n1", "n2", "n3"] {
        cluster.start(node).expect("a node starts on its data");
    }
    cluster.serve().await;

    holds("the tasks", Duration::from_secs(2), || async {
        let after = any.describe_tasks(&tasks).await;
        after.iter().zip(&before).all(|(after, before)| {
            after["lastStatus"] == "RUNNING" && after["startedAt"] == before["startedAt"]
        })
    })
    .await;
    assert_eq!(cluster.task_processes(), processes);
}

#[tokio::test]
async fn tasks_of_a_lost_instance_stay_until_it_is_given_up_and_stop_when_it_returns() {
    let mut cluster = TestCluster::start(|options| options.lost_after = LOST_AFTER).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 4).await;
    any.running(&tasks).await;
    let processes = cluster.task_processes_of("a1").expect("a1 is an agent");
    assert!(!processes.is_empty());

    let lost = Instant::now();
    cluster.kill("a1").expect("the agent can be killed");
    let instance = eventually(
        "it shows at once that the agent is disconnected",
        Duration::from_secs(2),
        || async {
            any.instances()
                .await
                .into_iter()
                .find(|instance| instance["agentConnected"] == false)
        },
    )
    .await;
    let here = |task: &Value| task["containerInstanceArn"] == instance["containerInstanceArn"];
    let before = any.describe_tasks(&tasks).await;
    assert!(
        before.iter().all(|task| task["desiredStatus"] == "RUNNING"),
        "not given up at once"
    );

    let operator = Operator::of(&cluster);
    eventually(
        "the tasks are lost",
        LOST_AFTER + Duration::from_secs(10),
        || async {
            operator
                .ok(&["status"])
                .contains("Tasks that may still run there")
                .then_some(())
        },
    )
    .await;
    // Silence is counted from the last sign of life, which may lie one heartbeat before the kill.
    assert!(
        lost.elapsed() + HEARTBEAT >= LOST_AFTER,
        "lost after {:?}",
        lost.elapsed()
    );
    assert_eq!(operator.run(&["status", "--check"]).0, 1);
    any.running(&tasks).await;
    let _ = operator.ok(&["instance", "give-up", "--disconnected"]);
    let mut given_up = any.describe_tasks(&tasks).await;
    given_up.retain(|task| here(task) && task["lastStatus"] == "STOPPED");
    assert_eq!(given_up.len(), processes.len());
    for task in &given_up {
        assert!(
            task["stoppedReason"]
                .as_str()
                .is_some_and(|reason| !reason.is_empty()),
            "{task}"
        );
        assert!(!task["stopCode"].is_null(), "{task}");
    }
    let others = any.describe_tasks(&tasks).await;
    assert!(
        others
            .iter()
            .filter(|task| !here(task))
            .all(|task| task["lastStatus"] == "RUNNING"),
        "the others go on"
    );
    assert!(
        processes.iter().all(|process| process.is_alive()),
        "nobody could tell the processes yet"
    );

    cluster.start("a1").expect("the agent starts again");
    eventually("what was given up is stopped", TASK_LIMIT, || async {
        cluster
            .task_processes_of("a1")
            .expect("a1 is an agent")
            .is_empty()
            .then_some(())
    })
    .await;
    cluster.serve().await;
    assert_eq!(
        any.instances().await.len(),
        2,
        "it is the same instance again"
    );
    // The disk of the machine that runs the test may really be filling.
    eventually("no other item needs attention", TASK_LIMIT, || async {
        let (code, printed, _) = operator.run(&["status", "--check", "--output", "json"]);
        let status: Value = serde_json::from_str(&printed).expect("status prints JSON");
        let items = status["attention"]["items"].as_array()?;
        println!("{items:?}");
        assert_eq!(code, i32::from(!items.is_empty()));
        items
            .iter()
            .all(|item| item["status"] == "Disk filling")
            .then_some(())
    })
    .await;
    let anew = any.run(&definition, 2).await;
    any.running(&anew).await;
    assert!(
        !cluster
            .task_processes_of("a1")
            .expect("a1 is an agent")
            .is_empty(),
        "it is given tasks again"
    );
}

#[tokio::test]
async fn elections_never_make_a_healthy_instance_lost() {
    let mut cluster = TestCluster::start(|options| options.lost_after = LOST_AFTER).await;
    let any = cluster.any();
    let definition = any.register_sleeper("steady").await;
    let tasks = any.run(&definition, 4).await;
    any.running(&tasks).await;
    let processes = cluster.task_processes();

    // Keep forcing elections for longer than `lost-after`.
    let until = Instant::now() + 2 * LOST_AFTER;
    let mut elections = 0;
    while Instant::now() < until {
        let leader = cluster.the_leader().await;
        cluster
            .restart(&leader)
            .expect("the leader starts on its data");
        cluster.serve().await;
        elections += 1;
    }
    println!("{elections} leaders killed");
    let after = any.describe_tasks(&tasks).await;
    assert!(
        after
            .iter()
            .all(|task| task["lastStatus"] == "RUNNING" && task["desiredStatus"] == "RUNNING"),
        "{}",
        json!(after)
    );
    assert_eq!(cluster.task_processes(), processes);
}

/// The container of a task, by the label it carries.
fn containers(task: &str) -> String {
    run(
        "docker",
        &[
            "ps",
            "--quiet",
            "--no-trunc",
            "--filter",
            &format!("label=org.quorate.task-arn={task}"),
        ],
    )
}

fn end(process: ProcessId) {
    process
        .signal(rustix::process::Signal::KILL)
        .expect("the process runs");
}
