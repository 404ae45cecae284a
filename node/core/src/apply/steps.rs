//! Applies or rejects a scheduler's step for a service as a whole, and marks services as due.

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use super::services::deployment;
use super::tasks::Origin;
use crate::command::{
    Change, NewEvent, NewTask, NewWaiting, Rejection, Reply, ServiceStart, ServiceStep,
    ServiceStop, Transition,
};
use crate::events::Action;
use crate::ids::{ClusterName, DeploymentId, InstanceId, ServiceKey, TaskId};
use crate::monitoring::ALARM;
use crate::state::{
    Deployment, EVENTS_KEPT, Membership, RecentEvent, Rollback, Rollout, RolloutStatus, Service,
    ServiceEvent, ServiceStatus, Stability, StopCode, Task, Topic,
};
use crate::table::Transaction;

/// The instance that came closest to taking a task changes with other placements, so this many recent messages are not repeated.
const PLACEMENTS_REMEMBERED: usize = 8;

impl Applier<'_> {
    pub(super) fn step_service(&mut self, step: &ServiceStep) -> Result<Reply, Rejection> {
        let has_new_changes = self.check_step(step)?;
        let tasks: Vec<&NewTask> = step
            .start
            .iter()
            .map(|start| &start.task)
            .chain(step.hook.iter().map(|hook| &hook.task))
            .collect();
        let instances = self.check_all(&tasks, Origin::Service)?;
        let started: Vec<TaskId> = tasks.iter().map(|task| task.id).collect();
        self.check_waiting(Some(&step.key), &started, &step.wait)?;
        self.reserve_all(instances);
        for start in &step.start {
            let member = Membership {
                name: step.key.name.clone(),
                deployment: start.deployment,
            };
            self.start(&start.task, Some(member), step.healthy_after_ms);
        }
        step.hook.iter().for_each(|hook| self.start_hook(hook));
        for stop in &step.stop {
            self.stop_member(&step.key, stop)?;
        }
        step.wait.iter().for_each(|new| self.begin_waiting(new, 0));
        let mut service = self
            .state
            .service(&step.key)
            .cloned()
            .expect("checked in check_step");
        for start in &step.start {
            let mut deployments = service.deployments.iter_mut();
            if let Some(deployment) = deployments.find(|it| it.id == start.deployment) {
                deployment.restarts.note_start(start.task.id);
            }
        }
        for transition in &step.turns {
            self.apply_transition(&mut service, transition);
        }
        let was_rebalancing = service.is_rebalancing();
        for topic in &step.settled {
            service
                .said
                .retain(|recent| recent.of.is_some() || recent.topic != *topic);
        }
        for (set, topic) in &step.settled_of {
            let is_it = |recent: &RecentEvent| recent.of == Some(*set) && recent.topic == *topic;
            service.said.retain(|recent| !is_it(recent));
        }
        for event in &step.events {
            self.record_event(&mut service, event);
        }
        let is_rebalanced = was_rebalancing && !service.is_rebalancing() && service.spec.rebalances;
        service.look_at = if has_new_changes {
            Some(self.now)
        } else {
            step.look_at
        };
        service.wants_room = step.wants_room;
        service.balance.crowd = step.crowd;
        service.balance.is_stirred = false;
        service.steps += 1;
        service.step_mark = step.mark;
        self.touch(Change::Service(step.key.clone()));
        self.put_service(service);
        if is_rebalanced {
            self.note_action(&step.key, Action::RebalancingCompleted);
        }
        for event in &step.events {
            self.note_service_events(&step.key, event);
        }
        Ok(Reply::Done)
    }

    /// Rejects a stale step. For a valid step, returns whether the service has changes that the scheduler did not see.
    fn check_step(&self, step: &ServiceStep) -> Result<bool, Rejection> {
        let moved = || Rejection::ServiceMoved(step.key.clone());
        let service = self
            .state
            .service(&step.key)
            .ok_or_else(|| Rejection::ServiceNotFound(step.key.clone()))?;
        let counts_on_all = !step.stop.is_empty() || step.turns.iter().any(is_settling);
        let has_new_losses = counts_on_all && service.losses != step.seen_losses;
        let follows_last_step =
            service.steps == step.seen_steps && service.step_mark == step.seen_mark;
        if !follows_last_step && !is_seeded(Bug::StepsNotCounted)
            || has_new_losses && !is_seeded(Bug::LossesOverlooked)
        {
            return Err(moved());
        }
        let is_still_there = |instance: &InstanceId| {
            let mut live = self.state.live_tasks_on(instance);
            live.any(|task| {
                !task.is_past_lost_after() && task.service_key().as_ref() == Some(&step.key)
            })
        };
        if step.lost.iter().any(is_still_there) || !self.keeps_replicas_safe(service, step) {
            return Err(moved());
        }
        let is_listed = |of: &Membership| service.deployment(of.deployment).is_some();
        let is_ours = |start: &ServiceStart| {
            let member = Membership {
                name: step.key.name.clone(),
                deployment: start.deployment,
            };
            let waited = self.state.waiting_task(&start.task.id);
            start.task.cluster == step.key.cluster
                && is_listed(&member)
                && waited.is_none_or(|one| one.new.service.as_ref() == Some(&member))
        };
        let mut waits = step.wait.iter().filter_map(|new| new.service.as_ref());
        if !step.start.iter().all(is_ours) || !waits.all(is_listed) {
            return Err(moved());
        }
        let lives = |stop: &ServiceStop| {
            let task = self.state.task(&stop.task);
            let waiting = self.state.waiting_task(&stop.task);
            waiting.is_some_and(|one| one.is_of(&step.key))
                || task.is_some_and(|task| {
                    task.service_key().as_ref() == Some(&step.key) && task.holds_resources()
                })
        };
        if !step.stop.iter().all(lives)
            || !step
                .turns
                .iter()
                .all(|transition| self.fits(service, step, transition))
        {
            return Err(moved());
        }
        Ok(service.changes != step.seen_changes)
    }

    /// Whether the transition names existing deployments, and removes none in which the same step starts a task.
    fn fits(&self, service: &Service, step: &ServiceStep, transition: &Transition) -> bool {
        let is_listed = |id: &DeploymentId| service.deployment(*id).is_some();
        let is_set = |id: &DeploymentId| service.task_set(*id).is_some();
        let rolls = |id: &DeploymentId| is_listed(id) && !is_set(id);
        // The tasks that wait after the step.
        let waiting = || {
            let stays = |one: &&NewWaiting| step.stop.iter().all(|stop| stop.task != one.id);
            let known = self.state.waiting_of(&service.key).map(|one| &one.new);
            known.filter(stays).chain(&step.wait)
        };
        let is_empty = |id: &DeploymentId| {
            let is_of = |member: &Membership| member.deployment == *id;
            let live = self.state.live_tasks_of(&service.key);
            let mut members = live
                .filter_map(|task| task.service.as_ref())
                .chain(waiting().filter_map(|new| new.service.as_ref()));
            !members.any(is_of) && step.start.iter().all(|start| start.deployment != *id)
        };
        match transition {
            Transition::Want(_) | Transition::Replicas(_) | Transition::EndMove => true,
            Transition::Move(moving) => self.may_begin_move(service, moving),
            Transition::Recover(id) => is_listed(id),
            Transition::Complete(id) | Transition::TimeOut(id) => rolls(id),
            Transition::Fail { deployment, .. } => rolls(deployment),
            Transition::Pause { deployment, stage } => {
                let record = self.state.service_deployment(*deployment);
                let mut pauses = record.into_iter().flat_map(|one| &one.pauses);
                let round = service
                    .deployment(*deployment)
                    .map_or(0, |one| one.round_of(*stage));
                rolls(deployment) && !pauses.any(|one| (one.stage, one.round) == (*stage, round))
            }
            Transition::RollBack { from, to, .. } => {
                let known = self.state.revision(*to);
                rolls(from) && known.is_some_and(|revision| revision.service == service.key)
            }
            Transition::Shift {
                deployment,
                position,
            } => service.green().is_some_and(|(green, traffic)| {
                green.id == *deployment && traffic.position + 1 == *position
            }),
            Transition::Stabilize { set, .. } => is_set(set),
            Transition::Retire(id) => is_listed(id) && is_empty(id),
            Transition::End => {
                let mut live = self.state.live_tasks_of(&service.key);
                step.start.is_empty() && live.next().is_none() && waiting().next().is_none()
            }
        }
    }

    fn apply_transition(&mut self, service: &mut Service, transition: &Transition) {
        match transition {
            Transition::Want(count) => self.set_desired_count(service, *count),
            Transition::Recover(id) => self.edit(service, *id, |one| one.failed_in_row = 0),
            Transition::Complete(id) => self.complete(service, *id),
            Transition::Fail {
                deployment,
                reason,
                tripped,
            } => self.fail(service, *deployment, reason, *tripped),
            Transition::RollBack {
                from,
                to,
                reason,
                back_reason,
            } => self.roll_back(service, (*from, *to), reason, back_reason),
            Transition::Pause { deployment, stage } => self.pause(service, *deployment, *stage),
            Transition::TimeOut(id) => self.time_out(*id),
            Transition::Shift { position, .. } => self.advance_traffic(service, *position),
            Transition::Move(moving) => self.begin_move(service, *moving),
            Transition::Replicas(all) => service.replicas.clone_from(all),
            Transition::EndMove => service.balance.moving = None,
            Transition::Stabilize { set, stability } => {
                let mut all = service.deployments.iter_mut();
                let one = all.find(|one| one.id == *set);
                if let Some(set) = one.and_then(|one| one.set.as_mut()) {
                    set.stabilize(*stability, self.now);
                }
            }
            Transition::Retire(id) => self.retire(service, *id),
            Transition::End => {
                service.status = ServiceStatus::Inactive;
                let left: Vec<_> = service.deployments.iter().map(|one| one.id).collect();
                for id in left {
                    self.retire(service, id);
                }
            }
        }
    }

    pub(super) fn set_desired_count(&mut self, service: &mut Service, count: u64) {
        if service.spec.desired_count != count {
            service.spec.desired_count = count;
            self.note_action(&service.key, Action::DesiredCountUpdated);
        }
    }

    fn retire(&mut self, service: &mut Service, id: DeploymentId) {
        if service.task_set(id).is_some() {
            self.remove_task_set(service, id);
        } else {
            service.deployments.retain(|one| one.id != id);
        }
    }

    pub(super) fn edit(
        &self,
        service: &mut Service,
        id: DeploymentId,
        change: impl FnOnce(&mut Deployment),
    ) {
        let listed = service.deployments.iter_mut().find(|one| one.id == id);
        if let Some(one) = listed {
            one.updated_at = self.now;
            change(one);
        }
    }

    fn complete(&mut self, service: &mut Service, id: DeploymentId) {
        self.edit(service, id, |one| {
            one.rollout = Rollout::Completed;
            one.rollout_reason = format!("ECS deployment {id} completed.");
        });
        service.completed = Some(id);
        service.has_newer_data = false;
        self.end_rollout(service, id, RolloutStatus::Successful, "");
        if let Some(failed) = service.rolling_back.take() {
            let reason = self
                .state
                .service_deployment(failed)
                .map(|record| record.reason.clone())
                .unwrap_or_default();
            self.end_rollout(service, failed, RolloutStatus::RollbackSuccessful, &reason);
        }
    }

    fn fail(&mut self, service: &mut Service, id: DeploymentId, reason: &str, tripped: bool) {
        self.edit(service, id, |one| {
            one.rollout = Rollout::Failed;
            reason.clone_into(&mut one.rollout_reason);
        });
        if let Some(mut record) = self.state.service_deployment(id).cloned() {
            record.tripped |= tripped;
            self.state.put_service_deployment(record);
        }
        self.end_rollout(service, id, RolloutStatus::Stopped, reason);
        if let Some(earlier) = service.rolling_back.take() {
            self.end_rollout(service, earlier, RolloutStatus::RollbackFailed, reason);
        }
    }

    /// Rolls back: the earlier deployment becomes PRIMARY again, and keeps its id and its remaining tasks.
    fn roll_back(
        &mut self,
        service: &mut Service,
        (from, to): (DeploymentId, DeploymentId),
        reason: &str,
        back_reason: &str,
    ) {
        self.revert_traffic(service);
        let revision = self.state.revision(to).expect("checked in fits");
        let definition = revision.spec.definition.clone();
        let mut back = deployment(to, &definition, revision.created_at, self.now);
        back_reason.clone_into(&mut back.rollout_reason);
        service.deployments.retain(|one| one.id != to);
        service.deployments.insert(0, back);
        let failure_count = service
            .deployment(from)
            .map_or(0, |one| service.failures(one));
        self.edit(service, from, |one| {
            one.rollout = Rollout::Failed;
            reason.clone_into(&mut one.rollout_reason);
        });
        if let Some(mut record) = self.state.service_deployment(from).cloned() {
            record.tripped = record.status == RolloutStatus::InProgress;
            record.status = RolloutStatus::RollbackInProgress;
            record.failure_count = failure_count;
            reason.clone_into(&mut record.reason);
            record.updated_at = self.now;
            record.rollback = Some(Rollback {
                reason: reason.to_owned(),
                started_at: self.now,
                to,
            });
            self.stop_hook_tasks(&record, |_| true);
            self.state.put_service_deployment(record);
        }
        service.rolling_back = Some(from);
        service.updates += 1;
    }

    fn stop_member(&mut self, key: &ServiceKey, stop: &ServiceStop) -> Result<Reply, Rejection> {
        let task = self.state.task(&stop.task);
        if let Some(lost) = task.filter(|task| self.is_unreachable(task)) {
            self.end_lost_task(lost.id, lost.instance);
            return Ok(Reply::Done);
        }
        if stop.is_failure {
            self.count_failure(key, stop.task);
        }
        self.stop_task(stop.task, StopCode::ServiceSchedulerInitiated, &stop.reason)
    }

    fn count_failure(&mut self, key: &ServiceKey, task: TaskId) {
        let task = self.state.task(&task);
        let id = task.and_then(|task| task.service.as_ref().map(|member| member.deployment));
        let service = self.state.service(key).cloned();
        if let (Some(id), Some(mut service)) = (id, service) {
            self.add_failure(&mut service, id);
            self.put_service(service);
        }
    }

    pub(super) fn add_failure(&self, service: &mut Service, id: DeploymentId) {
        self.edit(service, id, |one| {
            one.failed_in_row += 1;
            one.failed_in_all += 1;
            one.failed_at = Some(self.now);
        });
    }

    /// Appends a service event, and remembers it by topic so that the scheduler can suppress repeats.
    pub(super) fn record_event(&mut self, service: &mut Service, event: &NewEvent) {
        service.event_count += 1;
        if let Some(topic) = event.topic {
            let is_about = |recent: &RecentEvent| recent.topic == topic && recent.of == event.of;
            service
                .said
                .retain(|recent| !is_about(recent) || recent.message != event.message);
            service.said.push(RecentEvent {
                topic,
                of: event.of,
                message: event.message.clone(),
                at: self.now,
            });
            let remembered = if topic == Topic::Placement {
                PLACEMENTS_REMEMBERED
            } else {
                1
            };
            let about = service
                .said
                .iter()
                .filter(|recent| is_about(recent))
                .count();
            let oldest = service.said.iter().position(is_about);
            if let Some(oldest) = oldest.filter(|_| about > remembered) {
                service.said.remove(oldest);
            }
        }
        self.state.put_event(ServiceEvent {
            service: service.key.clone(),
            number: service.event_count,
            at: self.now,
            message: event.message.clone(),
        });
        let oldest = service.event_count.saturating_sub(EVENTS_KEPT);
        self.state.remove_event(&service.key, oldest);
    }

    /// Marks the service of a changed task as due for reconciliation, unless the task is STOPPED.
    pub(super) fn mark_due(&mut self, task: &TaskId) {
        let live = self.state.task(task).filter(|task| task.holds_resources());
        if let Some(key) = live.and_then(Task::service_key) {
            self.mark_service_due(&key);
        }
    }

    /// Counts a change, and marks the service as due for reconciliation.
    pub(super) fn mark_service_due(&mut self, key: &ServiceKey) {
        let service = self.state.service(key).cloned();
        let mut service = service.expect("a task's service is never removed");
        service.changes += 1;
        service.look_at = Some(service.look_at.map_or(self.now, |at| at.min(self.now)));
        self.touch(Change::Service(key.clone()));
        self.put_service(service);
    }

    /// Marks a service as due if its deployment in progress watches an alarm that the transaction changed.
    pub(super) fn mark_alarm_watchers_due(&mut self, transaction: &Transaction) {
        let changed = transaction
            .puts
            .iter()
            .map(|(key, _)| key)
            .chain(&transaction.deletes);
        let names: Vec<&String> = changed
            .filter(|key| key.kind == ALARM)
            .map(|key| &key.id)
            .collect();
        if names.is_empty() {
            return;
        }
        let watchers = self.state.services().filter(|service| {
            service
                .spec
                .alarms
                .iter()
                .flat_map(|alarms| &alarms.names)
                .any(|name| names.contains(&name))
                && service
                    .primary()
                    .is_some_and(|primary| primary.rollout == Rollout::InProgress)
        });
        for key in watchers
            .map(|service| service.key.clone())
            .collect::<Vec<_>>()
        {
            self.mark_service_due(&key);
        }
    }

    pub(super) fn service_of(&self, task: &Task) -> Option<Service> {
        let key = task.service_key()?;
        self.state.service(&key).cloned()
    }

    /// The cluster's instances have changed, so the services that depend on them become due.
    pub(super) fn mark_followers_due(&mut self, cluster: &ClusterName) {
        self.mark_queues_due(cluster);
        let clusters = self.state.hosted_by(cluster);
        let following: Vec<ServiceKey> = clusters
            .iter()
            .flat_map(|one| self.state.followers_in(one))
            .map(|service| service.key.clone())
            .collect();
        for key in following {
            let Some(mut service) = self.state.service(&key).cloned() else {
                continue;
            };
            service.changes += 1;
            service.look_at = Some(self.now);
            self.touch(Change::Service(key));
            self.put_service(service);
        }
    }
}

/// Whether the transition (a traffic shift, or a task set becoming steady) is valid only if no task was lost since it was planned.
fn is_settling(transition: &Transition) -> bool {
    matches!(transition, Transition::Shift { .. })
        || matches!(transition, Transition::Stabilize { stability, .. } if *stability == Stability::SteadyState)
}
