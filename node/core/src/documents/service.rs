//! The parsed settings of a service, which the scheduler uses. The original documents are also stored, verbatim.
//!
//! The settings have two parts with different lifetimes. A [`ServiceSpec`] can be updated and applies to all of the service's
//! tasks. A [`RevisionSpec`] belongs to one deployment and is immutable.

use serde::{Deserialize, Serialize};

use super::Document;
use super::capacity::StrategyItem;
use crate::balancing::Balancing;
use crate::ids::DefinitionId;

/// The `schedulingStrategy`, which determines how many tasks a service runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scheduling {
    /// The user sets the desired count.
    #[default]
    Replica,
    /// One task runs on each eligible instance.
    Daemon,
}

impl Scheduling {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Replica => "REPLICA",
            Self::Daemon => "DAEMON",
        }
    }
}

/// The `deploymentController`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Controller {
    /// The service scheduler.
    #[default]
    Ecs,
    /// An external controller, which manages task sets.
    External,
}

impl Controller {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ecs => "ECS",
            Self::External => "EXTERNAL",
        }
    }
}

/// Where a service's tasks get their tags from (`propagateTags`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    /// Nowhere.
    #[default]
    None,
    /// The service.
    Service,
    /// The task definition.
    TaskDefinition,
}

impl Propagation {
    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Service => "SERVICE",
            Self::TaskDefinition => "TASK_DEFINITION",
        }
    }
}

/// How many failures end a deployment (`deploymentCircuitBreaker.thresholdConfiguration`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Threshold {
    /// A fixed number of failures.
    Count(u64),
    /// A percentage of the desired count. The result is clamped to between 3 and 200 failures.
    BoundedPercent(u64),
    /// A percentage of the desired count.
    UnboundedPercent(u64),
}

impl Threshold {
    /// The lower bound of BOUNDED_PERCENT.
    const BOUND_MIN: u64 = 3;
    /// The upper bound of BOUNDED_PERCENT.
    const BOUND_MAX: u64 = 200;

    /// The number of failures at which a deployment of `desired` tasks has failed; at least one.
    #[must_use]
    pub fn failures(self, desired: u64) -> u64 {
        let part = |percent: u64| desired.saturating_mul(percent).div_ceil(100);
        match self {
            Self::Count(count) => count.max(1),
            Self::BoundedPercent(percent) => part(percent).clamp(Self::BOUND_MIN, Self::BOUND_MAX),
            Self::UnboundedPercent(percent) => part(percent).max(1),
        }
    }
}

/// `deploymentCircuitBreaker`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Breaker {
    /// Whether the breaker may fail a deployment.
    pub enabled: bool,
    /// Whether a failure rolls back to the last completed deployment.
    pub rollback: bool,
    /// The number of failures that trips the breaker.
    pub threshold: Threshold,
    /// Whether a task that becomes healthy resets the failure count.
    pub reset_on_healthy_task: bool,
}

impl Default for Breaker {
    /// A disabled breaker, with the defaults that ECS uses when only `enable` is given.
    fn default() -> Self {
        Self {
            enabled: false,
            rollback: false,
            threshold: Threshold::BoundedPercent(50),
            reset_on_healthy_task: true,
        }
    }
}

/// A stage at which a deployment can pause. The variants are in chronological order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The start of the deployment. This stage occurs only if several revisions have tasks.
    ReconcileService,
    /// Before its first task is started.
    PreScaleUp,
    /// All its tasks are healthy.
    PostScaleUp,
    /// Test traffic has just moved to the new tasks.
    TestTrafficShift,
    /// After the test traffic shift, before any production traffic moves.
    PostTestTrafficShift,
    /// Before each shift of production traffic.
    PreProductionTrafficShift,
    /// After each shift of production traffic.
    ProductionTrafficShift,
    /// After the last production shift, before the bake time.
    PostProductionTrafficShift,
}

impl Stage {
    /// The stages that every deployment has.
    pub const ALL: [Self; 3] = [Self::ReconcileService, Self::PreScaleUp, Self::PostScaleUp];
    /// The stages that only a deployment with a traffic shift has.
    pub const OF_TRAFFIC: [Self; 5] = [
        Self::TestTrafficShift,
        Self::PostTestTrafficShift,
        Self::PreProductionTrafficShift,
        Self::ProductionTrafficShift,
        Self::PostProductionTrafficShift,
    ];

    /// A deployment's `lifecycleStage` while it waits here.
    #[must_use]
    pub const fn shown(self) -> &'static str {
        match self {
            Self::PreProductionTrafficShift => Self::ProductionTrafficShift.as_str(),
            other => other.as_str(),
        }
    }

    /// Its name in ECS.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ReconcileService => "RECONCILE_SERVICE",
            Self::PreScaleUp => "PRE_SCALE_UP",
            Self::PostScaleUp => "POST_SCALE_UP",
            Self::TestTrafficShift => "TEST_TRAFFIC_SHIFT",
            Self::PostTestTrafficShift => "POST_TEST_TRAFFIC_SHIFT",
            Self::PreProductionTrafficShift => "PRE_PRODUCTION_TRAFFIC_SHIFT",
            Self::ProductionTrafficShift => "PRODUCTION_TRAFFIC_SHIFT",
            Self::PostProductionTrafficShift => "POST_PRODUCTION_TRAFFIC_SHIFT",
        }
    }
}

/// A lifecycle hook of type PAUSE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseHook {
    /// Where the deployment waits.
    pub stages: Vec<Stage>,
    /// Its duration, unless a call ends it earlier.
    pub timeout_ms: u64,
    /// Whether a timeout rolls the deployment back. Otherwise the deployment continues.
    pub rolls_back: bool,
    /// The task whose exit code decides whether the deployment continues. Without a task, an API call decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs: Option<HookTask>,
}

/// The task that a lifecycle hook runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HookTask {
    /// `None`: the task definition that is being deployed.
    pub definition: Option<DefinitionId>,
    /// The task's overrides, in RunTask's format.
    pub overrides: Document,
    /// The principal that set it, if its rights are limited. The API authorizes each later deployment for that principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<Document>,
}

/// One of `placementConstraints`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceConstraint {
    /// `distinctInstance` or `memberOf`.
    pub kind: String,
    /// The expression of a `memberOf` constraint.
    pub expression: String,
}

/// One of `placementStrategy`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStrategy {
    /// `spread`, `binpack` or `random`.
    pub kind: String,
    /// The attribute to spread over, or the resource to pack.
    pub field: String,
}

/// The settings that apply to the whole service, independent of its deployments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// REPLICA or DAEMON. Fixed at creation.
    pub scheduling: Scheduling,
    /// ECS or EXTERNAL. Fixed at creation.
    pub controller: Controller,
    /// The desired number of tasks. For a DAEMON service, this is the number of eligible instances.
    pub desired_count: u64,
    /// minimumHealthyPercent.
    pub minimum_percent: u64,
    /// maximumPercent.
    pub maximum_percent: u64,
    /// The grace period after a task's start, during which failed health checks are ignored.
    pub grace_ms: u64,
    /// deploymentCircuitBreaker.
    pub breaker: Breaker,
    /// placementConstraints.
    pub constraints: Vec<ServiceConstraint>,
    /// placementStrategy.
    pub strategies: Vec<ServiceStrategy>,
    /// availabilityZoneRebalancing is ENABLED.
    pub rebalances: bool,
    /// Where tasks get their tags from.
    pub propagates: Propagation,
    /// enableECSManagedTags.
    pub managed_tags: bool,
    /// enableExecuteCommand.
    pub enable_execute_command: bool,
    /// Its PAUSE hooks.
    #[serde(default)]
    pub hooks: Vec<PauseHook>,
    /// The alarms that end a deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<crate::monitoring::DeploymentAlarms>,
    /// When a rolling deployment is complete, if that is before the service is steady.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub early_success: Option<crate::monitoring::EarlySuccess>,
}

impl ServiceSpec {
    /// Fewest healthy tasks that a decision may leave: `ceil(desired x minimum / 100)`.
    #[must_use]
    pub fn healthy_min(&self) -> u64 {
        self.healthy_min_of(self.desired_count)
    }

    /// The minimum number of healthy tasks for a task set with `desired` tasks.
    #[must_use]
    pub fn healthy_min_of(&self, desired: u64) -> u64 {
        let min = desired.saturating_mul(self.minimum_percent).div_ceil(100);
        // A daemon stops a task before it starts the successor, so rounding up must not forbid every stop.
        if self.scheduling == Scheduling::Daemon && self.minimum_percent < 100 {
            min.min(desired.saturating_sub(1))
        } else {
            min
        }
    }

    /// Whether rebalancing can be ENABLED. It requires a REPLICA service with the ECS controller, a `maximumPercent` above 100,
    /// and either no placement strategy or `spread` as the first strategy.
    #[must_use]
    pub fn can_rebalance(&self) -> bool {
        let first = self.strategies.first();
        self.scheduling == Scheduling::Replica
            && self.controller == Controller::Ecs
            && self.maximum_percent > 100
            && first.is_none_or(|strategy| strategy.kind == "spread")
    }

    /// Most tasks that a start may lead to: `floor(desired x maximum / 100)`.
    #[must_use]
    pub fn running_max(&self) -> u64 {
        self.running_max_of(self.desired_count)
    }

    /// The maximum number of tasks for a task set with `desired` tasks.
    #[must_use]
    pub fn running_max_of(&self, desired: u64) -> u64 {
        desired.saturating_mul(self.maximum_percent) / 100
    }
}

/// The settings of one service revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionSpec {
    /// The task definition of its tasks.
    pub definition: DefinitionId,
    /// EC2, EXTERNAL or FARGATE.
    pub launch_type: String,
    /// The capacity provider strategy. It is empty if the revision uses a launch type.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strategy: Vec<StrategyItem>,
    /// How traffic reaches its tasks.
    #[serde(default, skip_serializing_if = "Balancing::is_empty")]
    pub balancing: Balancing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_rounded_as_ecs_does() {
        let spec = |desired_count, minimum_percent, maximum_percent| ServiceSpec {
            desired_count,
            minimum_percent,
            maximum_percent,
            ..ServiceSpec::default()
        };
        assert_eq!(spec(4, 50, 200).healthy_min(), 2);
        assert_eq!(spec(3, 50, 150).healthy_min(), 2);
        assert_eq!(spec(3, 50, 150).running_max(), 4);
        assert_eq!(spec(0, 100, 200).running_max(), 0);
    }

    #[test]
    fn thresholds_are_those_of_the_circuit_breaker() {
        assert_eq!(Threshold::BoundedPercent(50).failures(25), 13);
        assert_eq!(Threshold::BoundedPercent(50).failures(1), 3);
        assert_eq!(Threshold::BoundedPercent(50).failures(1000), 200);
        assert_eq!(Threshold::UnboundedPercent(50).failures(1), 1);
        assert_eq!(Threshold::Count(7).failures(1000), 7);
    }
}
