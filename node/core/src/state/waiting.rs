//! Tasks in PROVISIONING: they wait for room with their capacity provider, on no instance.
//!
//! They have their own table, because a [`super::Task`] is on one instance for life, and its invariants (reservations, ports, assignments) would
//! otherwise need exceptions. One that is placed leaves the table and becomes a task with the same id; one that is stopped first stays, STOPPED,
//! until its retention ends.

use serde::{Deserialize, Serialize};

use super::task::{DesiredStatus, StopCode, TaskStatus};
use crate::command::NewWaiting;
use crate::ids::{ClusterName, ServiceKey};
use crate::time::Millis;

/// ECS: tasks of one cluster in PROVISIONING.
pub(crate) const WAITING_MAX: usize = 500;

/// A task that waits, or was stopped while it did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingTask {
    /// The requested task.
    pub new: NewWaiting,
    /// Its place in the queue of its cluster: the lowest is looked at first. 0 for one of a service, which stands in none.
    pub number: u64,
    /// When it was asked for.
    pub created_at: Millis,
    /// Its end, if it was stopped while it waited.
    pub stopped: Option<WaitingStop>,
}

/// How a task ended before it was placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitingStop {
    /// When.
    pub at: Millis,
    /// Why, in ECS's codes.
    pub code: StopCode,
    /// Why, for people.
    pub reason: String,
}

impl WaitingTask {
    /// Whether it is of that service.
    #[must_use]
    pub fn is_of(&self, service: &ServiceKey) -> bool {
        let member = self.new.service.as_ref();
        self.new.cluster == service.cluster && member.is_some_and(|one| one.name == service.name)
    }

    /// RUNNING, until it is stopped.
    #[must_use]
    pub const fn desired(&self) -> DesiredStatus {
        match self.stopped {
            None => DesiredStatus::Running,
            Some(_) => DesiredStatus::Stopped,
        }
    }

    /// PROVISIONING, until it is stopped.
    #[must_use]
    pub const fn last(&self) -> TaskStatus {
        match self.stopped {
            None => TaskStatus::Provisioning,
            Some(_) => TaskStatus::Stopped,
        }
    }

    /// Rises by one with each change that makes an event.
    #[must_use]
    pub const fn version(&self) -> u64 {
        match self.stopped {
            None => 1,
            Some(_) => 2,
        }
    }
}

/// The tasks that wait in one cluster, but for those of services; there while there are any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// Whose.
    pub cluster: ClusterName,
    /// Rises with each pass; a step that was decided on an older count is rejected.
    pub steps: u64,
    /// Rises when a task joins, or room may have become free.
    pub changes: u64,
    /// The number of the task that joined last.
    pub last_number: u64,
    /// When they have to be looked at.
    pub look_at: Millis,
}
