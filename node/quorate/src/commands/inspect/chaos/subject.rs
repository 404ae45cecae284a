//! Reads the service under test: its tasks, their machines, its health checks, and whether it is healthy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::Client;
use quorate_operations::{WithJson, admin, ecs, elbv2};
use quorate_presentation::{short, short_task};
use quorate_resources::reason::StoppedReason;
use quorate_resources::task_definition::{ContainerDefinition, TaskDefinition};

use crate::failure::Failure;
use crate::response::Requests;

/// The exit code of a container that got SIGKILL.
const KILLED: i64 = 137;

/// The service under test at one moment.
#[derive(Clone, Default)]
pub(super) struct Subject {
    pub(super) name: String,
    pub(super) cluster: String,
    pub(super) cluster_arn: String,
    pub(super) network_mode: String,
    pub(super) replicas: Vec<Replica>,
    pub(super) groups: Vec<WithJson<elbv2::TargetGroup>>,
    pub(super) checks: Vec<HealthCheck>,
    pub(super) has_route_check: bool,
    /// Why the service is not healthy.
    pub(super) problem: Option<String>,
}

/// A task of the service.
#[derive(Clone, Default)]
pub(super) struct Replica {
    pub(super) task_arn: String,
    pub(super) instance_arn: String,
    /// The attributes of the task's instance.
    pub(super) attributes: BTreeMap<String, String>,
    /// Whether the task passes a stateful service's route check.
    pub(super) is_routed: bool,
    /// Seconds since 1970.
    pub(super) created_at_s: u64,
}

#[derive(Clone)]
pub(super) struct HealthCheck {
    /// Where the check is configured, such as `the container app`.
    pub(super) owner: String,
    pub(super) kind: CheckKind,
    /// The longest time until the check declares a silent task unhealthy.
    pub(super) detection: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckKind {
    Container,
    Tcp,
    Http,
}

impl Replica {
    pub(super) fn machine(&self) -> &str {
        self.attributes
            .get("quorate.hostname")
            .map_or(short(&self.instance_arn), String::as_str)
    }
}

impl Subject {
    pub(super) async fn read(client: &Client, cluster: &str, name: &str) -> Result<Self, Failure> {
        let request = ecs::DescribeServices::one(cluster, name);
        let found = client.request(&request).await?;
        let service = found.services.iter().find(|it| it.status == "ACTIVE");
        let service = service.ok_or_else(|| Failure::no_service(name, cluster))?;
        let request = ecs::DescribeTaskDefinition {
            task_definition: service.task_definition.clone(),
            ..Default::default()
        };
        let definition = client.request(&request).await?.task_definition.definition;
        let request = ecs::ListTasks {
            cluster: cluster.to_owned(),
            service_name: service.service_name.clone(),
            ..Default::default()
        };
        let arns = client.all_pages(request).await?;
        let tasks = describe_tasks(client, cluster, &arns).await?;
        let request = admin::DescribeReplicas {
            cluster: Some(cluster.to_owned()),
            service: service.service_name.clone(),
        };
        let stateful = client.request(&request).await?;
        let groups = read_groups(client, service).await?;

        let mut checks = container_checks(&definition);
        let problem = match task_problem(service, &tasks, !checks.is_empty())
            .or_else(|| replica_problem(&stateful.replicas))
        {
            None => target_problem(client, &groups, tasks.len()).await?,
            problem => problem,
        };
        checks.extend(groups.iter().map(group_check));
        Ok(Self {
            name: service.service_name.clone(),
            cluster: short(&service.cluster_arn).to_owned(),
            cluster_arn: service.cluster_arn.clone(),
            network_mode: definition.network_mode.unwrap_or_default().to_string(),
            replicas: read_replicas(client, cluster, &tasks, &stateful.replicas).await?,
            groups,
            checks,
            has_route_check: stateful.replicas.iter().any(|it| it.is_routed.is_some()),
            problem,
        })
    }

    /// The number of the service's tasks on the machine of `replica`.
    pub(super) fn tasks_beside(&self, replica: &Replica) -> usize {
        self.replicas
            .iter()
            .filter(|it| it.instance_arn == replica.instance_arn)
            .count()
    }
}

pub(super) async fn describe_tasks(
    client: &Client,
    cluster: &str,
    arns: &[String],
) -> Result<Vec<ecs::Task>, Failure> {
    let found = client
        .request_in_batches(&ecs::DescribeTasks {
            cluster: cluster.to_owned(),
            tasks: arns.to_vec(),
            ..Default::default()
        })
        .await?
        .value;
    Ok(found.tasks.into_iter().map(|it| it.value).collect())
}

/// The name of a stopped task's container that outlasted its stop timeout.
pub(super) fn killed_container(task: &ecs::Task) -> Option<String> {
    let mut containers = task.containers.iter();
    let killed = containers
        .find(|it| it.exit_code == Some(KILLED) && !StoppedReason::OutOfMemory.is_in(&it.reason));
    killed.map(|it| it.name.clone())
}

async fn read_replicas(
    client: &Client,
    cluster: &str,
    tasks: &[ecs::Task],
    stateful: &[admin::Replica],
) -> Result<Vec<Replica>, Failure> {
    let arns = BTreeSet::from_iter(tasks.iter().map(|it| &it.container_instance_arn));
    let arns = Vec::from_iter(arns.into_iter().filter(|it| !it.is_empty()).cloned());
    let found = client
        .request_in_batches(&ecs::DescribeContainerInstances {
            cluster: cluster.to_owned(),
            container_instances: arns.clone(),
            ..Default::default()
        })
        .await?
        .value;
    let replica = |task: &ecs::Task| Replica {
        task_arn: task.task_arn.clone(),
        created_at_s: task.created_at.unwrap_or_default() as u64,
        instance_arn: task.container_instance_arn.clone(),
        attributes: found
            .container_instances
            .iter()
            .filter(|it| it.container_instance_arn == task.container_instance_arn)
            .flat_map(|it| &it.attributes)
            .map(|it| (it.name.clone(), it.value.clone()))
            .collect(),
        is_routed: stateful.iter().any(|it| {
            it.is_routed == Some(true) && it.task.as_deref() == Some(short(&task.task_arn))
        }),
    };
    Ok(tasks.iter().map(replica).collect())
}

async fn read_groups(
    client: &Client,
    service: &ecs::Service,
) -> Result<Vec<WithJson<elbv2::TargetGroup>>, Failure> {
    let arns = service.load_balancers.iter().flat_map(|it| {
        [
            &it.target_group_arn,
            &it.advanced_configuration.alternate_target_group_arn,
        ]
    });
    let arns = BTreeSet::from_iter(arns.filter(|it| !it.is_empty()));
    if arns.is_empty() {
        return Ok(Vec::new());
    }
    Ok(client
        .all_pages(elbv2::DescribeTargetGroups {
            target_group_arns: arns.iter().map(ToString::to_string).collect(),
            ..Default::default()
        })
        .await?)
}

/// The health checks of a definition's essential containers.
pub(super) fn container_checks(definition: &TaskDefinition) -> Vec<HealthCheck> {
    let containers = definition.container_definitions.iter();
    containers
        .filter(|container| container.is_essential())
        .filter_map(container_check)
        .collect()
}

fn container_check(container: &ContainerDefinition) -> Option<HealthCheck> {
    let options = container.extensions();
    let check = container.health_check.as_ref();
    if check.map_or(!options.image_health_check, |check| {
        check.command == ["NONE"]
    }) {
        return None;
    }
    // The timing in an image is unknown, so only the overrides can make such a check count as slow.
    let [interval_s, timeout_s, retries] = check.map_or([0; 3], |check| {
        [
            check.interval.unwrap_or(30),
            check.timeout.unwrap_or(5),
            check.retries.unwrap_or(3),
        ]
        .map(i64::unsigned_abs)
    });
    let timing = options.health_timing;
    let interval_ms = timing.interval_ms.map_or(interval_s * 1000, u64::from);
    let timeout_ms = timing.timeout_ms.map_or(timeout_s * 1000, u64::from);
    let retries = timing.retries.map_or(retries, u64::from).max(1);
    Some(HealthCheck {
        owner: format!("the container {}", container.name),
        kind: CheckKind::Container,
        // An interval starts when the previous check has ended.
        detection: Duration::from_millis((interval_ms + timeout_ms).saturating_mul(retries)),
    })
}

fn group_check(group: &WithJson<elbv2::TargetGroup>) -> HealthCheck {
    let intervals_s = group.health_check_interval_seconds * group.unhealthy_threshold_count;
    HealthCheck {
        owner: format!("the target group {}", group.target_group_name),
        kind: if group.health_check_protocol == "TCP" {
            CheckKind::Tcp
        } else {
            CheckKind::Http
        },
        detection: Duration::from_secs(
            (intervals_s + group.health_check_timeout_seconds).unsigned_abs(),
        ),
    }
}

pub(super) fn task_problem(
    service: &ecs::Service,
    tasks: &[ecs::Task],
    has_check: bool,
) -> Option<String> {
    let running = tasks
        .iter()
        .filter(|it| it.last_status == "RUNNING")
        .count();
    if running == 0 || (running as i64) < service.desired_count {
        return Some(format!(
            "{running} of {} desired tasks are running",
            service.desired_count
        ));
    }
    if service.deployments.len() > 1 {
        return Some("a deployment is in progress".to_owned());
    }
    tasks.iter().find_map(|task| {
        let problem = if task.last_status != "RUNNING" {
            "is not running"
        } else if task.connectivity == "DISCONNECTED" {
            "is on a disconnected machine"
        } else if has_check && task.health_status != "HEALTHY" {
            "does not pass its health check"
        } else {
            return None;
        };
        Some(format!("task {} {problem}", short_task(&task.task_arn)))
    })
}

fn replica_problem(replicas: &[admin::Replica]) -> Option<String> {
    let is_unhealthy = |it: &&admin::Replica| !matches!(&*it.status, "HEALTHY" | "SCALED_IN");
    if let Some(replica) = replicas.iter().find(is_unhealthy) {
        return Some(format!("replica {} is {}", replica.index, replica.status));
    }
    let has_route = replicas.iter().filter_map(|it| it.is_routed).max();
    (has_route == Some(false)).then(|| "no replica passes the route check".to_owned())
}

async fn target_problem(
    client: &Client,
    groups: &[WithJson<elbv2::TargetGroup>],
    tasks: usize,
) -> Result<Option<String>, Failure> {
    for group in groups {
        let request = elbv2::DescribeTargetHealth {
            target_group_arn: group.target_group_arn.clone(),
        };
        let found: elbv2::DescribeTargetHealthOutput = client.request(&request).await?;
        let states = found
            .target_health_descriptions
            .iter()
            .map(|it| it.target_health.state.as_str());
        let healthy = states.clone().filter(|it| *it == "healthy").count();
        // The idle group of a service that shifts traffic has no target in use.
        let is_idle = states.clone().all(|it| matches!(it, "unused" | "draining"));
        if healthy < tasks && !is_idle {
            return Ok(Some(format!(
                "{healthy} of {tasks} tasks are healthy in the target group {}",
                group.target_group_name
            )));
        }
    }
    Ok(None)
}
