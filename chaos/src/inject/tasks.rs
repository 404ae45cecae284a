//! Faults that are injected through the API: leadership transfers, drained instances and stopped tasks.
//!
//! The injector is synchronous and runs on a blocking thread, so each function here creates a small async runtime.

use std::future::Future;
use std::io;
use std::time::Duration;

use quorate_client::{Client, ClientError};
use serde_json::{Value, json};
use tokio::runtime::Builder;

use super::Amount;
use crate::cluster::{Cluster, ClusterError, Role, failed_to, instances};

/// The request timeout, which must be long enough to span a leader election.
const CALL_LIMIT: Duration = Duration::from_secs(20);

/// The page size for `ListTasks`.
const BATCH: usize = 100;

/// Runs a future to completion on a new runtime.
pub(super) fn wait_for<T>(future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(future)
}

/// The name of the current leader, as the nodes report it. Blocks the calling thread.
#[must_use]
pub fn leader(cluster: &Cluster) -> Option<String> {
    wait_for(async { Ok(cluster.leader().await) })
        .ok()
        .flatten()
}

/// Transfers leadership to the first node in `to`. Returns the number of transfers, which is 0 if `to` is empty.
pub(super) fn transfer(cluster: &Cluster, to: &[String]) -> Result<u64, ClusterError> {
    let Some(node) = to.first() else {
        return Ok(0);
    };
    let id: u64 = node.trim_start_matches('n').parse().unwrap_or_default();
    let call = async {
        let leader = cluster.leader().await;
        if leader.as_ref() == Some(node) {
            return Err(io::Error::other("the node is already the leader"));
        }
        let client = client(cluster)?;
        client
            .call_quorate("TransferLeader", json!({"nodeId": id}))
            .await
            .map_err(io_error)
    };
    wait_for(call)
        .map(|_| 1)
        .map_err(failed_to(format!("transfer leadership to {node}")))
}

/// Sets the status of the agents' container instances. Returns the number of instances updated.
pub(super) fn set_state(
    cluster: &Cluster,
    agents: &[String],
    state: &str,
) -> Result<u64, ClusterError> {
    let addresses = addresses(cluster, agents)?;
    let call = async {
        let client = client(cluster)?;
        let chosen = instances_at(&client, &addresses).await?;
        let mut done = 0;
        for some in chosen.chunks(10) {
            let body = json!({"containerInstances": some, "status": state});
            client
                .call("UpdateContainerInstancesState", body)
                .await
                .map_err(io_error)?;
            done += some.len() as u64;
        }
        Ok(done)
    };
    wait_for(call).map_err(failed_to(format!(
        "set the instances of {} to {state}",
        agents.join(", ")
    )))
}

/// Stops `amount` of the tasks that the agents run. Returns the number stopped.
pub(super) fn stop(
    cluster: &Cluster,
    agents: &[String],
    amount: Amount,
) -> Result<u64, ClusterError> {
    let all = cluster.members().iter();
    let mut all = all.filter(|member| member.role == Role::Agent);
    // Instances on the loopback interface all have the same address. Skip the address lookup when all agents are targeted.
    let addresses = if all.all(|member| agents.contains(&member.name)) {
        None
    } else {
        Some(addresses(cluster, agents)?)
    };
    let call = async {
        let client = client(cluster)?;
        let tasks = match addresses {
            None => running(&client, json!({})).await?,
            Some(addresses) => {
                let mut tasks = Vec::new();
                for instance in instances_at(&client, &addresses).await? {
                    let filter = json!({"containerInstance": instance});
                    tasks.extend(running(&client, filter).await?);
                }
                tasks
            }
        };
        let count = amount.of(tasks.len()).min(tasks.len());
        for task in tasks.iter().take(count) {
            let body = json!({"task": task, "reason": "a chaos experiment"});
            client.call("StopTask", body).await.map_err(io_error)?;
        }
        Ok(count as u64)
    };
    wait_for(call).map_err(failed_to(format!("stop tasks of {}", agents.join(", "))))
}

/// The ARNs of the running tasks that match a `ListTasks` filter.
async fn running(client: &Client, mut filter: Value) -> io::Result<Vec<Value>> {
    filter["maxResults"] = json!(BATCH);
    let tasks = client.paginate("ListTasks", filter, "taskArns");
    tasks.await.map_err(io_error)
}

/// The ARNs of the instances whose machines have these addresses.
async fn instances_at(client: &Client, addresses: &[String]) -> io::Result<Vec<Value>> {
    let is_one = |instance: &Value| {
        let mut attributes = instance["attributes"].as_array().into_iter().flatten();
        attributes.any(|attribute| {
            attribute["name"] == "quorate.address"
                && attribute["value"]
                    .as_str()
                    .is_some_and(|value| addresses.iter().any(|address| address == value))
        })
    };
    let mut instances = instances(client).await.map_err(io_error)?;
    instances.retain(is_one);
    let arns = instances.iter_mut();
    Ok(arns
        .map(|instance| instance["containerInstanceArn"].take())
        .collect())
}

/// The IP addresses of the agents' machines.
fn addresses(cluster: &Cluster, agents: &[String]) -> Result<Vec<String>, ClusterError> {
    let address = |agent: &String| Ok(cluster.machine(agent)?.address.to_string());
    agents.iter().map(address).collect()
}

fn client(cluster: &Cluster) -> io::Result<Client> {
    let nodes: Vec<&str> = cluster
        .living_nodes()
        .map(|(member, _)| member.name.as_str())
        .collect();
    cluster.client(&nodes, CALL_LIMIT).map_err(io::Error::other)
}

fn io_error(error: ClientError) -> io::Error {
    io::Error::other(error)
}
