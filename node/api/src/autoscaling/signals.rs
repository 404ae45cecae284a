//! The metrics that policies depend on: which samples to read, and what they mean for the decision. Pure.

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_core::balancing::{TargetSpec, rows};
use quorate_proto::monitoring::SeriesRange;
use serde_json::{Value, json};

use super::decide::{Adjustment, Tracking, Triggered};
use super::policies::{STEPS, TRACKING, interval};
use crate::cloudwatch::metric::{self, MetricId, Samples, Statistic};
use crate::untyped::{items, refuse_others, text, validation};

/// Samples that are this old have mostly reached the nodes.
const SETTLE_S: i64 = 2;
/// AWS's default for ECS.
const COOLDOWN_DEFAULT_S: u64 = 300;
/// A scale-in looks back as long as its cooldown, within these limits. Buckets of ten seconds are kept for a quarter of an hour.
const LOOK_BACK_S: (u64, u64) = (60, 780);

/// A statistic of a metric over consecutive periods.
pub(super) struct Query {
    id: MetricId,
    name: String,
    statistic: Statistic,
    unit: Value,
    period_s: i64,
    /// By how much the periods slide.
    step_s: i64,
}

impl Query {
    fn new(metric: &Value, statistic: Statistic, period_s: i64) -> Self {
        // A sum of values that come once a minute is right only for whole minutes.
        let step_s = if matches!(statistic, Statistic::Sum | Statistic::SampleCount) {
            period_s.min(60)
        } else {
            10
        };
        Self {
            id: MetricId::of(metric),
            name: text(&metric["MetricName"]).to_owned(),
            statistic,
            unit: metric["Unit"].clone(),
            period_s,
            step_s,
        }
    }

    fn builtin(
        namespace: &str,
        name: &str,
        dimensions: &[(&str, &str)],
        statistic: Statistic,
    ) -> Self {
        let dimensions: Value = dimensions
            .iter()
            .map(|(name, value)| json!({"Name": name, "Value": value}))
            .collect();
        Self::new(
            &json!({"Namespace": namespace, "MetricName": name, "Dimensions": dimensions}),
            statistic,
            10,
        )
    }

    fn of_service(name: &str, resource_id: &str) -> Self {
        let (cluster, service) = resource_id
            .trim_start_matches("service/")
            .split_once('/')
            .unwrap_or_default();
        Self::builtin(
            "AWS/ECS",
            name,
            &[("ClusterName", cluster), ("ServiceName", service)],
            Statistic::Average,
        )
    }

    fn of_requests(balancer: &str, group: &str) -> Self {
        let dimensions = [
            ("LoadBalancer", balancer),
            ("TargetGroup", &format!("targetgroup/{group}")),
        ];
        Self::builtin(
            "AWS/ApplicationELB",
            "RequestCountPerTarget",
            &dimensions,
            Statistic::Sum,
        )
    }

    fn range(&self, periods: i64, now: Millis) -> SeriesRange {
        let (span_s, settled_s) = (periods * self.period_s, (now.0 / 1000) as i64 - SETTLE_S);
        let resolution_s = metric::tier(self.period_s, span_s + self.step_s)
            .map_or(self.period_s, |(resolution_s, _)| resolution_s);
        let end_s = settled_s - settled_s % self.step_s.max(resolution_s);
        SeriesRange {
            key: self.id.key(),
            resolution_s: resolution_s as u32,
            start_s: end_s - span_s,
            end_s,
        }
    }

    /// The newest first.
    fn values(&self, range: &SeriesRange, samples: &Samples) -> Vec<Option<f64>> {
        let periods = samples.periods(range.start_s, self.period_s, &self.unit);
        let starts = (1..=(range.end_s - range.start_s) / self.period_s)
            .map(|age| range.end_s - age * self.period_s);
        starts
            .map(|start_s| {
                periods
                    .iter()
                    .find(|one| one.time_s == start_s)
                    .map(|one| self.statistic.of(one))
            })
            .collect()
    }
}

/// The ids of the balancer and the target group whose requests a configuration tracks.
pub(super) fn resource_label(configuration: &Value) -> Option<(&str, &str)> {
    let predefined = &configuration["PredefinedMetricSpecification"];
    text(&predefined["ResourceLabel"])
        .split_once("/targetgroup/")
        .filter(|_| predefined["PredefinedMetricType"] == "ALBRequestCountPerTarget")
}

/// The id of the target group that takes turns with `group` in blue/green deployments.
fn alternate_group(targets: &[TargetSpec], group: &str) -> Option<String> {
    targets.iter().find_map(|target| {
        let other_group = &target.route.as_ref()?.other_group;
        let ids = [rows::key(&target.group)?.id, rows::key(other_group)?.id];
        let place = ids.iter().position(|id| id == group)?;
        Some(ids[1 - place].clone())
    })
}

/// The metric of a target tracking configuration.
pub(super) fn tracked_metric(configuration: &Value, resource_id: &str) -> Result<Query, Exception> {
    let (predefined, custom) = (
        &configuration["PredefinedMetricSpecification"],
        &configuration["CustomizedMetricSpecification"],
    );
    match (
        text(&predefined["PredefinedMetricType"]).trim_end_matches("HighResolution"),
        custom.is_null(),
    ) {
        ("ECSServiceAverageCPUUtilization", true) => {
            Ok(Query::of_service("CPUUtilization", resource_id))
        }
        ("ECSServiceAverageMemoryUtilization", true) => {
            Ok(Query::of_service("MemoryUtilization", resource_id))
        }
        ("ALBRequestCountPerTarget", true) => {
            let (balancer, group) = resource_label(configuration)
                .ok_or_else(|| validation("ALBRequestCountPerTarget needs a ResourceLabel of the form app/NAME/ID/targetgroup/NAME/ID"))?;
            Ok(Query::of_requests(balancer, group))
        }
        ("", false) => {
            refuse_others(
                custom,
                &["Namespace", "MetricName", "Dimensions", "Statistic", "Unit"],
            )?;
            if text(&custom["Namespace"]).is_empty() || text(&custom["MetricName"]).is_empty() {
                return Err(validation(
                    "A customized metric needs a Namespace, a MetricName and a Statistic",
                ));
            }
            let statistic = Statistic::parse(&custom["Statistic"])
                .map_err(|error| validation(error.message()))?;
            Ok(Query::new(custom, statistic, 60))
        }
        _ => Err(validation(
            "Target tracking needs one metric: ECSServiceAverageCPUUtilization, ECSServiceAverageMemoryUtilization, ALBRequestCountPerTarget or a customized one",
        )),
    }
}

/// The sum over the target groups. Nodes record a zero for every group of a balancer, which counts only while the service's agents report.
fn requests_per_minute(counts: [Option<f64>; 2], is_reported: bool, period_s: i64) -> Option<f64> {
    let count = counts.into_iter().flatten().reduce(|a, b| a + b)?;
    (count > 0.0 || is_reported).then(|| count * 60.0 / period_s as f64)
}

fn cooldown_s(configuration: &Value, member: &str) -> u64 {
    configuration[member].as_u64().unwrap_or(COOLDOWN_DEFAULT_S)
}

/// One policy that may act now. A step policy has the alarm that invokes it.
pub(super) struct Signal {
    policy: Value,
    alarm: Option<Value>,
    query: Query,
    /// The query's range. For requests also that of the service's CPU, which shows that its agents report, and that of an alternate target group.
    pub(super) ranges: Vec<SeriesRange>,
}

impl Signal {
    /// `targets` are those of the service's newest revision.
    pub(super) fn tracking(policy: &Value, targets: &[TargetSpec], now: Millis) -> Option<Self> {
        let (configuration, resource_id) = (policy.get(TRACKING)?, text(&policy["ResourceId"]));
        let query = tracked_metric(configuration, resource_id).ok()?;
        let periods = cooldown_s(configuration, "ScaleInCooldown")
            .clamp(LOOK_BACK_S.0, LOOK_BACK_S.1) as i64
            / query.period_s;
        let mut ranges = vec![query.range(periods, now)];
        if let Some((balancer, group)) = resource_label(configuration) {
            ranges.push(Query::of_service("CPUUtilization", resource_id).range(periods, now));
            ranges.extend(
                alternate_group(targets, group)
                    .map(|other| Query::of_requests(balancer, &other).range(periods, now)),
            );
        }
        Some(Self {
            policy: policy.clone(),
            alarm: None,
            query,
            ranges,
        })
    }

    pub(super) fn step(policy: &Value, alarm: &Value, now: Millis) -> Option<Self> {
        // The steps compare the metric with the alarm's threshold, so a sum stays a sum.
        let (aggregation, of_alarm) = (
            &policy.get(STEPS)?["MetricAggregationType"],
            Statistic::parse(&alarm["Statistic"]).ok()?,
        );
        let statistic = Statistic::parse(aggregation)
            .ok()
            .filter(|_| !matches!(of_alarm, Statistic::Sum | Statistic::SampleCount));
        let query = Query::new(
            alarm,
            statistic.unwrap_or(of_alarm),
            alarm["Period"].as_i64()?,
        );
        Some(Self {
            policy: policy.clone(),
            alarm: Some(alarm.clone()),
            ranges: vec![query.range(2, now)],
            query,
        })
    }

    /// `samples` answer its ranges. `tasks_since` counts the tasks that have run since a time.
    pub(super) fn as_tracking(
        &self,
        samples: &[Samples],
        tasks_since: impl Fn(Millis) -> u64,
    ) -> Option<Tracking> {
        let (configuration, range, period_s) = (
            self.policy.get(TRACKING)?,
            &self.ranges[0],
            self.query.period_s,
        );
        let mut values = self.query.values(range, &samples[0]);
        if let Some(cpu) = samples.get(1) {
            let reports = Query::of_service("", "").values(range, cpu);
            let alternate = samples.get(2).map(|other| self.query.values(range, other));
            for (age, value) in values.iter_mut().enumerate() {
                let other = alternate.as_ref().and_then(|values| values[age]);
                *value = requests_per_minute([*value, other], reports[age].is_some(), period_s);
            }
        }
        let recent = if period_s < 60 { 2 } else { 1 };
        Some(Tracking {
            name: text(&self.policy["PolicyName"]).to_owned(),
            metric: self.query.name.clone(),
            target: configuration["TargetValue"].as_f64()?,
            period_ms: period_s as u64 * 1000,
            values,
            recent: recent as usize,
            tasks: tasks_since(Millis((range.end_s - recent * period_s) as u64 * 1000)),
            out_cooldown_ms: cooldown_s(configuration, "ScaleOutCooldown") * 1000,
            in_cooldown_ms: (configuration["DisableScaleIn"] != true)
                .then(|| cooldown_s(configuration, "ScaleInCooldown") * 1000),
        })
    }

    pub(super) fn as_triggered(&self, samples: &[Samples]) -> Option<Triggered> {
        let (alarm, configuration) = (self.alarm.as_ref()?, &self.policy[STEPS]);
        let (value, threshold) = (
            self.query
                .values(&self.ranges[0], &samples[0])
                .into_iter()
                .flatten()
                .next(),
            alarm["Threshold"].as_f64()?,
        );
        let is_above = text(&alarm["ComparisonOperator"]).starts_with("Greater")
            == (alarm["StateValue"] != "OK");
        // A state that no value supports, as after SetAlarmState, takes the step at the threshold.
        let breach = value.map_or(0.0, |value| {
            if is_above {
                (value - threshold).max(0.0)
            } else {
                (value - threshold).min(0.0)
            }
        });
        let step = items(&configuration["StepAdjustments"])
            .iter()
            .find(|step| {
                let (lower, upper) = interval(step);
                if is_above {
                    lower <= breach && breach < upper
                } else {
                    lower < breach && breach <= upper
                }
            })?;
        let (amount, name) = (
            step["ScalingAdjustment"].as_i64()?,
            text(&self.policy["PolicyName"]),
        );
        let figure = value.map_or("has no value".to_owned(), |value| format!("is {value:.1}"));
        Some(Triggered {
            name: name.to_owned(),
            cause: format!(
                "monitor alarm {} in state {} triggered policy {name}: {} {figure}, and the threshold is {threshold}",
                text(&alarm["AlarmName"]),
                text(&alarm["StateValue"]),
                self.query.name
            ),
            adjustment: match text(&configuration["AdjustmentType"]) {
                "ExactCapacity" => Adjustment::To(amount.unsigned_abs()),
                "PercentChangeInCapacity" => Adjustment::Percent(
                    amount,
                    configuration["MinAdjustmentMagnitude"]
                        .as_u64()
                        .unwrap_or(0),
                ),
                _ => Adjustment::By(amount),
            },
            has_data: value.is_some(),
            cooldown_ms: cooldown_s(configuration, "Cooldown") * 1000,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_summed_over_both_groups_and_are_missing_without_a_series_or_a_report() {
        for (counts, is_reported, expected) in [
            ([Some(0.0), Some(5.0)], true, Some(30.0)),
            ([Some(5.0), None], false, Some(30.0)),
            ([Some(0.0), None], true, Some(0.0)),
            ([Some(0.0), Some(0.0)], false, None),
            ([None, None], true, None),
        ] {
            assert_eq!(requests_per_minute(counts, is_reported, 10), expected);
        }
    }
}
