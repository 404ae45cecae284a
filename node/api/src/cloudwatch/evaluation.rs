//! Decides the state of alarms from recent samples. Pure; the leader reads the samples and proposes the changes.

use quorate_core::monitoring::ALARM;
use quorate_core::{Command, Millis, State};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use serde_json::Value;

use super::alarms::{self, Alarm};
use super::metric::{self, MetricId, Samples, Statistic};
use crate::records::{Changes, Record};
use crate::untyped::text;

/// A period is evaluated this long after its end, when the samples of every agent and proxy have reached the nodes.
const SETTLE_S: i64 = 8;
/// Older periods stand in for missing ones, up to this many.
const EXTRA_PERIODS: i64 = 2;
/// A state that SetAlarmState has set lasts at least this long.
const HOLD_S: f64 = 10.0;
const VALUES_SHOWN: usize = 5;

/// One evaluation of one alarm.
pub struct Evaluation {
    alarm: Alarm,
    /// The samples that it needs.
    pub range: SeriesRange,
}

impl Evaluation {
    /// Those of all alarms.
    #[must_use]
    pub fn all(state: &State, now: Millis) -> Vec<Self> {
        let alarms = state.table().resources(ALARM, "").map(Record::of);
        let is_held = |alarm: &Alarm| {
            alarm.data["StateUpdatedTimestamp"]
                .as_f64()
                .is_some_and(|at| (0.0..HOLD_S).contains(&(now.as_epoch_seconds() - at)))
        };
        alarms
            .filter(|alarm| !is_held(alarm))
            .filter_map(|alarm| Self::new(alarm, now))
            .collect()
    }

    fn new(alarm: Alarm, now: Millis) -> Option<Self> {
        let period_s = alarm.data["Period"].as_i64()?;
        let span_s = period_s * (alarm.data["EvaluationPeriods"].as_i64()? + EXTRA_PERIODS);
        let (resolution_s, _) = metric::tier(period_s, span_s)?;
        // Longer periods slide by the minute, as in CloudWatch, so that a metric with one value a minute has one in each.
        let (settled_s, step_s) = (
            (now.0 / 1000) as i64 - SETTLE_S,
            period_s.min(60).max(resolution_s),
        );
        let end_s = settled_s - settled_s % step_s;
        Some(Self {
            range: SeriesRange {
                key: MetricId::of(&alarm.data).key(),
                resolution_s: resolution_s as u32,
                start_s: end_s - span_s,
                end_s,
            },
            alarm,
        })
    }

    /// The commands for the alarms whose state changes. `replies` answer the evaluations' ranges.
    #[must_use]
    pub fn decide_all(
        evaluations: Vec<Self>,
        replies: Vec<NodeReply>,
        now: Millis,
    ) -> Vec<Command> {
        let samples = Samples::merge(replies, evaluations.len());
        evaluations
            .into_iter()
            .zip(samples)
            .filter_map(|(evaluation, samples)| evaluation.decide(&samples, now))
            .collect()
    }

    fn decide(mut self, samples: &Samples, now: Millis) -> Option<Command> {
        let data = &self.alarm.data;
        let (period_s, statistic) = (
            data["Period"].as_i64()?,
            Statistic::parse(&data["Statistic"]).ok()?,
        );
        let periods = samples.periods(self.range.start_s, period_s, &data["Unit"]);
        let points: Vec<(i64, f64)> = periods
            .iter()
            .rev()
            .map(|bucket| {
                (
                    (self.range.end_s - bucket.time_s) / period_s,
                    statistic.of(bucket),
                )
            })
            .collect();
        let (state, reason) =
            judge(data, &points).filter(|(state, _)| data["StateValue"] != *state)?;
        alarms::set(&mut self.alarm.data, state, &reason, now);
        let mut changes = Changes::default();
        changes.put(&self.alarm);
        Some(changes.into_command())
    }
}

/// The state and its reason; `None` keeps the state. `points` are each value's age in periods, from 1, and the value, newest first.
fn judge(alarm: &Value, points: &[(i64, f64)]) -> Option<(&'static str, String)> {
    let periods = alarm["EvaluationPeriods"].as_i64()?;
    let (needed, threshold) = (
        alarm["DatapointsToAlarm"].as_i64().unwrap_or(periods),
        alarm["Threshold"].as_f64()?,
    );
    let (breaches, words): (fn(&f64, &f64) -> bool, _) = match text(&alarm["ComparisonOperator"]) {
        "GreaterThanThreshold" => (f64::gt, "greater than"),
        "GreaterThanOrEqualToThreshold" => (f64::ge, "greater than or equal to"),
        "LessThanThreshold" => (f64::lt, "less than"),
        _ => (f64::le, "less than or equal to"),
    };
    let points = &points[..points.len().min(periods as usize)];
    let breaching = points
        .iter()
        .filter(|(_, value)| breaches(value, &threshold))
        .count() as i64;
    let (missing, treatment) = (
        periods - points.len() as i64,
        alarm["TreatMissingData"].as_str().unwrap_or("missing"),
    );
    let is_alarm = match treatment {
        _ if missing == 0 || breaching >= needed => breaching >= needed,
        "breaching" => breaching + missing >= needed,
        "notBreaching" => false,
        "ignore" if breaching == points.len() as i64 => return None,
        _ if points.is_empty() => {
            return Some((
                "INSUFFICIENT_DATA",
                format!("Insufficient Data: {periods} datapoints were unknown."),
            ));
        }
        // Nothing has contradicted a breach that is old enough to have been confirmed.
        _ if breaching == points.len() as i64 => points
            .last()
            .is_some_and(|(age, _)| *age >= needed)
            .then_some(true)?,
        _ => false,
    };
    let values: Vec<String> = points
        .iter()
        .take(VALUES_SHOWN)
        .map(|(_, value)| format!("{:?}", *value as f32))
        .collect();
    let gaps = if missing > 0 {
        format!(" {missing} missing datapoints were treated as [{treatment}].")
    } else {
        String::new()
    };
    let reason = format!(
        "Threshold Crossed: {breaching} out of the last {periods} datapoints [{}] were {words} the threshold ({threshold:?}); {needed} are needed for ALARM.{gaps}",
        values.join(", ")
    );
    Some((if is_alarm { "ALARM" } else { "OK" }, reason))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Five periods, oldest first: `X` breaches, `0` does not, `-` is missing. The states are for missing, ignore, breaching and notBreaching.
    #[test]
    fn missing_data_is_treated_as_cloudwatch_documents() {
        for (needed, periods, expected) in [
            (3, "0-X-X", "OK OK OK OK"),
            (3, "0----", "OK OK OK OK"),
            (3, "-----", "INSUFFICIENT_DATA - ALARM OK"),
            (3, "0XX-X", "ALARM ALARM ALARM ALARM"),
            (3, "--X--", "ALARM - ALARM OK"),
            (3, "----X", "- - ALARM OK"),
            (2, "0-X-X", "ALARM ALARM ALARM ALARM"),
            (2, "00X0X", "ALARM ALARM ALARM ALARM"),
            (2, "0-X--", "OK OK ALARM OK"),
            (2, "----0", "OK OK ALARM OK"),
        ] {
            let points: Vec<_> = (1..)
                .zip(periods.chars().rev())
                .filter(|(_, one)| *one != '-')
                .map(|(age, one)| (age, f64::from(one == 'X')))
                .collect();
            let states = ["missing", "ignore", "breaching", "notBreaching"].map(|treatment| {
                let alarm = json!({"EvaluationPeriods": 3, "DatapointsToAlarm": needed, "Threshold": 0, "ComparisonOperator": "GreaterThanThreshold", "TreatMissingData": treatment});
                judge(&alarm, &points).map_or("-", |(state, _)| state)
            });
            assert_eq!(states.join(" "), expected, "{periods}");
        }
    }
}
