//! The steps of a roll. It takes a cluster's instances in the order of zone and id, and each goes through
//!
//! ```text
//! DRAINING -> RUNNING_HOOK -> RETURNING -> RESTORING
//! ```

use quorate_core::ids::{ClusterName, InstanceId, ServiceKey};
use quorate_core::placement::ZONE;
use quorate_core::state::{Instance, InstanceStatus, Task, health};
use quorate_core::{Command, Millis, State};
use serde::{Deserialize, Serialize};

use super::Step;
use super::hooks::{self, HookRun};
use crate::context::Context;
use crate::records::{Record, Resource};

/// A cluster's latest roll. The row's id is the cluster's name.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Roll {
    pub(super) cluster: ClusterName,
    pub(super) hook: String,
    pub(super) at_once: usize,
    /// For each phase of each instance.
    pub(super) timeout_s: u64,
    /// Empty for all instances that were registered at the start.
    pub(super) only: Vec<InstanceId>,
    pub(super) started_at: Millis,
    pub(super) status: Status,
    pub(super) reason: String,
    /// The end of the failed hook's output.
    pub(super) output: String,
    pub(super) done: usize,
    /// The zone and id of the instance that was begun last.
    pub(super) cursor: Option<(String, InstanceId)>,
    pub(super) members: Vec<Member>,
}

impl Resource for Roll {
    const KIND: &'static str = "quorate:roll";
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Status {
    InProgress,
    Completed,
    Failed,
    Stopped,
}

/// An instance that is begun and not done.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) instance: InstanceId,
    pub(super) phase: Phase,
    pub(super) since: Millis,
    /// False for an instance that the operator had drained. It stays drained.
    was_active: bool,
    /// Services whose sticky volume is here. They are down until the instance is active again.
    sticky_services: Vec<ServiceKey>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(super) enum Phase {
    Draining,
    RunningHook,
    /// Until the agent is connected and its runtime answers.
    Returning,
    /// Active again, until the services of its sticky volumes are healthy.
    Restoring,
    Failed,
}

enum Progress {
    /// For what.
    Waiting(String),
    Next(Phase),
    Done,
    Failed {
        reason: String,
        output: String,
    },
}

pub(super) fn zone(instance: &Instance) -> &str {
    instance.attribute(ZONE).unwrap_or_default()
}

impl Roll {
    /// The instances that are not begun, in order.
    pub(super) fn remaining<'a>(&self, state: &'a State) -> Vec<&'a Instance> {
        let cursor = self.cursor.as_ref().map(|(zone, id)| (zone.as_str(), *id));
        let is_included = |one: &&Instance| {
            let is_named = if self.only.is_empty() {
                one.registered_at <= self.started_at
            } else {
                self.only.contains(&one.id)
            };
            is_named && one.status != InstanceStatus::Inactive && Some((zone(one), one.id)) > cursor
        };
        let mut all: Vec<&Instance> = state
            .instances_in(&self.cluster)
            .filter(is_included)
            .collect();
        all.sort_by_cached_key(|one| (zone(one), one.id));
        all
    }

    /// Whether a roll has taken the instance out of service.
    pub(super) fn holds(state: &State, instance: &Instance) -> bool {
        let roll = Record::<Self>::get(state, instance.cluster.as_str());
        roll.is_some_and(|roll| {
            roll.data
                .members
                .iter()
                .any(|member| member.instance == instance.id)
        })
    }

    /// Begins instances of one zone, and returns whether any are left.
    fn begin_more(&mut self, cx: &Context<'_>, step: &mut Step) -> bool {
        let remaining = self.remaining(cx.state);
        for instance in remaining.iter().take(self.at_once - self.members.len()) {
            if !self.members.is_empty()
                && self
                    .cursor
                    .as_ref()
                    .is_some_and(|(current, _)| current != zone(instance))
            {
                break;
            }
            let is_sticky = |task: &&Task| {
                cx.state
                    .definition(&task.definition)
                    .is_some_and(|one| !one.spec.sticky_volumes.is_empty())
            };
            let healthy = cx
                .state
                .live_tasks_on(&instance.id)
                .filter(|task| is_healthy(cx, task));
            self.members.push(Member {
                instance: instance.id,
                phase: Phase::Draining,
                since: cx.now,
                was_active: instance.status == InstanceStatus::Active,
                sticky_services: healthy
                    .filter(is_sticky)
                    .filter_map(Task::service_key)
                    .collect(),
            });
            self.cursor = Some((zone(instance).to_owned(), instance.id));
            step.set_draining(instance.id, true);
        }
        !remaining.is_empty()
    }

    fn check(&self, cx: &Context<'_>, member: &Member, step: &mut Step) -> Progress {
        let Some(instance) = cx
            .state
            .instance(&member.instance)
            .filter(|one| one.status != InstanceStatus::Inactive)
        else {
            return Progress::Done;
        };
        let failed = |reason: String| Progress::Failed {
            reason,
            output: String::new(),
        };
        match member.phase {
            Phase::Draining if instance.status == InstanceStatus::Active => {
                failed("it was activated while it drained".to_owned())
            }
            Phase::Draining => match cx.state.live_tasks_on(&instance.id).next() {
                Some(task) => {
                    Progress::Waiting(format!("task {} ({}) to leave", task.id, task.group))
                }
                None if hooks::request(
                    cx,
                    instance.id,
                    &self.hook,
                    self.timeout_s,
                    &mut step.changes,
                ) =>
                {
                    Progress::Next(Phase::RunningHook)
                }
                None => Progress::Waiting("an earlier hook to end".to_owned()),
            },
            Phase::RunningHook => {
                match HookRun::of(cx.state, instance.id).map(|run| run.data.status(cx.now)) {
                    Some(hooks::Status::Pending | hooks::Status::Running) => {
                        Progress::Next(Phase::RunningHook)
                    }
                    Some(hooks::Status::Succeeded) => Progress::Next(Phase::Returning),
                    Some(hooks::Status::Failed { error, output }) => Progress::Failed {
                        reason: format!("the hook {} failed: {error}", self.hook),
                        output,
                    },
                    None => failed("the result of its hook has expired".to_owned()),
                }
            }
            Phase::Returning if !instance.connected => {
                Progress::Waiting("its agent to connect".to_owned())
            }
            Phase::Returning if instance.runtime_outage.is_some() => {
                Progress::Waiting("its container runtime to answer".to_owned())
            }
            Phase::Returning if member.was_active => {
                step.set_draining(instance.id, false);
                Progress::Next(Phase::Restoring)
            }
            Phase::Returning => Progress::Done,
            Phase::Restoring => match member.sticky_services.iter().find(|key| is_down(cx, key)) {
                Some(key) => Progress::Waiting(format!("service {key} to be healthy")),
                None => Progress::Done,
            },
            Phase::Failed => Progress::Next(Phase::Failed),
        }
    }
}

fn is_healthy(cx: &Context<'_>, task: &Task) -> bool {
    health::healthy_at(task).is_some_and(|at| at <= cx.now)
}

fn is_down(cx: &Context<'_>, key: &ServiceKey) -> bool {
    cx.state
        .service(key)
        .is_some_and(|service| service.spec.desired_count > 0)
        && !cx.state.live_tasks_of(key).any(|task| is_healthy(cx, task))
}

/// The next step, if there is one. After a failure or a stop no instance is begun, and those that are begun go on to their end.
pub(super) fn advance(cx: &Context<'_>, mut record: Record<Roll>) -> Option<Command> {
    let (before, roll) = (record.data.clone(), &mut record.data);
    let mut step = Step::new(&roll.cluster, None);
    for mut member in std::mem::take(&mut roll.members) {
        let progress = match roll.check(cx, &member, &mut step) {
            Progress::Waiting(what) if cx.now.since_ms(member.since) > roll.timeout_s * 1000 => {
                Progress::Failed {
                    reason: format!("waited {} s for {what}", roll.timeout_s),
                    output: String::new(),
                }
            }
            other => other,
        };
        match progress {
            Progress::Next(phase) if phase != member.phase => {
                (member.phase, member.since) = (phase, cx.now);
            }
            Progress::Waiting(_) | Progress::Next(_) => {}
            Progress::Done => {
                roll.done += 1;
                continue;
            }
            Progress::Failed { reason, output } => {
                let reason = format!("instance {}: {reason}", member.instance);
                step.emit("ROLL_FAILED", reason.clone());
                member.phase = Phase::Failed;
                if roll.status != Status::Failed {
                    (roll.status, roll.reason, roll.output) = (Status::Failed, reason, output);
                }
            }
        }
        roll.members.push(member);
    }
    if roll.status == Status::InProgress
        && roll.members.len() < roll.at_once
        && !roll.begin_more(cx, &mut step)
        && roll.members.is_empty()
    {
        roll.status = Status::Completed;
        step.emit(
            "ROLL_COMPLETED",
            format!("the hook {} ran on {} instances", roll.hook, roll.done),
        );
    }
    (*roll != before).then_some(())?;
    step.changes.put(&record);
    Some(step.into_command())
}
