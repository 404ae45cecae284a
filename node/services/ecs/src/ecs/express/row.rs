//! The row that holds an Express service's settings, in addition to its ECS service and task definitions.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::ids::{DeploymentId, ServiceKey};
use quorate_core::state::Service;
use quorate_services_base::records::{Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The member of a service's document that marks the service as an Express service.
pub const MANAGEMENT: &str = "resourceManagementType";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Express {
    pub role: String,
    pub ingress: Ingress,
    pub scaling: Scaling,
    pub scalable_target: String,
    pub policy: String,
    /// The settings of each deployment. A deployment that UpdateService started uses the newest settings.
    pub settings: BTreeMap<String, ExpressSettings>,
    pub newest: ExpressSettings,
    pub updated_at: f64,
}

impl Resource for Express {
    const KIND: &'static str = "ecs:express-service";
}

/// How traffic reaches the service. Fields that refer to other resources hold ARNs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingress {
    pub url: String,
    pub host: String,
    pub is_private: bool,
    pub balancer: String,
    pub listener: String,
    pub rule: String,
    pub groups: Vec<String>,
    pub certificate: String,
    /// Whether the certificate was requested for this service alone.
    pub owns_certificate: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExpressSettings {
    pub health_check_path: String,
    pub network: Network,
    /// The caller named the task definition.
    pub has_own_definition: bool,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Network {
    pub subnets: Vec<String>,
    pub security_groups: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Scaling {
    pub min_task_count: u64,
    pub max_task_count: u64,
    pub(super) auto_scaling_metric: String,
    pub auto_scaling_target_value: u64,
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

pub fn id(key: &ServiceKey) -> String {
    format!("{}/{}", key.cluster, key.name)
}

impl Express {
    pub fn of(state: &State, service: &Service) -> Option<Record<Self>> {
        Record::get(state, &id(&service.key)).filter(|_| is_express(service))
    }

    pub fn settings_of(&self, deployment: DeploymentId) -> &ExpressSettings {
        self.settings
            .get(&deployment.to_string())
            .unwrap_or(&self.newest)
    }
}

pub(crate) fn is_express(service: &Service) -> bool {
    service.document.object().contains_key(MANAGEMENT)
}

impl Scaling {
    pub fn change(&mut self, given: serde_json::Map<String, Value>) -> Result<(), Exception> {
        let mut all = quorate_services_base::records::object(self);
        all.extend(given);
        let changed = serde_json::from_value::<Self>(all.into())
            .ok()
            .filter(|it| {
                it.min_task_count <= it.max_task_count && it.auto_scaling_target_value > 0
            });
        *self = changed.ok_or_else(|| Exception::invalid_parameter("In scalingTarget, minTaskCount must be from 0 to maxTaskCount, and autoScalingTargetValue above 0."))?;
        Ok(())
    }

    pub fn metric(&self) -> &'static str {
        match &*self.auto_scaling_metric {
            "AVERAGE_CPU" => "ECSServiceAverageCPUUtilization",
            "AVERAGE_MEMORY" => "ECSServiceAverageMemoryUtilization",
            _ => "ALBRequestCountPerTarget",
        }
    }
}
