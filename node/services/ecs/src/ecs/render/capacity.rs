//! A capacity provider as its operations show it.

use quorate_core::documents::Tag;
use quorate_core::ids::ProviderName;
use quorate_core::state::{CapacityProvider, ProviderStatus};
use quorate_core::{ArnScope, State};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ecs::capacity::ManagedScaling;

/// A capacity provider in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ProviderJson {
    capacity_provider_arn: String,
    name: String,
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    auto_scaling_group_provider: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    update_status: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    update_status_reason: Option<String>,
    tags: Vec<Tag>,
}

impl ProviderJson {
    /// Renders a provider that a user created.
    pub fn of(
        state: &State,
        arn_scope: &ArnScope,
        one: &CapacityProvider,
        with_tags: bool,
    ) -> Self {
        let mut document = one.document.object();
        let group = document.remove("autoScalingGroupProvider");
        let update_status = match (one.status, one.updated_at) {
            (ProviderStatus::Inactive, _) => "DELETE_COMPLETE",
            (ProviderStatus::Active, Some(_)) => "UPDATE_COMPLETE",
            (ProviderStatus::Active, None) => "CREATE_COMPLETE",
        };
        Self {
            capacity_provider_arn: arn_scope.provider(&one.name),
            name: one.name.to_string(),
            status: one.status.as_str(),
            r#type: group.is_some().then_some("EC2_AUTOSCALING"),
            auto_scaling_group_provider: group.map(with_defaults),
            update_status: Some(update_status),
            update_status_reason: crate::fleet::scaling::problem(state, one),
            tags: super::tags(&one.tags, with_tags).to_vec(),
        }
    }

    /// Renders the built-in provider FARGATE or FARGATE_SPOT.
    pub(crate) fn reserved(arn_scope: &ArnScope, name: &ProviderName) -> Self {
        let is_spot = name.as_str() == ProviderName::FARGATE_SPOT;
        Self {
            capacity_provider_arn: arn_scope.provider(name),
            name: name.to_string(),
            status: ProviderStatus::Active.as_str(),
            auto_scaling_group_provider: None,
            r#type: Some(if is_spot { "FARGATE_SPOT" } else { "FARGATE" }),
            update_status: None,
            update_status_reason: None,
            tags: Vec::new(),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupProvider {
    managed_scaling: ManagedScaling,
    managed_draining: Option<String>,
    managed_termination_protection: Option<String>,
    #[serde(flatten)]
    others: serde_json::Map<String, Value>,
}

/// Fills in the default values.
fn with_defaults(group: Value) -> Value {
    let Ok(mut typed) = GroupProvider::deserialize(&group) else {
        return group;
    };
    let scaling = &mut typed.managed_scaling;
    let status = scaling
        .status
        .get_or_insert_with(|| "DISABLED".to_owned())
        .clone();
    if status == "ENABLED" {
        scaling.target_capacity.get_or_insert(100);
        scaling.minimum_scaling_step_size.get_or_insert(1);
        scaling.maximum_scaling_step_size.get_or_insert(10_000);
        scaling.instance_warmup_period.get_or_insert(300);
    }
    typed.managed_draining.get_or_insert(status);
    typed
        .managed_termination_protection
        .get_or_insert_with(|| "DISABLED".to_owned());
    quorate_resources::without_nulls(&typed)
}
