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
        /// An alarm has either `metrics`, or a metric with a statistic and a period.
        pub namespace: Option<String>,
        pub metric_name: Option<String>,
        pub dimensions: Vec<Dimension>,
        pub unit: Option<String>,
        pub statistic: Option<Statistic>,
        pub extended_statistic: Option<String>,
        pub period: Option<i64>,
        pub metrics: Option<Vec<MetricQuery>>,
        #[serde(flatten)]
        pub condition: AlarmCondition,
        /// With `ignore`, an alarm on a percentile keeps its state while there are too few samples.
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

        /// A statistic of a metric, or an expression of metric math.
    #[derive(Default)]
    pub struct MetricQuery {
        pub id: String,
        pub metric_stat: Option<MetricStat>,
        pub expression: Option<String>,
        pub label: Option<String>,
        pub return_data: Option<bool>,
        pub period: Option<i64>,
        pub account_id: Option<String>,
    }

    pub struct MetricStat {
        pub metric: Metric,
        pub period: Option<i64>,
        pub stat: String,
        pub unit: Option<String>,
    }

    pub struct Metric {
        pub namespace: Option<String>,
        pub metric_name: Option<String>,
        #[serde(default)]
        pub dimensions: Vec<Dimension>,
    }

    pub struct Dimension {
        pub name: String,
        pub value: String,
    }
}

impl MetricStat {
    /// The list of queries that has only this statistic.
    #[must_use]
    pub fn into_queries(self) -> Vec<MetricQuery> {
        vec![MetricQuery {
            id: "m1".to_owned(),
            metric_stat: Some(self),
            return_data: Some(true),
            ..MetricQuery::default()
        }]
    }
}

impl Alarm {
    /// The alarm's own metric. It has no name if the alarm has `metrics`.
    #[must_use]
    pub fn metric(&self) -> Metric {
        Metric {
            namespace: self.namespace.clone(),
            metric_name: self.metric_name.clone(),
            dimensions: self.dimensions.clone(),
        }
    }

    /// What the alarm watches.
    #[must_use]
    pub fn queries(&self) -> Vec<MetricQuery> {
        let own = || MetricStat {
            metric: self.metric(),
            period: self.period,
            stat: self
                .statistic
                .map(|it| it.to_string())
                .or_else(|| self.extended_statistic.clone())
                .unwrap_or_default(),
            unit: self.unit.clone(),
        };
        self.metrics.clone().unwrap_or_else(|| own().into_queries())
    }

    /// The longest period that the alarm names, or a minute.
    #[must_use]
    pub fn period_s(&self) -> i64 {
        let of_queries = self
            .metrics
            .iter()
            .flatten()
            .filter_map(|it| it.period.or_else(|| it.metric_stat.as_ref()?.period));
        self.period.or(of_queries.max()).unwrap_or(60)
    }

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
