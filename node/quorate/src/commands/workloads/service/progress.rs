//! Polls one deployment for `launch`, and reports its progress or the first cause of its failure.

use quorate_client::Client;
use quorate_operations::ecs;

use super::stable::{DeploymentState, deployment_state, lacks_health, pull_failure};
use crate::failure::{Exit, Failure};
use crate::render::short;
use crate::response::Requests;

pub(crate) struct Progress {
    service: ecs::Service,
    deployment: ecs::Deployment,
    /// A description of what the deployment is waiting for.
    pub(crate) detail: String,
}

/// Describes the tasks that match `filter`, a ListTasks request. The oldest task comes first.
pub(crate) async fn tasks(
    client: &Client,
    cluster: &str,
    filter: ecs::ListTasks,
) -> Result<Vec<ecs::Task>, Failure> {
    let arns = client
        .all_pages(ecs::ListTasks {
            cluster: cluster.to_owned(),
            ..filter
        })
        .await?;
    let found = client
        .request_in_batches(&ecs::DescribeTasks {
            cluster: cluster.to_owned(),
            tasks: arns.clone(),
            ..Default::default()
        })
        .await?
        .value;
    let mut all = Vec::from_iter(found.tasks.into_iter().map(|it| it.value));
    all.sort_by(|one, other| {
        one.created_at
            .unwrap_or(0.0)
            .total_cmp(&other.created_at.unwrap_or(0.0))
    });
    Ok(all)
}

/// Why a task stopped, with the end of its output.
pub(crate) async fn cause(client: &Client, what: &str, task: &ecs::Task) -> Failure {
    let exited = task
        .containers
        .iter()
        .filter(|_| task.stop_code == "EssentialContainerExited")
        .find_map(|it| {
            Some(format!(
                "container {} exited with code {} {}",
                it.name, it.exit_code?, it.reason
            ))
        });
    let output = crate::commands::inspect::logs::last_lines(client, task)
        .await
        .unwrap_or_default();
    let failure = Failure::new(
        Exit::Failed,
        format!(
            "{what}: {}{output}",
            exited.as_ref().unwrap_or(&task.stopped_reason).trim_end()
        ),
    );
    failure.next(format!(
        "quorate {} {}",
        if output.is_empty() {
            "task describe"
        } else {
            "logs"
        },
        short(&task.task_arn)
    ))
}

impl Progress {
    pub(crate) fn of(service: ecs::Service) -> Self {
        Self {
            deployment: service.deployments.first().cloned().unwrap_or_default(),
            service,
            detail: String::new(),
        }
    }

    async fn own_tasks(&self, client: &Client, status: &str) -> Result<Vec<ecs::Task>, Failure> {
        let mut all = tasks(
            client,
            &self.service.cluster_arn,
            ecs::ListTasks {
                service_name: self.service.service_name.clone(),
                desired_status: status.to_owned(),
                ..Default::default()
            },
        )
        .await?;
        all.retain(|it| it.started_by == self.deployment.id);
        Ok(all)
    }

    /// Returns whether the service is stable.
    pub(crate) async fn poll(&mut self, client: &Client) -> Result<bool, Failure> {
        let body = ecs::DescribeServices::one(&self.service.cluster_arn, &self.service.service_arn);
        self.service = client
            .request(&body)
            .await?
            .services
            .pop()
            .unwrap_or_default()
            .value;
        let name = &self.service.service_name;
        self.detail = match deployment_state(&self.service, &self.deployment) {
            DeploymentState::Stable => match lacks_health(client, &self.service).await {
                Some(how) => how,
                None => return Ok(true),
            },
            DeploymentState::InProgress(how) => how,
            DeploymentState::Failed(why) => {
                let what = format!("{name}: {}", why.trim_end_matches('.'));
                return Err(match self.own_tasks(client, "STOPPED").await?.first() {
                    Some(task) => cause(client, &what, task).await,
                    None => Failure::new(Exit::Failed, what).next(format!(
                        "`quorate service describe {name}` shows its events"
                    )),
                });
            }
        };
        let now = &self.service.deployments[0];
        let failures =
            usize::try_from(now.failed_tasks - self.deployment.failed_tasks).unwrap_or(0);
        if now.running_count == now.desired_count {
            self.detail = "the new tasks are running, but do not count as healthy yet".to_owned();
        }
        if self.service.deployments.len() > 1 {
            self.detail += "; the old tasks have not stopped yet";
        }
        if failures > 0 {
            self.detail = describe_failures(&self.service, failures);
        }
        if failures > 0 && now.running_count == 0 {
            let stopped = self.own_tasks(client, "STOPPED").await?;
            if let Some(first) = stopped.get(stopped.len().saturating_sub(failures)) {
                let rolls_back = self
                    .service
                    .deployment_configuration
                    .deployment_circuit_breaker
                    .as_ref()
                    .is_some_and(|breaker| breaker.rollback);
                let earlier = self
                    .service
                    .deployments
                    .iter()
                    .skip(1)
                    .find(|it| rolls_back && it.rollout_state == "COMPLETED");
                let outcome = earlier.map(|it| {
                    format!(
                        ", and will be rolled back to {} if it keeps failing",
                        short(&it.task_definition)
                    )
                });
                let what = format!("{name} does not start{}", outcome.unwrap_or_default());
                return Err(cause(client, &what, first).await);
            }
        }
        let running = self.own_tasks(client, "RUNNING").await?;
        if running.iter().any(|it| it.health_status == "UNHEALTHY") {
            "a new task is running, but its health check fails".clone_into(&mut self.detail);
        }
        Ok(false)
    }
}

fn describe_failures(service: &ecs::Service, count: usize) -> String {
    let of_tasks = || {
        format!(
            "{count} of its tasks have failed: see `quorate logs {}`",
            service.service_name
        )
    };
    pull_failure(service).map_or_else(of_tasks, str::to_owned)
}
