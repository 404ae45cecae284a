//! A metric's identity, its statistics, and combining buckets into periods. The module does no I/O.

use std::collections::BTreeMap;

use quorate_aws::exception::Exception;
use quorate_proto::distribution;
use quorate_proto::monitoring::{Bucket, NodeReply, Series};
use serde::{Deserialize, Serialize};
use serde_json::json;

use quorate_resources::cloudwatch::{Alarm, Dimension, Metric, Statistic};
use quorate_services_base::request::error;

/// The resolutions in seconds at which every series is kept, each with how far back it goes.
pub(super) const TIERS: [(i64, i64); 3] = [(10, 15 * 60), (60, 3 * 3600), (300, 24 * 3600)];
/// Only Quorate itself writes to namespaces with this prefix.
pub(crate) const BUILTIN_PREFIX: &str = "AWS/";
pub(super) const INSIGHTS: &str = "ECS/ContainerInsights";
/// The sampling interval of a gauge, such as a task's CPU usage.
const SAMPLE_EVERY_S: f64 = 5.0;

pub(super) fn invalid(message: impl Into<String>) -> Exception {
    error("InvalidParameterValueException", message)
}

/// The namespace, the name and the dimensions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MetricId(
    pub(super) String,
    pub(super) String,
    pub(super) BTreeMap<String, String>,
);

impl MetricId {
    pub fn new(namespace: &str, name: &str, dimensions: &[Dimension]) -> Self {
        let dimensions = dimensions
            .iter()
            .map(|one| (one.name.clone(), one.value.clone()));
        Self(namespace.to_owned(), name.to_owned(), dimensions.collect())
    }

    pub fn of(alarm: &Alarm) -> Self {
        Self::of_metric(&alarm.metric())
    }

    pub(super) fn of_metric(metric: &Metric) -> Self {
        let [namespace, name] =
            [&metric.namespace, &metric.metric_name].map(|it| it.as_deref().unwrap_or_default());
        Self::new(namespace, name, &metric.dimensions)
    }

    pub fn has_percentiles(&self) -> bool {
        let is_builtin = (self.0.starts_with(BUILTIN_PREFIX) || self.0 == INSIGHTS)
            && super::is_published(&self.0, &self.1);
        !is_builtin
            || ["TargetResponseTime", "CPUUtilization", "MemoryUtilization"]
                .contains(&self.1.as_str())
    }

    pub fn namespace(&self) -> &str {
        &self.0
    }

    pub fn name(&self) -> &str {
        &self.1
    }

    pub fn key(&self) -> String {
        json!(self).to_string()
    }

    /// The common key prefix of all namespaces that begin with `start`.
    pub(super) fn key_prefix(start: &str) -> String {
        let mut prefix = json!([start]).to_string();
        prefix.truncate(prefix.len() - 2);
        prefix
    }

    pub(super) fn render(self) -> Metric {
        let dimensions = self
            .2
            .into_iter()
            .map(|(name, value)| Dimension { name, value });
        Metric {
            namespace: Some(self.0),
            metric_name: Some(self.1),
            dimensions: dimensions.collect(),
        }
    }
}

pub(crate) fn parse_statistic(name: Option<&str>) -> Result<Statistic, Exception> {
    name.and_then(Statistic::parse).ok_or_else(|| {
invalid(format!("The statistic {} is not supported. Use SampleCount, Average, Sum, Minimum or Maximum, or a percentile such as p95 where extended statistics are allowed.", json!(name)))
})
}

/// One of CloudWatch's five statistics, or a percentile.
#[derive(Clone, Copy)]
pub enum Stat {
    Standard(Statistic),
    Percentile(f64),
}

impl Stat {
    pub fn parse(name: &str) -> Result<Self, Exception> {
        let percent = name.strip_prefix(['p', 'P']).and_then(|it| it.parse().ok());
        match percent.filter(|it| (0.0..=100.0).contains(it)) {
            Some(percent) => Ok(Self::Percentile(percent)),
            None => parse_statistic(Some(name)).map(Self::Standard),
        }
    }

    /// Rejects a percentile of a metric that Quorate publishes without its distribution.
    pub(super) fn check_for(self, id: &MetricId) -> Result<Self, Exception> {
        if matches!(self, Self::Percentile(_)) && !id.has_percentiles() {
            return Err(invalid(format!(
                "{} has no percentiles. Only TargetResponseTime, CPUUtilization, MemoryUtilization and custom metrics have them. Use Maximum or Average.",
                id.1
            )));
        }
        Ok(self)
    }

    pub(super) fn counts(self) -> bool {
        matches!(
            self,
            Self::Standard(Statistic::Sum | Statistic::SampleCount)
        )
    }

    /// `None` for a percentile of samples whose distribution is unknown.
    pub(super) fn of(self, bucket: &Bucket) -> Option<f64> {
        match self {
            Self::Standard(statistic) => Some(value(statistic, bucket)),
            Self::Percentile(percent) if bucket.min >= bucket.max || percent == 0.0 => {
                Some(bucket.min)
            }
            Self::Percentile(percent) => Some(
                distribution::percentile(&bucket.bins, percent)?
                    .min(bucket.max)
                    .max(bucket.min),
            ),
        }
    }
}

pub fn value(statistic: Statistic, bucket: &Bucket) -> f64 {
    match statistic {
        Statistic::SampleCount => bucket.count,
        Statistic::Average => bucket.sum / bucket.count,
        Statistic::Sum => bucket.sum,
        Statistic::Minimum => bucket.min,
        Statistic::Maximum => bucket.max,
    }
}

/// `count` samples of one value.
pub(crate) fn sample(time_s: i64, value: f64, count: f64) -> Bucket {
    Bucket {
        time_s,
        count,
        sum: value * count,
        min: value,
        max: value,
        bins: Vec::new(),
    }
}

/// Like [`sample`], for a metric that has percentiles.
pub(crate) fn binned_sample(time_s: i64, value: f64, count: f64) -> Bucket {
    Bucket {
        bins: Vec::from_iter(distribution::bin(value, count)),
        ..sample(time_s, value, count)
    }
}

pub(super) fn combine(into: &mut Bucket, other: &Bucket) {
    (into.count, into.sum) = (into.count + other.count, into.sum + other.sum);
    (into.min, into.max) = (into.min.min(other.min), into.max.max(other.max));
    if into.bins.is_empty() || other.bins.is_empty() {
        into.bins = Vec::new();
    } else {
        other
            .bins
            .iter()
            .for_each(|bin| distribution::add(&mut into.bins, *bin));
    }
}

/// The finest tier that divides `period_s` and goes back `age_s`, or else the one that goes back furthest.
pub fn tier(period_s: i64, age_s: i64) -> Option<(i64, i64)> {
    let fitting = || {
        TIERS
            .into_iter()
            .filter(|(resolution, _)| period_s % resolution == 0)
    };
    fitting()
        .find(|(_, kept_s)| age_s <= *kept_s)
        .or_else(|| fitting().next_back())
}

pub(super) fn check_period(period_s: i64) -> Result<i64, Exception> {
    let is_valid = matches!(period_s, 10 | 20 | 30) || period_s > 0 && period_s % 60 == 0;
    is_valid
        .then_some(period_s)
        .ok_or_else(|| invalid("The parameter Period must be 10, 20, 30 or a multiple of 60."))
}

/// One range of one series.
#[derive(Default)]
pub struct Samples {
    pub(super) unit: String,
    pub(super) buckets: BTreeMap<i64, Bucket>,
    /// Whether the metric is a gauge. Quorate samples a gauge every few seconds, and AWS once a minute.
    is_level: bool,
    resolution_s: i64,
    /// The samples of the metrics that a search has found, by key.
    pub(super) matches: BTreeMap<String, Self>,
}

impl Samples {
    /// Merges the nodes' replies into one result for each of `count` ranges. If nodes disagree on a bucket, the copy with more
    /// samples wins, because a node may have missed some.
    pub fn merge(replies: Vec<NodeReply>, count: usize) -> Vec<Self> {
        let mut merged: Vec<Self> = (0..count).map(|_| Self::default()).collect();
        for reply in replies {
            for (samples, series) in merged.iter_mut().zip(reply.series) {
                samples.add(series);
            }
        }
        merged
    }

    fn add(&mut self, series: Series) {
        for found in series.matches {
            self.matches
                .entry(found.key.clone())
                .or_default()
                .add(found);
        }
        if series.buckets.is_empty() {
            return;
        }
        self.unit = series.unit;
        self.resolution_s = i64::from(series.resolution_s).max(TIERS[0].0);
        let is_in = |namespace| series.key.starts_with(&MetricId::key_prefix(namespace));
        self.is_level = is_in("AWS/ECS")
            || is_in(INSIGHTS)
            || is_in(BUILTIN_PREFIX) && series.key.contains("HealthyHostCount\",");
        for bucket in series.buckets {
            self.buckets
                .entry(bucket.time_s)
                .and_modify(|known| keep_fuller(known, &bucket))
                .or_insert(bucket);
        }
    }

    /// One bucket for each period after `start_s` that has samples, oldest first. Empty if `unit` differs from the metric's unit.
    pub fn periods(&self, start_s: i64, period_s: i64, unit: Option<&str>) -> Vec<Bucket> {
        let mut periods: Vec<Bucket> = Vec::new();
        for bucket in self
            .buckets
            .values()
            .filter(|_| unit.is_none_or(|unit| unit == self.unit))
        {
            let time_s = bucket.time_s - (bucket.time_s - start_s).rem_euclid(period_s);
            match periods.last_mut().filter(|last| last.time_s == time_s) {
                Some(last) => combine(last, bucket),
                None => periods.push(Bucket {
                    time_s,
                    ..bucket.clone()
                }),
            }
        }
        for one in periods.iter_mut().filter(|_| self.is_level) {
            self.count_as_aws(one, period_s);
        }
        periods
    }

    /// Rescales a period to one sample per source and minute, as AWS counts. The number of sources comes from the median bucket,
    /// so a late or lost report does not change it.
    fn count_as_aws(&self, period: &mut Bucket, period_s: i64) {
        let mut counts = Vec::from_iter(
            self.buckets
                .range(period.time_s..period.time_s + period_s)
                .map(|(_, it)| it.count),
        );
        counts.sort_by(f64::total_cmp);
        let sources = (counts[counts.len() / 2] * SAMPLE_EVERY_S / self.resolution_s as f64)
            .round()
            .max(1.0);
        let count = sources * (counts.len() as f64 * self.resolution_s as f64 / 60.0).ceil();
        (period.sum, period.count) = (period.sum / period.count * count, count);
    }
}

pub(super) fn keep_fuller(known: &mut Bucket, other: &Bucket) {
    if other.count > known.count {
        known.clone_from(other);
    }
}
