//! The API calls with which `quorate dev` prepares its cluster, waits until it is ready, and stops its tasks.

use std::time::Duration;

use quorate_client::{Client, ClientConfig, ClientError, TaskStatus};
use quorate_operations::{admin, ecs};
use tokio::time::sleep;

use super::defaults;
use super::layout::Layout;
use crate::commands::machines::{cluster, instance};
use crate::failure::Failure;
use crate::response::Requests;

/// The cluster that agents join and tasks run in.
pub(crate) const CLUSTER: &str = "default";

/// The poll interval can be short, because reads fail fast while the cluster is not ready.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The call timeout is short, so that no call delays the shutdown, even without a leader.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The timeout for stopping tasks. It exceeds a task's default stop timeout of 30 seconds.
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
        secret_access_key: layout.secret.clone(),
        session_token: None,
        timeout: CALL_LIMIT,
    };
    Ok(Client::new(config)?)
}

/// Waits until there is a leader and every node is reachable, and returns a join token for the agents.
pub(crate) async fn agent_token(client: &Client, layout: &Layout) -> Result<String, Failure> {
    until_nodes(client, layout).await?;
    make_default(client).await?;
    // The token has many uses, because an agent joins again when its instance is deregistered.
    let input = admin::CreateJoinToken {
        role: "agent".into(),
        uses: Some(TOKEN_USES),
        ttl_seconds: Some(TOKEN_TTL_S),
        ..Default::default()
    };
    // CreateJoinToken is rejected until the nodes have agreed on their version.
    let made = until(async || Ok(client.request(&input).await.ok())).await?;
    // Most systems resolve every name under `localhost` to loopback.
    let balancing = client.request(&admin::DescribeLoadBalancing).await?;
    if balancing.domain == "elb.internal" {
        until(async || {
            Ok(client
                .request(&admin::ConfigureLoadBalancing {
                    domain: Some("elb.localhost".into()),
                    ..Default::default()
                })
                .await
                .ok())
        })
        .await?;
    }
    Ok(made.token)
}

async fn until_nodes(client: &Client, layout: &Layout) -> Result<admin::NodeList, Failure> {
    until(async || {
        Ok(client
            .request(&admin::ListNodes::default())
            .await
            .ok()
            .filter(|nodes| all_there(nodes, layout)))
    })
    .await
}

/// Waits until every node is reachable and every agent is connected, and returns the nodes.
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
    let network = client.request(&admin::DescribeNetwork).await?;
    let instances = &network.instances;
    Ok(match instances.iter().find(|one| one.subnet.is_none()) {
        Some(one) => format!("off: {}", one.problem.as_deref().unwrap_or_default()),
        None if instances.is_empty() => "off: there is no agent".to_owned(),
        None => "on: awsvpc tasks get addresses, and every service is SERVICE.default.internal"
            .to_owned(),
    })
}

/// Creates the default cluster if needed. If it has no capacity providers, attaches FARGATE, which deployment tools use by default.
async fn make_default(client: &Client) -> Result<(), Failure> {
    let made = client
        .request(&ecs::CreateCluster {
            cluster_name: CLUSTER.to_owned(),
        })
        .await?;
    if made.cluster.capacity_providers.is_empty() {
        let capacity = ecs::PutClusterCapacityProviders {
            cluster: CLUSTER.to_owned(),
            capacity_providers: vec!["FARGATE".into(), "FARGATE_SPOT".into()],
            default_capacity_provider_strategy: vec![],
        };
        client.request(&capacity).await?;
    }
    Ok(())
}

fn all_there(nodes: &admin::NodeList, layout: &Layout) -> bool {
    let reachable = nodes.nodes.iter().filter(|node| node.reachable).count();
    nodes.leader().is_some() && reachable == layout.nodes.len()
}

/// Polls until `ask` returns a value. The caller must apply a timeout.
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

/// Stops every task of every cluster, waits until they have stopped, and returns their number.
pub(crate) async fn stop_tasks(client: &Client) -> Result<usize, Failure> {
    let clusters = cluster::describe_all(client).await?;
    let mut stopped = 0;
    for cluster in clusters
        .clusters
        .iter()
        .map(|cluster| &cluster.cluster_name)
    {
        let tasks = client
            .all_pages(ecs::ListTasks {
                cluster: cluster.clone(),
                ..Default::default()
            })
            .await?;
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
        .request(&ecs::StopTask {
            cluster: cluster.to_owned(),
            task: task.to_owned(),
            reason: "quorate dev ends".into(),
        })
        .await
        .map(drop)
}
