//! What the row of a scalable target holds: its settings, its policies, its scheduled actions and its activities.

use serde_json::{Map, Value};

use crate::cloudwatch::Dimension;

named_enum!(PolicyType { Steps = "StepScaling", Tracking = "TargetTrackingScaling" });
named_enum!(AdjustmentType { Change = "ChangeInCapacity", Percent = "PercentChangeInCapacity", Exact = "ExactCapacity" });
named_enum!(ActivityStatus { InProgress = "InProgress", Successful = "Successful", Overridden = "Overridden", Failed = "Failed" });

pascal_case! {
    /// The members that identify a scalable target.
    pub struct TargetName {
        pub service_namespace: String,
        pub resource_id: String,
        pub scalable_dimension: String,
    }

    pub struct ScalableTarget {
        #[serde(flatten)]
        pub name: TargetName,
        #[serde(rename = "ScalableTargetARN")]
        pub arn: String,
        #[serde(rename = "RoleARN")]
        pub role_arn: String,
        pub creation_time: f64,
        pub min_capacity: u64,
        pub max_capacity: u64,
        pub suspended_state: Suspensions,
    }

    #[derive(Default)]
    pub struct Suspensions {
        pub dynamic_scaling_in_suspended: bool,
        pub dynamic_scaling_out_suspended: bool,
        pub scheduled_scaling_suspended: bool,
    }

    pub struct Policy {
        #[serde(flatten)]
        pub target: TargetName,
        pub policy_name: String,
        #[serde(rename = "PolicyARN")]
        pub arn: String,
        pub policy_type: PolicyType,
        pub creation_time: f64,
        #[serde(rename = "TargetTrackingScalingPolicyConfiguration")]
        pub tracking: Option<TrackingConfiguration>,
        #[serde(rename = "StepScalingPolicyConfiguration")]
        pub steps: Option<StepConfiguration>,
    }

    pub struct TrackingConfiguration {
        pub target_value: f64,
        #[serde(rename = "PredefinedMetricSpecification")]
        pub predefined: Option<PredefinedMetric>,
        #[serde(rename = "CustomizedMetricSpecification")]
        pub custom: Option<CustomMetric>,
        pub disable_scale_in: Option<bool>,
        pub scale_in_cooldown: Option<i64>,
        pub scale_out_cooldown: Option<i64>,
    }

    pub struct PredefinedMetric {
        pub predefined_metric_type: String,
        pub resource_label: Option<String>,
    }

    pub struct CustomMetric {
        pub namespace: Option<String>,
        pub metric_name: Option<String>,
        pub dimensions: Option<Vec<Dimension>>,
        pub statistic: Option<String>,
        pub unit: Option<String>,
        pub metrics: Option<Vec<crate::cloudwatch::MetricQuery>>,
        /// Members that are not supported. They are stored only if they are empty.
        #[serde(flatten)]
        pub others: Map<String, Value>,
    }

    pub struct StepConfiguration {
        pub adjustment_type: Option<AdjustmentType>,
        pub cooldown: Option<i64>,
        pub metric_aggregation_type: Option<String>,
        pub min_adjustment_magnitude: Option<i64>,
        #[serde(default)]
        pub step_adjustments: Vec<StepAdjustment>,
    }

    pub struct StepAdjustment {
        pub metric_interval_lower_bound: Option<f64>,
        pub metric_interval_upper_bound: Option<f64>,
        pub scaling_adjustment: i64,
    }

    pub struct ScheduledAction {
        #[serde(flatten)]
        pub target: TargetName,
        pub scheduled_action_name: String,
        #[serde(rename = "ScheduledActionARN")]
        pub arn: String,
        pub creation_time: f64,
        pub schedule: String,
        pub timezone: Option<String>,
        pub start_time: Option<f64>,
        pub end_time: Option<f64>,
        #[serde(rename = "ScalableTargetAction")]
        pub bounds: Bounds,
    }

    #[derive(Copy, Default)]
    pub struct Bounds {
        pub min_capacity: Option<i64>,
        pub max_capacity: Option<i64>,
    }

    /// A scaling activity, stored as a part of its target's row.
    pub struct Activity {
        #[serde(flatten)]
        pub target: TargetName,
        pub activity_id: String,
        pub cause: String,
        pub description: String,
        pub start_time: f64,
        pub end_time: Option<f64>,
        pub status_code: ActivityStatus,
        pub status_message: Option<String>,
        pub not_scaled_reasons: Option<Vec<NotScaledReason>>,
    }

    pub struct NotScaledReason {
        pub code: String,
        pub max_capacity: u64,
        pub current_capacity: u64,
    }
}

impl StepAdjustment {
    /// The lower and the upper bound.
    pub fn interval(&self) -> (f64, f64) {
        (
            self.metric_interval_lower_bound
                .unwrap_or(f64::NEG_INFINITY),
            self.metric_interval_upper_bound.unwrap_or(f64::INFINITY),
        )
    }
}
