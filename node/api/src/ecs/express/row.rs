//! What is stored of an Express service, beside the service and its task definitions.

use std::collections::BTreeMap;

use quorate_core::State;
use quorate_core::ids::{DeploymentId, ServiceKey};
use quorate_core::state::Service;
use serde::{Deserialize, Serialize};

use crate::records::{Record, Resource};

/// The member of a service's document that marks it.
pub(super) const MANAGEMENT: &str = "resourceManagementType";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Express {
    pub(super) role: String,
    pub(super) ingress: Ingress,
    pub(super) scaling: Scaling,
    pub(super) scalable_target: String,
    pub(super) policy: String,
    /// By deployment. One that UpdateService began has the newest.
    pub(super) settings: BTreeMap<String, Settings>,
    pub(super) newest: Settings,
    pub(super) updated_at: f64,
}

impl Resource for Express {
    const KIND: &'static str = "ecs:express-service";
}

/// The members that are not plain are ARNs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Ingress {
    pub(super) url: String,
    pub(super) host: String,
    pub(super) is_private: bool,
    pub(super) balancer: String,
    pub(super) listener: String,
    pub(super) rule: String,
    pub(super) groups: Vec<String>,
    pub(super) certificate: String,
    /// It was requested for this service alone.
    pub(super) owns_certificate: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    pub(super) health_check_path: String,
    pub(super) network: Network,
    /// The caller named the task definition.
    pub(super) has_own_definition: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Network {
    pub(super) subnets: Vec<String>,
    pub(super) security_groups: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Scaling {
    pub(super) min_task_count: u64,
    pub(super) max_task_count: u64,
    pub(super) auto_scaling_metric: String,
    pub(super) auto_scaling_target_value: u64,
}

impl Default for Scaling {
    fn default() -> Self {
        Self {
            min_task_count: 1,
            max_task_count: 20,
            auto_scaling_metric: "AVERAGE_CPU".to_owned(),
            auto_scaling_target_value: 60,
        }
    }
}

pub(super) fn id(key: &ServiceKey) -> String {
    format!("{}/{}", key.cluster, key.name)
}

impl Express {
    pub(crate) fn of(state: &State, service: &Service) -> Option<Record<Self>> {
        Record::get(state, &id(&service.key)).filter(|_| is_express(service))
    }

    pub(super) fn settings_of(&self, deployment: DeploymentId) -> &Settings {
        self.settings
            .get(&deployment.to_string())
            .unwrap_or(&self.newest)
    }
}

pub(crate) fn is_express(service: &Service) -> bool {
    service.document.object().contains_key(MANAGEMENT)
}
