//! Metric alarms.

kinds!(Alarm = "cloudwatch:alarm");

named_enum!(AlarmState { Ok = "OK", Alarm = "ALARM", InsufficientData = "INSUFFICIENT_DATA" });
named_enum!(Statistic { SampleCount = "SampleCount", Average = "Average", Sum = "Sum", Minimum = "Minimum", Maximum = "Maximum" });
named_enum!(MissingData { Breaching = "breaching", NotBreaching = "notBreaching", Ignore = "ignore", Missing = "missing" });
named_enum!(Comparison {
    Greater = "GreaterThanThreshold",
    GreaterOrEqual = "GreaterThanOrEqualToThreshold",
    Less = "LessThanThreshold",
    LessOrEqual = "LessThanOrEqualToThreshold",
});

pascal_case! {
    /// A metric alarm. The row's id is the alarm's name.
    pub struct Alarm {
        pub alarm_name: String,
        pub alarm_arn: String,
        pub alarm_description: Option<String>,
        pub alarm_configuration_updated_timestamp: f64,
        pub namespace: String,
        pub metric_name: String,
        pub dimensions: Vec<Dimension>,
        pub unit: Option<String>,
        pub statistic: Statistic,
        pub period: i64,
        #[serde(flatten)]
        pub condition: AlarmCondition,
        /// Applies only to percentiles. It is stored because Terraform sends it back.
        pub evaluate_low_sample_count_percentile: Option<String>,
        pub actions_enabled: bool,
        #[serde(rename = "OKActions")]
        pub ok_actions: Vec<String>,
        pub alarm_actions: Vec<String>,
        pub insufficient_data_actions: Vec<String>,
        #[serde(flatten)]
        pub status: AlarmStatus,
    }

    pub struct AlarmCondition {
        pub comparison_operator: Comparison,
        pub threshold: f64,
        pub evaluation_periods: i64,
        pub datapoints_to_alarm: Option<i64>,
        pub treat_missing_data: Option<MissingData>,
    }

    /// An alarm's state and history, which survive an update of its settings.
    pub struct AlarmStatus {
        pub state_value: AlarmState,
        pub state_reason: String,
        pub state_reason_data: Option<String>,
        pub state_updated_timestamp: f64,
        pub state_transitioned_timestamp: f64,
        /// The last changes, oldest first.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub history: Vec<HistoryItem>,
    }

    pub struct HistoryItem {
        pub timestamp: f64,
        pub history_item_type: String,
        pub history_summary: String,
        pub history_data: Option<String>,
    }

    pub struct Dimension {
        pub name: String,
        pub value: String,
    }
}

impl Alarm {
    /// The ARNs of the actions of every state.
    pub fn actions(&self) -> impl Iterator<Item = &String> {
        [
            &self.ok_actions,
            &self.alarm_actions,
            &self.insufficient_data_actions,
        ]
        .into_iter()
        .flatten()
    }

    /// The ARNs of the enabled actions for the alarm's current state.
    pub fn current_actions(&self) -> &[String] {
        match self.status.state_value {
            _ if !self.actions_enabled => &[],
            AlarmState::Ok => &self.ok_actions,
            AlarmState::Alarm => &self.alarm_actions,
            AlarmState::InsufficientData => &self.insufficient_data_actions,
        }
    }
}
