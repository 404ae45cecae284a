//! Reads from the state how far the deployment of a service, or the run of a job, has come.

use quorate_core::ids::TaskId;
use quorate_core::state::health::{is_healthy, unhealthy_at};
use quorate_core::state::{
    self, Deployment, Health, Rollout, ServiceStatus, StopCode, Task, TaskStatus,
};
use quorate_operations::project::{Service, Stage};
use quorate_resources::profile::NEWER_DATA_ADVICE;
use quorate_services_base::context::Context;
use serde::{Deserialize, Serialize};

use super::jobs::has_succeeded;
use super::row::{Member, Project};

/// How long failures are tolerated. Many applications exit until their database has initialized itself.
pub(super) const PATIENCE_MS: u64 = 60_000;
/// The number of failed tasks after which a deployment counts as failed. It equals the circuit breaker's minimum threshold.
const FAILURES_MAX: u64 = 3;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) stage: Stage,
    pub(super) detail: String,
    /// The job's task, or the task that failed.
    pub(super) task: Option<TaskId>,
}

impl Progress {
    pub(super) fn new(stage: Stage, detail: impl Into<String>) -> Self {
        Self {
            stage,
            detail: detail.into(),
            task: None,
        }
    }

    /// Adds how to go on, if the service is not rolled back because of its data.
    fn with_advice(mut self, service: &state::Service) -> Self {
        if service.has_newer_data {
            self.detail = format!("{}. {NEWER_DATA_ADVICE}", self.detail.trim_end_matches('.'));
        }
        self
    }

    /// A failure, followed by the reason for which `task` stopped.
    fn failed(what: &str, task: Option<&Task>) -> Self {
        let Some(task) = task else {
            return Self::new(Stage::Failed, what);
        };
        let mut exited = task.containers.iter().filter(|it| {
            it.essential && task.stop_code == Some(StopCode::EssentialContainerExited)
        });
        let exit = exited.find_map(|it| {
            Some(format!(
                "container {} exited with code {} {}",
                it.name, it.exit_code?, it.reason
            ))
        });
        let cause = exit.as_ref().unwrap_or(&task.stopped_reason).trim_end();
        Self {
            stage: Stage::Failed,
            detail: format!("{what}: {cause:.1024}"),
            task: Some(task.id),
        }
    }
}

/// The progress of a service in the project's newest version.
pub(super) fn of(cx: &Context<'_>, project: &Project, service: &Service) -> Progress {
    match project.work.members.get(&service.name) {
        None if service.depends_on.is_empty() => {
            Progress::new(Stage::Waiting, "its deployment has not begun")
        }
        None => Progress::new(
            Stage::Waiting,
            "the services that it depends on are not ready yet",
        ),
        Some(Member {
            outcome: Some(outcome),
            ..
        }) => outcome.clone(),
        Some(Member {
            task: Some(task), ..
        }) => of_job(cx, service, *task),
        Some(Member {
            deployment: None, ..
        }) => Progress::new(Stage::Waiting, "no instance can run it yet"),
        Some(member) => match project
            .service(cx.state, &service.family)
            .filter(|it| it.status == ServiceStatus::Active)
        {
            Some(found) => {
                failure(cx, found, member).unwrap_or_else(|| of_service(cx, project, found))
            }
            None => Progress::failed(&format!("the service {} was deleted", service.family), None),
        },
    }
}

fn of_job(cx: &Context<'_>, service: &Service, id: TaskId) -> Progress {
    let task = cx.state.task(&id);
    let is_queued = || {
        cx.state
            .waiting_task(&id)
            .is_some_and(|it| it.stopped.is_none())
    };
    let progress = match task.map(|it| it.last) {
        Some(TaskStatus::Stopped) if task.is_some_and(has_succeeded) => {
            Progress::new(Stage::Stable, "")
        }
        Some(TaskStatus::Stopped) | None if !is_queued() => {
            Progress::failed(&format!("{} has not completed", service.name), task)
        }
        Some(TaskStatus::Running) => Progress::new(Stage::Started, "its task has not ended"),
        _ => Progress::new(Stage::Pending, "its task has not ended"),
    };
    Progress {
        task: Some(id),
        ..progress
    }
}

fn tasks<'a>(
    cx: &Context<'a>,
    service: &'a state::Service,
    deployment: quorate_core::ids::DeploymentId,
) -> impl Iterator<Item = &'a Task> + use<'a> {
    cx.state.tasks_of(&service.key).filter(move |it| {
        it.service
            .as_ref()
            .is_some_and(|it| it.deployment == deployment)
    })
}

/// Why the member's deployment will not complete, if that is known.
fn failure(cx: &Context<'_>, service: &state::Service, member: &Member) -> Option<Progress> {
    let id = member.deployment?;
    let primary = service.primary()?;
    let name = &service.key.name;
    let definition = &cx.state.revision(id)?.spec.definition;
    let stopped =
        tasks(cx, service, id).filter(|it| it.stopped_at.is_some_and(|at| at >= member.began_at));
    let first = stopped.min_by_key(|it| it.assigned_index);
    if let Some(why) = cx
        .state
        .pull_failure(&service.key, id)
        .filter(|_| first.is_none())
    {
        return Some(Progress::failed(
            &format!("the deployment of {definition} cannot start. {why}"),
            None,
        ));
    }
    if primary.id != id
        && cx
            .state
            .service_deployment(id)
            .is_some_and(|it| it.rollback.is_some())
    {
        let verb = if primary.rollout == Rollout::Completed {
            "was"
        } else {
            "is being"
        };
        return Some(Progress::failed(
            &format!(
                "the deployment of {definition} failed and {verb} rolled back to {}",
                primary.definition
            ),
            first,
        ));
    }
    if primary.definition != *definition {
        return Some(Progress::failed(
            &format!(
                "the deployment of {definition} was replaced by a newer deployment of {}",
                primary.definition
            ),
            None,
        ));
    }
    if let Some(failed) = given_up(cx, service, first) {
        return Some(failed);
    }
    let failures = primary
        .failed_in_all
        .saturating_sub(member.earlier_failures);
    // The limit on restarts decides when such a service has failed.
    let profile = &cx.state.definition(definition)?.features().profile;
    let has_limit = profile.as_ref().is_some_and(|it| it.restarts_max.is_some());
    let is_persistent =
        !has_limit && failures >= FAILURES_MAX && cx.now.since_ms(member.began_at) > PATIENCE_MS;
    let cannot_start =
        failures > 0 && first.and_then(|it| it.stop_code) == Some(StopCode::TaskFailedToStart);
    let is_running = tasks(cx, service, primary.id).any(|it| it.last == TaskStatus::Running);
    let rolls_back =
        service.spec.breaker.rollback && service.completed.is_some_and(|it| it != primary.id);
    let outlook = if rolls_back && !service.has_newer_data {
        ", and will be rolled back if it keeps failing"
    } else {
        ""
    };
    ((is_persistent || cannot_start) && !is_running).then(|| {
        Progress::failed(&format!("{name} does not start{outlook}"), first).with_advice(service)
    })
}

/// Why the service starts no more tasks, if that is so. `failed` is a task of its newest deployment that has failed.
fn given_up(cx: &Context<'_>, service: &state::Service, failed: Option<&Task>) -> Option<Progress> {
    let primary = service.primary().filter(|it| it.has_given_up())?;
    Some(match primary.restarts.final_exit {
        Some(exit) => Progress {
            task: Some(exit.task),
            ..Progress::new(Stage::Failed, exit.to_string())
        },
        None => {
            let task = failed.or_else(|| cx.state.last_failed_task(&service.key, primary.id));
            Progress::failed(
                &format!("the deployment of {} failed", primary.definition),
                task,
            )
            .with_advice(service)
        }
    })
}

/// The progress of a service's newest deployment.
pub(super) fn of_service(
    cx: &Context<'_>,
    project: &Project,
    service: &state::Service,
) -> Progress {
    let Some(primary) = service.primary() else {
        return Progress::default();
    };
    if let Some(failed) = given_up(cx, service, None).filter(|_| service.spec.desired_count > 0) {
        return failed;
    }
    let running = Vec::from_iter(
        tasks(cx, service, primary.id)
            .filter(|it| it.last == TaskStatus::Running && !it.must_stop()),
    );
    let absent_machine = |task: &Task| {
        cx.state
            .instance(&task.instance)
            .filter(|it| !it.connected || task.lost_at.is_some())
    };
    let reachable = running
        .iter()
        .filter(|it| absent_machine(it).is_none())
        .count();
    if (reachable as u64) < service.spec.desired_count
        && let Some(machine) = tasks(cx, service, primary.id)
            .filter(|it| it.last != TaskStatus::Stopped)
            .find_map(absent_machine)
    {
        return Progress::new(
            Stage::Pending,
            format!(
                "the cluster has lost contact with a task on the machine {}",
                machine.hostname
            ),
        );
    }
    if (running.len() as u64) < service.spec.desired_count {
        return Progress::new(
            Stage::Pending,
            why_pending(cx, service, primary, running.len()),
        );
    }
    let has_failed_for_good = |task: &&&Task| {
        cx.state.is_irreplaceable(task)
            && unhealthy_at(task, service.spec.grace_ms).is_some_and(|at| at <= cx.now)
    };
    if let Some(task) = running.iter().find(has_failed_for_good) {
        let detail =
            "a task fails its health check, and its restart policy allows no further start";
        return Progress {
            task: Some(task.id),
            ..Progress::new(Stage::Failed, detail.to_owned())
        };
    }
    of_running(cx, project, service, primary, &running)
}

/// The progress of a deployment whose tasks are all running.
fn of_running(
    cx: &Context<'_>,
    project: &Project,
    service: &state::Service,
    primary: &Deployment,
    running: &[&Task],
) -> Progress {
    let has_passed = !running.is_empty() && running.iter().all(|it| it.health() == Health::Healthy);
    let detail = if running.iter().any(|it| it.health() == Health::Unhealthy) {
        "a task is running, but its health check fails".to_owned()
    } else if let Some(problem) = running
        .iter()
        .filter(|it| !is_healthy(it, cx.now))
        .find_map(|it| unanswered_domain(project, it))
    {
        problem
    } else if running.iter().any(|it| !is_healthy(it, cx.now)) {
        why_not_healthy(running).to_owned()
    } else if service.deployments.len() > 1 || running.len() as u64 > service.spec.desired_count {
        "the old tasks have not stopped yet".to_owned()
    } else if has_surplus_replica(cx, service) {
        "the surplus replicas have not stopped yet".to_owned()
    } else if primary.rollout != Rollout::Completed {
        "the new tasks are running, but the deployment has not completed yet".to_owned()
    } else {
        // A task that has stopped answering an implicit check keeps running, as under Docker.
        let unanswered = running.iter().find_map(|it| unanswered_domain(project, it));
        return Progress::new(Stage::Stable, unanswered.unwrap_or_default());
    };
    Progress::new(
        if has_passed {
            Stage::Healthy
        } else {
            Stage::Started
        },
        detail,
    )
}

fn why_not_healthy(running: &[&Task]) -> &'static str {
    if !running.iter().any(|it| it.has_health_check()) {
        "the new tasks are running, but do not count as healthy yet (without a health check, that takes 40 s by default)"
    } else if running.iter().all(|it| it.health() == Health::Healthy) {
        "the new tasks pass their health check, but do not count as healthy yet"
    } else {
        "the new tasks are running, but have not passed their health check yet"
    }
}

/// Whether a replica above the desired count, or a task that was told to stop, still runs on a machine that reports.
fn has_surplus_replica(cx: &Context<'_>, service: &state::Service) -> bool {
    // Every task of a service that is not stateful has the index 0.
    let first_surplus = service.spec.desired_count.max(1);
    cx.state.live_tasks_of(&service.key).any(|task| {
        (u64::from(task.replica_index()) >= first_surplus || task.must_stop())
            && task.lost_at.is_none()
            && cx
                .state
                .instance(&task.instance)
                .is_some_and(|it| it.connected)
    })
}

/// Why a service is not removed yet, if it still has tasks.
pub(super) fn why_not_removed(cx: &Context<'_>, service: &state::Service) -> Option<String> {
    let tasks = Vec::from_iter(cx.state.live_tasks_of(&service.key));
    let absent = tasks.iter().find_map(|task| {
        cx.state
            .instance(&task.instance)
            .filter(|it| !it.connected || task.lost_at.is_some())
    });
    let cause = absent.map(|it| {
        format!(
            ", and the cluster has lost contact with the machine {}",
            it.hostname
        )
    });
    (!tasks.is_empty()).then(|| format!("its tasks have not stopped{}", cause.unwrap_or_default()))
}

fn why_pending(
    cx: &Context<'_>,
    service: &state::Service,
    primary: &Deployment,
    running: usize,
) -> String {
    if primary.failed_in_row > 0 {
        return format!(
            "{} of its tasks have failed: see `quorate logs {}`",
            primary.failed_in_row, service.key.name
        );
    }
    let event = cx
        .state
        .events_of(&service.key)
        .max_by_key(|it| it.number)
        .map(|it| format!("; {}", it.message));
    format!(
        "{running} of {} {}tasks are running{}",
        service.spec.desired_count,
        if service.deployments.len() > 1 {
            "new "
        } else {
            ""
        },
        event.unwrap_or_default()
    )
}

/// Says which domain of the file does not reach the task yet.
fn unanswered_domain(project: &Project, task: &Task) -> Option<String> {
    project.domains.iter().find_map(|(url, route)| {
        let target = task
            .targets
            .iter()
            .find(|it| it.spec.group == route.group)?;
        let health = target
            .health
            .as_ref()
            .filter(|it| it.status != Health::Healthy)?;
        let why = health
            .failure()
            .map_or("it has not been checked", |it| &it.description);
        Some(format!(
            "the task does not answer for {url} yet ({why}). It must serve HTTP on 0.0.0.0:{}",
            route.container_port
        ))
    })
}
