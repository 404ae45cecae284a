//! PutMetricData, GetMetricStatistics and ListMetrics.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_proto::distribution;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{Bucket, Series, SeriesQuery, SeriesRange};
use quorate_resources::Empty;
use quorate_resources::cloudwatch::Statistic;
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::request::{Given as _, error};

use super::math::Window;
use super::metric::{self, BUILTIN_PREFIX, MetricId, Samples, Stat, TIERS, invalid};
use super::types::*;

/// CloudWatch's limits.
const DATA_MAX: usize = 1000;
const VALUES_MAX: usize = 150;
const VALUE_MAX: f64 = 1.174271e108;
const FUTURE_S_MAX: i64 = 2 * 3600;

const STATISTICS_POINTS_MAX: i64 = 1440;
const RECENT_S: i64 = 3 * 3600;
/// The maximum total size of a metric's namespace, name and dimensions.
const KEY_BYTES_MAX: usize = 2048;
/// Keeps arithmetic on a request's times far from overflowing.
const TIME_S_MAX: f64 = 1e12;

pub(super) fn now_s(cx: &Context<'_>) -> i64 {
    (cx.now.0 / 1000) as i64
}

fn seconds(time: f64) -> i64 {
    time.clamp(0.0, TIME_S_MAX) as i64
}

fn combination(message: impl Into<String>) -> Exception {
    error("InvalidParameterCombinationException", message)
}

pub(super) async fn put(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: PutMetricDataInput,
) -> Result<Empty, Exception> {
    let (namespace, data) = (&request.namespace, &request.metric_data);
    if namespace.starts_with(BUILTIN_PREFIX) {
        return Err(invalid(
            "The value AWS/ for parameter Namespace is invalid.",
        ));
    }
    if !(1..=DATA_MAX).contains(&data.len()) {
        return Err(invalid(format!(
            "The collection MetricData must have between 1 and {DATA_MAX} members."
        )));
    }
    let mut points: BTreeMap<String, Series> = BTreeMap::new();
    for datum in data {
        let (key, unit) = (
            MetricId::new(namespace, &datum.metric_name, &datum.dimensions).key(),
            datum.unit.as_deref().unwrap_or("None"),
        );
        if key.len() > KEY_BYTES_MAX {
            return Err(invalid(format!(
                "A metric's namespace, name and dimensions must have at most {KEY_BYTES_MAX} bytes together."
            )));
        }
        let series = points.entry(key.clone()).or_insert_with(|| Series {
            key,
            unit: unit.to_owned(),
            ..Series::default()
        });
        if series.unit != unit {
            return Err(invalid("A metric can have only one unit."));
        }
        series.buckets.push(bucket_of(datum, now_s(cx))?);
    }
    nodes.add_points(points.into_values().collect())?;
    Ok(Empty {})
}

fn bucket_of(datum: &MetricDatum, now_s: i64) -> Result<Bucket, Exception> {
    let time_s = datum.timestamp.map_or(now_s, seconds);
    if !(now_s - TIERS[2].1..=now_s + FUTURE_S_MAX).contains(&time_s) {
        return Err(invalid(
            "The parameter Timestamp must specify a time within the past 24 hours, and no more than two hours in the future.",
        ));
    }
    let (values, counts) = (&datum.values[..], &datum.counts);
    if values.len() > VALUES_MAX || !counts.is_empty() && counts.len() != values.len() {
        return Err(invalid(format!(
            "Values can have at most {VALUES_MAX} members, and Counts must have as many."
        )));
    }
    let parts: Vec<Bucket> = match (datum.value, &datum.statistic_values, values) {
        (Some(value), None, []) => vec![metric::binned_sample(time_s, value, 1.0)],
        (None, Some(set), []) => vec![Bucket {
            time_s,
            count: set.sample_count,
            sum: set.sum,
            min: set.minimum,
            max: set.maximum,
            // The values of a set are known only if they are all equal.
            bins: Vec::from_iter(
                distribution::bin(set.minimum, set.sample_count)
                    .filter(|_| set.minimum >= set.maximum),
            ),
        }],
        (None, None, [_, ..]) => {
            let counted = values
                .iter()
                .zip(counts.iter().chain(std::iter::repeat(&1.0)));
            counted
                .map(|(value, count)| metric::binned_sample(time_s, *value, *count))
                .collect()
        }
        _ => {
            return Err(combination(
                "Exactly one of the parameters Value, Values and StatisticValues is required.",
            ));
        }
    };
    let is_valid = |part: &Bucket| {
        part.count >= 1.0 / VALUE_MAX
            && part.min <= part.max
            && [part.count, part.sum, part.min, part.max]
                .iter()
                .all(|one| one.abs() <= VALUE_MAX)
    };
    if !parts.iter().all(is_valid) {
        return Err(invalid(format!(
            "Values must be within {VALUE_MAX:e}, counts greater than 0, and Minimum no greater than Maximum."
        )));
    }
    let mut bucket = parts[0].clone();
    parts[1..]
        .iter()
        .for_each(|part| metric::combine(&mut bucket, part));
    Ok(bucket)
}

/// A request's `StartTime` and `EndTime`, in seconds.
pub(super) fn time_range(times: [f64; 2]) -> Result<[i64; 2], Exception> {
    let [start_s, end_s] = times.map(seconds);
    if start_s >= end_s {
        return Err(invalid(
            "The parameter StartTime must be less than parameter EndTime.",
        ));
    }
    Ok([start_s, end_s])
}

/// The window for a valid period. It leaves out the periods for which no sample can exist.
pub(super) fn window(now_s: i64, [start_s, end_s]: [i64; 2], period_s: i64) -> Window {
    // As in CloudWatch, the start is rounded down to a minute, or to a shorter period.
    let start_s = start_s - start_s % period_s.min(60);
    let (resolution_s, kept_s) =
        metric::tier(period_s, now_s - start_s).expect("10 divides every period");
    let start_s = start_s - start_s % resolution_s;
    let forgotten_s = (now_s - kept_s - 2 * resolution_s - start_s).max(0);
    Window {
        start_s: start_s + forgotten_s - forgotten_s % period_s,
        end_s: end_s.min(now_s + FUTURE_S_MAX + 1),
        resolution_s,
    }
}

pub(super) async fn read(nodes: &dyn Monitoring, ranges: Vec<SeriesRange>) -> Vec<Samples> {
    let count = ranges.len();
    Samples::merge(
        nodes
            .ask_all(Ask::Series(SeriesQuery {
                ranges,
                ..SeriesQuery::default()
            }))
            .await
            .replies,
        count,
    )
}

pub(super) async fn get_statistics(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: GetMetricStatisticsInput,
) -> Result<GetMetricStatisticsOutput, Exception> {
    let id = MetricId::new(
        &request.namespace,
        &request.metric_name,
        &request.dimensions,
    );
    let times = time_range([request.start_time, request.end_time])?;
    let period_s = metric::check_period(request.period)?;
    let percentiles = request
        .extended_statistics
        .iter()
        .map(|name| Ok((name, Stat::parse(name)?.check_for(&id)?)));
    let percentiles = percentiles.collect::<Result<Vec<_>, Exception>>()?;
    let statistics = request
        .statistics
        .iter()
        .map(|name| metric::parse_statistic(Some(name)))
        .collect::<Result<Vec<_>, _>>()?;
    if statistics.is_empty() && percentiles.is_empty() {
        return Err(combination(
            "At least one of the parameters Statistics and ExtendedStatistics must be specified.",
        ));
    }
    let count = (times[1] - times[0]) / period_s;
    if count > STATISTICS_POINTS_MAX {
        return Err(combination(format!(
            "You have requested up to {count} datapoints, which exceeds the limit of 1,440. You may reduce the datapoints requested by increasing Period, or decreasing the time range."
        )));
    }
    let Window {
        start_s,
        end_s,
        resolution_s,
    } = window(now_s(cx), times, period_s);
    let range = SeriesRange {
        key: id.key(),
        resolution_s: resolution_s as u32,
        start_s,
        end_s,
        search: String::new(),
    };
    let samples = read(nodes, vec![range]).await.remove(0);
    let render = |bucket: &Bucket| {
        let value = |statistic| {
            statistics
                .contains(&statistic)
                .then(|| metric::value(statistic, bucket))
        };
        Datapoint {
            timestamp: Some(bucket.time_s as f64),
            unit: Some(samples.unit.clone()),
            sample_count: value(Statistic::SampleCount),
            average: value(Statistic::Average),
            sum: value(Statistic::Sum),
            minimum: value(Statistic::Minimum),
            maximum: value(Statistic::Maximum),
            extended_statistics: (!percentiles.is_empty()).then(|| {
                percentiles
                    .iter()
                    .filter_map(|(name, stat)| Some(((*name).clone(), stat.of(bucket)?)))
                    .collect()
            }),
        }
    };
    let periods = samples.periods(start_s, period_s, request.unit.as_deref());
    Ok(GetMetricStatisticsOutput {
        label: id.1,
        datapoints: periods.iter().map(render).collect(),
    })
}

pub(super) async fn list(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: ListMetricsInput,
    paging: &Paging,
) -> Result<ListMetricsOutput, Exception> {
    let (namespace, name, filters) = (
        request.namespace.given(),
        request.metric_name.given(),
        &request.dimensions,
    );
    let _no_account_is_linked = request.include_linked_accounts;
    let since_s = request
        .recently_active
        .given()
        .map_or(0, |_| now_s(cx) - RECENT_S);
    let query = SeriesQuery {
        prefix: MetricId::key_prefix(namespace.unwrap_or_default()),
        limit: u32::MAX,
        ..SeriesQuery::default()
    };
    let all = nodes
        .ask_all(Ask::Series(query))
        .await
        .replies
        .into_iter()
        .flat_map(|reply| reply.series);
    let keys: BTreeSet<String> = all
        .filter(|series| series.buckets.iter().any(|bucket| bucket.time_s >= since_s))
        .map(|series| series.key)
        .collect();
    let found = keys
        .into_iter()
        .filter_map(|key| Some((serde_json::from_str::<MetricId>(&key).ok()?, key)))
        .filter(|(id, _)| {
            let has = |filter: &DimensionFilter| {
                id.2.get(&filter.name)
                    .is_some_and(|value| filter.value.as_ref().is_none_or(|wanted| wanted == value))
            };
            namespace.is_none_or(|namespace| namespace == id.0)
                && name.is_none_or(|name| name == id.1)
                && filters.iter().all(has)
        });
    let page = paging.page(Order::Ascending, found, |(_, key)| hex::encode(key))?;
    Ok(ListMetricsOutput {
        metrics: page.items.into_iter().map(|(id, _)| id.render()).collect(),
        next_token: page.next_token,
    })
}
