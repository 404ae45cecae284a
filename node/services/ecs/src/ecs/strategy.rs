//! Capacity provider strategies and launch types as callers ask for them: what tasks are launched on, checked against the cluster.

use quorate_aws::exception::Exception;
use quorate_aws::input::unreadable;
use quorate_core::documents::{StrategyItem, check_strategy, check_weights};
use quorate_core::ids::ProviderName;
use quorate_core::placement::{Pool, Rules};
use quorate_core::state::{Cluster, TaskDefinition};
use quorate_services_base::context::Context;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{refusals, render};

/// What our instances are, in ECS's words.
pub(crate) const LAUNCH_TYPE_DEFAULT: &str = "EXTERNAL";

/// The members that say what tasks are launched on.
const LAUNCH_TYPE: &str = "launchType";
const STRATEGY: &str = "capacityProviderStrategy";

/// An entry of `capacityProviderStrategy`. The listener has checked the ranges of its numbers.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Item {
    capacity_provider: String,
    base: Option<u64>,
    weight: Option<u64>,
}

/// What tasks are launched on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Launch {
    /// EC2, EXTERNAL or FARGATE.
    pub(crate) launch_type: String,
    /// Among whom they are shared out; empty where they go by launch type.
    pub(crate) strategy: Vec<StrategyItem>,
}

impl Launch {
    /// Where tasks go by launch type FARGATE, they go to its instances; a strategy says so provider by provider.
    pub(crate) fn rules(&self, rules: Rules) -> Rules {
        if self.launch_type == ProviderName::FARGATE && self.strategy.is_empty() {
            rules.within(Pool::fargate())
        } else {
            rules
        }
    }
}

/// A strategy in itself, whatever the cluster has. A weight that is not given is 0, and shown as that: Terraform sends and expects it so.
pub(crate) fn read(cx: &Context<'_>, items: &[Item]) -> Result<Vec<StrategyItem>, Exception> {
    let read = |item: &Item| {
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

/// One by which tasks are launched.
fn read_weighed(cx: &Context<'_>, items: &[Item]) -> Result<Vec<StrategyItem>, Exception> {
    let strategy = read(cx, items)?;
    check_weights(&strategy).map_err(|error| refusals::strategy(&error))?;
    Ok(strategy)
}

/// ECS's words for a cluster whose default strategy launches nothing.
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

/// What a call launches its tasks on: a launch type or a strategy, else the cluster's default strategy, else any instance.
pub(crate) fn launch(
    cx: &Context<'_>,
    cluster: &Cluster,
    launch_type: Option<&str>,
    items: &[Item],
) -> Result<Launch, Exception> {
    check_either(launch_type, items)?;
    let by_type = |launch_type: &str| Launch {
        launch_type: launch_type.to_owned(),
        strategy: Vec::new(),
    };
    if let Some(launch_type) = launch_type {
        return Ok(by_type(launch_type));
    }
    let mut strategy = read_weighed(cx, items)?;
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
        Some(first) => Launch {
            launch_type: first.provider.launch_type().to_owned(),
            strategy,
        },
    })
}

/// What the members of a service's revision ask for. What came of it takes their place.
pub(crate) fn of_revision(
    cx: &Context<'_>,
    cluster: &Cluster,
    members: &mut Map<String, Value>,
) -> Result<Launch, Exception> {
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

/// What an update says of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecentEvent {
    /// Nothing.
    Nothing,
    /// An empty list: no strategy any more, but a launch type.
    None,
    /// Another one.
    Strategy,
}

/// What an update says of it; a new strategy stays in what is given, as it would be kept.
pub(crate) fn of_update(
    cx: &Context<'_>,
    given: &mut Map<String, Value>,
) -> Result<RecentEvent, Exception> {
    let said = given.remove(STRATEGY).filter(|said| !said.is_null());
    let is_said = said.is_some();
    let strategy = read_weighed(cx, &items(said)?)?;
    if !strategy.is_empty() {
        given.insert(STRATEGY.into(), render::strategy(&strategy));
        return Ok(RecentEvent::Strategy);
    }
    Ok(if is_said {
        RecentEvent::None
    } else {
        RecentEvent::Nothing
    })
}

fn items(value: Option<Value>) -> Result<Vec<Item>, Exception> {
    let items = value.map(serde_json::from_value).transpose();
    let items: Option<Vec<Item>> = items.map_err(|error| unreadable("input", &error))?;
    Ok(items.unwrap_or_default())
}

/// ECS: one task an instance is no matter of shares, and FARGATE has no instances of its own.
pub(crate) fn refuse_daemon(launch: &Launch) -> Result<(), Exception> {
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

/// ECS: one of the two.
pub(crate) fn check_either(launch_type: Option<&str>, items: &[Item]) -> Result<(), Exception> {
    if launch_type.is_some() && !items.is_empty() {
        return Err(Exception::invalid_parameter(
            "Specifying both a launch type and capacity provider strategy is not supported. Remove one and try again.",
        ));
    }
    Ok(())
}

/// What is said of `platformVersion`s that are not taken.
pub(crate) const OTHER_PLATFORM: &str = "platformVersion other than LATEST and 1.4.0";

/// Whether it is ECS's newest for FARGATE, by number or as such. It changes nothing here, so it may be said of any launch type.
pub(crate) fn is_known_platform(version: &str) -> bool {
    matches!(version, "" | "LATEST" | "1.4.0")
}

/// ECS: a definition that says what it is compatible with runs on nothing else. Where a caller leaves the launch type to us, it is ours.
pub(crate) fn check_compatible(
    definition: &TaskDefinition,
    launch: &Launch,
    is_asked: bool,
) -> Result<(), Exception> {
    if !is_asked && launch.strategy.is_empty() {
        return Ok(());
    }
    let document = definition.document.object();
    let required = document.get("requiresCompatibilities");
    let required = required
        .and_then(Value::as_array)
        .filter(|all| !all.is_empty());
    let names = |all: &Vec<Value>| all.iter().any(|one| *one == launch.launch_type.as_str());
    if required.is_none_or(names) {
        return Ok(());
    }
    Err(Exception::invalid_parameter(format!(
        "Task definition does not support launch_type {}.",
        launch.launch_type
    )))
}
