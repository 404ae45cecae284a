//! DescribePlacement, a Quorate extension: explains why a task was placed on its instance, or where a service's next task would
//! go. The response has one row for each instance.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::explain::{self, Chooser};
use quorate_core::state::{Cluster, Service, ServiceEvent, Task, Topic, WaitingTask};
use quorate_core::{Explained, forecast};
use quorate_operations::admin;
use quorate_operations::admin::DescribePlacement;
use quorate_services_base::context::Context;
use quorate_services_ecs::ecs::render::deployment::Counts;
use quorate_services_ecs::ecs::render::explained::{choice, rows, rules};
use quorate_services_ecs::ecs::render::service::event_id;
use quorate_services_ecs::ecs::{clusters, render, services, tasks};

use crate::health::attention::services::{condition, describe_failure};

/// How many of a service's newest events are shown. They are the most likely to explain its placement.
const EVENTS_SHOWN: usize = 5;

/// Handles DescribePlacement.
pub(crate) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let asked: DescribePlacement = input.read()?;
    let cluster = clusters::existing(cx, asked.cluster.as_deref())?;
    let shown = match (&asked.task, &asked.service) {
        (Some(task), None) => of_task(cx, cluster, task)?,
        (None, Some(service)) => of_service(cx, services::named(cx, cluster, service)?),
        (None, None) | (Some(_), Some(_)) => {
            return Err(Exception::invalid_parameter(
                "Either a task or a service must be given.",
            ));
        }
    };
    Ok(render::body(&shown))
}

fn of_task(cx: &Context<'_>, cluster: &Cluster, text: &str) -> Result<admin::Placement, Exception> {
    let id = tasks::find(cx, cluster, text)?;
    if let Some(waiting) = id.and_then(|id| cx.state.waiting_task(&id)) {
        return of_waiting(cx, cluster, waiting);
    }
    let task = id.and_then(|id| cx.state.task(&id));
    let task = task.ok_or_else(Exception::task_not_found)?;
    let index = task.assigned_index;
    let kept = cx.history.entry(index);
    let decided =
        kept.and_then(|(before, entry)| explain::decided(&before, index, &entry, &task.id));
    let is_kept = decided.is_some();
    let why = decided.or_else(|| explain::again(cx.state, task));
    let why = why.ok_or_else(not_explained)?;
    Ok(admin::Placement {
        task_arn: cx.arn_scope.task(&task.cluster, task.id),
        container_instance_arn: cx.instance_of(task),
        decided_at: Some(task.created_at.as_epoch_seconds()),
        decision_kept: Some(is_kept),
        notes: notes(task, &why, is_kept)
            .into_iter()
            .map(str::to_owned)
            .collect(),
        service_arn: task
            .service_key()
            .map(|key| cx.arn_scope.service(&key))
            .unwrap_or_default(),
        ..shown(cx, cluster, &why)
    })
}

/// Explains what a task in PROVISIONING is waiting for.
fn of_waiting(
    cx: &Context<'_>,
    cluster: &Cluster,
    task: &WaitingTask,
) -> Result<admin::Placement, Exception> {
    let why = explain::waiting(cx.state, task).ok_or_else(not_explained)?;
    let note = match task.stopped {
        None if why.why.winner.is_some() && task.new.service.is_none() => {
            "The task fits an instance. It is about to be placed, or that room is kept for a service that lacks tasks or for an older task."
        }
        None => "The task is waiting for capacity. The rows show why.",
        Some(_) => {
            "The task was stopped before there was capacity. The rows show how it would be placed now."
        }
    };
    Ok(admin::Placement {
        task_arn: cx.arn_scope.task(&cluster.name, task.new.id),
        decision_kept: Some(false),
        notes: vec![note.to_owned()],
        service_arn: task
            .new
            .service_key()
            .map(|key| cx.arn_scope.service(&key))
            .unwrap_or_default(),
        ..shown(cx, cluster, &why)
    })
}

fn not_explained() -> Exception {
    Exception::client(
        "The placement of the task cannot be explained, because its task definition or its capacity provider was deleted.",
    )
}

/// Caveats that the reader needs to interpret the rows correctly.
fn notes(task: &Task, why: &Explained, is_kept: bool) -> Vec<&'static str> {
    let mut notes = Vec::new();
    if !is_kept {
        notes.push("This decision is no longer in the history. The rows show how the task would be placed now.");
    }
    let is_best = why
        .why
        .winner
        .is_some_and(|one| one.instance == task.instance);
    match why.chooser {
        Chooser::Placement if is_kept && !is_best => notes.push(
            "When the placement was committed, another instance was a better fit. Either the state changed after the decision, or \
             the scheduler moved the task on purpose.",
        ),
        Chooser::Placement => {}
        Chooser::Caller => notes.push("The caller named the instance (StartTask)."),
        Chooser::Daemon => notes.push(DAEMON),
        Chooser::Unknown => notes.push(
            "The request's placement rules are no longer known. Only the rules of the task definition are shown.",
        ),
    }
    notes
}

const DAEMON: &str = "A DAEMON service has one task on each eligible instance.";

fn of_service(cx: &Context<'_>, service: &Service) -> admin::Placement {
    let (state, key) = (cx.state, &service.key);
    let cluster = state.cluster(&key.cluster);
    let next = explain::next(state, key).zip(cluster);
    let mut notes = Vec::new();
    let answer = match &next {
        Some((why, cluster)) => shown(cx, cluster, why),
        None => {
            notes.push("The service has no deployment that starts tasks.");
            admin::Placement::default()
        }
    };
    let primary = service.primary();
    if primary.is_some_and(|one| one.restarts.final_exit.is_some()) {
        notes.push("A replica has failed, and its restart policy allows no further start.");
    } else if primary.is_some_and(|one| one.has_given_up()) {
        notes.push("The service's deployment has failed and starts no more tasks.");
    }
    if next.is_some_and(|(why, _)| why.chooser == Chooser::Daemon) {
        notes.push(DAEMON);
    }
    if state.waiting_of(key).next().is_some() {
        notes.push("Tasks that wait in PROVISIONING for capacity from their provider are counted both as pending and as missing.");
    }
    let failing = primary.filter(|one| one.failed_in_row > 0);
    let failure = failing.and_then(|one| state.last_failed_task(key, one.id));
    let failure = failure.map(|task| format!("Its last task failed.{}", describe_failure(task)));
    let failure = failure.or_else(|| state.pull_failure(key, primary?.id));
    let crash_loop = Some(condition(cx, service)).filter(|it| it.status == "Failing");
    let failure = failure.or_else(|| crash_loop.map(|it| it.detail));
    notes.extend(failure.as_deref());
    let replica = state
        .stateful_definition(service)
        .and(state.next_replica(service))
        .map(|index| format!("The next task would be replica {index}."));
    let replicas = crate::health::attention::replicas::condition(cx, service).map(|it| it.detail);
    notes.extend(replica.iter().chain(&replicas).map(String::as_str));
    let counts = Counts::of(state, service, None);
    let obstacles = service.said.iter();
    let obstacles = obstacles.filter(|one| one.topic != Topic::SteadyState);
    let events = state.events_of(key).take(EVENTS_SHOWN);
    let event = |one: &ServiceEvent| admin::ServiceEvent {
        id: event_id(one),
        created_at: one.at.as_epoch_seconds(),
        message: one.message.to_string(),
    };
    admin::Placement {
        service_arn: cx.arn_scope.service(key),
        status: service.status.as_str().to_owned(),
        desired_count: Some(service.spec.desired_count),
        running_count: Some(counts.running),
        pending_count: Some(counts.pending),
        missing_count: Some(forecast::missing(state, key)),
        blocked: Some(obstacles.map(|one| one.message.clone()).collect()),
        events: Some(events.map(event).collect()),
        notes: notes.into_iter().map(str::to_owned).collect(),
        ..answer
    }
}

/// The part of the response that tasks and services share: the rules, the rows and the chosen instance.
fn shown(cx: &Context<'_>, cluster: &Cluster, why: &Explained) -> admin::Placement {
    let host = cx.state.fargate_host(&cluster.name);
    admin::Placement {
        task_definition_arn: cx.arn_scope.definition(&why.definition),
        rules: Some(rules(&why.rules)),
        container_instances: Some(rows(cx.arn_scope, &host, why)),
        chosen: choice(cx.arn_scope, &host, why),
        ..admin::Placement::default()
    }
}
