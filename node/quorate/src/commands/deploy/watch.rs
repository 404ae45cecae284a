//! Derives a deployment's view from API responses: its progress, its new events, and whether it has ended. It makes no call and prints nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_presentation::cause::Cause;
use quorate_responses::ecs;

/// The `healthy-after` of nodes that do not report theirs.
pub(super) const HEALTHY_AFTER_DEFAULT: Duration = Duration::from_secs(40);

/// Tasks of a larger service are not looked at one by one: that would cost the cluster more than it tells.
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
    /// Whether its tasks are healthy when checks say so.
    pub(super) has_health_check: bool,
    /// Without a health check, a task is healthy once it has run this long.
    pub(super) healthy_after: Duration,
}

/// The responses of one poll.
#[derive(Default)]
pub(super) struct Seen {
    /// The service, of DescribeServices.
    pub(super) service: ecs::Service,
    /// The service deployment, of DescribeServiceDeployments; empty if it is not there any more.
    pub(super) rollout: ecs::ServiceDeployment,
    /// Tasks of the service that are to run, if they are to be looked at.
    pub(super) tasks: Option<Vec<ecs::Task>>,
    /// Tasks of the service that are to stop, or have, if they are to be looked at.
    pub(super) ended: Vec<ecs::Task>,
}

/// How far a deployment is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// Of the service deployment: `IN_PROGRESS` ...
    pub(super) status: String,
    pub(super) desired: u64,
    pub(super) running: u64,
    pub(super) pending: u64,
    /// Unknown during a rollback, and where there are too many tasks to look at.
    pub(super) healthy: Option<u64>,
    pub(super) failed: u64,
    /// The lifecycle hook that it waits at.
    pub(super) hook: Option<String>,
    /// Of a deployment that shifts traffic: its stage, and the new revision's percentage of production traffic.
    pub(super) traffic: Option<(String, String)>,
}

/// How it ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Completed,
    /// Why not.
    Failed(String),
}

/// What there is to show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    /// Since the command began.
    pub(super) at: Duration,
    pub(super) progress: Progress,
    /// Whether the progress differs from that of the last look.
    pub(super) is_new: bool,
    /// Events that were not seen before, oldest first.
    pub(super) events: Vec<String>,
    /// The first cause of trouble, when it is seen for the first time.
    pub(super) cause: Option<Cause>,
    pub(super) verdict: Option<Verdict>,
}

/// What has been seen so far.
#[derive(Debug)]
pub(super) struct Watch {
    target: Target,
    progress: Progress,
    events: BTreeSet<String>,
    /// Since when each task was seen RUNNING, by our own clock: the cluster's may differ.
    running_since: BTreeMap<String, Duration>,
    failure: Option<Cause>,
    complaint: Option<Cause>,
}

impl Watch {
    pub(super) fn new(target: Target) -> Self {
        Self {
            target,
            progress: Progress::default(),
            events: BTreeSet::new(),
            running_since: BTreeMap::new(),
            failure: None,
            complaint: None,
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
        self.failure.as_ref().or(self.complaint.as_ref())
    }

    /// The progress seen last.
    pub(super) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Takes in what was seen so long after the command began.
    pub(super) fn see(&mut self, seen: &Seen, at: Duration) -> View {
        let events = self.news(seen);
        let was_known = self.failure.is_some();
        self.find_cause(seen);
        let progress = self.progress_of(seen, at);
        let is_new = progress != self.progress;
        self.progress = progress.clone();
        View {
            at,
            progress,
            is_new,
            events,
            cause: self.failure.clone().filter(|_| !was_known),
            verdict: verdict(&seen.rollout),
        }
    }

    /// Events since the deployment began that were not seen before, oldest first.
    fn news(&mut self, seen: &Seen) -> Vec<String> {
        let newest_first = since(seen).filter(|event| self.events.insert(event.id.clone()));
        let mut news: Vec<String> = newest_first.map(|event| event.message.clone()).collect();
        news.reverse();
        news
    }

    fn find_cause(&mut self, seen: &Seen) {
        if self.failure.is_none() {
            let mut ended = seen.ended.clone();
            ended.retain(|task| task.started_by == *self.target.deployment);
            self.failure = Cause::of_tasks(&ended);
        }
        let messages = since(seen).map(|event| event.message.as_str());
        self.complaint = Cause::of_events(messages);
    }

    fn progress_of(&mut self, seen: &Seen, at: Duration) -> Progress {
        // What comes back is PRIMARY then.
        let focus = if is_rolling_back(&seen.rollout) {
            seen.service.deployments.first()
        } else {
            listed(&seen.service, &self.target.deployment)
        };
        let count = |of: fn(&ecs::Deployment) -> i64| focus.map_or(0, of).unsigned_abs();
        let failed = listed(&seen.service, &self.target.deployment);
        let is_complete = seen.rollout.status == "SUCCESSFUL";
        let tasks = seen.tasks.as_ref().map(|tasks| self.healthy(tasks, at));
        Progress {
            status: seen.rollout.status.clone(),
            desired: count(|it| it.desired_count),
            running: count(|it| it.running_count),
            pending: count(|it| it.pending_count),
            // The cluster has just said that all are. Before that, a task does not show the health of its targets.
            healthy: tasks
                .filter(|_| is_complete || seen.service.load_balancers.is_empty())
                .map(|healthy| {
                    if is_complete {
                        count(|it| it.running_count)
                    } else {
                        healthy
                    }
                }),
            failed: failed.map_or(self.progress.failed, |one| one.failed_tasks.unsigned_abs()),
            hook: hook(&seen.rollout),
            traffic: seen
                .rollout
                .target_service_revision
                .requested_production_traffic_weight
                .map(|percent| (seen.rollout.lifecycle_stage.clone(), percent.to_string())),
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

/// One of `deployments[]`.
fn listed<'a>(service: &'a ecs::Service, deployment: &str) -> Option<&'a ecs::Deployment> {
    let mut listed = service.deployments.iter();
    listed.find(|one| one.id == deployment)
}

/// The service's events since the deployment began, newest first.
fn since(seen: &Seen) -> impl Iterator<Item = &ecs::ServiceEvent> {
    let begun = seen.rollout.created_at.unwrap_or(f64::MAX);
    let events = seen.service.events.iter();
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

/// Whether it is over, and how. A status that is not known here is not the end.
fn verdict(rollout: &ecs::ServiceDeployment) -> Option<Verdict> {
    let failed = |how: &str| {
        let reason = &rollout.status_reason;
        let colon = if reason.is_empty() { "" } else { ": " };
        Some(Verdict::Failed(format!("{how}{colon}{reason}")))
    };
    match rollout.status.as_str() {
        "SUCCESSFUL" => Some(Verdict::Completed),
        "STOPPED" => failed("it was given up"),
        "ROLLBACK_SUCCESSFUL" => failed("it was rolled back"),
        "ROLLBACK_FAILED" => failed("it failed, and so did its rollback"),
        "" => failed("the cluster does not know it any more"),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
