//! PutMetricData, GetMetricData, GetMetricStatistics and ListMetrics.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_proto::monitoring::{Bucket, Series, SeriesQuery, SeriesRange};
use serde_json::{Value, json};

use super::metric::{self, BUILTIN_PREFIX, MetricId, Samples, Statistic, TIERS, invalid};
use crate::context::Context;
use crate::monitoring::Monitoring;
use crate::records::refuse_members;
use crate::untyped::{Request, Response, error, items, text};

/// CloudWatch's limits.
const DATA_MAX: usize = 1000;
const VALUES_MAX: usize = 150;
const VALUE_MAX: f64 = 1.174271e108;
const FUTURE_S_MAX: i64 = 2 * 3600;
const QUERIES_MAX: usize = 500;
const DATAPOINTS_MAX: u64 = 100_800;
const STATISTICS_POINTS_MAX: i64 = 1440;
const RECENT_S: i64 = 3 * 3600;
/// Namespace, name and dimensions together.
const KEY_BYTES_MAX: usize = 2048;
/// Keeps arithmetic on a request's times far from overflowing.
const TIME_S_MAX: f64 = 1e12;

fn now_s(cx: &Context<'_>) -> i64 {
    (cx.now.0 / 1000) as i64
}

fn seconds(time: &Value) -> Option<i64> {
    time.as_f64()
        .map(|seconds| seconds.clamp(0.0, TIME_S_MAX) as i64)
}

fn combination(message: impl Into<String>) -> Exception {
    error("InvalidParameterCombinationException", message)
}

pub(super) fn put(cx: &Context<'_>, nodes: &dyn Monitoring, request: &Request) -> Response {
    let (namespace, data) = (request.get("Namespace"), request.list("MetricData"));
    request.refuse_unread()?;
    if text(namespace).starts_with(BUILTIN_PREFIX) {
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
            MetricId::new(namespace, &datum["MetricName"], &datum["Dimensions"]).key(),
            datum["Unit"].as_str().unwrap_or("None"),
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
    Ok(json!({}))
}

fn bucket_of(datum: &Value, now_s: i64) -> Result<Bucket, Exception> {
    let time_s = seconds(&datum["Timestamp"]).unwrap_or(now_s);
    if !(now_s - TIERS[2].1..=now_s + FUTURE_S_MAX).contains(&time_s) {
        return Err(invalid(
            "The parameter Timestamp must specify a time within the past 24 hours, and no more than two hours in the future.",
        ));
    }
    let number = |value: &Value| value.as_f64().unwrap_or(1.0);
    let (values, counts) = (items(&datum["Values"]), items(&datum["Counts"]));
    if values.len() > VALUES_MAX || !counts.is_empty() && counts.len() != values.len() {
        return Err(invalid(format!(
            "Values can have at most {VALUES_MAX} members, and Counts must have as many."
        )));
    }
    let parts: Vec<Bucket> = match (&datum["Value"], &datum["StatisticValues"], values) {
        (value @ Value::Number(_), Value::Null, []) => {
            vec![metric::sample(time_s, number(value), 1.0)]
        }
        (Value::Null, set @ Value::Object(_), []) => {
            vec![Bucket {
                time_s,
                count: number(&set["SampleCount"]),
                sum: number(&set["Sum"]),
                min: number(&set["Minimum"]),
                max: number(&set["Maximum"]),
            }]
        }
        (Value::Null, Value::Null, [_, ..]) => values
            .iter()
            .enumerate()
            .map(|(place, value)| {
                metric::sample(time_s, number(value), number(&datum["Counts"][place]))
            })
            .collect(),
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

/// What a request wants of one metric.
fn range(
    cx: &Context<'_>,
    request: &Request,
    id: &MetricId,
    period: &Value,
) -> Result<(SeriesRange, i64), Exception> {
    let [start_s, end_s] =
        ["StartTime", "EndTime"].map(|member| seconds(request.get(member)).unwrap_or(0));
    if start_s >= end_s {
        return Err(invalid(
            "The parameter StartTime must be less than parameter EndTime.",
        ));
    }
    let period_s = metric::check_period(period.as_i64().unwrap_or(0))?;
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

fn read(nodes: &dyn Monitoring, ranges: Vec<SeriesRange>) -> Vec<Samples> {
    let count = ranges.len();
    Samples::merge(
        nodes
            .ask_all(Ask::Series(SeriesQuery {
                ranges,
                ..SeriesQuery::default()
            }))
            .replies,
        count,
    )
}

pub(super) fn get_statistics(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: &Request,
) -> Response {
    let id = MetricId::new(
        request.get("Namespace"),
        request.get("MetricName"),
        request.get("Dimensions"),
    );
    let (range, period_s) = range(cx, request, &id, request.get("Period"))?;
    let (names, unit) = (request.list("Statistics"), request.get("Unit"));
    request.refuse_unread()?;
    let statistics = names
        .iter()
        .map(Statistic::parse)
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
    let samples = read(nodes, vec![range]).remove(0);
    let render = |bucket: &Bucket| {
        let mut shown = json!({"Timestamp": bucket.time_s, "Unit": samples.unit});
        names
            .iter()
            .zip(&statistics)
            .for_each(|(name, statistic)| shown[text(name)] = statistic.of(bucket).into());
        shown
    };
    Ok(
        json!({"Label": id.1, "Datapoints": samples.periods(start_s, period_s, unit).iter().map(render).collect::<Vec<_>>()}),
    )
}

/// The token is the number of datapoints that earlier pages had.
pub(super) fn get_data(cx: &Context<'_>, nodes: &dyn Monitoring, request: &Request) -> Response {
    let queries = request.list("MetricDataQueries");
    let ids: BTreeSet<&str> = queries.iter().map(|query| text(&query["Id"])).collect();
    if !(1..=QUERIES_MAX).contains(&queries.len()) || ids.len() < queries.len() {
        return Err(invalid(format!(
            "MetricDataQueries must have between 1 and {QUERIES_MAX} members, each with an Id of its own."
        )));
    }
    let skipped: usize = request
        .text("NextToken")
        .map_or(Ok(0), str::parse)
        .map_err(|_| error("InvalidNextToken", "The NextToken is invalid."))?;
    let page = skipped
        ..skipped.saturating_add(
            request
                .get("MaxDatapoints")
                .as_u64()
                .unwrap_or(DATAPOINTS_MAX)
                .clamp(1, DATAPOINTS_MAX) as usize,
        );
    let is_ascending = request.text("ScanBy") == Some("TimestampAscending");
    let (mut ranges, mut plans) = (Vec::new(), Vec::new());
    for query in queries {
        refuse_members(&[
            ("Expression (metric math)", !query["Expression"].is_null()),
            ("AccountId", !query["AccountId"].is_null()),
            (
                "A Period that differs from that of MetricStat",
                !query["Period"].is_null() && query["Period"] != query["MetricStat"]["Period"],
            ),
        ])?;
        let stat = &query["MetricStat"];
        let (range, period_s) =
            range(cx, request, &MetricId::of(&stat["Metric"]), &stat["Period"])?;
        plans.push((
            query,
            Statistic::parse(&stat["Stat"])?,
            range.start_s,
            period_s,
        ));
        ranges.push(range);
    }
    let (mut results, mut seen) = (Vec::new(), 0);
    for ((query, statistic, start_s, period_s), samples) in plans
        .into_iter()
        .zip(read(nodes, ranges))
        .filter(|((query, ..), _)| query["ReturnData"] != false)
    {
        let mut periods = samples.periods(start_s, period_s, &query["MetricStat"]["Unit"]);
        if !is_ascending {
            periods.reverse();
        }
        let shown: Vec<&Bucket> = (seen..)
            .zip(&periods)
            .filter(|(place, _)| page.contains(place))
            .map(|(_, bucket)| bucket)
            .collect();
        seen += periods.len();
        results.push(json!({
            "Id": query["Id"], "Label": query.get("Label").unwrap_or(&query["MetricStat"]["Metric"]["MetricName"]),
            "Timestamps": shown.iter().map(|bucket| bucket.time_s).collect::<Vec<_>>(), "Values": shown.iter().map(|bucket| statistic.of(bucket)).collect::<Vec<_>>(),
            "StatusCode": if seen > page.end { "PartialData" } else { "Complete" },
        }));
    }
    Ok(
        json!({"MetricDataResults": results, "Messages": [], "NextToken": (seen > page.end).then(|| page.end.to_string())}),
    )
}

pub(super) fn list(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: &Request,
    paging: &Paging,
) -> Response {
    let (namespace, name, filters) = (
        request.text("Namespace"),
        request.text("MetricName"),
        request.list("Dimensions"),
    );
    let since_s = request
        .text("RecentlyActive")
        .map_or(0, |_| now_s(cx) - RECENT_S);
    let query = SeriesQuery {
        prefix: MetricId::key_prefix(namespace.unwrap_or_default()),
        limit: u32::MAX,
        ..SeriesQuery::default()
    };
    let all = nodes
        .ask_all(Ask::Series(query))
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
            let has = |filter: &Value| {
                id.2.get(text(&filter["Name"]))
                    .is_some_and(|value| filter["Value"].is_null() || filter["Value"] == *value)
            };
            namespace.is_none_or(|namespace| namespace == id.0)
                && name.is_none_or(|name| name == id.1)
                && filters.iter().all(has)
        });
    let page = paging.page(Order::Ascending, found, |(_, key)| hex::encode(key))?;
    Ok(
        json!({"Metrics": page.items.iter().map(|(id, _)| id.render()).collect::<Vec<_>>(), "NextToken": page.next_token}),
    )
}
