//! The events of an entry: changes of tasks, instances, services and deployments, in order. `apply` records them as it writes; the API renders them
//! in EventBridge's shapes.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::ids::{ClusterName, DeploymentId, ProviderName, ServiceKey};
use crate::state::{Instance, Rollout, Task, WaitingTask};
use crate::time::Millis;

/// A change made by a log entry. It shares the changed objects with the state as it was at that moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The state's time when the change was applied.
    pub at: Millis,
    /// The resource that changed.
    pub what: What,
}

/// The resource that changed, with its new state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A task: each rise of its version is one event.
    Task {
        /// The task after the change.
        task: Arc<Task>,
        /// The task's instance.
        instance: Arc<Instance>,
    },
    /// A task began to wait for capacity, or was stopped while waiting.
    Waiting(Arc<WaitingTask>),
    /// A container instance or its free resources changed.
    Instance(Arc<Instance>),
    /// A service or its scheduler performed a named action.
    Service(ServiceAction),
    /// A deployment of a service began, was completed or failed.
    Deployment {
        /// The service.
        service: ServiceKey,
        /// The deployment.
        id: DeploymentId,
        /// The new rollout state.
        rollout: Rollout,
        /// The human-readable reason for the rollout state.
        reason: String,
    },
    /// A step of a roll or of managed scaling.
    Fleet(Box<FleetEvent>),
}

/// A step of a roll or of managed scaling. ECS has no such event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetEvent {
    /// The cluster of the machines.
    pub cluster: ClusterName,
    /// The capacity provider that scales; `None` for a roll.
    pub provider: Option<ProviderName>,
    /// The `eventName`. A failure's name ends in `_FAILED`.
    pub name: String,
    /// Human-readable details.
    pub reason: String,
}

/// A service's action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAction {
    /// The service.
    pub service: ServiceKey,
    /// Its name.
    pub action: Action,
    /// The task set that it is about; `None`: the service as a whole.
    pub set: Option<DeploymentId>,
    /// Human-readable details, or an empty string.
    pub reason: String,
}

/// The ECS service actions that Quorate emits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// The service reached a steady state.
    SteadyState,
    /// A task set reached a steady state.
    TaskSetSteadyState,
    /// The scheduler, rather than a user, changed the desired count.
    DesiredCountUpdated,
    /// Tasks do not start, or end before they are healthy.
    TaskStartImpaired,
    /// A task could not be placed.
    TaskPlacementFailure,
    /// Tasks are being moved to where they are better spread.
    RebalancingStarted,
    /// Rebalancing has finished: the tasks are spread as evenly as possible.
    RebalancingCompleted,
}

impl Action {
    /// ECS's `eventName`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SteadyState => "SERVICE_STEADY_STATE",
            Self::TaskSetSteadyState => "TASKSET_STEADY_STATE",
            Self::DesiredCountUpdated => "SERVICE_DESIRED_COUNT_UPDATED",
            Self::TaskStartImpaired => "SERVICE_TASK_START_IMPAIRED",
            Self::TaskPlacementFailure => "SERVICE_TASK_PLACEMENT_FAILURE",
            Self::RebalancingStarted => "SERVICE_REBALANCING_STARTED",
            Self::RebalancingCompleted => "SERVICE_REBALANCING_COMPLETED",
        }
    }

    /// ECS's `eventType`.
    #[must_use]
    pub const fn severity(self) -> &'static str {
        match self {
            Self::SteadyState
            | Self::TaskSetSteadyState
            | Self::DesiredCountUpdated
            | Self::RebalancingStarted
            | Self::RebalancingCompleted => "INFO",
            Self::TaskStartImpaired => "WARN",
            Self::TaskPlacementFailure => "ERROR",
        }
    }
}

/// The kinds of events that a reader can filter by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// ECS Task State Change.
    Task,
    /// ECS Container Instance State Change.
    Instance,
    /// ECS Service Action.
    Service,
    /// ECS Deployment State Change.
    Deployment,
    /// Quorate Fleet Action.
    Fleet,
}

impl EventKind {
    /// Parses a kind's name from a reader's filter.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let all = [
            Self::Task,
            Self::Instance,
            Self::Service,
            Self::Deployment,
            Self::Fleet,
        ];
        all.into_iter().find(|kind| kind.as_str() == text)
    }

    /// Its name in a reader's filter.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Task => "task",
            Self::Instance => "instance",
            Self::Service => "service",
            Self::Deployment => "deployment",
            Self::Fleet => "fleet",
        }
    }
}

impl Event {
    /// Its kind.
    #[must_use]
    pub const fn kind(&self) -> EventKind {
        match self.what {
            What::Task { .. } | What::Waiting(_) => EventKind::Task,
            What::Instance(_) => EventKind::Instance,
            What::Service(_) => EventKind::Service,
            What::Deployment { .. } => EventKind::Deployment,
            What::Fleet(_) => EventKind::Fleet,
        }
    }

    /// The cluster in which it happened.
    #[must_use]
    pub fn cluster(&self) -> &ClusterName {
        match &self.what {
            What::Task { task, .. } => &task.cluster,
            What::Waiting(task) => &task.new.cluster,
            What::Instance(instance) => &instance.cluster,
            What::Service(action) => &action.service.cluster,
            What::Deployment { service, .. } => &service.cluster,
            What::Fleet(event) => &event.cluster,
        }
    }
}

/// A cursor in the event stream, at an event or between two events. It is based on the log index, so it means the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Point {
    /// The log index of the entry.
    pub index: u64,
    /// The number of the event within the entry, counted from 1. 0 is before the first event.
    pub place: u32,
}

impl Point {
    /// After all events of the entries up to `index`.
    #[must_use]
    pub const fn after(index: u64) -> Self {
        Self {
            index: index.saturating_add(1),
            place: 0,
        }
    }
}

/// `INDEX.PLACE`.
impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.index, self.place)
    }
}

/// A string is not a valid [`Point`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PointError {
    /// The dot is missing.
    #[error("an event position must have the form INDEX.PLACE, such as 17.3")]
    NoDot,
    /// One of the two parts is not a number.
    #[error("an event position must be two numbers in the form INDEX.PLACE, such as 17.3")]
    Number(#[from] ParseIntError),
}

impl FromStr for Point {
    type Err = PointError;

    fn from_str(text: &str) -> Result<Self, PointError> {
        let (index, place) = text.split_once('.').ok_or(PointError::NoDot)?;
        Ok(Self {
            index: index.parse()?,
            place: place.parse()?,
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_point_is_read_as_it_is_written() {
        let point = Point {
            index: 17,
            place: 3,
        };
        assert_eq!(point.to_string().parse(), Ok(point));
        assert!(point > Point::after(16) && point < Point::after(17));
        for text in ["", "17", "17.", ".3", "17.x", "-1.0", "17.3.1"] {
            assert!(text.parse::<Point>().is_err(), "{text}");
        }
    }
}
