//! Targets that callers register, and the health of all targets. A service's tasks are targets without being stored as such.

use quorate_core::balancing::rows::{GROUP, RegisteredTarget, TARGET, drain_ms};
use quorate_core::balancing::{Target, TargetHealth};
use quorate_core::network::Endpoint;
use quorate_core::state::{DesiredStatus, Health, InstanceStatus, Task, TaskStatus};
use quorate_core::table::RowKey;

use super::balancers::is_routable;
use super::rows::{self, Stored, find};
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, text};

const REGISTERED_MAX: usize = 1000;

/// The id and the port of each target in the request, without repeats.
fn requested<'a>(
    request: &'a Request,
    group: &Stored,
) -> std::collections::BTreeSet<(&'a str, u16)> {
    let port = |one: &Value| {
        one["Port"]
            .as_u64()
            .or(group.data["Port"].as_u64())
            .and_then(|port| port.try_into().ok())
            .unwrap_or(0)
    };
    request
        .list("Targets")
        .iter()
        .map(|one| (text(&one["Id"]), port(one)))
        .collect()
}

fn key(group: &Stored, (id, port): (&str, u16)) -> RowKey {
    RowKey::new(TARGET, &format!("{}/{id}:{port}", group.id()))
}

pub(super) fn register(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let arn = request.required("TargetGroupArn")?;
    let group = find(cx, GROUP, arn)?;
    let mut count = rows::children(cx, TARGET, &group).len();
    for (id, port) in requested(request, &group) {
        let is_valid = match text(&group.data["TargetType"]) {
            "ip" => id.parse().is_ok_and(is_routable),
            _ => id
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
    Ok(json!({}))
}

pub(super) fn deregister(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let arn = request.required("TargetGroupArn")?;
    let group = find(cx, GROUP, arn)?;
    let of_tasks = of_tasks(cx, &group);
    for (id, port) in requested(request, &group) {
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
    Ok(json!({}))
}

struct Described {
    id: String,
    port: u16,
    health: TargetHealth,
    is_draining: bool,
}

fn of_tasks(cx: &Context<'_>, group: &Stored) -> Vec<Described> {
    let arn = text(&group.data["TargetGroupArn"]);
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
        let id = if group.data["TargetType"] == "ip" {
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

pub(super) fn describe_health(cx: &Context<'_>, request: &Request) -> Response {
    let group = find(cx, GROUP, request.required("TargetGroupArn")?)?;
    let prefix = format!("{}/", group.id());
    let registered = cx
        .state
        .table()
        .resources(TARGET, &prefix)
        .map(|row| Record::<RegisteredTarget>::of(row).data);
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
    let render = |(id, port): (&str, u16), found: Option<&Described>| {
        let check_port =
            Some(text(&group.data["HealthCheckPort"])).filter(|port| *port != "traffic-port");
        json!({"Target": {"Id": id, "Port": port}, "HealthCheckPort": check_port.map_or(port.to_string(), str::to_owned), "TargetHealth": health(cx, found)})
    };
    let asked = requested(request, &group);
    let shown: Value = match asked.is_empty() {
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
    Ok(json!({"TargetHealthDescriptions": shown}))
}

fn health(cx: &Context<'_>, target: Option<&Described>) -> Value {
    let failure = target.and_then(|one| one.health.failure());
    let (state, reason, description) = match target.map(|one| (one.is_draining, one.health.status))
    {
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
        Some((_, Health::Healthy)) => return json!({"State": "healthy"}),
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
    json!({"State": state, "Reason": reason, "Description": description})
}
