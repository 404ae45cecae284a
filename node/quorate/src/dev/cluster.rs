//! A cluster under `quorate dev` from outside: is it ready, and make it stop its tasks.

use std::time::Duration;

use quorate_client::{Client, ClientConfig, ClientError, TaskStatus};
use quorate_responses::{admin, ecs};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::defaults;
use super::layout::Layout;
use crate::commands::{cluster, instance};
use crate::failure::Failure;
use crate::response::{Typed, list_all};

/// The cluster that agents join and tasks run in.
pub(crate) const CLUSTER: &str = "default";

/// Reads of a cluster that is not ready yet fail fast; there is no reason to ask less often.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// No call may hold up the end of `dev`, not even while there is no leader.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// Longer than the 30 seconds that a task has by default to heed SIGTERM.
const STOP_LIMIT: Duration = Duration::from_secs(35);

const TOKEN_USES: u32 = 1000;
const TOKEN_TTL_S: u64 = 7 * 86_400;

/// A client of all nodes of a layout.
pub(crate) fn client(layout: &Layout) -> Result<Client, Failure> {
    let config = ClientConfig {
        endpoints: layout
            .nodes
            .iter()
            .map(|node| format!("http://{}", node.api))
            .collect(),
        region: defaults::REGION.to_owned(),
        access_key_id: defaults::ACCESS_KEY_ID.to_owned(),
        secret_access_key: defaults::SECRET_ACCESS_KEY.to_owned(),
        session_token: None,
        timeout: CALL_LIMIT,
    };
    Ok(Client::new(config)?)
}

/// Waits until there is a leader and every node is there, and returns a token for the agents.
pub(crate) async fn agent_token(client: &Client, layout: &Layout) -> Result<String, Failure> {
    until_nodes(client, layout).await?;
    make_default(client).await?;
    // An agent uses it again when its instance is deregistered.
    let input = json!({"role": "agent", "uses": TOKEN_USES, "ttlSeconds": TOKEN_TTL_S});
    // It is refused until the nodes have agreed on their version.
    let made = until(async || {
        Ok(client
            .call_quorate("CreateJoinToken", input.clone())
            .await
            .ok())
    })
    .await?;
    // Most systems resolve every name under `localhost` to loopback.
    let balancing = client
        .call_quorate("DescribeLoadBalancing", json!({}))
        .await?;
    if balancing.typed::<admin::LoadBalancing>()?.domain == "elb.internal" {
        until(async || {
            Ok(client
                .call_quorate("ConfigureLoadBalancing", json!({"domain": "elb.localhost"}))
                .await
                .ok())
        })
        .await?;
    }
    Ok(made.typed::<admin::JoinToken>()?.token)
}

async fn until_nodes(client: &Client, layout: &Layout) -> Result<admin::NodeList, Failure> {
    until(async || {
        Ok(client
            .call_quorate("ListNodes", json!({}))
            .await
            .and_then(Value::typed)
            .ok()
            .filter(|nodes| all_there(nodes, layout)))
    })
    .await
}

/// Waits until every node and agent is there, and returns the nodes.
pub(crate) async fn until_ready(
    client: &Client,
    layout: &Layout,
) -> Result<admin::NodeList, Failure> {
    let nodes = until_nodes(client, layout).await?;
    until(async || {
        let instances = instance::describe_all(client, CLUSTER).await?;
        let connected = instances
            .container_instances
            .iter()
            .filter(|one| one.agent_connected)
            .count();
        Ok((connected >= layout.agents.len()).then_some(()))
    })
    .await?;
    Ok(nodes)
}

/// Whether tasks get addresses and names, or what is missing for that.
pub(crate) async fn describe_network(client: &Client) -> Result<String, Failure> {
    let network: admin::Network = client
        .call_quorate("DescribeNetwork", json!({}))
        .await?
        .typed()?;
    let instances = &network.instances;
    Ok(match instances.iter().find(|one| one.subnet.is_none()) {
        Some(one) => format!("off: {}", one.problem.as_deref().unwrap_or_default()),
        None if instances.is_empty() => "off: there is no agent".to_owned(),
        None => "on: awsvpc tasks get addresses, and every service is SERVICE.default.internal"
            .to_owned(),
    })
}

/// Creates the cluster if it is missing, and attaches FARGATE, which deployment tools launch by default, unless its providers were set.
async fn make_default(client: &Client) -> Result<(), Failure> {
    let made: ecs::CreateClusterResponse = client
        .call("CreateCluster", json!({"clusterName": CLUSTER}))
        .await?
        .typed()?;
    if made.cluster.capacity_providers.is_empty() {
        let capacity = json!({
            "cluster": CLUSTER, "capacityProviders": ["FARGATE", "FARGATE_SPOT"], "defaultCapacityProviderStrategy": [],
        });
        client.call("PutClusterCapacityProviders", capacity).await?;
    }
    Ok(())
}

fn all_there(nodes: &admin::NodeList, layout: &Layout) -> bool {
    let reachable = nodes.nodes.iter().filter(|node| node.reachable).count();
    nodes.leader().is_some() && reachable == layout.nodes.len()
}

/// Asks until there is an answer; the caller sets the limit.
pub(super) async fn until<T>(
    mut ask: impl AsyncFnMut() -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    loop {
        match ask().await? {
            Some(answer) => return Ok(answer),
            None => sleep(POLL_EVERY).await,
        }
    }
}

/// Stops every task of every cluster and waits for them; gives how many there were.
pub(crate) async fn stop_tasks(client: &Client) -> Result<usize, Failure> {
    let clusters = cluster::describe_all(client).await?;
    let mut stopped = 0;
    for cluster in clusters
        .clusters
        .iter()
        .map(|cluster| &cluster.cluster_name)
    {
        let tasks = list_all(client, "ListTasks", json!({"cluster": cluster}), "taskArns").await?;
        for task in &tasks {
            stop(client, cluster, task).await?;
        }
        client
            .wait_tasks(cluster, &tasks, TaskStatus::Stopped, STOP_LIMIT)
            .await?;
        stopped += tasks.len();
    }
    Ok(stopped)
}

async fn stop(client: &Client, cluster: &str, task: &str) -> Result<(), ClientError> {
    client
        .call(
            "StopTask",
            json!({"cluster": cluster, "task": task, "reason": "quorate dev ends"}),
        )
        .await
        .map(drop)
}
