//! Parses a request's launch type or capacity provider strategy, and validates it against the cluster.

use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_core::documents::{StrategyItem, check_strategy, check_weights};
use quorate_core::ids::ProviderName;
use quorate_core::placement::{Pool, Rules};
use quorate_core::state::{Cluster, RegisteredDefinition};
use quorate_services_base::context::Context;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{refusals, render};

/// ECS's launch type for self-managed machines, which all of Quorate's instances are.
pub(crate) const LAUNCH_TYPE_DEFAULT: &str = "EXTERNAL";

/// The request members that select the capacity for tasks.
const LAUNCH_TYPE: &str = "launchType";
const STRATEGY: &str = "capacityProviderStrategy";

/// An entry of `capacityProviderStrategy`. The listener has checked the ranges of its numbers.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GivenStrategyItem {
    capacity_provider: String,
    base: Option<u64>,
    weight: Option<u64>,
}

/// The capacity that tasks run on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaunchCapacity {
    /// EC2, EXTERNAL or FARGATE.
    pub(crate) launch_type: String,
    /// The providers that the tasks are distributed over. Empty if only the launch type applies.
    pub(crate) strategy: Vec<StrategyItem>,
}

impl LaunchCapacity {
    /// Restricts the launch type FARGATE to Fargate's instances. With a strategy, each provider has its own restriction.
    pub(crate) fn rules(&self, rules: Rules) -> Rules {
        if self.launch_type == ProviderName::FARGATE && self.strategy.is_empty() {
            rules.within(Pool::fargate())
        } else {
            rules
        }
    }
}

/// Parses a strategy without checking it against a cluster. A missing weight is stored and returned as 0, as Terraform expects.
pub(crate) fn read(
    cx: &Context<'_>,
    items: &[GivenStrategyItem],
) -> Result<Vec<StrategyItem>, Exception> {
    let read = |item: &GivenStrategyItem| {
        Ok(StrategyItem {
            provider: provider(cx, &item.capacity_provider)?,
            base: item.base.unwrap_or(0),
            weight: item.weight.unwrap_or(0),
        })
    };
    let strategy: Vec<StrategyItem> = items.iter().map(read).collect::<Result<_, Exception>>()?;
    check_strategy(&strategy).map_err(|error| refusals::strategy(&error))?;
    Ok(strategy)
}

/// Parses a strategy that will launch tasks, and so needs a weight above zero.
fn read_weighted(
    cx: &Context<'_>,
    items: &[GivenStrategyItem],
) -> Result<Vec<StrategyItem>, Exception> {
    let strategy = read(cx, items)?;
    check_weights(&strategy).map_err(|error| refusals::strategy(&error))?;
    Ok(strategy)
}

/// ECS's error for a cluster whose default strategy has only zero weights.
fn no_default_weight() -> Exception {
    Exception::invalid_parameter(
        "There are no capacity providers with a weight value greater than zero defined in the default capacity provider strategy. At least \
         one capacity provider must have a weight value greater than zero specified. Update the cluster's default capacity provider \
         strategy or specify a valid capacity provider strategy and try again.",
    )
}

/// A capacity provider by name or ARN, if there is one.
pub(crate) fn provider(cx: &Context<'_>, text: &str) -> Result<ProviderName, Exception> {
    let name = cx.arn_scope.parse_provider(text).ok();
    name.filter(|name| cx.state.has_provider(name))
        .ok_or_else(refusals::provider_not_found)
}

/// Resolves the capacity for a call: its launch type or strategy, else the cluster's default strategy, else any instance.
pub(crate) fn launch(
    cx: &Context<'_>,
    cluster: &Cluster,
    launch_type: Option<&str>,
    items: &[GivenStrategyItem],
) -> Result<LaunchCapacity, Exception> {
    check_either(launch_type, items)?;
    let by_type = |launch_type: &str| LaunchCapacity {
        launch_type: launch_type.to_owned(),
        strategy: Vec::new(),
    };
    if let Some(launch_type) = launch_type {
        return Ok(by_type(launch_type));
    }
    let mut strategy = read_weighted(cx, items)?;
    if strategy.is_empty() {
        strategy.clone_from(&cluster.capacity.strategy);
        check_weights(&strategy).map_err(|_| no_default_weight())?;
    }
    let attached = &cluster.capacity.providers;
    if strategy
        .iter()
        .any(|item| !attached.contains(&item.provider))
    {
        return Err(refusals::provider_not_attached());
    }
    Ok(match strategy.first() {
        None => by_type(LAUNCH_TYPE_DEFAULT),
        Some(first) => LaunchCapacity {
            launch_type: first.provider.launch_type().to_owned(),
            strategy,
        },
    })
}

/// Resolves the capacity of a service's revision, and writes the result back into its members.
pub(crate) fn of_revision(
    cx: &Context<'_>,
    cluster: &Cluster,
    members: &mut Map<String, Value>,
) -> Result<LaunchCapacity, Exception> {
    let launch_type = members.remove(LAUNCH_TYPE);
    let items = items(members.remove(STRATEGY))?;
    let launch_type = launch_type.as_ref().and_then(Value::as_str);
    let launch = launch(cx, cluster, launch_type, &items)?;
    if launch.strategy.is_empty() {
        members.insert(LAUNCH_TYPE.into(), launch.launch_type.clone().into());
    } else {
        members.insert(STRATEGY.into(), render::strategy(&launch.strategy));
    }
    Ok(launch)
}

/// How an UpdateService request changes the strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StrategyChange {
    /// The strategy is unchanged.
    Nothing,
    /// An empty list replaces the strategy with a launch type.
    None,
    /// The request sets a new strategy.
    Strategy,
}

/// Determines how an update changes the strategy. A new strategy stays in the request's members, in its stored form.
pub(crate) fn of_update(
    cx: &Context<'_>,
    given: &mut Map<String, Value>,
) -> Result<StrategyChange, Exception> {
    let requested = given
        .remove(STRATEGY)
        .filter(|requested| !requested.is_null());
    let is_requested = requested.is_some();
    let strategy = read_weighted(cx, &items(requested)?)?;
    if !strategy.is_empty() {
        given.insert(STRATEGY.into(), render::strategy(&strategy));
        return Ok(StrategyChange::Strategy);
    }
    Ok(if is_requested {
        StrategyChange::None
    } else {
        StrategyChange::Nothing
    })
}

fn items(value: Option<Value>) -> Result<Vec<GivenStrategyItem>, Exception> {
    let items = value.map(serde_json::from_value).transpose();
    let items: Option<Vec<GivenStrategyItem>> =
        items.map_err(|error| unreadable("input", &error))?;
    Ok(items.unwrap_or_default())
}

/// As in ECS, a daemon service cannot use a strategy, because it runs one task per instance, or FARGATE, which has no instances of its own.
pub(crate) fn refuse_daemon(launch: &LaunchCapacity) -> Result<(), Exception> {
    let what = if !launch.strategy.is_empty() {
        "a capacity provider strategy"
    } else if launch.launch_type == ProviderName::FARGATE {
        "launch type FARGATE"
    } else {
        return Ok(());
    };
    Err(Exception::invalid_parameter(format!(
        "The daemon scheduling strategy does not support {what}."
    )))
}

/// As in ECS, rejects a request that has both a launch type and a strategy.
pub(crate) fn check_either(
    launch_type: Option<&str>,
    items: &[GivenStrategyItem],
) -> Result<(), Exception> {
    if launch_type.is_some() && !items.is_empty() {
        return Err(Exception::invalid_parameter(
            "Specifying both a launch type and capacity provider strategy is not supported. Remove one and try again.",
        ));
    }
    Ok(())
}

/// How error messages name an unsupported `platformVersion`.
pub(crate) const OTHER_PLATFORM: &str = "platformVersion other than LATEST and 1.4.0";

/// Whether `version` is LATEST or the number of Fargate's newest platform. It has no effect here, so it is accepted with any launch type.
pub(crate) fn is_known_platform(version: &str) -> bool {
    matches!(version, "" | "LATEST" | "1.4.0")
}

/// As in ECS, a definition with `requiresCompatibilities` runs only on those launch types. The check does not apply if the caller
/// left the launch type to Quorate.
pub(crate) fn check_compatible(
    definition: &RegisteredDefinition,
    launch: &LaunchCapacity,
    is_asked: bool,
) -> Result<(), Exception> {
    if !is_asked && launch.strategy.is_empty() {
        return Ok(());
    }
    let required = &definition.parsed().requires_compatibilities;
    if required.is_empty() || required.contains(&launch.launch_type) {
        return Ok(());
    }
    Err(Exception::invalid_parameter(format!(
        "Task definition does not support launch_type {}.",
        launch.launch_type
    )))
}
