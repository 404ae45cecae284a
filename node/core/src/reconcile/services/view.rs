//! A service's current situation: its live tasks, each with its role in the service.

use quorate_bugs::{Bug, is_seeded};

use super::plan::Plan;
use super::{daemon, pauses, replica, stateful};
use crate::balancing::TargetHealth;
use crate::command::Transition;
use crate::documents::Scheduling;
use crate::ids::{DeploymentId, InstanceId};
use crate::mint::IdGenerator;
use crate::reconcile::Policy;
use crate::state::health::{healthy_at, is_healthy, unhealthy_at};
use crate::state::{
    Deployment, DesiredStatus, Health, InstanceStatus, Rollout, Service, State, Task, TaskSet,
    TaskStatus,
};
use crate::time::Millis;

/// The longest that a service waits for a reconnected agent's first report, which normally follows its registration immediately.
const FIRST_REPORT_MS: u64 = 10_000;
/// How long after its instance's return a task may take to pass its targets' checks again: five checks at ELB's default interval, and one more.
const RECHECK_MS: u64 = 180_000;

/// A live task's role in its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TaskRole {
    /// The task is up to date and needs no replacement.
    Staying,
    /// The task belongs to a deployment that is being replaced.
    Outdated,
    /// The task's instance accepts no more tasks.
    Draining,
    /// It failed its health checks.
    Unhealthy,
    /// The task is lost or suspected. It may still serve, so it is stopped only once a replacement is healthy.
    Lost,
    /// Stopping.
    Ending,
}

/// A live task of the service.
pub(super) struct Member<'a> {
    pub(super) task: &'a Task,
    pub(super) role: TaskRole,
    pub(super) is_healthy: bool,
    pub(super) is_protected: bool,
}

impl Member<'_> {
    /// Whether the task needs to be replaced.
    pub(super) fn is_leaving(&self) -> bool {
        match self.role {
            TaskRole::Outdated | TaskRole::Draining | TaskRole::Unhealthy | TaskRole::Lost => true,
            TaskRole::Staying | TaskRole::Ending => false,
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.role == TaskRole::Lost
    }

    pub(super) fn is_running(&self) -> bool {
        self.task.last == TaskStatus::Running
    }

    pub(super) fn is_of(&self, deployment: DeploymentId) -> bool {
        let member = self.task.service.as_ref();
        member.is_some_and(|member| member.deployment == deployment)
    }
}

/// A service, or one of its task sets, in one pass.
pub(super) struct ServiceView<'a> {
    pub(super) state: &'a State,
    pub(super) service: &'a Service,
    pub(super) policy: &'a Policy,
    pub(super) now: Millis,
    /// The task set that this view covers, or `None` for the whole service.
    pub(super) set: Option<DeploymentId>,
    /// The index of the replica that is being placed, if the service is stateful.
    pub(super) replica: Option<u32>,
    /// The desired count of the service or task set, without the replicas that have reached their limit on restarts.
    pub(super) desired: u64,
    /// The deployment that tasks should belong to: PRIMARY, or the last completed deployment while a hook blocks PRIMARY's first task.
    pub(super) lead: Option<&'a Deployment>,
    /// The live tasks, ordered by id.
    pub(super) members: Vec<Member<'a>>,
}

impl<'a> ServiceView<'a> {
    pub(super) fn new(
        state: &'a State,
        service: &'a Service,
        policy: &'a Policy,
        now: Millis,
    ) -> Self {
        let lead = pauses::lead(state, service);
        let primary = lead.map(|lead| lead.id);
        let tasks = state.live_tasks_of(&service.key);
        // The old tasks stand in for the replicas of a failed deployment.
        let ended = lead
            .filter(|lead| lead.rollout != Rollout::Failed)
            .map_or(0, |lead| lead.restarts.ended);
        Self {
            state,
            service,
            policy,
            now,
            set: None,
            replica: None,
            desired: service.spec.desired_count.saturating_sub(ended),
            lead,
            members: tasks
                .map(|task| member(state, service, primary, task, now))
                .collect(),
        }
    }

    /// A view of one task set's tasks and desired count. Task protection is ignored if the set was deleted by force.
    pub(super) fn of_set(&self, one: &'a Deployment, set: &TaskSet) -> Self {
        let mut view = self.of_deployment(one);
        (view.set, view.desired) = (Some(one.id), self.service.wanted_of(set));
        if set.is_forced {
            view.members
                .iter_mut()
                .for_each(|one| one.is_protected = false);
        }
        view
    }

    /// The tasks of one deployment, as if the service had no others.
    pub(super) fn of_deployment(&self, one: &'a Deployment) -> Self {
        let tasks = self.members.iter().filter(|member| member.is_of(one.id));
        let seen = |task| member(self.state, self.service, Some(one.id), task, self.now);
        Self {
            lead: Some(one),
            members: tasks.map(|known| seen(known.task)).collect(),
            ..*self
        }
    }

    /// A view for placing one replica of a stateful service.
    pub(super) fn of_replica(&self, index: u32) -> Self {
        Self {
            replica: Some(index),
            ..Self::new(self.state, self.service, self.policy, self.now)
        }
    }

    pub(super) fn is_stateful(&self) -> bool {
        let definition = self
            .lead
            .and_then(|lead| self.state.definition(&lead.definition));
        definition.is_some_and(|it| it.spec.stateful.is_some())
    }

    /// Plans task starts and stops according to the scheduling strategy.
    pub(super) fn plan_tasks(&self, plan: &mut Plan, mint: &mut IdGenerator) {
        if self.is_stateful() {
            return stateful::plan_tasks(self, plan, mint);
        }
        if !self.service.replicas.is_empty() {
            plan.turns.push(Transition::Replicas(Vec::new()));
        }
        match self.service.spec.scheduling {
            Scheduling::Replica => replica::plan_tasks(self, plan, mint),
            Scheduling::Daemon => daemon::plan_tasks(self, plan, mint),
        }
    }

    pub(super) fn staying(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members
            .iter()
            .filter(|member| member.role == TaskRole::Staying)
    }

    pub(super) fn leaving(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.is_leaving())
    }

    /// How many tasks count against the maximum. Lost tasks do not, unless they are only suspected or a replacement would share
    /// their sticky volume.
    pub(super) fn counted(&self) -> u64 {
        let stops_first = self.stops_first();
        let counts = |one: &&Member<'_>| {
            stops_first
                || !one.is_lost()
                || one.task.is_suspected() && !is_seeded(Bug::SuspectedNotCounted)
        };
        self.members.iter().filter(counts).count() as u64
    }

    /// Whether the instance of a lost task has just come back, and is about to report if the task still runs.
    pub(super) fn awaits_report(&self) -> bool {
        let lost = self.members.iter().filter(|one| one.is_lost());
        let mut instances = lost.filter_map(|one| self.state.instance(&one.task.instance));
        instances.any(|one| {
            one.is_reporting() && self.now.since_ms(one.connection_changed_at) < FIRST_REPORT_MS
        })
    }

    /// Whether a task that is marked for replacement may in fact be healthy. That is so if it is lost, or if it fails only target
    /// health checks because its instance is or recently was unreachable. Such a task is not stopped to make room.
    pub(super) fn is_in_doubt(&self, member: &Member<'_>) -> bool {
        let (task, instance) = (member.task, self.state.instance(&member.task.instance));
        let was_cut_off = |(_, target): (&str, &TargetHealth)| {
            instance.is_some_and(|one| {
                let back_at = one.connection_changed_at;
                !one.connected || target.since <= back_at && self.now.since_ms(back_at) < RECHECK_MS
            })
        };
        member.is_lost()
            || member.role == TaskRole::Unhealthy
                && task.health() != Health::Unhealthy
                && task.unhealthy_target().is_some_and(was_cut_off)
    }

    /// Whether the task is suspected, or was suspected so recently that its early replacement may still exist.
    pub(super) fn was_suspected(&self, task: &Task) -> bool {
        let is_recent = |at| self.now.since_ms(at) < self.policy.lost_after_ms + RECHECK_MS;
        task.is_suspected() || task.suspected_at.is_some_and(is_recent)
    }

    /// Whether the task must stay although it has a healthy replacement. A suspected task stays until `lost-after` has passed. If
    /// its instance returns before then, the task also gets the time to pass its targets' health checks again.
    pub(super) fn is_spared(&self, member: &Member<'_>) -> bool {
        self.desired > 0 && self.was_suspected(member.task) && self.is_in_doubt(member)
    }

    pub(super) fn is_connected(&self, instance: InstanceId) -> bool {
        self.state
            .instance(&instance)
            .is_some_and(|one| one.connected)
    }

    pub(super) fn ending_count(&self) -> u64 {
        let ending = |member: &&Member<'_>| member.role == TaskRole::Ending;
        self.members.iter().filter(ending).count() as u64
    }

    pub(super) fn healthy_count(&self) -> u64 {
        self.members.iter().filter(|one| one.is_healthy).count() as u64
    }

    /// The deployment that may start tasks.
    pub(super) fn starter(&self) -> Option<&'a Deployment> {
        self.lead
            .filter(|lead| lead.rollout != Rollout::Failed && !lead.is_draining())
    }

    /// The lead deployment, if tasks are missing that it will not start.
    pub(super) fn given_up(&self) -> Option<&'a Deployment> {
        self.lead.filter(|lead| {
            lead.restarts.final_exit.is_some()
                || lead.rollout == Rollout::Failed && self.lacks_tasks()
        })
    }

    /// How many tasks the lead deployment has to start. A task that must not be replaced keeps its place until it has ended.
    pub(super) fn missing(&self) -> u64 {
        let keeps_place = |member: &&Member<'_>| {
            member.role == TaskRole::Staying
                || self.lead.is_some_and(|lead| {
                    lead.restarts.is_last(member.task.id)
                        || member.is_of(lead.id) && self.state.is_irreplaceable(member.task)
                })
        };
        let kept = self.members.iter().filter(keeps_place).count() as u64;
        self.desired.saturating_sub(kept)
    }

    /// Whether fewer than the desired number of tasks are staying or merely outdated.
    fn lacks_tasks(&self) -> bool {
        let stay = self.members.iter().filter(|member| match member.role {
            TaskRole::Staying | TaskRole::Outdated => true,
            TaskRole::Draining | TaskRole::Unhealthy | TaskRole::Lost | TaskRole::Ending => false,
        });
        (stay.count() as u64) < self.desired
    }

    /// The deployment whose failures count: PRIMARY, or the viewed task set.
    pub(super) fn current(&self) -> Option<&'a Deployment> {
        match self.set {
            Some(id) => self.service.deployment(id),
            None => self.service.primary(),
        }
    }

    /// Fewest healthy tasks that a decision may leave.
    pub(super) fn healthy_min(&self) -> u64 {
        if self.stops_first() {
            return 0;
        }
        self.service.spec.healthy_min_of(self.desired)
    }

    /// Most tasks that a start may lead to.
    pub(super) fn running_max(&self) -> u64 {
        if self.stops_first() {
            return self.desired.min(1);
        }
        self.service.spec.running_max_of(self.desired)
    }

    /// The single writer of a volume or a host path stops its task before it starts the next, whatever its percentages allow. A
    /// traffic shift needs both tasks, and so asks for the overlap.
    fn stops_first(&self) -> bool {
        let definition = self
            .lead
            .and_then(|lead| self.state.definition(&lead.definition));
        let revision = self.lead.and_then(|lead| self.state.revision(lead.id));
        let is_rolling =
            self.set.is_none() && revision.is_some_and(|it| it.spec.balancing.shift.is_none());
        self.has_sticky_volume()
            || is_rolling
                && definition.is_some_and(|it| self.state.writes_local_data_alone(self.service, it))
    }

    pub(super) fn has_sticky_volume(&self) -> bool {
        let definition = self
            .lead
            .and_then(|lead| self.state.definition(&lead.definition));
        definition.is_some_and(|one| !one.spec.sticky_volumes.is_empty())
    }

    /// Whether the service has all its replicas, and nothing is left to do.
    pub(super) fn is_steady(&self) -> bool {
        self.is_settled()
            && self
                .lead
                .is_none_or(|lead| lead.restarts.final_exit.is_none())
    }

    /// Whether there are exactly the desired number of tasks, and all are staying and healthy.
    pub(super) fn is_settled(&self) -> bool {
        let all_well = self
            .members
            .iter()
            .all(|member| member.role == TaskRole::Staying && member.is_healthy);
        all_well
            && self.members.len() as u64 == self.desired
            && self
                .members
                .iter()
                .all(|it| u64::from(it.task.replica_index()) < self.desired)
    }

    /// When the next task becomes healthy, or has to be replaced for its health, if nothing happens to it.
    pub(super) fn next_health_change(&self) -> Option<Millis> {
        let waiting = self.members.iter().filter(|member| !member.is_healthy);
        let turns = waiting.flat_map(|member| {
            let unhealthy_at = unhealthy_at(member.task, self.service.spec.grace_ms);
            [healthy_at(member.task), unhealthy_at]
        });
        turns.flatten().filter(|at| *at > self.now).min()
    }
}

fn member<'a>(
    state: &State,
    service: &Service,
    primary: Option<DeploymentId>,
    task: &'a Task,
    now: Millis,
) -> Member<'a> {
    Member {
        task,
        role: role(state, service, primary, task, now),
        is_healthy: is_healthy(task, now) || is_seeded(Bug::HealthyFromStart),
        is_protected: task.is_protected(now) && task.lost_at.is_none(),
    }
}

fn role(
    state: &State,
    service: &Service,
    primary: Option<DeploymentId>,
    task: &Task,
    now: Millis,
) -> TaskRole {
    let deployment = task.service.as_ref().map(|member| member.deployment);
    let instance = state.instance(&task.instance);
    let takes_tasks = instance.is_some_and(|one| one.status == InstanceStatus::Active);
    if task.desired == DesiredStatus::Stopped {
        TaskRole::Ending
    } else if task.lost_at.is_some() {
        TaskRole::Lost
    } else if unhealthy_at(task, service.spec.grace_ms).is_some_and(|at| at <= now)
        && !state.is_irreplaceable(task)
    {
        TaskRole::Unhealthy
    } else if !takes_tasks {
        TaskRole::Draining
    } else if deployment != primary {
        TaskRole::Outdated
    } else {
        TaskRole::Staying
    }
}
