//! Applies proxies' roles, reports and votes on target health, and tracks connection draining before a task stops.

use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};

use super::Applier;
use crate::balancing::rows::{self, RegisteredTarget};
use crate::balancing::{Drain, ProxyRole, TargetHealth};
use crate::command::{Change, ProxyAssignment, ProxyReport, Rejection, Reply};
use crate::ids::{InstanceId, TaskId};
use crate::state::health::is_healthy;
use crate::state::{Task, TaskStatus};
use crate::table::RowKey;

/// How long after the deregistration delay a stop waits for a proxy that is connected but does not confirm.
const CONFIRMATION_LIMIT_MS: u64 = 10 * 60 * 1000;

/// The drain timeout of a task whose traffic no other task takes over. It is short because the service is down meanwhile, and a
/// connection pool never closes by itself.
const OUTAGE_DRAIN_MS: u64 = 2000;

impl Applier<'_> {
    pub(super) fn assign_proxy(
        &mut self,
        assignment: &ProxyAssignment,
    ) -> Result<Reply, Rejection> {
        let id = assignment.instance;
        let mut instance = self
            .state
            .instance(&id)
            .cloned()
            .ok_or(Rejection::InstanceNotFound(id))?;
        if instance.session != assignment.session {
            return Err(Rejection::StaleSession(id));
        }
        let proxy = Arc::make_mut(instance.proxy.get_or_insert_default());
        let stops_voting =
            proxy.role == ProxyRole::Checker && assignment.role != ProxyRole::Checker;
        let frees_ports = !proxy.ports.is_subset(&assignment.ports);
        (proxy.role, proxy.is_lost) = (assignment.role, assignment.is_lost);
        proxy.ports.clone_from(&assignment.ports);
        proxy.has_abstained &= !stops_voting;
        proxy.is_serving |= proxy.role != ProxyRole::None;
        let cluster = instance.cluster.clone();
        self.touch(Change::Instance(id));
        self.state.put_instance(instance);
        if stops_voting {
            self.withdraw_votes(id);
        }
        if frees_ports {
            self.mark_followers_due(&cluster);
        }
        Ok(Reply::Done)
    }

    pub(super) fn report_proxy(&mut self, report: &ProxyReport) -> Result<Reply, Rejection> {
        let mut instance = self
            .instance_in_session(report.instance, report.session)?
            .clone();
        let proxy = Arc::make_mut(instance.proxy.get_or_insert_default());
        proxy.status = report.status.clone();
        proxy.is_serving &= proxy.role != ProxyRole::None || !report.is_idle;
        let is_checker = proxy.role == ProxyRole::Checker;
        proxy.has_abstained |= is_checker && report.has_abstention();
        self.state.put_instance(instance);
        for verdict in report.verdicts.iter().filter(|_| is_checker) {
            self.change_health(&verdict.owner, |group, health| {
                if group == verdict.group {
                    health
                        .votes
                        .insert(report.instance, verdict.failure.clone());
                }
            });
        }
        Ok(Reply::Done)
    }

    fn withdraw_votes(&mut self, checker: InstanceId) {
        let has_vote = |task: &&Task| {
            task.target_healths()
                .any(|(_, health)| health.votes.contains_key(&checker))
        };
        let tasks = self
            .state
            .tasks()
            .filter(has_vote)
            .map(|task| task.id.to_string());
        let rows = self
            .state
            .table()
            .resources(rows::TARGET, "")
            .map(|row| row.key.id.clone());
        for owner in tasks.chain(rows).collect::<Vec<_>>() {
            self.change_health(&owner, |_, health| drop(health.votes.remove(&checker)));
        }
    }

    /// Changes the votes of each target of a task or of a row. `change` gets the target's group.
    fn change_health(&mut self, owner: &str, change: impl Fn(&str, &mut TargetHealth)) {
        let now = self.now;
        let change = |group: &str, health: &mut TargetHealth| {
            change(group, health);
            health.count_votes(now);
        };
        if let Some(row) = self
            .state
            .table()
            .get(&RowKey::new(rows::TARGET, owner))
            .cloned()
        {
            if let Some(mut target) = row.read::<RegisteredTarget>() {
                change(&target.group, &mut target.health);
                rows::rewrite(self.state, &row, &target, std::iter::empty());
            }
            return;
        }
        let found = owner.parse().ok().and_then(|id| self.state.task(&id));
        let Some(before) = found.filter(|task| task.holds_resources()).cloned() else {
            return;
        };
        let mut task = before.clone();
        let has_profile = self.state.profile_of(&task).is_some();
        for target in &mut task.targets {
            target
                .health
                .iter_mut()
                .for_each(|health| change(&target.spec.group, health));
            target.is_implicit =
                has_profile && rows::has_implicit_check(self.state, &target.spec.group);
            target.passed_at = if target.is_implicit {
                target.healthy_since()
            } else {
                None
            };
        }
        if is_healthy(&before, now) && !is_healthy(&task, now) {
            self.note_loss(&task);
        }
        let statuses = |task: &Task| {
            task.target_healths()
                .map(|(_, health)| health.status)
                .collect::<Vec<_>>()
        };
        if statuses(&before) != statuses(&task) {
            self.touch(Change::Task {
                task: task.id,
                instance: task.instance,
            });
        }
        self.state.put_task(task);
    }

    /// The drain of a task that is being stopped; `None` if no proxy can know it.
    pub(super) fn drain_of(&self, task: &Task) -> Option<Drain> {
        let delay_ms = task
            .targets
            .iter()
            .map(|one| rows::drain_ms(self.state, &one.spec.group))
            .max()?;
        (task.last == TaskStatus::Running && !is_seeded(Bug::StopsBeforeDrain)).then(|| Drain {
            index: self.index,
            deadline: self.now.plus_ms(if self.state.has_held_volume(task) {
                OUTAGE_DRAIN_MS
            } else if self.state.profile_of(task).is_some() && !self.has_stand_in(task) {
                OUTAGE_DRAIN_MS.min(task.stop_timeout_ms)
            } else {
                delay_ms + CONFIRMATION_LIMIT_MS
            }),
            released_at: None,
        })
    }

    /// Whether another task serves in the place of a task that stops. Nothing replaces a stateful replica before it has stopped.
    fn has_stand_in(&self, task: &Task) -> bool {
        let Some(service) = task.service_key().and_then(|key| self.state.service(&key)) else {
            return false;
        };
        let mut others = self
            .state
            .live_tasks_of(&service.key)
            .filter(|it| it.id != task.id);
        task.replica.is_none()
            && service.spec.desired_count > 0
            && others.any(|it| is_healthy(it, self.now))
    }

    pub(super) fn release_tasks(&mut self, tasks: &[TaskId]) -> Reply {
        for id in tasks {
            // A proxy that was lost may have come back since the leader decided.
            let is_over = |task: &&Task| {
                task.is_draining()
                    && (task.drain.is_some_and(|drain| drain.deadline <= self.now)
                        || self.state.is_drained(task))
            };
            let Some(mut task) = self.state.task(id).filter(is_over).cloned() else {
                continue;
            };
            task.drain
                .iter_mut()
                .for_each(|drain| drain.released_at = Some(self.now));
            task.version += 1;
            self.touch(Change::Task {
                task: *id,
                instance: task.instance,
            });
            self.put_task(task);
        }
        Reply::Done
    }
}
