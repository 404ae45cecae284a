//! A capacity provider as its operations show it.

use quorate_core::documents::Tag;
use quorate_core::ids::ProviderName;
use quorate_core::state::{CapacityProvider, ProviderStatus};
use quorate_core::{ArnScope, State};
use serde::Serialize;
use serde_json::{Value, json};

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

/// Fills in the default values.
fn with_defaults(mut group: Value) -> Value {
    let is_managed = group["managedScaling"]["status"] == "ENABLED";
    let defaults = match is_managed {
        true => {
            json!({"targetCapacity": 100, "minimumScalingStepSize": 1, "maximumScalingStepSize": 10_000, "instanceWarmupPeriod": 300})
        }
        false => json!({"status": "DISABLED"}),
    };
    let fill = |object: &mut Value, defaults: Value| {
        for (member, value) in defaults.as_object().into_iter().flatten() {
            if object[member].is_null() {
                object[member] = value.clone();
            }
        }
    };
    fill(&mut group["managedScaling"], defaults);
    fill(
        &mut group,
        json!({"managedDraining": if is_managed { "ENABLED" } else { "DISABLED" }, "managedTerminationProtection": "DISABLED"}),
    );
    group
}
