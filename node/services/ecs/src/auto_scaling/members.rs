//! The members of requests and rows that Quorate reads. All other members are kept as JSON, and returned unchanged.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A group, as DescribeAutoScalingGroups returns it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GroupMembers {
    pub(super) auto_scaling_group_name: String,
    pub(super) min_size: i64,
    pub(super) max_size: i64,
    pub(super) desired_capacity: i64,
    pub(super) availability_zones: Vec<String>,
    #[serde(rename = "NewInstancesProtectedFromScaleIn")]
    pub(super) protects_instances: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) launch_configuration_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) launch_template: Option<TemplateVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mixed_instances_policy: Option<MixedPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) desired_capacity_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deletion_protection: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) suspended_processes: Option<Vec<SuspendedProcess>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) enabled_metrics: Option<Vec<EnabledMetric>>,
    #[serde(rename = "TargetGroupARNs", skip_serializing_if = "Option::is_none")]
    pub(super) target_group_arns: Option<Vec<String>>,
    #[serde(flatten)]
    pub(super) others: Map<String, Value>,
}

impl GroupMembers {
    /// The launch template, which a group names directly or in its mixed instances policy.
    pub(super) fn template(&self) -> Option<&TemplateVersion> {
        let of_policy = || {
            self.mixed_instances_policy
                .as_ref()?
                .launch_template
                .as_ref()?
                .launch_template_specification
                .as_ref()
        };
        self.launch_template.as_ref().or_else(of_policy)
    }

    pub(super) fn template_mut(&mut self) -> Option<&mut TemplateVersion> {
        if self.launch_template.is_some() {
            return self.launch_template.as_mut();
        }
        let of_policy = self
            .mixed_instances_policy
            .as_mut()?
            .launch_template
            .as_mut()?;
        of_policy.launch_template_specification.as_mut()
    }

    /// How many of the three ways to name a machine's settings are used. A group uses exactly one.
    pub(super) fn launch_sources(&self) -> usize {
        usize::from(self.launch_configuration_name.is_some())
            + usize::from(self.launch_template.is_some())
            + usize::from(self.mixed_instances_policy.is_some())
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TemplateVersion {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) launch_template_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) launch_template_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MixedPolicy {
    #[serde(skip_serializing_if = "Option::is_none")]
    launch_template: Option<MixedTemplate>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct MixedTemplate {
    #[serde(skip_serializing_if = "Option::is_none")]
    launch_template_specification: Option<TemplateVersion>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SuspendedProcess {
    pub(super) process_name: String,
    pub(super) suspension_reason: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EnabledMetric {
    pub(super) metric: String,
    pub(super) granularity: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GroupTag {
    pub(super) resource_id: String,
    pub(super) resource_type: String,
    pub(super) key: String,
    pub(super) value: String,
    pub(super) propagate_at_launch: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct TagFilter {
    pub(super) name: String,
    pub(super) values: Vec<String>,
}

/// The request of every operation that reads or changes a list of groups or of one group. The model has validated its members.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Request {
    pub(super) auto_scaling_group_name: Option<String>,
    pub(super) auto_scaling_group_names: Vec<String>,
    pub(super) instance_ids: Vec<String>,
    pub(super) include_instances: Option<bool>,
    pub(super) force_delete: bool,
    pub(super) filters: Vec<TagFilter>,
    pub(super) tags: Vec<GroupTag>,
    pub(super) scaling_processes: Vec<String>,
    pub(super) metrics: Vec<String>,
    pub(super) granularity: String,
    #[serde(rename = "TargetGroupARNs")]
    pub(super) target_group_arns: Vec<String>,
    pub(super) launch_configuration_name: String,
    pub(super) launch_configuration_names: Vec<String>,
    /// Accepts the members that have no effect here.
    #[serde(flatten)]
    _others: Map<String, Value>,
}

impl Request {
    pub(super) fn group_name(&self) -> &str {
        self.auto_scaling_group_name.as_deref().unwrap_or_default()
    }
}

/// CreateAutoScalingGroup, UpdateAutoScalingGroup or SetDesiredCapacity.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct GroupChange {
    pub(super) auto_scaling_group_name: String,
    pub(super) desired_capacity: Option<i64>,
    pub(super) honor_cooldown: bool,
    pub(super) lifecycle_hook_specification_list: Vec<Value>,
    pub(super) tags: Vec<GroupTag>,
    #[serde(rename = "SkipZonalShiftValidation")]
    _skips_validation: bool,
    /// The members that replace those of the group.
    #[serde(flatten)]
    pub(super) stored: Map<String, Value>,
}

/// A launch configuration, as CreateLaunchConfiguration takes it and DescribeLaunchConfigurations returns it.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ConfigurationMembers {
    pub(super) launch_configuration_name: String,
    #[serde(rename = "LaunchConfigurationARN")]
    pub(super) arn: String,
    pub(super) created_time: f64,
    pub(super) image_id: Option<String>,
    pub(super) instance_type: Option<String>,
    #[serde(skip_serializing)]
    pub(super) instance_id: Option<String>,
    pub(super) instance_monitoring: Option<Monitoring>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Monitoring {
    pub(super) enabled: Option<bool>,
}

/// What Quorate reads of a launch template's data or of a launch configuration.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct LaunchData {
    pub(super) user_data: Value,
    security_groups: Vec<String>,
    security_group_ids: Vec<String>,
    network_interfaces: Vec<Interface>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Interface {
    groups: Vec<String>,
}

impl LaunchData {
    pub(super) fn has_security_groups(&self) -> bool {
        let of_interfaces = self
            .network_interfaces
            .iter()
            .map(|interface| &interface.groups);
        let mut lists = of_interfaces.chain([&self.security_group_ids, &self.security_groups]);
        lists.any(|groups| !groups.is_empty())
    }
}
