//! GetMetricData.

use std::sync::LazyLock;

use quorate_aws::exception::Exception;
use quorate_resources::cloudwatch::MetricQuery;
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::request::{Given as _, error};
use regex::{Captures, Regex};

use super::math::{Plan, TimeSeries, Window};
use super::metric::{MetricId, Samples, invalid};
use super::metrics::{now_s, read, time_range, window};
use super::types::{GetMetricDataInput, GetMetricDataOutput, MetricDataResult};

/// CloudWatch's limits.
const QUERIES_MAX: usize = 500;
const DATAPOINTS_MAX: i64 = 100_800;
/// A query's label is repeated for each of its time series, and its placeholders can make it longer.
const LABEL_BYTES_MAX: usize = 4096;
const ALL_LABELS_BYTES_MAX: usize = 16 << 20;

/// The placeholders of a label that Quorate fills in.
static PLACEHOLDER: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\$\{(?:LABEL|PROP\('(MetricName|Namespace|Dim\.[^']+)'\))\}").expect("it is valid")
});

/// The pagination token is the number of datapoints on the earlier pages.
pub(super) async fn get(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: GetMetricDataInput,
) -> Result<GetMetricDataOutput, Exception> {
    let queries = &request.metric_data_queries;
    if !(1..=QUERIES_MAX).contains(&queries.len()) {
        return Err(invalid(format!(
            "MetricDataQueries must have between 1 and {QUERIES_MAX} members."
        )));
    }
    if queries
        .iter()
        .filter_map(|it| it.label.as_ref())
        .any(|it| it.len() > LABEL_BYTES_MAX)
    {
        return Err(invalid(format!(
            "A Label can have at most {LABEL_BYTES_MAX} bytes."
        )));
    }
    check_account(cx, queries)?;
    let page = requested_page(&request)?;
    let _no_label_has_a_time = request.label_options.as_ref().map(|it| &it.timezone);
    let times = time_range([request.start_time, request.end_time])?;
    let plan = Plan::new(queries)?;
    let now_s = now_s(cx);
    let window = move |period_s| window(now_s, times, period_s);
    let samples = read(nodes, plan.ranges(&window)).await;
    let (sender, receiver) = std::sync::mpsc::channel();
    let work = move || drop(sender.send(answer(&request, page, &plan, &window, &samples)));
    nodes.compute(Box::new(work)).await;
    let answer = receiver.try_recv();
    answer.map_err(|_| Exception::server("The queries were not evaluated. Try again."))?
}

fn answer(
    request: &GetMetricDataInput,
    page: std::ops::Range<usize>,
    plan: &Plan,
    window: &dyn Fn(i64) -> Window,
    samples: &[Samples],
) -> Result<GetMetricDataOutput, Exception> {
    let mut computed = plan.results(window, samples)?;
    let (mut results, mut seen, mut label_bytes) = (Vec::new(), 0, 0);
    for query in &request.metric_data_queries {
        let (all, is_array) = computed.remove(query.id.as_str()).unwrap_or_default();
        for series in all {
            let mut points = Vec::from_iter(&series.points);
            if request.scan_by.given() != Some("TimestampAscending") {
                points.reverse();
            }
            let shown = (seen..)
                .zip(&points)
                .filter(|(place, _)| page.contains(place));
            let (timestamps, values) = shown
                .map(|(_, (time_s, value))| (**time_s as f64, **value))
                .unzip();
            seen += points.len();
            let label = label(query, &series, is_array);
            label_bytes += label.len();
            if label_bytes > ALL_LABELS_BYTES_MAX {
                let mib = ALL_LABELS_BYTES_MAX >> 20;
                return Err(invalid(format!(
                    "The labels of the results exceed {mib} MiB."
                )));
            }
            results.push(MetricDataResult {
                id: query.id.clone(),
                label: Some(label),
                timestamps,
                values,
                status_code: if seen > page.end {
                    "PartialData"
                } else {
                    "Complete"
                }
                .to_owned(),
            });
        }
    }
    Ok(GetMetricDataOutput {
        metric_data_results: results,
        messages: Vec::new(),
        next_token: (seen > page.end).then(|| page.end.to_string()),
    })
}

pub(super) fn check_account(cx: &Context<'_>, queries: &[MetricQuery]) -> Result<(), Exception> {
    let mut accounts = queries.iter().filter_map(|it| it.account_id.as_ref());
    match accounts.any(|it| *it != cx.arn_scope.account) {
        true => Err(Exception::unsupported("AccountId")),
        false => Ok(()),
    }
}

/// The positions of the page's datapoints, counted across all queries.
fn requested_page(request: &GetMetricDataInput) -> Result<std::ops::Range<usize>, Exception> {
    let token = request.next_token.given().map_or(Ok(0), str::parse);
    let skipped: usize =
        token.map_err(|_| error("InvalidNextToken", "The NextToken is invalid."))?;
    let size = request
        .max_datapoints
        .unwrap_or(DATAPOINTS_MAX)
        .clamp(1, DATAPOINTS_MAX) as usize;
    Ok(skipped..skipped.saturating_add(size))
}

/// The results of an array share their id, so their labels have to tell them apart.
fn label(query: &MetricQuery, series: &TimeSeries, is_array: bool) -> String {
    let metric = series.metric.as_deref();
    let own = match metric {
        Some(MetricId(_, name, dimensions)) if is_array => {
            Vec::from_iter(dimensions.values().chain([name]).map(String::as_str)).join(" ")
        }
        Some(id) if query.metric_stat.is_some() => id.name().to_owned(),
        _ => query.id.clone(),
    };
    let fill = |found: &Captures<'_>| match (found.get(1).map(|it| it.as_str()), metric) {
        (Some("Namespace"), Some(id)) => id.0.clone(),
        (Some("MetricName"), Some(id)) => id.1.clone(),
        (Some(dimension), Some(id)) => {
            id.2.get(&dimension["Dim.".len()..])
                .cloned()
                .unwrap_or_default()
        }
        (Some(_), None) => String::new(),
        (None, _) => own.clone(),
    };
    match query.label.given() {
        None => own,
        Some(label) if is_array && !PLACEHOLDER.is_match(label) => format!("{label} {own}"),
        Some(label) => PLACEHOLDER.replace_all(label, fill).into_owned(),
    }
}
