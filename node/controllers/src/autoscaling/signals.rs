//! Selects the metric samples that each scaling policy needs, and converts them into the inputs of `decide`.

use quorate_core::Millis;
use quorate_core::balancing::{TargetSpec, rows};
use quorate_proto::monitoring::SeriesRange;
use quorate_resources::autoscaling::{AdjustmentType, Policy};
use quorate_resources::cloudwatch::{Alarm, AlarmState, Comparison, Statistic};
use quorate_services::autoscaling::queries::{
    Query, SCALE_IN_WINDOW_S, resource_label, tracked_metric,
};
use quorate_services::cloudwatch::math::Window;
use quorate_services::cloudwatch::metric::Samples;

use super::decide::{Adjustment, Tracking, Triggered};

/// AWS's default for ECS.
const COOLDOWN_DEFAULT_S: u64 = 300;

/// The id of the target group that takes turns with `group` in blue/green deployments.
fn alternate_group(targets: &[TargetSpec], group: &str) -> Option<String> {
    targets.iter().find_map(|target| {
        let other_group = &target.route.as_ref()?.other_group;
        let ids = [rows::key(&target.group)?.id, rows::key(other_group)?.id];
        let place = ids.iter().position(|id| id == group)?;
        Some(ids[1 - place].clone())
    })
}

/// The request rate, summed over both target groups. Nodes record a zero for every group of a load balancer, so a zero is trusted
/// only while the service's agents report.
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
    window: Window,
    /// The sample ranges to read, starting with the policy's metric. A request count policy also reads the service's CPU, which
    /// shows that its agents report, and any alternate target group.
    pub(super) ranges: Vec<SeriesRange>,
}

impl Signal {
    /// The signal of a target tracking policy. `targets` are the load balancer targets of the service's newest revision.
    pub(super) fn tracking(policy: &Policy, targets: &[TargetSpec], now: Millis) -> Option<Self> {
        let (configuration, resource_id) = (policy.tracking.as_ref()?, &policy.target.resource_id);
        let query = tracked_metric(configuration, resource_id).ok()?;
        let window = query.window(SCALE_IN_WINDOW_S / query.period_s, now);
        let mut ranges = query.ranges(window);
        if let Some((balancer, group)) = resource_label(configuration) {
            ranges.extend(Query::of_service("CPUUtilization", resource_id).ranges(window));
            let other = alternate_group(targets, group).into_iter();
            ranges.extend(
                other.flat_map(|other| Query::of_requests(balancer, &other).ranges(window)),
            );
        }
        Some(Self {
            policy: policy.clone(),
            window,
            alarm: None,
            query,
            ranges,
        })
    }

    pub(super) fn step(policy: &Policy, alarm: &Alarm, now: Millis) -> Option<Self> {
        policy.steps.as_ref()?;
        quorate_services::cloudwatch::alarms::plan(alarm).ok()?;
        let query = Query::new(&alarm.queries()).ok()?;
        let window = query.window(alarm.condition.evaluation_periods + 1, now);
        Some(Self {
            policy: policy.clone(),
            alarm: Some(alarm.clone()),
            ranges: query.ranges(window),
            window,
            query,
        })
    }

    /// Builds the target tracking input from the `samples` of `self.ranges`. `tasks_since` counts the tasks that have been
    /// running since a given time.
    pub(super) fn as_tracking(
        &self,
        samples: &[Samples],
        tasks_since: impl Fn(Millis) -> u64,
    ) -> Option<Tracking> {
        let (configuration, window, period_s) = (
            self.policy.tracking.as_ref()?,
            self.window,
            self.query.period_s,
        );
        let mut values = self.query.values(window, samples);
        if resource_label(configuration).is_some() {
            let reports = Query::of_service("", "").values(window, &samples[1..]);
            let alternate = (samples.len() > 2).then(|| self.query.values(window, &samples[2..]));
            for (age, value) in values.iter_mut().enumerate() {
                let other = alternate.as_ref().and_then(|values| values[age]);
                *value = requests_per_minute([*value, other], reports[age].is_some(), period_s);
            }
        }
        let recent = if period_s < 60 { 2 } else { 1 };
        Some(Tracking {
            name: self.policy.policy_name.clone(),
            metric: self.query.name.clone(),
            target: configuration.target_value,
            period_ms: period_s as u64 * 1000,
            values,
            recent: recent as usize,
            tasks: tasks_since(Millis((window.end_s - recent * period_s) as u64 * 1000)),
            out_cooldown_ms: cooldown_s(configuration.scale_out_cooldown) * 1000,
            in_cooldown_ms: (configuration.disable_scale_in != Some(true))
                .then(|| cooldown_s(configuration.scale_in_cooldown) * 1000),
        })
    }

    pub(super) fn as_triggered(&self, samples: &[Samples]) -> Option<Triggered> {
        let (alarm, configuration) = (self.alarm.as_ref()?, self.policy.steps.as_ref()?);
        // The aggregation is over the alarm's data points, not over samples.
        let points = self
            .query
            .values(self.window, samples)
            .into_iter()
            .flatten()
            .take(alarm.condition.evaluation_periods as usize);
        let value = match configuration
            .metric_aggregation_type
            .as_deref()
            .and_then(Statistic::parse)
        {
            Some(Statistic::Minimum) => points.reduce(f64::min),
            Some(Statistic::Maximum) => points.reduce(f64::max),
            _ => points
                .clone()
                .reduce(|sum, value| sum + value)
                .map(|sum| sum / points.count() as f64),
        };
        let threshold = alarm.condition.threshold;
        let is_above = matches!(
            alarm.condition.comparison_operator,
            Comparison::Greater | Comparison::GreaterOrEqual
        ) == (alarm.status.state_value != AlarmState::Ok);
        // If no value supports the alarm's state, as after SetAlarmState, use the step at the threshold.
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
                alarm.alarm_name, alarm.status.state_value, self.query.name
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
