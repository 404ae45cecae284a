//! The soak test's mix of calls. It has nine reads for each write, because people, dashboards and pipelines mostly read.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_client::{Client, client_token};
use serde_json::{Value, json};

use crate::ecs::{CLUSTER, strings};
use crate::harness::eventually;

const DEFINITION: &str = "soak";
const SERVICE: &str = "web";
/// The number of tasks in the long-running service.
const SERVICE_TASKS: usize = 100;
const CALLS_OF_TEN: usize = 40;
const AT_REST_LIMIT: Duration = Duration::from_secs(120);
/// The number of tags in one write, chosen so that a node's in-memory log fills within minutes.
const TAGS: usize = 8;
const TAG_CHARS: usize = 240;
/// The number of tags in a short soak: the ECS maximum, so that few calls fill the log within a minute.
const TAGS_SHORT: usize = 50;

/// The number of calls in a round. Every round has the same share of each kind of call.
const ROUND: u64 = 2_000;
/// The stride through a round. It is coprime with `ROUND`, so that the kinds of calls interleave.
const STEP: u64 = 617;

/// Sends the mix of calls over connections to all nodes.
pub(super) struct Mix {
    clients: Vec<Client>,
    tasks: Vec<String>,
    /// The number of tags in one write.
    tags: usize,
}

impl Mix {
    /// Creates the resources that the calls use, and waits until the tasks run. A short soak writes more with each call.
    pub(super) async fn prepare(clients: Vec<Client>, is_short: bool) -> Result<Self> {
        let client = clients.first().context("there is a client")?;
        let container =
            json!({"name": "main", "image": "soak", "memory": 4, "cpu": 1, "essential": true});
        let on_fleet = json!({"type": "memberOf", "expression": format!("attribute:{} !exists", super::application::ATTRIBUTE)});
        let definition = json!({"family": DEFINITION, "placementConstraints": [on_fleet], "containerDefinitions": [container]});
        client.call("RegisterTaskDefinition", definition).await?;
        // The agents would also create this cluster, but slightly later.
        let cluster = json!({"clusterName": CLUSTER});
        client.call("CreateCluster", cluster).await?;
        let service = json!({
            "cluster": CLUSTER, "serviceName": SERVICE, "taskDefinition": DEFINITION, "desiredCount": SERVICE_TASKS, "launchType": "EC2",
        });
        client.call("CreateService", service).await?;
        let mut tasks = Vec::new();
        for _ in 0..CALLS_OF_TEN {
            // The first instances may not have registered yet.
            let started = eventually("room for ten tasks", AT_REST_LIMIT, || async {
                let started = client.call("RunTask", run(10)).await.ok()?;
                (started["failures"] == json!([])).then_some(started)
            });
            tasks.extend(strings(&started.await["tasks"], "taskArn"));
        }
        let wanted = json!(SERVICE_TASKS + tasks.len());
        eventually("all tasks run", AT_REST_LIMIT, || async {
            let clusters = json!({"clusters": [CLUSTER]});
            let described = client.call("DescribeClusters", clusters).await.ok()?;
            (described["clusters"][0]["runningTasksCount"] == wanted).then_some(())
        })
        .await;
        Ok(Self {
            clients,
            tasks,
            tags: if is_short { TAGS_SHORT } else { TAGS },
        })
    }

    /// Makes the call with this sequence number. An incomplete response is an error.
    pub(super) async fn call(&self, number: u64) -> Result<()> {
        let at = usize::try_from(number).unwrap_or_default();
        let client = &self.clients[at % self.clients.len()];
        let task = &self.tasks[at % self.tasks.len()];
        match number * STEP % ROUND {
            0 => self.start_and_stop(client).await,
            1..10 => {
                let same =
                    json!({"cluster": CLUSTER, "service": SERVICE, "desiredCount": SERVICE_TASKS});
                client.call("UpdateService", same).await.map(drop)?;
                Ok(())
            }
            10..200 => {
                let tags = json!({"resourceArn": task, "tags": tags(self.tags, number)});
                client.call("TagResource", tags).await.map(drop)?;
                Ok(())
            }
            200..900 => {
                let input = json!({"cluster": CLUSTER, "tasks": [task]});
                expect(client, "DescribeTasks", input, "tasks", 1).await
            }
            900..1_300 => {
                let input = json!({"cluster": CLUSTER, "services": [SERVICE]});
                expect(client, "DescribeServices", input, "services", 1).await
            }
            1_300..1_700 => {
                let input = json!({"cluster": CLUSTER, "maxResults": 100});
                expect(client, "ListTasks", input, "taskArns", 100).await
            }
            _ => {
                let input = json!({"taskDefinition": DEFINITION});
                client.call("DescribeTaskDefinition", input).await?;
                Ok(())
            }
        }
    }

    /// Starts and stops a task. This call is rare, because stopped tasks are retained for an hour.
    async fn start_and_stop(&self, client: &Client) -> Result<()> {
        let started = client.call("RunTask", run(1)).await?;
        let task = &started["tasks"][0]["taskArn"];
        ensure!(task.is_string(), "no task was started: {started}");
        let stop = json!({"cluster": CLUSTER, "task": task});
        client.call("StopTask", stop).await?;
        Ok(())
    }
}

async fn expect(
    client: &Client,
    operation: &str,
    input: Value,
    member: &str,
    count: usize,
) -> Result<()> {
    let answer = client.call(operation, input).await?;
    let found = answer[member].as_array().map_or(0, Vec::len);
    ensure!(found >= count, "{operation}: {found} {member}, not {count}");
    Ok(())
}

fn run(count: usize) -> Value {
    json!({"cluster": CLUSTER, "taskDefinition": DEFINITION, "count": count, "launchType": "EC2", "clientToken": client_token()})
}

/// Returns tags whose values differ for each `number`.
fn tags(count: usize, number: u64) -> Vec<Value> {
    let value = format!("{number:0>TAG_CHARS$}");
    let tag = |at| json!({"key": format!("note-{at}"), "value": value});
    (0..count).map(tag).collect()
}
