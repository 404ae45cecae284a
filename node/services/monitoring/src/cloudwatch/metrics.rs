//! PutMetricData, GetMetricData, GetMetricStatistics and ListMetrics.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{Bucket, Series, SeriesQuery, SeriesRange};
use quorate_resources::Empty;
use quorate_resources::cloudwatch::Statistic;
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::records::refuse_members;
use quorate_services_base::request::{Given as _, error};

use super::metric::{self, BUILTIN_PREFIX, MetricId, Samples, TIERS, invalid};
use super::types::*;

/// CloudWatch's limits.
const DATA_MAX: usize = 1000;
const VALUES_MAX: usize = 150;
const VALUE_MAX: f64 = 1.174271e108;
const FUTURE_S_MAX: i64 = 2 * 3600;
const QUERIES_MAX: usize = 500;
const DATAPOINTS_MAX: i64 = 100_800;
const STATISTICS_POINTS_MAX: i64 = 1440;
const RECENT_S: i64 = 3 * 3600;
/// The maximum total size of a metric's namespace, name and dimensions.
const KEY_BYTES_MAX: usize = 2048;
/// Keeps arithmetic on a request's times far from overflowing.
const TIME_S_MAX: f64 = 1e12;

fn now_s(cx: &Context<'_>) -> i64 {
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
        (Some(value), None, []) => vec![metric::sample(time_s, value, 1.0)],
        (None, Some(set), []) => vec![Bucket {
            time_s,
            count: set.sample_count,
            sum: set.sum,
            min: set.minimum,
            max: set.maximum,
        }],
        (None, None, [_, ..]) => {
            let counted = values
                .iter()
                .zip(counts.iter().chain(std::iter::repeat(&1.0)));
            counted
                .map(|(value, count)| metric::sample(time_s, *value, *count))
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
    let mut bucket = parts[0];
    parts[1..]
        .iter()
        .for_each(|part| metric::combine(&mut bucket, part));
    Ok(bucket)
}

/// The time range and resolution to read for one metric.
fn range(
    cx: &Context<'_>,
    times: [f64; 2],
    id: &MetricId,
    period_s: i64,
) -> Result<(SeriesRange, i64), Exception> {
    let [start_s, end_s] = times.map(seconds);
    if start_s >= end_s {
        return Err(invalid(
            "The parameter StartTime must be less than parameter EndTime.",
        ));
    }
    let period_s = metric::check_period(period_s)?;
    // As in CloudWatch, the start is rounded down to a minute, or to a shorter period.
    let start_s = start_s - start_s % period_s.min(60);
    let (resolution_s, _) =
        metric::tier(period_s, now_s(cx) - start_s).expect("10 divides every period");
    Ok((
        SeriesRange {
            key: id.key(),
            resolution_s: resolution_s as u32,
            start_s: start_s - start_s % resolution_s,
            end_s,
        },
        period_s,
    ))
}

async fn read(nodes: &dyn Monitoring, ranges: Vec<SeriesRange>) -> Vec<Samples> {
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
    let (range, period_s) = range(
        cx,
        [request.start_time, request.end_time],
        &id,
        request.period,
    )?;
    let statistics = request
        .statistics
        .iter()
        .map(|name| metric::parse_statistic(Some(name)))
        .collect::<Result<Vec<_>, _>>()?;
    if statistics.is_empty() {
        return Err(combination(
            "At least one of the parameters Statistics and ExtendedStatistics must be specified.",
        ));
    }
    let (start_s, count) = (range.start_s, (range.end_s - range.start_s) / period_s);
    if count > STATISTICS_POINTS_MAX {
        return Err(combination(format!(
            "You have requested up to {count} datapoints, which exceeds the limit of 1,440. You may reduce the datapoints requested by increasing Period, or decreasing the time range."
        )));
    }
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
        }
    };
    let periods = samples.periods(start_s, period_s, request.unit.as_deref());
    Ok(GetMetricStatisticsOutput {
        label: id.1,
        datapoints: periods.iter().map(render).collect(),
    })
}

/// Handles GetMetricData. The pagination token is the number of datapoints on the earlier pages.
pub(super) async fn get_data(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: GetMetricDataInput,
) -> Result<GetMetricDataOutput, Exception> {
    let queries = &request.metric_data_queries;
    check_query_ids(queries)?;
    let page = requested_page(&request)?;
    let _no_label_has_a_time = request.label_options.map(|it| it.timezone);
    let is_ascending = request.scan_by.given() == Some("TimestampAscending");
    let (mut ranges, mut plans, absent) = (Vec::new(), Vec::new(), MetricStat::default());
    for query in queries {
        let stat = query.metric_stat.as_ref().unwrap_or(&absent);
        refuse_unsupported(cx, query, stat)?;
        let id = MetricId::new(
            stat.metric.namespace.or_empty(),
            stat.metric.metric_name.or_empty(),
            &stat.metric.dimensions,
        );
        let (range, period_s) =
            range(cx, [request.start_time, request.end_time], &id, stat.period)?;
        plans.push((
            (query, stat),
            metric::parse_statistic(Some(&stat.stat))?,
            range.start_s,
            period_s,
        ));
        ranges.push(range);
    }
    let (mut results, mut seen) = (Vec::new(), 0);
    for (((query, stat), statistic, start_s, period_s), samples) in plans
        .into_iter()
        .zip(read(nodes, ranges).await)
        .filter(|(((query, _), ..), _)| query.return_data != Some(false))
    {
        let mut periods = samples.periods(start_s, period_s, stat.unit.as_deref());
        if !is_ascending {
            periods.reverse();
        }
        let shown: Vec<&Bucket> = (seen..)
            .zip(&periods)
            .filter(|(place, _)| page.contains(place))
            .map(|(_, bucket)| bucket)
            .collect();
        seen += periods.len();
        results.push(MetricDataResult {
            id: query.id.clone(),
            label: query
                .label
                .clone()
                .or_else(|| stat.metric.metric_name.clone()),
            timestamps: shown.iter().map(|bucket| bucket.time_s as f64).collect(),
            values: shown
                .iter()
                .map(|bucket| metric::value(statistic, bucket))
                .collect(),
            status_code: if seen > page.end {
                "PartialData"
            } else {
                "Complete"
            }
            .to_owned(),
        });
    }
    Ok(GetMetricDataOutput {
        metric_data_results: results,
        messages: Vec::new(),
        next_token: (seen > page.end).then(|| page.end.to_string()),
    })
}

fn check_query_ids(queries: &[MetricDataQuery]) -> Result<(), Exception> {
    let ids: BTreeSet<&str> = queries.iter().map(|query| query.id.as_str()).collect();
    if !(1..=QUERIES_MAX).contains(&queries.len()) || ids.len() < queries.len() {
        return Err(invalid(format!(
            "MetricDataQueries must have between 1 and {QUERIES_MAX} members, each with an Id of its own."
        )));
    }
    Ok(())
}

/// The positions of the page's datapoints, counted across all queries.
fn requested_page(request: &GetMetricDataInput) -> Result<std::ops::Range<usize>, Exception> {
    let skipped: usize = request
        .next_token
        .given()
        .map_or(Ok(0), str::parse)
        .map_err(|_| error("InvalidNextToken", "The NextToken is invalid."))?;
    let size = request
        .max_datapoints
        .unwrap_or(DATAPOINTS_MAX)
        .clamp(1, DATAPOINTS_MAX) as usize;
    Ok(skipped..skipped.saturating_add(size))
}

fn refuse_unsupported(
    cx: &Context<'_>,
    query: &MetricDataQuery,
    stat: &MetricStat,
) -> Result<(), Exception> {
    refuse_members(&[
        ("Expression (metric math)", query.expression.is_some()),
        (
            "AccountId",
            query
                .account_id
                .as_ref()
                .is_some_and(|id| *id != cx.arn_scope.account),
        ),
        (
            "A Period that differs from that of MetricStat",
            query.period.is_some_and(|period| period != stat.period),
        ),
    ])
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
