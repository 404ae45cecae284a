//! Records machine faults, which come from agents' health reports and from tasks that fail to start.

use std::sync::Arc;

use super::Applier;
use crate::command::{Change, Rejection, Reply};
use crate::ids::{InstanceId, SessionId};
use crate::migrate::ReplayRule;
use crate::state::{FAILURES_KEPT, Impairment, MachineHealth, StartFailure, StopCode, Task};

/// A start failure's reason is truncated to this many characters.
const REASON_MAX_CHARS: usize = 300;

impl Applier<'_> {
    pub(super) fn set_machine_health(
        &mut self,
        (id, session): (InstanceId, SessionId),
        problem: Option<&str>,
        warning: Option<&str>,
    ) -> Result<Reply, Rejection> {
        self.instance_in_session(id, session)?;
        let (now, mut is_repaired) = (self.now, false);
        self.edit_health(id, |health| {
            let since = health.problem.as_ref().map(|known| known.since);
            is_repaired = since.is_some() && problem.is_none();
            health.problem = problem.map(|cause| Impairment {
                since: since.unwrap_or(now),
                cause: cause.to_owned(),
            });
            health.warning = warning.map(str::to_owned);
            if is_repaired {
                health.start_failures.clear();
            }
        });
        if is_repaired {
            self.schedule_rebalancing(None, id);
        }
        Ok(Reply::Done)
    }

    /// Records a start failure on the task's instance, if the agent reported that the task failed to start.
    pub(super) fn note_start_failure(&mut self, task: &Task) {
        if task.stop_code != Some(StopCode::TaskFailedToStart)
            || !self.state.follows(ReplayRule::Resilience)
        {
            return;
        }
        let failure = StartFailure {
            definition: task.definition.clone(),
            at: self.now,
            reason: task.stopped_reason.chars().take(REASON_MAX_CHARS).collect(),
            has_started_elsewhere: false,
        };
        self.edit_health(task.instance, |health| {
            let failures = &mut health.start_failures;
            failures.retain(|one| one.definition != failure.definition);
            failures.push(failure);
            failures.drain(..failures.len().saturating_sub(FAILURES_KEPT));
        });
    }

    /// Records that a task is running, which clears its revision's start failure on this instance. The revision evidently works,
    /// so its failures on other instances now count against those machines.
    pub(super) fn note_start(&mut self, task: &Task) {
        let is_same = |failure: &StartFailure| failure.definition == task.definition;
        let failed_on = self.state.instances_with_faults().filter(|one| {
            let mut failures = one.health.iter().flat_map(|health| &health.start_failures);
            failures.any(|it| is_same(it) && (one.id == task.instance || !it.has_started_elsewhere))
        });
        for id in failed_on.map(|one| one.id).collect::<Vec<_>>() {
            self.edit_health(id, |health| {
                health.start_failures.retain_mut(|failure| {
                    failure.has_started_elsewhere |= is_same(failure);
                    !is_same(failure) || id != task.instance
                });
            });
        }
    }

    fn edit_health(&mut self, id: InstanceId, edit: impl FnOnce(&mut MachineHealth)) {
        let Some(mut instance) = self.state.instance(&id).cloned() else {
            return;
        };
        let before = instance.impairment(self.now);
        let mut health = instance.health.as_deref().cloned().unwrap_or_default();
        edit(&mut health);
        instance.health = (health != MachineHealth::default()).then(|| Arc::new(health));
        instance.change_count += u64::from(before != instance.impairment(self.now));
        self.touch(Change::Instance(id));
        self.put_instance(instance);
    }
}
