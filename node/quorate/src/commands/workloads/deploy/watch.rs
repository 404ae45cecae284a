//! Derives a deployment's view from API responses: its progress, its new events, and whether it has ended. It makes no call and prints nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_operations::ecs;
use quorate_presentation::cause::Cause;

/// The `healthy-after` setting that is assumed if the nodes do not report it.
pub(super) const HEALTHY_AFTER_DEFAULT: Duration = Duration::from_secs(40);

/// The tasks of a service with more tasks than this are not described, because that would load the cluster too much.
const TASKS_MAX: i64 = 500;

/// The deployment to watch.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) cluster: String,
    pub(super) service: String,
    /// `ecs-svc/N`, also `startedBy` of its tasks.
    pub(super) deployment: String,
    /// The ARN of the service deployment.
    pub(super) arn: String,
    /// `family:revision`
    pub(super) definition: String,
    /// Whether the task definition has a health check.
    pub(super) has_health_check: bool,
    /// Without a health check, a task is healthy once it has run this long.
    pub(super) healthy_after: Duration,
}

/// The responses of one poll.
#[derive(Default)]
pub(super) struct PollResponses {
    /// The service, from DescribeServices.
    pub(super) service: ecs::Service,
    /// The service deployment, from DescribeServiceDeployments. Empty if it no longer exists.
    pub(super) rollout: ecs::ServiceDeployment,
    /// The service's tasks with the desired status RUNNING, if they were fetched.
    pub(super) tasks: Option<Vec<ecs::Task>>,
    /// The service's tasks with the desired status STOPPED, if they were fetched.
    pub(super) ended: Vec<ecs::Task>,
}

/// A deployment's status and task counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The status of the service deployment, such as `IN_PROGRESS`.
    pub(super) status: String,
    pub(super) desired: u64,
    pub(super) running: u64,
    pub(super) pending: u64,
    /// Unknown during a rollback, and where there are too many tasks to describe.
    pub(super) healthy: Option<u64>,
    pub(super) failed: u64,
    /// The lifecycle hook at which the deployment waits.
    pub(super) hook: Option<String>,
    /// If the deployment shifts traffic: its stage, and the new revision's percentage of production traffic.
    pub(super) traffic: Option<(String, String)>,
}

/// The result of a finished deployment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Completed,
    /// The deployment failed for this reason.
    Failed(String),
}

/// The data to display after one poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// Since the command began.
    pub(super) at: Duration,
    pub(super) progress: Progress,
    /// Whether the progress has changed since the previous poll.
    pub(super) is_new: bool,
    /// Events that were not seen before, oldest first.
    pub(super) events: Vec<String>,
    /// The first cause of trouble, when it is seen for the first time.
    pub(super) cause: Option<Cause>,
    pub(super) verdict: Option<Verdict>,
}

/// The state that is kept between polls of one deployment.
#[derive(Debug)]
pub(super) struct Watch {
    target: Target,
    progress: Progress,
    events: BTreeSet<String>,
    /// When each task was first seen RUNNING. This uses the local clock, because the cluster's clock may differ.
    running_since: BTreeMap<String, Duration>,
    failure: Option<Cause>,
    event_cause: Option<Cause>,
}

impl Watch {
    pub(super) fn new(target: Target) -> Self {
        Self {
            target,
            progress: Progress::default(),
            events: BTreeSet::new(),
            running_since: BTreeMap::new(),
            failure: None,
            event_cause: None,
        }
    }

    /// Whether the next poll has to include the tasks that should run.
    pub(super) fn wants_tasks(service: &ecs::Service, rollout: &ecs::ServiceDeployment) -> bool {
        !is_rolling_back(rollout) && service.running_count + service.pending_count <= TASKS_MAX
    }

    /// Whether the next poll has to include ended tasks: something failed, and the first cause is unknown.
    pub(super) fn wants_ended(
        &self,
        service: &ecs::Service,
        rollout: &ecs::ServiceDeployment,
    ) -> bool {
        let failed = listed(service, &self.target.deployment)
            .map_or(0, |deployment| deployment.failed_tasks);
        let is_well = matches!(
            rollout.status.as_str(),
            "PENDING" | "IN_PROGRESS" | "SUCCESSFUL"
        );
        self.failure.is_none() && (failed > 0 || !is_well)
    }

    /// The obstacle to the deployment, as far as it has been seen.
    pub(super) fn cause(&self) -> Option<&Cause> {
        self.failure.as_ref().or(self.event_cause.as_ref())
    }

    /// The progress seen last.
    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Processes the responses of one poll. `at` is the time since the command began.
    pub(super) fn observe(&mut self, responses: &PollResponses, at: Duration) -> View {
        let events = self.new_events(responses);
        let was_known = self.failure.is_some();
        self.find_cause(responses);
        let progress = self.progress_of(responses, at);
        let is_new = progress != self.progress;
        self.progress = progress.clone();
        View {
            at,
            progress,
            is_new,
            events,
            cause: self.failure.clone().filter(|_| !was_known),
            verdict: verdict(&responses.rollout, &responses.service),
        }
    }

    /// Events since the deployment began that were not seen before, oldest first.
    fn new_events(&mut self, responses: &PollResponses) -> Vec<String> {
        let newest_first = since(responses).filter(|event| self.events.insert(event.id.clone()));
        let mut new_events: Vec<String> = newest_first.map(|event| event.message.clone()).collect();
        new_events.reverse();
        new_events
    }

    fn find_cause(&mut self, responses: &PollResponses) {
        if self.failure.is_none() {
            let mut ended = responses.ended.clone();
            ended.retain(|task| task.started_by == *self.target.deployment);
            self.failure = Cause::of_tasks(&ended);
        }
        let messages = since(responses).map(|event| event.message.as_str());
        self.event_cause = Cause::of_events(messages);
    }

    fn progress_of(&mut self, responses: &PollResponses, at: Duration) -> Progress {
        // During a rollback, the deployment that is being restored is PRIMARY, and so comes first.
        let focus = if is_rolling_back(&responses.rollout) {
            responses.service.deployments.first()
        } else {
            listed(&responses.service, &self.target.deployment)
        };
        let count = |of: fn(&ecs::Deployment) -> i64| focus.map_or(0, of).unsigned_abs();
        let failed = listed(&responses.service, &self.target.deployment);
        let is_complete = responses.rollout.status == "SUCCESSFUL";
        let tasks = responses
            .tasks
            .as_ref()
            .map(|tasks| self.healthy(tasks, at));
        Progress {
            status: responses.rollout.status.clone(),
            desired: count(|it| it.desired_count),
            running: count(|it| it.running_count),
            pending: count(|it| it.pending_count),
            // A successful deployment has only healthy tasks. Until then, the count is unknown behind a load balancer, because a
            // task does not show the health of its targets.
            healthy: tasks
                .filter(|_| is_complete || responses.service.load_balancers.is_empty())
                .map(|healthy| {
                    if is_complete {
                        count(|it| it.running_count)
                    } else {
                        healthy
                    }
                }),
            failed: failed.map_or(self.progress.failed, |one| one.failed_tasks.unsigned_abs()),
            hook: hook(&responses.rollout),
            traffic: responses
                .rollout
                .target_service_revision
                .requested_production_traffic_weight
                .map(|percent| {
                    (
                        responses.rollout.lifecycle_stage.clone(),
                        percent.to_string(),
                    )
                }),
        }
    }

    /// How many of the deployment's tasks are healthy, by the rules of ECS.
    fn healthy(&mut self, tasks: &[ecs::Task], at: Duration) -> u64 {
        let mut healthy = 0;
        for task in tasks {
            let is_ours = task.started_by == *self.target.deployment;
            if !is_ours || task.last_status != "RUNNING" {
                continue;
            }
            let since = self.running_since.entry(task.task_arn.clone());
            let since = *since.or_insert(at);
            let is_healthy = if self.target.has_health_check {
                task.health_status == "HEALTHY"
            } else {
                at.saturating_sub(since) >= self.target.healthy_after
            };
            healthy += u64::from(is_healthy);
        }
        healthy
    }
}

/// Finds a deployment of the service by its id.
fn listed<'a>(service: &'a ecs::Service, deployment: &str) -> Option<&'a ecs::Deployment> {
    let mut listed = service.deployments.iter();
    listed.find(|one| one.id == deployment)
}

/// The service's events since the deployment began, newest first.
fn since(responses: &PollResponses) -> impl Iterator<Item = &ecs::ServiceEvent> {
    let begun = responses.rollout.created_at.unwrap_or(f64::MAX);
    let events = responses.service.events.iter();
    events.filter(move |event| event.created_at.is_some_and(|at| at >= begun))
}

fn is_rolling_back(rollout: &ecs::ServiceDeployment) -> bool {
    matches!(
        rollout.status.as_str(),
        "ROLLBACK_IN_PROGRESS" | "ROLLBACK_SUCCESSFUL" | "ROLLBACK_FAILED"
    )
}

fn hook(rollout: &ecs::ServiceDeployment) -> Option<String> {
    let mut hooks = rollout.lifecycle_hook_details.iter();
    let waits = hooks.find(|hook| hook.status == "AWAITING_ACTION")?;
    Some(waits.hook_id.clone())
}

/// Returns the result if the deployment has finished. An unknown status counts as unfinished.
fn verdict(rollout: &ecs::ServiceDeployment, service: &ecs::Service) -> Option<Verdict> {
    let failed = |how: &str| {
        let reason = &rollout.status_reason;
        let colon = if reason.is_empty() { "" } else { ": " };
        Some(Verdict::Failed(format!("{how}{colon}{reason}")))
    };
    match rollout.status.as_str() {
        "SUCCESSFUL" => Some(Verdict::Completed),
        "STOPPED" => failed("the deployment was stopped"),
        "ROLLBACK_SUCCESSFUL" => failed(&format!(
            "the service was rolled back to {}",
            crate::render::short(&service.task_definition)
        )),
        "ROLLBACK_FAILED" => failed("the deployment failed, and so did its rollback"),
        "" => failed("the deployment no longer exists"),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
