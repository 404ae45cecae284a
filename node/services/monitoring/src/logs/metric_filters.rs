//! Metric filters. The node that receives a block of log events turns the matching events into metric samples.

use std::collections::BTreeMap;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::State;
use quorate_logstore::{Pattern, visit_lines};
use quorate_proto::monitoring::{Block, Series};
use quorate_resources::Empty;
use quorate_resources::cloudwatch::Dimension;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, check_size};
use serde::{Deserialize, Serialize};

use super::types::*;
use super::{groups, rows};
use crate::cloudwatch::Points;
use crate::cloudwatch::metric::{self, MetricId};

/// CloudWatch's limits: for a group, and for a filter.
const FILTERS_MAX: usize = 100;
const DIMENSIONS_MAX: usize = 3;
const DIMENSION_BYTES_MAX: usize = 255;

/// A metric filter. The row's id is the group's name, a space and the filter's name.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MetricFilter {
    filter_name: String,
    filter_pattern: String,
    log_group_name: String,
    creation_time: u64,
    metric_transformations: Vec<Transformation>,
}

impl Resource for MetricFilter {
    const KIND: &'static str = "logs:metric-filter";
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Transformation {
    metric_name: String,
    metric_namespace: String,
    /// A number or a selector.
    metric_value: String,
    default_value: Option<f64>,
    /// Each name with its selector.
    dimensions: Option<BTreeMap<String, String>>,
    unit: Option<String>,
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|value: &f64| value.abs() < 1e100)
}

impl Transformation {
    fn check(&self, pattern: &Pattern) -> Result<(), Exception> {
        check_size("A metric transformation", self, 2048)?;
        let selectors = Vec::from_iter(self.dimensions.iter().flat_map(BTreeMap::values));
        Err(Exception::invalid_parameter(
            if self.metric_name.is_empty()
                || self.metric_namespace.is_empty()
                || self.metric_namespace.starts_with(metric::BUILTIN_PREFIX)
            {
                "A metric needs a name, and a namespace that does not begin with AWS/."
            } else if number(&self.metric_value).is_none()
                && !pattern.can_select(&self.metric_value)
            {
                "Invalid metric transformation: metric value must be a number, or a field of the filter pattern"
            } else if selectors.len() > DIMENSIONS_MAX
                || !selectors.iter().all(|it| pattern.can_select(it))
            {
                "Invalid metric transformation: at most 3 dimensions, each a field of a JSON or space-delimited filter pattern"
            } else if !selectors.is_empty() && self.default_value.is_some() {
                "Invalid metric transformation: dimensions and default value are mutually exclusive properties"
            } else {
                return Ok(());
            },
        ))
    }

    /// The sample for one event, or `None` if the event lacks a selected field.
    fn sample(&self, pattern: &Pattern, message: &[u8], time_s: i64) -> Option<Series> {
        let value = if pattern.matches(message) {
            number(&self.metric_value)
                .or_else(|| number(&pattern.select(message, &self.metric_value)?))
        } else {
            self.default_value
        }?;
        let dimension = |(name, selector): (&String, &String)| {
            Some(Dimension {
                name: name.clone(),
                value: pattern
                    .select(message, selector)
                    .filter(|it| (1..=DIMENSION_BYTES_MAX).contains(&it.len()))?,
            })
        };
        let dimensions: Vec<_> = self
            .dimensions
            .iter()
            .flatten()
            .map(dimension)
            .collect::<Option<_>>()?;
        Some(Series {
            key: MetricId::new(&self.metric_namespace, &self.metric_name, &dimensions).key(),
            unit: self.unit.given().unwrap_or("None").to_owned(),
            buckets: vec![metric::binned_sample(time_s, value, 1.0)],
            ..Series::default()
        })
    }
}

/// Whether any group has a filter.
#[must_use]
pub fn exist(state: &State) -> bool {
    state.table().count(MetricFilter::KIND) > 0
}

/// The samples of these blocks, at the times of their events.
#[must_use]
pub fn samples(state: &State, blocks: &[Block]) -> Vec<Series> {
    let (mut points, mut by_group) = (Points::default(), BTreeMap::new());
    for (block, source) in blocks
        .iter()
        .filter_map(|block| Some((block, block.header.as_ref()?.source.as_ref()?)))
    {
        let compile = |mut it: Record<MetricFilter>| {
            Some((
                Pattern::parse(&it.data.filter_pattern).ok()?,
                it.data.metric_transformations.pop()?,
            ))
        };
        let filters = by_group.entry(&source.group).or_insert_with(|| {
            Vec::from_iter(Record::list(state, &format!("{} ", source.group)).filter_map(compile))
        });
        if filters.is_empty() {
            continue;
        }
        // A malformed block has no events.
        let _ = visit_lines(block, |line| {
            let each = filters
                .iter()
                .filter(|_| !line.message.is_empty())
                .filter_map(|(pattern, it)| it.sample(pattern, line.message, line.time_ms / 1000));
            each.for_each(|series| points.add_series(series));
        });
    }
    points.into_series()
}

fn parse(pattern: &str) -> Result<Pattern, Exception> {
    Pattern::parse(pattern).map_err(|why| {
        Exception::invalid_parameter(format!("Invalid metric filter pattern: {why}"))
    })
}

pub(super) fn put(
    cx: &Context<'_>,
    request: PutMetricFilterRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (group, pattern) = (
        rows::find(cx, &request.log_group_name)?,
        parse(&request.filter_pattern)?,
    );
    request
        .metric_transformations
        .iter()
        .try_for_each(|it| it.check(&pattern))?;
    let id = format!("{} {}", group.id(), request.filter_name);
    if cx
        .state
        .table()
        .referrers_of_kind(&group.key, MetricFilter::KIND)
        .filter(|row| row.key.id != id)
        .count()
        >= FILTERS_MAX
    {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!("A log group can have at most {FILTERS_MAX} metric filters."),
        ));
    }
    let mut record = Record::upsert(
        cx.state,
        &id,
        MetricFilter {
            filter_name: request.filter_name,
            filter_pattern: request.filter_pattern,
            log_group_name: group.key.id.clone(),
            creation_time: cx.now.0,
            metric_transformations: request.metric_transformations,
        },
    );
    record.references = vec![group.key];
    changes.put(&record);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteMetricFilterRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let id = format!(
        "{} {}",
        rows::find(cx, &request.log_group_name)?.id(),
        request.filter_name
    );
    changes.delete(
        &Record::<MetricFilter>::get(cx.state, &id)
            .ok_or_else(|| rows::not_found("metric filter"))?,
    );
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeMetricFiltersRequest,
    paging: &Paging,
) -> Result<DescribeMetricFiltersResponse, Exception> {
    let prefix = request
        .log_group_name
        .map(|name| rows::find(cx, &name))
        .transpose()?
        .map(|group| group.key.id + " ")
        .unwrap_or_default();
    let is_wanted = |it: &Transformation| {
        request
            .metric_name
            .given()
            .is_none_or(|name| name == it.metric_name)
            && request
                .metric_namespace
                .given()
                .is_none_or(|name| name == it.metric_namespace)
    };
    let found = Record::<MetricFilter>::list(cx.state, &prefix).filter(|it| {
        it.data
            .filter_name
            .starts_with(request.filter_name_prefix.or_empty())
            && it.data.metric_transformations.iter().any(is_wanted)
    });
    let page = paging.page_of(groups::PAGE_DEFAULT, Order::Ascending, found, |it| {
        it.key.id.clone()
    })?;
    Ok(DescribeMetricFiltersResponse {
        metric_filters: page.items.into_iter().map(|it| it.data).collect(),
        next_token: page.next_token,
    })
}

pub(super) fn test(
    _: &Context<'_>,
    request: TestMetricFilterRequest,
) -> Result<TestMetricFilterResponse, Exception> {
    let pattern = parse(&request.filter_pattern)?;
    let found = (1..)
        .zip(request.log_event_messages)
        .filter(|(_, message)| pattern.matches(message.as_bytes()));
    let matches = found.map(|(number, message)| MetricFilterMatchRecord {
        extracted_values: pattern.fields(message.as_bytes()),
        event_number: Some(number),
        event_message: Some(message),
    });
    Ok(TestMetricFilterResponse {
        matches: matches.collect(),
    })
}
