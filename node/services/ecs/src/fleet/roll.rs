//! The stored state of a roll. A roll drains a cluster's instances a few at a time, runs a maintenance hook on each, and
//! activates it again.

use quorate_core::ids::{ClusterName, InstanceId, ServiceKey};
use quorate_core::placement::ZONE;
use quorate_core::state::{Instance, InstanceStatus};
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
    pub status: Status,
    pub reason: String,
    /// The end of the failed hook's output.
    pub output: String,
    pub done: usize,
    /// The zone and id of the last instance that the roll started on.
    pub cursor: Option<(String, InstanceId)>,
    pub members: Vec<Member>,
    #[serde(default)]
    pub moves_volumes: bool,
}

impl Resource for Roll {
    const KIND: &'static str = "quorate:roll";
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Status {
    InProgress,
    Completed,
    Failed,
    Stopped,
}

/// An instance that the roll is working on.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Member {
    pub instance: InstanceId,
    pub phase: Phase,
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
pub enum Phase {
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
