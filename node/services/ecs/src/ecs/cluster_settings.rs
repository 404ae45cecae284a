//! Validates a cluster's settings and capacity providers, for the operations that create or update a cluster.

use quorate_aws::exception::Exception;
use quorate_core::documents::Capacity;
use quorate_services_base::context::Context;
use serde::Deserialize;

use super::refusals;
use super::strategy::{self, GivenStrategyItem};

/// The values of the `containerInsights` setting.
const INSIGHTS: [&str; 3] = ["enhanced", "enabled", "disabled"];

/// An entry of `settings`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Setting {
    name: String,
    value: String,
}

/// Rejects unknown settings and invalid values.
pub(crate) fn check_settings(settings: &[Setting]) -> Result<(), Exception> {
    let wrong = settings
        .iter()
        .find(|one| one.name != "containerInsights" || !INSIGHTS.contains(&one.value.as_str()));
    match wrong {
        Some(Setting { name, value }) => Err(Exception::invalid_parameter(format!(
            "Invalid setting {name:?} with value {value:?}: the only setting is containerInsights, and its value must be enhanced, enabled or disabled."
        ))),
        None => Ok(()),
    }
}

/// ECS's limit on the number of providers of one cluster.
const ATTACHED_MAX: usize = 20;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ClusterCapacityRequest {
    capacity_providers: Vec<String>,
    default_capacity_provider_strategy: Vec<GivenStrategyItem>,
}

impl ClusterCapacityRequest {
    /// Validates the cluster's capacity providers and default strategy.
    pub(crate) fn checked(&self, cx: &Context<'_>) -> Result<Capacity, Exception> {
        let mut providers = Vec::new();
        for text in &self.capacity_providers {
            let name = strategy::provider(cx, text)?;
            if !providers.contains(&name) {
                providers.push(name);
            }
        }
        if providers.len() > ATTACHED_MAX {
            return Err(Exception::invalid_parameter(
                "The maximum number of capacity providers per cluster has been exceeded.",
            ));
        }
        let strategy = strategy::read(cx, &self.default_capacity_provider_strategy)?;
        if strategy
            .iter()
            .any(|item| !providers.contains(&item.provider))
        {
            return Err(refusals::provider_not_attached());
        }
        Ok(Capacity {
            providers,
            strategy,
        })
    }
}
