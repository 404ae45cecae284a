//! The argument `SERVICE|TASK` of `logs`, `exec` and `port-forward`.

use clap::Args;
use quorate_client::{Client, DESCRIBED_AT_ONCE};
use quorate_operations::ecs;

use crate::failure::{Exit, Failure};
use crate::id_prefix::IdKind;
use crate::render::short;
use crate::response::Requests;

#[derive(Args, Clone, Debug)]
pub(crate) struct TargetArgs {
    /// A service's name, or a task's id, unique id prefix or ARN
    #[arg(value_name = "SERVICE|TASK")]
    pub(crate) target: String,
    /// Name of the container
    #[arg(long, short)]
    pub(crate) container: Option<String>,
    /// Name or ARN of the cluster
    #[arg(long, default_value = "default")]
    pub(crate) cluster: String,
}

pub(crate) enum Target {
    /// The service's name.
    Service(String),
    /// An id, or a prefix that no task in the cluster's state has.
    Task(String),
}

impl TargetArgs {
    pub(crate) fn not_found(&self) -> Failure {
        Failure::new(
            Exit::NotFound,
            format!(
                "there is no service or task {} in the cluster {}",
                self.target,
                short(&self.cluster)
            ),
        )
        .next("list them with `quorate service ls` and `quorate task ls --status all`")
    }

    /// Resolves the argument. A service takes precedence over a task whose id starts with the service's name.
    pub(crate) async fn resolve(&self, client: &Client) -> Result<Target, Failure> {
        let name = short(&self.target);
        if !self.target.contains(":task/") {
            let found = client
                .request(&ecs::DescribeServices::one(&self.cluster, &self.target))
                .await?;
            if let Some(service) = found.services.first() {
                return Ok(Target::Service(service.service_name.clone()));
            }
        }
        if !(IdKind::Task.is_prefix(name)
            || name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit()))
        {
            return Err(self.not_found());
        }
        IdKind::Task
            .complete_one(client, &self.cluster, name)
            .await
            .map(Target::Task)
    }

    /// Returns the task to open a session in. For a service, this is its newest running task.
    pub(crate) async fn running_task(&self, client: &Client) -> Result<ecs::Task, Failure> {
        let mut tasks = self.running_tasks(client).await?;
        tasks.pop().ok_or_else(|| self.not_found())
    }

    /// Returns the named task, or all running tasks of the service. The last is the best for a session, and allows one.
    pub(crate) async fn running_tasks(&self, client: &Client) -> Result<Vec<ecs::Task>, Failure> {
        let (ids, is_service) = match self.resolve(client).await? {
            Target::Task(id) if id.len() < 32 => return Err(self.not_found()),
            Target::Task(id) => (vec![id], false),
            Target::Service(service) => (
                client
                    .all_pages(ecs::ListTasks {
                        cluster: self.cluster.clone(),
                        service_name: service.clone(),
                        ..Default::default()
                    })
                    .await?,
                true,
            ),
        };
        let mut tasks = Vec::new();
        for ids in ids.chunks(DESCRIBED_AT_ONCE) {
            let described = client
                .request(&ecs::DescribeTasks {
                    cluster: self.cluster.clone(),
                    tasks: ids.to_vec(),
                    ..Default::default()
                })
                .await?;
            tasks.extend(
                described
                    .tasks
                    .into_iter()
                    .map(|task| task.value)
                    .filter(|task| !is_service || task.last_status == "RUNNING"),
            );
        }
        tasks.sort_by_key(|task| {
            (
                task.enable_execute_command,
                task.connectivity == "CONNECTED",
                task.created_at.map(|at| at as u64),
            )
        });
        match tasks.last() {
            Some(task) if task.enable_execute_command => Ok(tasks),
            Some(task) => Err(Failure::new(Exit::Failed, format!("the task {} was started without enableExecuteCommand", short(&task.task_arn))).next(match task.group.strip_prefix("service:") {
                Some(service) => format!("turn it on with: quorate service update {service} --enable-execute-command --force-new-deployment"),
                None => "start one with: quorate task run --enable-execute-command".to_owned(),
            })),
            None if is_service => Err(Failure::new(Exit::Failed, format!("the service {} has no running task", self.target))),
            None => Err(self.not_found()),
        }
    }
}
