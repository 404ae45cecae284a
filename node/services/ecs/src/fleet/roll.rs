//! The stored state of a roll. A roll drains a cluster's instances a few at a time, runs a maintenance hook on each, and
//! activates it again.

use quorate_core::ids::{ClusterName, InstanceId, ServiceKey};
use quorate_core::placement::ZONE;
use quorate_core::state::{DesiredStatus, Instance, InstanceStatus, Task};
use quorate_core::{Millis, State};
use quorate_services_base::records::{Record, Resource};
use serde::{Deserialize, Serialize};

/// A cluster's latest roll. The row's id is the cluster's name.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Roll {
    pub cluster: ClusterName,
    pub hook: String,
    pub at_once: usize,
    /// The timeout of each phase on each instance.
    pub timeout_s: u64,
    /// The instances to roll. Empty means all instances that were registered at the start.
    pub(super) only: Vec<InstanceId>,
    pub(super) started_at: Millis,
    pub status: RollStatus,
    pub reason: String,
    /// The end of the failed hook's output.
    pub output: String,
    pub done: usize,
    /// The zone and id of the last instance that the roll started on.
    pub cursor: Option<(String, InstanceId)>,
    pub members: Vec<RollMember>,
    #[serde(default)]
    pub moves_volumes: bool,
}

impl Resource for Roll {
    const KIND: &'static str = "quorate:roll";
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RollStatus {
    InProgress,
    Completed,
    Failed,
    Stopped,
}

/// An instance that the roll is working on.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RollMember {
    pub instance: InstanceId,
    pub phase: RollPhase,
    pub since: Millis,
    /// False for an instance that the operator had drained. It stays drained.
    pub was_active: bool,
    /// Services whose sticky volume is here. They are down until the instance is active again.
    pub sticky_services: Vec<ServiceKey>,
    /// Set until the instance's volumes have moved away. Holds the id of the last move job, or an empty string.
    #[serde(default)]
    pub volume_job: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum RollPhase {
    /// The instance is still active.
    MovingVolumes,
    Draining,
    RunningHook,
    /// Waiting for the agent to connect and for its runtime to respond.
    Returning,
    /// The instance is active again. Waiting for the services of its sticky volumes to become healthy.
    Restoring,
    Failed,
}

pub fn zone(instance: &Instance) -> &str {
    instance.attribute(ZONE).unwrap_or_default()
}

impl Roll {
    /// The instances that the roll has not started on, in order.
    pub fn remaining<'a>(&self, state: &'a State) -> Vec<&'a Instance> {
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
    pub fn holds(state: &State, instance: &Instance) -> bool {
        let roll = Record::<Self>::get(state, instance.cluster.as_str());
        roll.is_some_and(|roll| {
            roll.data
                .members
                .iter()
                .any(|member| member.instance == instance.id)
        })
    }
}

/// The task that a draining instance waits for, and why. The tasks that stop last are named only once the others have left.
pub fn awaited_task(state: &State, instance: InstanceId, now: Millis) -> Option<String> {
    let tasks = state.live_tasks_on(&instance);
    let task = tasks.min_by_key(|it| {
        (
            state.is_daemon_task(it),
            state.cannot_move(it),
            it.desired == DesiredStatus::Stopped,
        )
    })?;
    Some(format!(
        "task {} ({}), {}",
        task.id,
        task.group,
        why_it_stays(state, task, now)
    ))
}

fn why_it_stays(state: &State, task: &Task, now: Millis) -> String {
    if task.is_draining() {
        return "whose connections are still open".to_owned();
    }
    if task.desired == DesiredStatus::Stopped {
        return "which is stopping".to_owned();
    }
    let Some(service) = task.service_key().and_then(|key| state.service(&key)) else {
        return format!(
            "which belongs to no service and has not ended. To stop it, run: quorate task stop {}",
            task.id
        );
    };
    let failed = service
        .primary()
        .filter(|it| it.failed_in_row > 0 || it.has_given_up());
    if task.is_protected(now) {
        "which is protected from being stopped".to_owned()
    } else if state.cannot_move(task) {
        "which cannot move, and stops last".to_owned()
    } else if task.replica.is_some() {
        "which stops only while all other replicas are healthy".to_owned()
    } else if failed.is_some() {
        format!(
            "whose replacements fail. See: quorate logs {}",
            service.key.name
        )
    } else if service.wants_room {
        "whose replacement fits on no other instance".to_owned()
    } else {
        "whose replacement is not healthy yet".to_owned()
    }
}
