//! Converts a service's request members into the scheduler's `ServiceSpec`. Validates them, applies ECS's defaults, and rejects
//! unsupported members by name.

use super::hooks::{self, Hook};
use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_core::documents::{
    Breaker, Controller, PauseHook, Propagation, Scheduling, ServiceSpec, Stage, Threshold,
};
use quorate_core::monitoring::{DeploymentAlarms, EarlySuccess};
use quorate_core::state::RegisteredDefinition;
use quorate_services_base::context::Context;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::ecs::placement::PlacementRequest;
use crate::ecs::{refusals, strategy};

/// The upper bound of `desiredCount`, which is more than any cluster can run. ECS's quota is 5,000.
pub const DESIRED_MAX: i64 = 1_000_000;
/// The upper bound of a percentage. Larger values would make no difference.
const PERCENT_MAX: i64 = 10_000;

/// Members that belong to a revision; the others hold for the service as a whole.
pub(super) const OF_REVISION: [&str; 12] = [
    "taskDefinition",
    "launchType",
    "capacityProviderStrategy",
    "platformVersion",
    "networkConfiguration",
    "loadBalancers",
    "serviceRegistries",
    "serviceConnectConfiguration",
    "volumeConfigurations",
    "vpcLatticeConfigurations",
    "gatewayConnectors",
    "monitoring",
];

/// The members of a service's document that the scheduler acts on.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ServiceSettings {
    scheduling_strategy: Option<String>,
    desired_count: Option<i64>,
    deployment_controller: Option<Kind>,
    deployment_configuration: Configuration,
    health_check_grace_period_seconds: Option<i64>,
    #[serde(flatten)]
    placement: PlacementRequest,
    availability_zone_rebalancing: Option<String>,
    propagate_tags: Option<String>,
    #[serde(rename = "enableECSManagedTags")]
    enable_managed_tags: bool,
    enable_execute_command: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Kind {
    r#type: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Configuration {
    minimum_healthy_percent: Option<i64>,
    maximum_percent: Option<i64>,
    deployment_circuit_breaker: Option<RawBreaker>,
    strategy: Option<String>,
    alarms: RawAlarms,
    early_success_criteria: RawEarlySuccess,
    lifecycle_hooks: Vec<Hook>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RawAlarms {
    enable: bool,
    rollback: bool,
    alarm_names: Vec<String>,
}

impl RawAlarms {
    const NAMES_MAX: usize = 100;

    fn checked(&self) -> Result<Option<DeploymentAlarms>, Exception> {
        let names = &self.alarm_names;
        if self.enable
            && (!(1..=Self::NAMES_MAX).contains(&names.len())
                || names
                    .iter()
                    .any(|name| !(1..=255).contains(&name.chars().count())))
        {
            return Err(Exception::invalid_parameter(format!(
                "alarms.alarmNames must have between 1 and {} names of at most 255 characters.",
                Self::NAMES_MAX
            )));
        }
        Ok(self.enable.then(|| DeploymentAlarms {
            names: names.clone(),
            rollback: self.rollback,
        }))
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RawEarlySuccess {
    enable: bool,
    healthy_percent: Option<u64>,
    source_service_revision_cleanup: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RawBreaker {
    enable: bool,
    rollback: bool,
    reset_on_healthy_task: Option<bool>,
    threshold_configuration: Option<RawThreshold>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RawThreshold {
    r#type: String,
    value: i64,
}

impl ServiceSettings {
    /// Reads a service's document, which the listener has checked against the model.
    pub(super) fn read(document: &Map<String, Value>) -> Result<Self, Exception> {
        serde_json::from_value(Value::Object(document.clone()))
            .map_err(|error| unreadable("input", &error))
    }

    pub(super) fn spec(&self) -> Result<ServiceSpec, Exception> {
        self.refuse_unsupported()?;
        let scheduling = match self.scheduling_strategy.as_deref() {
            Some("DAEMON") => Scheduling::Daemon,
            _ => Scheduling::Replica,
        };
        let controller = self.controller(scheduling)?;
        let desired_count = self.desired(scheduling)?;
        if self.shifts_traffic()
            && (scheduling, controller) != (Scheduling::Replica, Controller::Ecs)
        {
            return Err(Exception::invalid_parameter(
                "A deployment strategy other than ROLLING needs the REPLICA scheduling strategy and the ECS deployment controller.",
            ));
        }
        let (constraints, strategies) = self.placement.of_service()?;
        if scheduling == Scheduling::Daemon && !strategies.is_empty() {
            return Err(Exception::invalid_parameter(
                "Placement strategies are not supported with the DAEMON scheduling strategy.",
            ));
        }
        let is_daemon = scheduling == Scheduling::Daemon;
        let percent = &self.deployment_configuration;
        let (minimum, maximum) = (percent.minimum_healthy_percent, percent.maximum_percent);
        let grace_s = self.health_check_grace_period_seconds.unwrap_or(0);
        let mut spec = ServiceSpec {
            scheduling,
            controller,
            desired_count,
            minimum_percent: number(
                "minimumHealthyPercent",
                minimum.unwrap_or(if is_daemon { 0 } else { 100 }),
                PERCENT_MAX,
            )?,
            maximum_percent: number(
                "maximumPercent",
                maximum.unwrap_or(if is_daemon { 100 } else { 200 }),
                PERCENT_MAX,
            )?,
            grace_ms: number(
                "healthCheckGracePeriodSeconds",
                grace_s,
                i64::from(i32::MAX),
            )? * 1000,
            breaker: breaker(percent.deployment_circuit_breaker.as_ref())?,
            constraints,
            strategies,
            rebalances: false,
            propagates: match self.propagate_tags.as_deref() {
                Some("SERVICE") => Propagation::Service,
                Some("TASK_DEFINITION") => Propagation::TaskDefinition,
                _ => Propagation::None,
            },
            managed_tags: self.enable_managed_tags,
            enable_execute_command: self.enable_execute_command,
            hooks: Vec::new(),
            alarms: percent.alarms.checked()?,
            early_success: None,
        };
        spec.early_success = self.early_success(&spec)?;
        spec.rebalances = rebalances(&spec, self.availability_zone_rebalancing.as_deref())?;
        Ok(spec)
    }

    fn shifts_traffic(&self) -> bool {
        !matches!(
            self.deployment_configuration.strategy.as_deref(),
            None | Some("ROLLING")
        )
    }

    /// The lifecycle hooks, which [`Self::spec`] leaves empty. `deployed` is the service's task definition.
    pub(super) fn hooks(
        &self,
        cx: &Context<'_>,
        deployed: Option<&RegisteredDefinition>,
    ) -> Result<Vec<PauseHook>, Exception> {
        let hooks = hooks::parse(cx, &self.deployment_configuration.lifecycle_hooks, deployed)?;
        self.check_stages(&hooks).map(|()| hooks)
    }

    pub(super) fn check_stages(&self, hooks: &[PauseHook]) -> Result<(), Exception> {
        if !self.shifts_traffic()
            && hooks
                .iter()
                .flat_map(|hook| &hook.stages)
                .any(|stage| Stage::OF_TRAFFIC.contains(stage))
        {
            return Err(Exception::invalid_parameter(
                "A lifecycle hook at a traffic stage needs the strategy BLUE_GREEN, CANARY or LINEAR.",
            ));
        }
        Ok(())
    }

    /// Validates the deployment controller. As in ECS, an EXTERNAL controller allows no daemon scheduling, circuit breaker or hooks.
    fn controller(&self, scheduling: Scheduling) -> Result<Controller, Exception> {
        let controller = self.deployment_controller.as_ref();
        if controller.is_none_or(|kind| kind.r#type != "EXTERNAL") {
            return Ok(Controller::Ecs);
        }
        let configuration = &self.deployment_configuration;
        let breaker = configuration.deployment_circuit_breaker.as_ref();
        if scheduling == Scheduling::Daemon {
            return Err(Exception::invalid_parameter(
                "The DAEMON scheduling strategy is not supported with an EXTERNAL deployment controller.",
            ));
        }
        if breaker.is_some_and(|one| one.enable) || !configuration.lifecycle_hooks.is_empty() {
            return Err(Exception::invalid_parameter(
                "DeploymentCircuitBreaker and lifecycle hooks can be configured only with ECS deployment controller.",
            ));
        }
        if configuration.alarms.enable {
            return Err(Exception::invalid_parameter(
                "Deployment alarms can be configured only with ECS deployment controller.",
            ));
        }
        Ok(Controller::External)
    }

    fn desired(&self, scheduling: Scheduling) -> Result<u64, Exception> {
        match (scheduling, self.desired_count) {
            (Scheduling::Replica, Some(count)) => number("desiredCount", count, DESIRED_MAX),
            (Scheduling::Replica, None) => Err(Exception::invalid_parameter(
                "desiredCount is required for the REPLICA scheduling strategy.",
            )),
            (Scheduling::Daemon, None) => Ok(0),
            (Scheduling::Daemon, Some(_)) => Err(Exception::invalid_parameter(
                "The daemon scheduling strategy does not support a desired count for services. \
                 Remove a desired count value and try again",
            )),
        }
    }

    fn refuse_unsupported(&self) -> Result<(), Exception> {
        let is_other = self
            .deployment_controller
            .as_ref()
            .is_some_and(|kind| !matches!(kind.r#type.as_str(), "ECS" | "EXTERNAL"));
        refuse(&[(
            "A deploymentController other than ECS and EXTERNAL",
            is_other,
        )])
    }

    fn early_success(&self, spec: &ServiceSpec) -> Result<Option<EarlySuccess>, Exception> {
        let given = &self.deployment_configuration.early_success_criteria;
        let is_rolling = !self.shifts_traffic() && spec.controller == Controller::Ecs;
        match (
            given.healthy_percent,
            &given.source_service_revision_cleanup,
        ) {
            _ if !given.enable => Ok(None),
            (Some(healthy_percent), Some(cleanup))
                if is_rolling && (spec.minimum_percent..=100).contains(&healthy_percent) =>
            {
                Ok(Some(EarlySuccess {
                    healthy_percent,
                    waits_for_old_tasks: cleanup == "BLOCKING",
                }))
            }
            _ => Err(Exception::invalid_parameter(
                "earlySuccessCriteria needs the ROLLING strategy, sourceServiceRevisionCleanup, and a healthyPercent between minimumHealthyPercent and 100.",
            )),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Monitoring {
    metric_configurations: Vec<MetricConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MetricConfiguration {
    resolution_seconds: i64,
    metric_names: Vec<String>,
}

/// Rejects the revision members that Quorate does not support. Empty lists and objects, which many clients send, count as unset.
pub(super) fn refuse_unsupported_revision(revision: &Map<String, Value>) -> Result<(), Exception> {
    let says = |member: &str| match revision.get(member) {
        None | Some(Value::Null) => false,
        Some(Value::Array(list)) => !list.is_empty(),
        Some(Value::Object(members)) => !members.is_empty(),
        Some(Value::Bool(_) | Value::Number(_) | Value::String(_)) => true,
    };
    let text = |member: &str| revision.get(member).and_then(Value::as_str).unwrap_or("");
    let asked = [
        (
            "launchType MANAGED_INSTANCES",
            text("launchType") == "MANAGED_INSTANCES",
        ),
        (
            strategy::OTHER_PLATFORM,
            !strategy::is_known_platform(text("platformVersion")),
        ),
        ("vpcLatticeConfigurations", says("vpcLatticeConfigurations")),
        ("gatewayConnectors", says("gatewayConnectors")),
    ];
    // Both metrics always have a resolution of ten seconds, which serves either value.
    let monitoring: Monitoring = quorate_services_base::json::member(revision, "monitoring")?;
    for one in monitoring.metric_configurations {
        if !matches!(one.resolution_seconds, 20 | 60)
            || one
                .metric_names
                .iter()
                .any(|name| name != "CPUUtilization" && name != "MemoryUtilization")
        {
            return Err(Exception::invalid_parameter(
                "monitoring takes the metrics CPUUtilization and MemoryUtilization, with a resolutionSeconds of 20 or 60.",
            ));
        }
    }
    refuse(&asked)
}

fn refuse(asked: &[(&str, bool)]) -> Result<(), Exception> {
    match asked.iter().find(|(_, is_asked)| *is_asked) {
        Some((what, _)) => Err(refusals::unsupported(what)),
        None => Ok(()),
    }
}

/// Whether Availability Zone rebalancing is enabled. As in ECS, the default is ENABLED for services that can rebalance.
fn rebalances(spec: &ServiceSpec, requested: Option<&str>) -> Result<bool, Exception> {
    match requested {
        Some("ENABLED") if spec.can_rebalance() => Ok(true),
        Some("ENABLED") => Err(Exception::invalid_parameter(
            "Availability Zone rebalancing can only be ENABLED for services with the REPLICA scheduling strategy, the ECS deployment \
             controller, a maximumPercent above 100 and, if they name any placement strategies, spread as the first of them.",
        )),
        Some(_) => Ok(false),
        None => Ok(spec.can_rebalance()),
    }
}

fn breaker(raw: Option<&RawBreaker>) -> Result<Breaker, Exception> {
    let Some(raw) = raw else {
        return Ok(Breaker::default());
    };
    let otherwise = Breaker::default();
    let threshold = match &raw.threshold_configuration {
        None => otherwise.threshold,
        Some(given) => {
            let value = number("thresholdConfiguration.value", given.value, DESIRED_MAX)?;
            if value == 0 {
                return Err(Exception::invalid_parameter(
                    "thresholdConfiguration.value must be at least 1.",
                ));
            }
            match given.r#type.as_str() {
                "COUNT" => Threshold::Count(value),
                "UNBOUNDED_PERCENT" => Threshold::UnboundedPercent(value),
                _ => Threshold::BoundedPercent(value),
            }
        }
    };
    Ok(Breaker {
        enabled: raw.enable,
        rollback: raw.rollback,
        threshold,
        reset_on_healthy_task: raw.reset_on_healthy_task.unwrap_or(true),
    })
}

pub(super) fn number(what: &str, given: i64, max: i64) -> Result<u64, Exception> {
    let fits = u64::try_from(given).ok().filter(|_| given <= max);
    fits.ok_or_else(|| Exception::invalid_parameter(format!("{what} must be between 0 and {max}.")))
}
