//! Inspects a running cluster: its readiness, its leader, the nodes' applied state, and the members' logs.

use std::fs;
use std::time::Duration;

use quorate_client::{Client, ClientError};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::health::ask;
use super::member::{Member, Role};
use super::{Cluster, ClusterError, POLL_PAUSE};

/// The number of log lines shown when a member fails.
const LOG_TAIL_LINES: usize = 15;
/// The number of lines shown of the first panic in a log.
const PANIC_LINES: usize = 30;

/// The timeout of one status query. Callers retry, or query another node.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's applied index and state digest. In a correct cluster, equal indexes have equal digests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedState {
    /// The index of the last applied log entry.
    pub applied: u64,
    /// The digest of the state at that index.
    pub digest: String,
}

impl Cluster {
    /// Waits until every live node is ready and every live agent is connected.
    ///
    /// # Errors
    /// [`ClusterError::NotServing`] after `limit`, or immediately if a member exits.
    pub async fn serving(&mut self, limit: Duration) -> Result<(), ClusterError> {
        let deadline = Instant::now() + limit;
        let expected = self
            .names()
            .into_iter()
            .filter(|name| self.member(name).is_ok_and(Member::is_alive))
            .collect::<Vec<_>>();
        loop {
            if let Some(dead) = expected
                .iter()
                .find(|name| !self.member(name).is_ok_and(Member::is_alive))
            {
                let what = format!(
                    "{dead} has exited. Its log ends with:\n{}",
                    self.log_tail(dead)
                );
                return Err(ClusterError::NotServing { what });
            }
            match self.not_ready_reason().await {
                None => return Ok(()),
                Some(what) if Instant::now() >= deadline => {
                    let what = format!("after waiting {limit:?}, {what}");
                    return Err(ClusterError::NotServing { what });
                }
                Some(_) => sleep(POLL_PAUSE).await,
            }
        }
    }

    /// The name of the node that reports itself as the leader. If two nodes do, for example because a paused leader has not yet
    /// learned of its successor, the higher term wins.
    pub async fn leader(&self) -> Option<String> {
        // Skip paused nodes, which would not respond.
        let nodes = self
            .living_nodes()
            .filter(|(node, _)| node.condition() == "running");
        for (member, _) in nodes {
            let client = self.client(&[&member.name], QUERY_TIMEOUT).ok()?;
            let Ok(answer) = client.call_quorate("ListNodes", json!({})).await else {
                continue;
            };
            let leaders = answer["nodes"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|node| node["role"] == "LEADER");
            if let Some(id) = leaders
                .max_by_key(|node| node["term"].as_u64())
                .and_then(|node| node["nodeId"].as_u64())
            {
                return Some(format!("n{id}"));
            }
        }
        None
    }

    /// Queries a node's applied index and state digest.
    pub async fn standing(&self, node: &str) -> Option<AppliedState> {
        let client = self.client(&[node], QUERY_TIMEOUT).ok()?;
        let answer = client.call_quorate("ListNodes", json!({})).await.ok()?;
        let is_it = |each: &&Value| {
            each["nodeId"]
                .as_u64()
                .is_some_and(|id| node == format!("n{id}"))
        };
        let own = answer["nodes"].as_array()?.iter().find(is_it)?;
        Some(AppliedState {
            applied: own["appliedIndex"].as_u64()?,
            digest: own["digest"]
                .as_str()
                .filter(|text| !text.is_empty())?
                .to_owned(),
        })
    }

    /// The last lines of a member's log.
    #[must_use]
    pub fn log_tail(&self, name: &str) -> String {
        let text = self
            .member(name)
            .ok()
            .and_then(|member| fs::read_to_string(member.log()).ok())
            .unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        // A backtrace is longer than the tail, and the first panic is the cause of later ones.
        let tail = lines.len().saturating_sub(LOG_TAIL_LINES);
        let panic = lines[..tail]
            .iter()
            .position(|line| line.contains("panicked at"));
        let first_panic = panic.map(|at| &lines[at..tail.min(at + PANIC_LINES)]);
        [first_panic.unwrap_or_default(), &lines[tail..]]
            .concat()
            .join("\n")
    }

    /// Describes why the cluster is not ready, or returns `None` if it is ready.
    async fn not_ready_reason(&self) -> Option<String> {
        for (member, addresses) in self.living_nodes() {
            match ask(&addresses.health, "/readyz?verbose").await {
                Ok(health) if health.status == 200 => {}
                Ok(health) => {
                    return Some(format!("{} is not ready:\n{}", member.name, health.body));
                }
                Err(error) => {
                    return Some(format!(
                        "{} does not answer on its health port: {error}",
                        member.name
                    ));
                }
            }
        }
        let agents = self
            .state
            .members
            .iter()
            .filter(|member| member.role == Role::Agent && member.is_alive())
            .count();
        match self.connected_agents().await {
            Ok(connected) if connected >= agents => None,
            Ok(connected) => Some(format!("{connected} of {agents} agents are connected")),
            Err(error) => Some(format!("the instances cannot be listed: {error}")),
        }
    }

    async fn connected_agents(&self) -> Result<usize, ClientError> {
        let nodes: Vec<&str> = self
            .living_nodes()
            .map(|(member, _)| member.name.as_str())
            .collect();
        let Ok(client) = self.client(&nodes, QUERY_TIMEOUT) else {
            return Ok(0);
        };
        let instances = match instances(&client).await {
            // The default ECS cluster does not exist until the first agent registers.
            Err(error) if error.code() == Some("ClusterNotFoundException") => return Ok(0),
            result => result?,
        };
        let connected = |instance: &&Value| instance["agentConnected"] == true;
        Ok(instances.iter().filter(connected).count())
    }
}

/// All instances of the cluster, as the API describes them.
pub(crate) async fn instances(client: &Client) -> Result<Vec<Value>, ClientError> {
    let arns = client
        .paginate("ListContainerInstances", json!({}), "containerInstanceArns")
        .await?;
    let arns: Vec<String> = arns
        .iter()
        .filter_map(|arn| arn.as_str().map(str::to_owned))
        .collect();
    let mut answer = client
        .describe(
            "DescribeContainerInstances",
            json!({}),
            "containerInstances",
            &arns,
        )
        .await?;
    match answer["containerInstances"].take() {
        Value::Array(instances) => Ok(instances),
        _ => Ok(Vec::new()),
    }
}
