//! Decides the state of alarms from recent samples.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_core::monitoring::ALARM;
use quorate_core::table::Row;
use quorate_core::{Command, IdGenerator, Millis, State};
use quorate_proto::monitoring::{NodeReply, SeriesRange};
use quorate_resources::cloudwatch::{Alarm, AlarmCondition, AlarmState, Comparison, MissingData};

use quorate_services::cloudwatch::math::{Plan, Window};
use quorate_services::cloudwatch::metric::{self, Samples, Stat};
use quorate_services::cloudwatch::{alarm_changes, alarms};
use quorate_services::records::{Changes, Record};

use quorate_bugs::{Bug, is_seeded};
use quorate_services::Context;

use crate::turns::{self, Turns};
use crate::{ClockTrust, Controller, ControllerStep, Observations, Query, Wake};

const EVERY_MS: u64 = 5000;
/// A period is evaluated this long after its end, when the samples of every agent and proxy have reached the nodes.
const SETTLE_S: i64 = 8;
/// A state that SetAlarmState has set lasts at least this long.
const HOLD_S: f64 = 10.0;
/// With at most this many alarms, all are evaluated in every pass, which finds late samples sooner. With more, each alarm is
/// evaluated once per new period.
const FEW: usize = 100;
const VALUES_SHOWN: usize = 5;

/// The controller that evaluates CloudWatch alarms.
#[derive(Default)]
pub struct Alarms {
    evaluations: Vec<Evaluation>,
    /// The alarms whose last evaluation changed nothing, by id. Each has its row's version, and the range of seconds in which the
    /// same periods would be evaluated.
    unchanged: BTreeMap<String, (u64, Range<i64>)>,
    turns: Turns,
}

impl Controller for Alarms {
    const NAME: &'static str = "alarms";
    /// After a clock jump, the periods to evaluate would have no samples.
    const CLOCK: ClockTrust = ClockTrust::New;
    const GATHER_MS: u64 = 1000;
    const EVALUATES_EXPRESSIONS: bool = true;

    fn query(&mut self, cx: &Context<'_>, _: u64) -> Query {
        let (table, now_s) = (cx.state.table(), (cx.now.0 / 1000) as i64);
        let are_many = table.count(ALARM) > FEW;
        self.unchanged
            .retain(|_, (_, span)| are_many && span.contains(&now_s));
        let due = table.resources(ALARM, "").filter(|row| {
            self.unchanged
                .get(&row.key.id)
                .is_none_or(|it| it.0 != row.version)
        });
        self.evaluations = Evaluation::of(due, cx.state, cx.now);
        self.turns
            .select(&mut self.evaluations, |it| turns::samples(&it.ranges()));
        Query {
            series: self
                .evaluations
                .iter()
                .flat_map(Evaluation::ranges)
                .collect(),
            ..Query::default()
        }
    }

    fn reconcile(
        &mut self,
        cx: &Context<'_>,
        observed: Observations,
        _: &mut IdGenerator,
    ) -> ControllerStep {
        if cx.state.table().count(ALARM) == 0 {
            return ControllerStep::waiting_for(Wake::Table);
        }
        let is_complete = observed.series.len() >= cx.state.present_nodes().count();
        let mut commands = Vec::new();
        for (one, samples) in
            Evaluation::with_samples(std::mem::take(&mut self.evaluations), observed.series)
        {
            let (row, span) = (cx.state.table().get(&one.alarm.key), one.current.clone());
            match one.decide(&samples, cx.now) {
                Some(command) => commands.push(command),
                None => self.unchanged.extend(
                    row.filter(|_| is_complete)
                        .map(|it| (it.key.id.clone(), (it.version, span))),
                ),
            }
        }
        ControllerStep::periodic(commands, EVERY_MS)
    }
}

/// One evaluation of one alarm.
pub struct Evaluation {
    alarm: Record<Alarm>,
    /// The sequence number for a state change.
    place: u64,
    /// The range of seconds during which these periods are the alarm's newest.
    current: Range<i64>,
    plan: Plan,
    window: Window,
}

impl Evaluation {
    /// Prepares the evaluations of all alarms.
    #[must_use]
    pub fn all(state: &State, now: Millis) -> Vec<Self> {
        Self::of(state.table().resources(ALARM, ""), state, now)
    }

    fn of<'a>(rows: impl Iterator<Item = &'a Row>, state: &State, now: Millis) -> Vec<Self> {
        let is_held = |alarm: &Record<Alarm>| {
            (0.0..HOLD_S)
                .contains(&(now.as_epoch_seconds() - alarm.data.status.state_updated_timestamp))
        };
        rows.filter_map(Record::of)
            .filter(|alarm| !is_held(alarm))
            .filter_map(|alarm| Self::new(alarm, state.applied_index(), now))
            .collect()
    }

    fn new(alarm: Record<Alarm>, place: u64, now: Millis) -> Option<Self> {
        let plan = alarms::plan(&alarm.data).ok()?;
        let period_s = plan.period_s();
        let span_s = period_s * (alarm.data.condition.evaluation_periods + alarms::EXTRA_PERIODS);
        let (resolution_s, _) = metric::tier(period_s, span_s)?;
        // Longer periods slide by whole minutes, as in CloudWatch, so that a metric reported once a minute has a value in every period.
        let (settled_s, step_s) = (
            (now.0 / 1000) as i64 - SETTLE_S,
            period_s.min(60).max(resolution_s),
        );
        let end_s = settled_s - settled_s % step_s;
        Some(Self {
            current: end_s + SETTLE_S..end_s + SETTLE_S + step_s,
            window: Window {
                start_s: end_s - span_s,
                end_s,
                resolution_s,
            },
            plan,
            alarm,
            place,
        })
    }

    /// The samples that the evaluation needs.
    #[must_use]
    pub fn ranges(&self) -> Vec<SeriesRange> {
        self.plan.ranges(&|_| self.window)
    }

    /// Pairs each evaluation with the samples of its ranges.
    fn with_samples(evaluations: Vec<Self>, replies: Vec<NodeReply>) -> Vec<(Self, Vec<Samples>)> {
        let counts = Vec::from_iter(evaluations.iter().map(|it| it.ranges().len()));
        let mut samples = Samples::merge(replies, counts.iter().sum()).into_iter();
        let own = counts
            .into_iter()
            .map(|count| samples.by_ref().take(count).collect());
        evaluations.into_iter().zip(own).collect()
    }

    /// Whether the alarm keeps its state, because its percentile has too few samples in the newest period. The limits are CloudWatch's.
    fn has_too_few_samples(&self, samples: &[Samples]) -> Option<bool> {
        let data = &self.alarm.data;
        let Stat::Percentile(percent) = Stat::parse(data.extended_statistic.as_ref()?).ok()? else {
            return None;
        };
        let newest = samples
            .first()?
            .periods(self.window.start_s, self.plan.period_s(), None)
            .pop()?;
        let needed = 1000.0 / percent.min(100.0 - percent);
        Some(
            data.evaluate_low_sample_count_percentile.as_deref() == Some("ignore")
                && needed.is_finite()
                && newest.count < needed,
        )
    }

    /// The commands for the alarms whose state changes. `replies` answer the evaluations' ranges.
    #[must_use]
    pub fn decide_all(
        evaluations: Vec<Self>,
        replies: Vec<NodeReply>,
        now: Millis,
    ) -> Vec<Command> {
        Self::with_samples(evaluations, replies)
            .into_iter()
            .filter_map(|(evaluation, samples)| evaluation.decide(&samples, now))
            .collect()
    }

    fn decide(mut self, samples: &[Samples], now: Millis) -> Option<Command> {
        if self.has_too_few_samples(samples) == Some(true) {
            return None;
        }
        let (data, period_s) = (&self.alarm.data, self.plan.period_s());
        let values = self.plan.values(self.window, samples).into_iter().rev();
        let points: Vec<(i64, f64)> = values
            .map(|(time_s, value)| ((self.window.end_s - time_s) / period_s, value))
            .collect();
        let (state, reason) = evaluate(&data.condition, &points)
            .filter(|(state, _)| data.status.state_value != *state)?;
        let before = data.status.clone();
        let recent = Vec::from_iter(
            points
                .iter()
                .take(VALUES_SHOWN)
                .rev()
                .map(|(_, value)| value),
        );
        let figures = serde_json::json!({"version": "1.0", "statistic": data.statistic, "period": period_s, "recentDatapoints": recent, "threshold": data.condition.threshold});
        alarms::set(&mut self.alarm.data, state, &reason, now);
        let mut changes = Changes::default();
        self.alarm.data.status.state_reason_data = Some(figures.to_string());
        alarm_changes::queue(self.place, before, &self.alarm.data, &mut changes);
        changes.put(&self.alarm);
        Some(changes.into_command())
    }
}

/// Returns the alarm's state and its reason, or `None` to keep the current state. `points` are (age in periods, value) pairs,
/// newest first. The newest period has age 1.
fn evaluate(condition: &AlarmCondition, points: &[(i64, f64)]) -> Option<(AlarmState, String)> {
    let (periods, threshold) = (condition.evaluation_periods, condition.threshold);
    let needed = condition.datapoints_to_alarm.unwrap_or(periods);
    let (breaches, words): (fn(&f64, &f64) -> bool, _) = match condition.comparison_operator {
        Comparison::Greater => (f64::gt, "greater than"),
        Comparison::GreaterOrEqual => (f64::ge, "greater than or equal to"),
        Comparison::Less => (f64::lt, "less than"),
        Comparison::LessOrEqual => (f64::le, "less than or equal to"),
    };
    let points = &points[..points.len().min(periods as usize)];
    let breaching = points
        .iter()
        .filter(|(_, value)| breaches(value, &threshold))
        .count() as i64;
    let (missing, treatment) = (
        periods - points.len() as i64,
        condition.treat_missing_data.unwrap_or(MissingData::Missing),
    );
    let is_alarm = match treatment {
        _ if missing == 0 || breaching >= needed => breaching >= needed,
        _ if is_seeded(Bug::AlarmOnMissingData) => true,
        MissingData::Breaching => breaching + missing >= needed,
        MissingData::NotBreaching => false,
        MissingData::Ignore if breaching == points.len() as i64 => return None,
        _ if points.is_empty() => {
            return Some((
                AlarmState::InsufficientData,
                format!("Insufficient Data: {periods} datapoints were unknown."),
            ));
        }
        // All available points breach. Raise the alarm once the oldest point is `needed` periods old.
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
    Some((
        if is_alarm {
            AlarmState::Alarm
        } else {
            AlarmState::Ok
        },
        reason,
    ))
}

#[cfg(test)]
mod tests {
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
                let condition = AlarmCondition {
                    evaluation_periods: 3,
                    datapoints_to_alarm: Some(needed),
                    threshold: 0.0,
                    comparison_operator: Comparison::Greater,
                    treat_missing_data: MissingData::parse(treatment),
                };
                evaluate(&condition, &points).map_or("-", |(state, _)| state.as_str())
            });
            assert_eq!(states.join(" "), expected, "{periods}");
        }
    }
}
