//! The metrics that policies depend on: which samples to read, and what they mean for the decision. Pure.

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_core::balancing::{TargetSpec, rows};
use quorate_proto::monitoring::SeriesRange;
use quorate_resources::autoscaling::{AdjustmentType, Policy, TrackingConfiguration};
use quorate_resources::cloudwatch::{Alarm, AlarmState, Comparison, Dimension, Statistic};

use super::decide::{Adjustment, Tracking, Triggered};
use crate::cloudwatch::metric::{self, MetricId, Samples};
use crate::request::{Given as _, refuse_others, validation};

/// Samples that are this old have mostly reached the nodes.
const SETTLE_S: i64 = 2;
/// AWS's default for ECS.
const COOLDOWN_DEFAULT_S: u64 = 300;
/// A scale-in looks back as long as its cooldown, within these limits. Buckets of ten seconds are kept for a quarter of an hour.
const LOOK_BACK_S: (u64, u64) = (60, 780);

/// A statistic of a metric over consecutive periods.
pub(super) struct Query {
    id: MetricId,
    statistic: Statistic,
    unit: Option<String>,
    period_s: i64,
    /// By how much the periods slide.
    step_s: i64,
}

impl Query {
    fn new(id: MetricId, unit: Option<String>, statistic: Statistic, period_s: i64) -> Self {
        // A sum of values that come once a minute is right only for whole minutes.
        let step_s = if matches!(statistic, Statistic::Sum | Statistic::SampleCount) {
            period_s.min(60)
        } else {
            10
        };
        Self {
            id,
            statistic,
            unit,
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
        let dimensions: Vec<_> = dimensions
            .iter()
            .map(|&(name, value)| Dimension {
                name: name.to_owned(),
                value: value.to_owned(),
            })
            .collect();
        Self::new(
            MetricId::new(namespace, name, &dimensions),
            None,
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
        let periods = samples.periods(range.start_s, self.period_s, self.unit.as_deref());
        let starts = (1..=(range.end_s - range.start_s) / self.period_s)
            .map(|age| range.end_s - age * self.period_s);
        starts
            .map(|start_s| {
                periods
                    .iter()
                    .find(|one| one.time_s == start_s)
                    .map(|one| metric::value(self.statistic, one))
            })
            .collect()
    }
}

/// The ids of the balancer and the target group whose requests a configuration tracks.
pub(super) fn resource_label(configuration: &TrackingConfiguration) -> Option<(&str, &str)> {
    let predefined = configuration
        .predefined
        .as_ref()
        .filter(|one| one.predefined_metric_type == "ALBRequestCountPerTarget")?;
    predefined
        .resource_label
        .as_ref()?
        .split_once("/targetgroup/")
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
pub(super) fn tracked_metric(
    configuration: &TrackingConfiguration,
    resource_id: &str,
) -> Result<Query, Exception> {
    let predefined = configuration
        .predefined
        .as_ref()
        .map_or("", |one| &one.predefined_metric_type);
    match (
        predefined.trim_end_matches("HighResolution"),
        &configuration.custom,
    ) {
        ("ECSServiceAverageCPUUtilization", None) => {
            Ok(Query::of_service("CPUUtilization", resource_id))
        }
        ("ECSServiceAverageMemoryUtilization", None) => {
            Ok(Query::of_service("MemoryUtilization", resource_id))
        }
        ("ALBRequestCountPerTarget", None) => {
            let (balancer, group) = resource_label(configuration)
                .ok_or_else(|| validation("ALBRequestCountPerTarget needs a ResourceLabel of the form app/NAME/ID/targetgroup/NAME/ID"))?;
            Ok(Query::of_requests(balancer, group))
        }
        ("", Some(custom)) => {
            refuse_others(&custom.others)?;
            let (Some(namespace), Some(name)) =
                (custom.namespace.given(), custom.metric_name.given())
            else {
                return Err(validation(
                    "A customized metric needs a Namespace, a MetricName and a Statistic",
                ));
            };
            let statistic = metric::parse_statistic(custom.statistic.as_deref())
                .map_err(|error| validation(error.message()))?;
            let id = MetricId::new(
                namespace,
                name,
                custom.dimensions.as_deref().unwrap_or_default(),
            );
            Ok(Query::new(id, custom.unit.clone(), statistic, 60))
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

fn cooldown_s(given: Option<i64>) -> u64 {
    given.map_or(COOLDOWN_DEFAULT_S, i64::unsigned_abs)
}

/// One policy that may act now. A step policy has the alarm that invokes it.
pub(super) struct Signal {
    policy: Policy,
    alarm: Option<Alarm>,
    query: Query,
    /// The query's range. For requests also that of the service's CPU, which shows that its agents report, and that of an alternate target group.
    pub(super) ranges: Vec<SeriesRange>,
}

impl Signal {
    /// `targets` are those of the service's newest revision.
    pub(super) fn tracking(policy: &Policy, targets: &[TargetSpec], now: Millis) -> Option<Self> {
        let (configuration, resource_id) = (policy.tracking.as_ref()?, &policy.target.resource_id);
        let query = tracked_metric(configuration, resource_id).ok()?;
        let periods = cooldown_s(configuration.scale_in_cooldown)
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

    pub(super) fn step(policy: &Policy, alarm: &Alarm, now: Millis) -> Option<Self> {
        // The steps compare the metric with the alarm's threshold, so a sum stays a sum.
        let aggregation = policy
            .steps
            .as_ref()?
            .metric_aggregation_type
            .as_deref()
            .and_then(Statistic::parse);
        let statistic = aggregation
            .filter(|_| !matches!(alarm.statistic, Statistic::Sum | Statistic::SampleCount));
        let query = Query::new(
            MetricId::of(alarm),
            alarm.unit.clone(),
            statistic.unwrap_or(alarm.statistic),
            alarm.period,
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
            self.policy.tracking.as_ref()?,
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
            name: self.policy.policy_name.clone(),
            metric: self.query.id.name().to_owned(),
            target: configuration.target_value,
            period_ms: period_s as u64 * 1000,
            values,
            recent: recent as usize,
            tasks: tasks_since(Millis((range.end_s - recent * period_s) as u64 * 1000)),
            out_cooldown_ms: cooldown_s(configuration.scale_out_cooldown) * 1000,
            in_cooldown_ms: (configuration.disable_scale_in != Some(true))
                .then(|| cooldown_s(configuration.scale_in_cooldown) * 1000),
        })
    }

    pub(super) fn as_triggered(&self, samples: &[Samples]) -> Option<Triggered> {
        let (alarm, configuration) = (self.alarm.as_ref()?, self.policy.steps.as_ref()?);
        let (value, threshold) = (
            self.query
                .values(&self.ranges[0], &samples[0])
                .into_iter()
                .flatten()
                .next(),
            alarm.condition.threshold,
        );
        let is_above = matches!(
            alarm.condition.comparison_operator,
            Comparison::Greater | Comparison::GreaterOrEqual
        ) == (alarm.status.state_value != AlarmState::Ok);
        // A state that no value supports, as after SetAlarmState, takes the step at the threshold.
        let breach = value.map_or(0.0, |value| {
            if is_above {
                (value - threshold).max(0.0)
            } else {
                (value - threshold).min(0.0)
            }
        });
        let step = configuration.step_adjustments.iter().find(|step| {
            let (lower, upper) = step.interval();
            if is_above {
                lower <= breach && breach < upper
            } else {
                lower < breach && breach <= upper
            }
        })?;
        let (amount, name) = (step.scaling_adjustment, &self.policy.policy_name);
        let figure = value.map_or("has no value".to_owned(), |value| format!("is {value:.1}"));
        Some(Triggered {
            name: name.clone(),
            cause: format!(
                "monitor alarm {} in state {} triggered policy {name}: {} {figure}, and the threshold is {threshold}",
                alarm.alarm_name,
                alarm.status.state_value,
                self.query.id.name()
            ),
            adjustment: match configuration.adjustment_type? {
                AdjustmentType::Exact => Adjustment::To(amount.unsigned_abs()),
                AdjustmentType::Percent => Adjustment::Percent(
                    amount,
                    configuration
                        .min_adjustment_magnitude
                        .map_or(0, i64::unsigned_abs),
                ),
                AdjustmentType::Change => Adjustment::By(amount),
            },
            has_data: value.is_some(),
            cooldown_ms: cooldown_s(configuration.cooldown) * 1000,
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
