//! The requests that the `api` benchmark sends to both moto and Quorate, and the checks on their responses.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use quorate_client::Client;
use serde_json::{Value, json};

use crate::bench::load::Ask;
use crate::ecs::CLUSTER;
use crate::harness::eventually;

const DEFINITION: &str = "bench";
const SERVICE: &str = "web";

/// The number of tasks that are started before the measurement.
const TASKS: usize = 3000;
const TASKS_A_CALL: usize = 10;

/// The number of tasks in the service, in addition to `TASKS`.
const SERVICE_TASKS: u64 = 10;
const AT_REST_LIMIT: Duration = Duration::from_secs(120);

/// The maximum and default page size of ListTasks.
const PAGE: usize = 100;

/// One of the operations that are measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bench) enum Call {
    DescribeServices,
    DescribeTasks,
    ListTasks,
    RunTask,
}

impl Call {
    pub(in crate::bench) fn name(self) -> &'static str {
        match self {
            Self::DescribeServices => "DescribeServices",
            Self::DescribeTasks => "DescribeTasks",
            Self::ListTasks => "ListTasks",
            Self::RunTask => "RunTask",
        }
    }

    fn input(self, tasks: &[String], serial: u64) -> Value {
        match self {
            Self::DescribeServices => json!({"cluster": CLUSTER, "services": [SERVICE]}),
            Self::DescribeTasks => {
                let at = usize::try_from(serial).unwrap_or_default() % tasks.len();
                json!({"cluster": CLUSTER, "tasks": [tasks[at]]})
            }
            Self::ListTasks => json!({"cluster": CLUSTER, "maxResults": PAGE}),
            Self::RunTask => run(1),
        }
    }

    /// Returns the response field that holds the results, and its minimum length. It is a minimum because moto does not paginate.
    fn expects(self) -> (&'static str, usize) {
        match self {
            Self::DescribeServices => ("services", 1),
            Self::DescribeTasks | Self::RunTask => ("tasks", 1),
            Self::ListTasks => ("taskArns", PAGE),
        }
    }
}

/// Connections to moto or Quorate, after the test data has been created there.
pub(in crate::bench) struct Caller {
    clients: Arc<[Client]>,
    tasks: Arc<[String]>,
}

/// An operation for the load generator to repeat against one system.
pub(in crate::bench) struct Asked {
    call: Call,
    clients: Arc<[Client]>,
    tasks: Arc<[String]>,
}

impl Caller {
    /// Creates a task definition, the standalone tasks, and a service of ten more tasks.
    pub(in crate::bench) async fn prepared(clients: Vec<Client>) -> Result<Self> {
        let container =
            json!({"name": "main", "image": "bench", "memory": 4, "cpu": 1, "essential": true});
        let definition = json!({"family": DEFINITION, "containerDefinitions": [container]});
        let first = clients.first().context("there is a client")?;
        first
            .call("RegisterTaskDefinition", definition)
            .await
            .context("register a definition")?;
        let each = TASKS / TASKS_A_CALL / clients.len() + 1;
        let fill = clients.iter().map(|client| async move {
            let mut tasks = Vec::new();
            for _ in 0..each {
                let started = client.call("RunTask", run(TASKS_A_CALL)).await?;
                tasks.extend(arns(&started));
            }
            anyhow::Ok(tasks)
        });
        let tasks: Vec<String> = try_join_all(fill).await?.concat();
        ensure!(
            tasks.len() >= TASKS,
            "{} of {TASKS} tasks were placed",
            tasks.len()
        );
        let service = json!({
            "cluster": CLUSTER, "serviceName": SERVICE, "taskDefinition": DEFINITION, "desiredCount": SERVICE_TASKS, "launchType": "EC2",
        });
        first
            .call("CreateService", service)
            .await
            .context("create a service")?;
        Ok(Self {
            clients: clients.into(),
            tasks: tasks.into(),
        })
    }

    /// Waits until all tasks run, so that agents have nothing left to report. moto's tasks run immediately.
    pub(in crate::bench) async fn at_rest(&self) {
        let client = &self.clients[0];
        eventually("all tasks run", AT_REST_LIMIT, || async {
            let clusters = json!({"clusters": [CLUSTER]});
            let described = client.call("DescribeClusters", clusters).await.ok()?;
            let running = described["clusters"][0]["runningTasksCount"].as_u64()?;
            let wanted = self.tasks.len() as u64 + SERVICE_TASKS;
            (running == wanted).then_some(())
        })
        .await;
    }

    pub(in crate::bench) fn asked(&self, call: Call) -> Asked {
        Asked {
            call,
            clients: Arc::clone(&self.clients),
            tasks: Arc::clone(&self.tasks),
        }
    }
}

impl Ask for Asked {
    async fn ask(&self, client: usize, serial: u64) -> Result<()> {
        let client = &self.clients[client % self.clients.len()];
        let input = self.call.input(&self.tasks, serial);
        let answer = client.call(self.call.name(), input).await?;
        let (member, count) = self.call.expects();
        let found = answer[member].as_array().map_or(0, Vec::len);
        ensure!(found >= count, "{found} {member}, not {count}");
        Ok(())
    }
}

fn run(count: usize) -> Value {
    json!({"cluster": CLUSTER, "taskDefinition": DEFINITION, "count": count, "launchType": "EC2"})
}

fn arns(answer: &Value) -> Vec<String> {
    let tasks = answer["tasks"].as_array().into_iter().flatten();
    tasks
        .filter_map(|task| task["taskArn"].as_str())
        .map(str::to_owned)
        .collect()
}
