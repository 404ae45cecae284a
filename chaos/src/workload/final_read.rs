//! Waits for the cluster to converge at the end of a run, then reads all tasks, instances and services into the history.

use std::time::Duration;

use quorate_judge::history::{Phase, What};
use quorate_judge::invariants::is_served;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Caller, Outcome, SETUP_CLIENT};

/// How long to wait for convergence before reading the final state anyway. A deployment keeps the old tasks for 40 seconds after
/// the new tasks are running. That takes twice as long after a clock has been set forward.
const TIME_LIMIT: Duration = Duration::from_secs(150);
const PAUSE: Duration = Duration::from_millis(500);
/// The most tasks in one `DescribeTasks` call.
const AT_ONCE: usize = 100;

/// Waits until all tasks and services have converged, or until the time limit. Stop the clients first.
pub async fn wait_for_convergence(caller: &Caller) {
    let begun = Instant::now();
    while !is_at_rest(caller).await && begun.elapsed() < TIME_LIMIT {
        sleep(PAUSE).await;
    }
}

/// Enters the `AtRest` phase and reads the final state.
///
/// This only records responses and never fails. The invariants check the responses later.
pub async fn final_read(caller: &Caller) {
    let phase = Phase::AtRest;
    caller.recorder().note(What::Phase { phase });
    // Read from every node, because all nodes must have every acknowledged write.
    for node_index in 0..caller.nodes() {
        read_all(caller, node_index).await;
    }
}

async fn is_at_rest(caller: &Caller) -> bool {
    let Some(seen) = read_all(caller, 0).await else {
        return false;
    };
    let services_rest = seen.services.iter().all(is_served);
    let tasks_rest = seen.tasks.iter().all(|task| {
        task["lastStatus"] == "STOPPED"
            || task["lastStatus"] == "RUNNING" && task["desiredStatus"] == "RUNNING"
    });
    services_rest && tasks_rest
}

struct Seen {
    tasks: Vec<Value>,
    services: Vec<Value>,
}

/// Lists and describes all tasks, instances and services through one node. Returns `None` if any call fails.
async fn read_all(caller: &Caller, node_index: usize) -> Option<Seen> {
    let ask = async |operation, body: Value| match caller
        .call(SETUP_CLIENT, node_index, operation, &body, "last-look")
        .await
    {
        Outcome::Done(output) => Some(output),
        Outcome::Refused(_) | Outcome::NotSent | Outcome::Unknown => None,
    };
    let list = async |operation, mut body: Value, member: &str| {
        let mut arns = Vec::new();
        loop {
            let page: Value = ask(operation, body.clone()).await?;
            arns.extend(page[member].as_array().cloned().unwrap_or_default());
            let Some(next) = page["nextToken"].as_str() else {
                return Some(arns);
            };
            body["nextToken"] = next.into();
        }
    };
    let mut tasks = Vec::new();
    for status in ["RUNNING", "STOPPED"] {
        let arns = list("ListTasks", json!({ "desiredStatus": status }), "taskArns").await?;
        for some in arns.chunks(AT_ONCE) {
            let described = ask("DescribeTasks", json!({ "tasks": some })).await?;
            tasks.extend(described["tasks"].as_array().cloned().unwrap_or_default());
        }
    }
    let instances = list("ListContainerInstances", json!({}), "containerInstanceArns").await?;
    if !instances.is_empty() {
        ask(
            "DescribeContainerInstances",
            json!({ "containerInstances": instances }),
        )
        .await?;
    }
    let mut services = Vec::new();
    let arns = list("ListServices", json!({}), "serviceArns").await?;
    for some in arns.chunks(10) {
        let described = ask("DescribeServices", json!({ "services": some })).await?;
        services.extend(
            described["services"]
                .as_array()
                .cloned()
                .unwrap_or_default(),
        );
    }
    Some(Seen { tasks, services })
}
