//! Targets that callers register, and the health of all targets. A service's tasks are targets without being stored as such.

use std::collections::BTreeSet;

use quorate_core::balancing::rows::{RegisteredTarget, TARGET, drain_ms};
use quorate_core::balancing::{Target, TargetHealth};
use quorate_core::network::Endpoint;
use quorate_core::state::{DesiredStatus, Health, InstanceStatus, Task, TaskStatus};
use quorate_core::table::RowKey;

use quorate_aws::exception::Exception;
use quorate_resources::Empty;
use quorate_resources::elbv2::{TargetGroup, TargetType};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::error;

use super::balancers::is_routable;
use super::types::{
    self, DescribeTargetHealthInput, DescribeTargetHealthOutput, RegisterTargetsInput,
    TargetDescription, TargetHealthDescription,
};
use super::{groups, rows};

const REGISTERED_MAX: usize = 1000;

/// The id and the port of each target in the request, without repeats.
fn requested<'a>(
    targets: &'a [TargetDescription],
    group: &TargetGroup,
) -> BTreeSet<(&'a str, u16)> {
    let port = |one: &TargetDescription| {
        one.port
            .and_then(|port| port.try_into().ok())
            .unwrap_or(group.port)
    };
    targets
        .iter()
        .map(|one| (one.id.as_str(), port(one)))
        .collect()
}

fn key(group: &Record<TargetGroup>, (id, port): (&str, u16)) -> RowKey {
    RowKey::new(TARGET, &format!("{}/{id}:{port}", group.id()))
}

pub(super) fn register(
    cx: &Context<'_>,
    request: RegisterTargetsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let arn = &request.target_group_arn;
    let group = groups::requested(cx, arn)?;
    let mut count = rows::children::<RegisteredTarget>(cx, &group.key).len();
    for (id, port) in requested(&request.targets, &group.data) {
        let is_valid = match group.data.target_type {
            TargetType::Ip => id.parse().is_ok_and(is_routable),
            TargetType::Instance => id
                .parse()
                .ok()
                .and_then(|id| cx.state.instance(&id))
                .is_some_and(|one| one.status != InstanceStatus::Inactive),
        };
        if !is_valid {
            return Err(error(
                "InvalidTargetException",
                format!(
                    "The target '{id}' is not valid. Use a routable IPv4 address in a group of type ip, and a container instance's id in one of type instance."
                ),
            ));
        }
        let target = RegisteredTarget {
            group: arn.to_owned(),
            id: id.to_owned(),
            port,
            health: TargetHealth::default(),
            drains_until: None,
        };
        let mut record = match Record::<RegisteredTarget>::at(cx.state, &key(&group, (id, port))) {
            Some(known) if known.data.drains_until.is_none() => continue,
            Some(draining) => draining.replaced(target),
            None => {
                count += 1;
                Record::with_key(key(&group, (id, port)), target)
            }
        };
        (record.references, record.expires_at) = (vec![group.key.clone()], None);
        rows::check_limit(
            count,
            REGISTERED_MAX,
            "TooManyTargetsException",
            "registered targets in a group",
        )?;
        changes.put(&record);
    }
    Ok(Empty {})
}

pub(super) fn deregister(
    cx: &Context<'_>,
    request: RegisterTargetsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let arn = &request.target_group_arn;
    let group = groups::requested(cx, arn)?;
    let of_tasks = of_tasks(cx, &group);
    for (id, port) in requested(&request.targets, &group.data) {
        if of_tasks
            .iter()
            .any(|one| (one.id.as_str(), one.port) == (id, port))
        {
            return Err(error(
                "InvalidTargetException",
                format!(
                    "The target {id}:{port} is a task of a service. Stop the task, or update the service."
                ),
            ));
        }
        let record = Record::<RegisteredTarget>::at(cx.state, &key(&group, (id, port)));
        if let Some(mut record) = record.filter(|one| one.data.drains_until.is_none()) {
            let until = Some(cx.now.plus_ms(drain_ms(cx.state, arn)));
            (record.data.drains_until, record.expires_at) = (until, until);
            changes.put(&record);
        }
    }
    Ok(Empty {})
}

struct Described {
    id: String,
    port: u16,
    health: TargetHealth,
    is_draining: bool,
}

fn of_tasks(cx: &Context<'_>, group: &Record<TargetGroup>) -> Vec<Described> {
    let arn = group.data.target_group_arn.as_str();
    let is_member = |task: &&Task| {
        task.last == TaskStatus::Running && task.desired == DesiredStatus::Running
            || task.is_draining()
    };
    let services = cx.state.services().filter(|service| {
        let mut revisions = service
            .deployments
            .iter()
            .filter_map(|one| cx.state.revision(one.id));
        revisions.any(|one| {
            one.spec
                .balancing
                .targets
                .iter()
                .any(|target| target.group == arn)
        })
    });
    let described = |task: &Task| {
        let target = task.targets.iter().find(|one| one.spec.group == arn)?;
        let found = Target::of(&Endpoint::of_any_task(cx.state, task)?, target)?;
        let id = if group.data.target_type == TargetType::Ip {
            found.address.to_string()
        } else {
            task.instance.to_string()
        };
        Some(Described {
            id,
            port: found.port,
            health: target.health.clone()?,
            is_draining: task.is_draining(),
        })
    };
    services
        .flat_map(|service| cx.state.live_tasks_of(&service.key))
        .filter(is_member)
        .filter_map(described)
        .collect()
}

pub(super) fn describe_health(
    cx: &Context<'_>,
    request: DescribeTargetHealthInput,
) -> Result<DescribeTargetHealthOutput, Exception> {
    let group = groups::requested(cx, &request.target_group_arn)?;
    let registered = rows::children::<RegisteredTarget>(cx, &group.key)
        .into_iter()
        .map(|one| one.data);
    let mut all = of_tasks(cx, &group);
    all.extend(
        registered
            .filter(|one| one.drains_until.is_none_or(|until| until > cx.now))
            .map(|one| Described {
                is_draining: one.drains_until.is_some(),
                id: one.id,
                port: one.port,
                health: one.health,
            }),
    );
    let is_used = !rows::balancers_of(cx.state, &group.key).is_empty();
    let render = |(id, port): (&str, u16), found: Option<&Described>| TargetHealthDescription {
        target: TargetDescription {
            id: id.to_owned(),
            port: Some(port.into()),
        },
        health_check_port: group
            .data
            .health_check_port
            .replace("traffic-port", &port.to_string()),
        target_health: health(cx, found, is_used),
    };
    let asked = requested(&request.targets, &group.data);
    let shown = match asked.is_empty() {
        true => all
            .iter()
            .map(|one| render((&one.id, one.port), Some(one)))
            .collect(),
        false => asked
            .into_iter()
            .map(|target| {
                render(
                    target,
                    all.iter().find(|one| (one.id.as_str(), one.port) == target),
                )
            })
            .collect(),
    };
    Ok(DescribeTargetHealthOutput {
        target_health_descriptions: shown,
    })
}

fn health(cx: &Context<'_>, target: Option<&Described>, is_used: bool) -> types::TargetHealth {
    let failure = target.and_then(|one| one.health.failure());
    // No traffic reaches such a target, although the scheduler does not replace its task.
    let shown = |one: &Described| {
        if one.health.is_unreachable() {
            Health::Unhealthy
        } else {
            one.health.status
        }
    };
    let (state, reason, description) = match target.map(|one| (one.is_draining, shown(one))) {
        None => (
            "unused",
            "Target.NotRegistered",
            "Target is not registered to the target group",
        ),
        Some((true, _)) => (
            "draining",
            "Target.DeregistrationInProgress",
            "Target deregistration is in progress",
        ),
        Some(_) if !is_used => (
            "unused",
            "Target.NotInUse",
            "Target group is not configured to receive traffic from the load balancer",
        ),
        Some((_, Health::Healthy)) => ("healthy", "", ""),
        Some((_, Health::Unknown)) if cx.state.ingress_instances().next().is_none() => (
            "initial",
            "Elb.RegistrationInProgress",
            "No container instance serves load balancers yet",
        ),
        Some((_, Health::Unknown)) => (
            "initial",
            "Elb.InitialHealthChecking",
            "Initial health checks in progress",
        ),
        Some((_, Health::Unhealthy)) => failure.map_or(
            (
                "unhealthy",
                "Target.FailedHealthChecks",
                "Health checks failed",
            ),
            |one| ("unhealthy", &one.reason, &one.description),
        ),
    };
    let unless_healthy = |text: &str| (state != "healthy").then(|| text.to_owned());
    types::TargetHealth {
        state: state.to_owned(),
        reason: unless_healthy(reason),
        description: unless_healthy(description),
    }
}
