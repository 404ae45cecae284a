//! The values of metric math, and the operators and functions that combine them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::expression::Operator;
use crate::cloudwatch::metric::MetricId;

/// The periods for which a time series can have values.
#[derive(Clone, Copy, Default)]
pub(super) struct Grid {
    pub(super) start_s: i64,
    pub(super) end_s: i64,
    pub(super) period_s: i64,
}

impl Grid {
    pub(super) fn periods(self) -> i64 {
        (self.end_s - self.start_s).max(0) / self.period_s.max(1)
    }

    fn times(self) -> impl Iterator<Item = i64> {
        (self.start_s..self.end_s).step_by(self.period_s.max(1) as usize)
    }
}

/// The values of one metric or expression, by the start of their periods.
#[derive(Clone, Default)]
pub(crate) struct TimeSeries {
    /// The metric that the values come from, unless they come from several.
    pub(crate) metric: Option<Arc<MetricId>>,
    pub(super) grid: Grid,
    pub(crate) points: BTreeMap<i64, f64>,
}

impl TimeSeries {
    /// A series like this one with other points. A value that is not finite, as after a division by zero, is left out.
    fn with(&self, points: impl IntoIterator<Item = (i64, f64)>) -> Self {
        Self {
            metric: self.metric.clone(),
            grid: self.grid,
            points: points.into_iter().filter(|it| it.1.is_finite()).collect(),
        }
    }

    fn map(&self, change: impl Fn(f64) -> f64) -> Self {
        self.with(
            self.points
                .iter()
                .map(|(time, value)| (*time, change(*value))),
        )
    }

    /// Computes each point from its value's change and the seconds since the point before it.
    fn changes(&self, of: fn(f64, f64) -> f64) -> Self {
        let pairs = self.points.iter().zip(self.points.iter().skip(1));
        self.with(pairs.map(|(old, new)| (*new.0, of(new.1 - old.1, (new.0 - old.0) as f64))))
    }

    fn filled(&self, filler: impl Fn(i64) -> Option<f64>) -> Self {
        let value = |time| self.points.get(&time).copied().or_else(|| filler(time));
        self.with(
            self.grid
                .times()
                .filter_map(|time| Some((time, value(time)?))),
        )
    }

    fn interpolated(&self, time: i64) -> Option<f64> {
        let (before, after) = (
            self.points.range(..time).next_back()?,
            self.points.range(time..).next()?,
        );
        Some(
            before.1
                + (after.1 - before.1) * (time - before.0) as f64 / (after.0 - before.0) as f64,
        )
    }
}

#[derive(Clone)]
pub(super) enum Value {
    Scalar(f64),
    Series(TimeSeries),
    Array(Vec<TimeSeries>),
    /// A quoted text or a keyword.
    Word(String),
}

impl Value {
    /// The time series in the value.
    pub(super) fn series(&self) -> &[TimeSeries] {
        match self {
            Self::Series(one) => std::slice::from_ref(one),
            Self::Array(all) => all,
            Self::Scalar(_) | Self::Word(_) => &[],
        }
    }

    /// Applies `change` to a time series, or to each time series of an array.
    fn each(&self, change: impl Fn(&TimeSeries) -> TimeSeries) -> Option<Self> {
        match self {
            Self::Series(one) => Some(Self::Series(change(one))),
            Self::Array(all) => Some(Self::Array(all.iter().map(change).collect())),
            Self::Scalar(_) | Self::Word(_) => None,
        }
    }

    fn map(&self, change: impl Fn(f64) -> f64) -> Option<Self> {
        match self {
            Self::Scalar(value) => Some(Self::Scalar(change(*value))),
            other => other.each(|it| it.map(&change)),
        }
    }

    fn at(&self, time: i64) -> Option<f64> {
        match self {
            Self::Scalar(value) => Some(*value),
            other => other.series().first()?.points.get(&time).copied(),
        }
    }

    fn is_single(&self) -> bool {
        matches!(self, Self::Scalar(_) | Self::Series(_))
    }
}

/// As in CloudWatch, a value that only one of two time series lacks counts as 0.
pub(super) fn apply(operator: Operator, left: &Value, right: &Value) -> Result<Value, String> {
    let pairwise = |left: &TimeSeries, right: &TimeSeries, model: &TimeSeries| {
        let value = |of: &TimeSeries, time| of.points.get(&time).copied().unwrap_or(0.0);
        let times = left.points.keys().chain(right.points.keys());
        model.with(times.map(|&time| (time, operator(value(left, time), value(right, time)))))
    };
    let result = match (left, right) {
        (_, Value::Scalar(right)) => left.map(|it| operator(it, *right)),
        (Value::Scalar(left), _) => right.map(|it| operator(*left, it)),
        (_, Value::Series(right)) => left.each(|it| pairwise(it, right, it)),
        (Value::Series(left), _) => right.each(|it| pairwise(left, it, it)),
        _ => None,
    };
    result
        .ok_or_else(|| "an operator needs numbers or time series, and at most one array".to_owned())
}

/// `grid` is that of the whole request, for functions that have no time series among their arguments.
pub(super) fn call(name: &str, arguments: &[Value], grid: Grid) -> Result<Value, String> {
    let result = match (name, arguments) {
        ("ABS", [value]) => value.map(f64::abs),
        ("CEIL", [value]) => value.map(f64::ceil),
        ("FLOOR", [value]) => value.map(f64::floor),
        ("LOG", [value]) => value.map(f64::ln),
        ("LOG10", [value]) => value.map(f64::log10),
        ("SUM", [value]) => aggregate(value, grid, |all| all.iter().sum()),
        // As in CloudWatch, a time series without a point counts as 0.
        ("AVG", [value @ Value::Array(all)]) => aggregate(value, grid, |all| all.iter().sum())
            .and_then(|sum| sum.map(|it| it / all.len() as f64)),
        ("AVG", [value]) => aggregate(value, grid, mean),
        ("MIN", [value]) => aggregate(value, grid, |all| {
            all.iter().copied().fold(f64::NAN, f64::min)
        }),
        ("MAX", [value]) => aggregate(value, grid, |all| {
            all.iter().copied().fold(f64::NAN, f64::max)
        }),
        ("STDDEV", [value]) => aggregate(value, grid, deviation),
        ("DATAPOINT_COUNT", [value]) => aggregate(value, grid, |all| all.len() as f64),
        ("METRIC_COUNT", [Value::Array(all)]) => Some(Value::Scalar(all.len() as f64)),
        ("PERIOD", [Value::Series(one)]) => Some(Value::Scalar(one.grid.period_s as f64)),
        ("DIFF", [value]) => value.each(|it| it.changes(|change, _| change)),
        ("RATE", [value]) => value.each(|it| it.changes(|change, seconds| change / seconds)),
        ("REMOVE_EMPTY", [Value::Array(all)]) => Some(Value::Array(
            all.iter()
                .filter(|it| !it.points.is_empty())
                .cloned()
                .collect(),
        )),
        ("TIME_SERIES", [Value::Scalar(value)]) => {
            Some(Value::Series(empty(grid).filled(|_| Some(*value))))
        }
        ("FILL", [value, filler]) => fill(value, filler),
        ("IF", [condition, then, otherwise @ ..])
            if otherwise.len() <= 1 && arguments.iter().all(Value::is_single) =>
        {
            choose(condition, then, otherwise.first(), grid)
        }
        _ => None,
    };
    result
        .ok_or_else(|| format!("the function {name} is not supported, or not with these arguments"))
}

fn empty(grid: Grid) -> TimeSeries {
    TimeSeries {
        grid,
        ..TimeSeries::default()
    }
}

fn mean(all: &[f64]) -> f64 {
    all.iter().sum::<f64>() / all.len() as f64
}

fn deviation(all: &[f64]) -> f64 {
    let center = mean(all);
    mean(&Vec::from_iter(all.iter().map(|it| (it - center).powi(2)))).sqrt()
}

/// A time series gives one number. An array gives a time series, whose points combine the points that exist at each time.
fn aggregate(value: &Value, grid: Grid, combine: fn(&[f64]) -> f64) -> Option<Value> {
    match value {
        Value::Series(one) => Some(Value::Scalar(combine(&Vec::from_iter(
            one.points.values().copied(),
        )))),
        Value::Array(all) => {
            let times = BTreeSet::from_iter(all.iter().flat_map(|it| it.points.keys()));
            let at =
                |time| Vec::from_iter(all.iter().filter_map(|it| it.points.get(time).copied()));
            let result = empty(all.first().map_or(grid, |it| it.grid));
            Some(Value::Series(result.with(
                times.into_iter().map(|time| (*time, combine(&at(time)))),
            )))
        }
        Value::Scalar(_) | Value::Word(_) => None,
    }
}

fn fill(value: &Value, filler: &Value) -> Option<Value> {
    match filler {
        Value::Word(word) if word == "REPEAT" => {
            value.each(|it| it.filled(|time| Some(*it.points.range(..time).next_back()?.1)))
        }
        Value::Word(word) if word == "LINEAR" => {
            value.each(|it| it.filled(|time| it.interpolated(time)))
        }
        Value::Scalar(_) | Value::Series(_) => value.each(|it| it.filled(|time| filler.at(time))),
        Value::Word(_) | Value::Array(_) => None,
    }
}

/// The result has a point wherever the condition holds, and wherever the condition is false and `otherwise` has a point.
fn choose(condition: &Value, then: &Value, otherwise: Option<&Value>, grid: Grid) -> Option<Value> {
    let chosen = |holds: f64| if holds == 0.0 { otherwise } else { Some(then) };
    match condition {
        Value::Scalar(holds) => Some(match chosen(*holds) {
            // The kind of the result must not depend on the data.
            Some(Value::Scalar(value))
                if otherwise.is_none_or(|it| it.series().len() + then.series().len() > 0) =>
            {
                Value::Series(empty(grid).filled(|_| Some(*value)))
            }
            Some(value) => value.clone(),
            None => Value::Series(empty(grid)),
        }),
        series => series.each(|it| {
            it.with(it.points.iter().filter_map(|(&time, &holds)| {
                Some((
                    time,
                    chosen(holds)?.at(time).or((holds != 0.0).then_some(0.0))?,
                ))
            }))
        }),
    }
}
