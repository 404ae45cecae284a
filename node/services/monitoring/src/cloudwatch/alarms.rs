//! Metric alarms.

use std::collections::BTreeSet;

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_core::monitoring::ALARM;
use quorate_core::table::RowKey;
use quorate_resources::Empty;
use quorate_resources::cloudwatch::{
    Alarm, AlarmCondition, AlarmState, AlarmStatus, Comparison, HistoryItem, MissingData,
};
use quorate_services_base::access::{Need, each_named, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::records::{Changes, Record, Resource as _};
use quorate_services_base::request::{Given as _, error, validation};
use quorate_services_base::tags::pairs;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::math::Plan;
use super::metric::{self, MetricId};
use super::types::*;
use super::{alarm_changes, dashboards};

const HISTORY_MAX: usize = 20;
const SUMMARY_BYTES_MAX: usize = 255;
const PAGE_DEFAULT: usize = 50;
/// Limits the size of an alarm's row.
const QUERIES_BYTES_MAX: usize = 16 << 10;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DescribedItem {
    alarm_name: String,
    alarm_type: &'static str,
    #[serde(flatten)]
    item: HistoryItem,
}

fn alarm_arn(cx: &Context<'_>, name: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, &format!("alarm:{name}"))
}

fn find(cx: &Context<'_>, name: &str) -> Option<Record<Alarm>> {
    Record::get(cx.state, name)
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let start = alarm_arn(cx, "");
    each_named(operation, input, "*", |action, named| {
        if let Some(name) = dashboards::name_in(cx, named)
            .filter(|_| operation.resource == "{ResourceARN}")
            .or(operation
                .resource
                .starts_with("dashboard/")
                .then_some(named))
        {
            return dashboards::need(cx, action, name);
        }

        let name = named
            .strip_prefix(&start)
            .filter(|_| operation.resource == "{ResourceARN}")
            .unwrap_or(named);
        Need::new(action, alarm_arn(cx, name)).tagged(
            cx.state
                .table()
                .get(&RowKey::new(ALARM, name))
                .map(|row| &row.value.tags),
        )
    })
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    if let Some(name) = texts(input, "ResourceARN").find_map(|arn| dashboards::name_in(cx, arn)) {
        return Ok(dashboards::find(cx, name)?.key);
    }
    let name = texts(input, "ResourceARN").find_map(|arn| arn.strip_prefix(&alarm_arn(cx, "")));
    name.and_then(|name| find(cx, name))
        .map(|alarm| alarm.key)
        .ok_or_else(|| Exception::new(Kind::ResourceNotFound, "The alarm does not exist."))
}

pub(super) fn put(
    cx: &Context<'_>,
    request: PutMetricAlarmInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (name, tags) = (
        request.alarm_name.required("AlarmName")?.to_owned(),
        request.tags.clone(),
    );
    let data = parse(cx, request)?;
    // As in CloudWatch, an update keeps the state and the tags.
    let alarm = if let Some(old) = find(cx, &name) {
        let status = old.data.status.clone();
        old.replaced(Alarm { status, ..data })
    } else {
        if name.contains(|it: char| it.is_ascii_control()) {
            return Err(validation("AlarmName cannot contain control characters."));
        }
        let limit = quorate_services_base::quotas::limit(cx.state, ALARM);
        if cx.state.table().count(ALARM) >= limit {
            return Err(error(
                "LimitExceededFault",
                format!("An account can have at most {limit} alarms."),
            ));
        }
        let mut alarm = Record::new(&name, data);
        alarm.tag(pairs(&tags))?;
        alarm
    };
    changes.put(&alarm);
    Ok(Empty {})
}

pub fn check_window(period: i64, periods: i64) -> Result<(), Exception> {
    let (_, kept_s) = metric::tier(
        metric::check_period(period)?,
        period.saturating_mul(periods),
    )
    .expect("10 divides every period");
    if period.saturating_mul(periods) > kept_s {
        return Err(validation(format!(
            "EvaluationPeriods * Period must be <= {kept_s} for this Period, because metrics are kept no longer."
        )));
    }
    Ok(())
}

/// Builds an alarm from a request, in its initial state.
fn parse(cx: &Context<'_>, request: PutMetricAlarmInput) -> Result<Alarm, Exception> {
    check_metric(cx, &request)?;
    let (periods, threshold) = (
        required("EvaluationPeriods", request.evaluation_periods)?,
        required("Threshold", request.threshold)?,
    );
    let comparison = required("ComparisonOperator", request.comparison_operator)?;
    if request.datapoints_to_alarm > Some(periods) {
        return Err(validation(
            "DatapointsToAlarm must be less than or equal to EvaluationPeriods.",
        ));
    }
    if !matches!(
        request.evaluate_low_sample_count_percentile.as_deref(),
        None | Some("evaluate" | "ignore")
    ) {
        return Err(validation(
            "EvaluateLowSampleCountPercentile must be evaluate or ignore.",
        ));
    }
    let treatment = |name: String| {
        MissingData::parse(&name).ok_or_else(|| {
            validation("TreatMissingData must be breaching, notBreaching, ignore or missing.")
        })
    };
    let now = cx.now.as_epoch_seconds();
    let alarm = Alarm {
        alarm_arn: alarm_arn(cx, &request.alarm_name),
        alarm_name: request.alarm_name,
        alarm_description: request.alarm_description,
        alarm_configuration_updated_timestamp: now,
        namespace: request.namespace,
        metric_name: request.metric_name,
        dimensions: request.dimensions,
        unit: request.unit,
        statistic: request
            .statistic
            .map(|it| metric::parse_statistic(Some(&it)))
            .transpose()?,
        extended_statistic: request.extended_statistic,
        period: request.period,
        metrics: Some(request.metrics).filter(|it| !it.is_empty()),
        condition: AlarmCondition {
            treat_missing_data: request.treat_missing_data.map(treatment).transpose()?,
            comparison_operator: Comparison::parse(&comparison)
                .ok_or_else(|| Exception::unsupported("Anomaly detection"))?,
            threshold,
            evaluation_periods: periods,
            datapoints_to_alarm: request.datapoints_to_alarm,
        },
        evaluate_low_sample_count_percentile: request.evaluate_low_sample_count_percentile,
        actions_enabled: request.actions_enabled != Some(false),
        ok_actions: request.ok_actions,
        alarm_actions: request.alarm_actions,
        insufficient_data_actions: request.insufficient_data_actions,
        status: AlarmStatus {
            state_value: AlarmState::InsufficientData,
            state_reason: "Unchecked: Initial alarm creation".to_owned(),
            state_reason_data: None,
            state_updated_timestamp: now,
            state_transitioned_timestamp: now,
            history: Vec::new(),
        },
    };
    check_window(plan(&alarm)?.period_s(), periods)?;
    Ok(alarm)
}

/// The number of older periods that may be used in place of periods without data.
pub const EXTRA_PERIODS: i64 = 2;

/// The plan of an alarm that is within its budget. Earlier releases stored alarms without that check, and those are suspended.
pub fn plan(alarm: &Alarm) -> Result<Plan, Exception> {
    let plan = Plan::single(&alarm.queries())?;
    plan.check_cost(
        alarm
            .condition
            .evaluation_periods
            .saturating_add(EXTRA_PERIODS),
    )?;
    Ok(plan)
}

fn required<T>(name: &str, member: Option<T>) -> Result<T, Exception> {
    member.ok_or_else(|| validation(format!("The parameter {name} is required.")))
}

/// Checks that the request says in exactly one way what the alarm watches.
fn check_metric(cx: &Context<'_>, request: &PutMetricAlarmInput) -> Result<(), Exception> {
    let statistics = [&request.statistic, &request.extended_statistic]
        .into_iter()
        .flatten()
        .count();
    if request.metrics.is_empty() {
        required("Namespace", request.namespace.as_ref())?;
        required("MetricName", request.metric_name.as_ref())?;
        required("Statistic", (statistics > 0).then_some(()))?;
        required("Period", request.period)?;
        if statistics > 1 {
            return Err(validation(
                "Statistic and ExtendedStatistic cannot be used together.",
            ));
        }
    } else if statistics > 0
        || request.namespace.is_some()
        || request.metric_name.is_some()
        || request.period.is_some()
        || !request.dimensions.is_empty()
    {
        return Err(validation(
            "Metrics cannot be used together with Namespace, MetricName, Dimensions, Period or a statistic.",
        ));
    }
    quorate_services_base::request::check_size("Metrics", &request.metrics, QUERIES_BYTES_MAX)?;
    super::metric_data::check_account(cx, &request.metrics)
}

pub(super) fn add_history(
    alarm: &mut Alarm,
    kind: &str,
    mut history_summary: String,
    history_data: Option<String>,
    now: Millis,
) {
    history_summary.truncate(history_summary.floor_char_boundary(SUMMARY_BYTES_MAX));
    let history = &mut alarm.status.history;
    history.push(HistoryItem {
        timestamp: now.as_epoch_seconds(),
        history_item_type: kind.to_owned(),
        history_summary,
        history_data,
    });
    history.drain(..history.len().saturating_sub(HISTORY_MAX));
}

/// Sets the state. A change is added to the history.
pub fn set(alarm: &mut Alarm, state: AlarmState, reason: &str, now: Millis) {
    let (status, timestamp) = (&mut alarm.status, now.as_epoch_seconds());
    let old = std::mem::replace(&mut status.state_value, state);
    (
        status.state_reason,
        status.state_reason_data,
        status.state_updated_timestamp,
    ) = (reason.to_owned(), None, timestamp);
    if old == state {
        return;
    }
    status.state_transitioned_timestamp = timestamp;
    let data = json!({"version": "1.0", "oldState": {"stateValue": old}, "newState": {"stateValue": state, "stateReason": reason}});
    add_history(
        alarm,
        "StateUpdate",
        format!("Alarm updated from {old} to {state}"),
        Some(data.to_string()),
        now,
    );
}

pub(super) fn set_state(
    cx: &Context<'_>,
    request: SetAlarmStateInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut alarm = find(cx, request.alarm_name.required("AlarmName")?)
        .ok_or_else(|| error("ResourceNotFound", "The alarm does not exist."))?;
    let data = request.state_reason_data.given();
    if data.is_some_and(|data| serde_json::from_str::<Value>(data).is_err()) {
        return Err(error(
            "InvalidFormatFault",
            "StateReasonData is not valid JSON.",
        ));
    }
    let state = AlarmState::parse(&request.state_value)
        .ok_or_else(|| Exception::unsupported(&request.state_value))?;
    let before = alarm.data.status.clone();
    set(&mut alarm.data, state, &request.state_reason, cx.now);
    alarm.data.status.state_reason_data = data.map(str::to_owned);
    alarm_changes::queue(cx.state.applied_index(), before, &alarm.data, changes);
    changes.put(&alarm);
    Ok(Empty {})
}

/// The alarms with these names. Unknown names are ignored.
fn named(cx: &Context<'_>, names: &[String]) -> Result<Vec<Record<Alarm>>, Exception> {
    BTreeSet::from_iter(names)
        .into_iter()
        .filter_map(|name| Record::try_at(cx.state, &RowKey::new(Alarm::KIND, name)).transpose())
        .collect()
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteAlarmsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    named(cx, &request.alarm_names)?
        .iter()
        .for_each(|alarm| changes.delete(alarm));
    Ok(Empty {})
}

pub(super) fn switch_actions(
    cx: &Context<'_>,
    request: DeleteAlarmsInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    for mut alarm in named(cx, &request.alarm_names)? {
        alarm.data.actions_enabled = cx.operation == "EnableAlarmActions";
        changes.put(&alarm);
    }
    Ok(Empty {})
}

fn wants_metric_alarms(types: &[String]) -> bool {
    types.is_empty() || types.iter().any(|kind| kind == "MetricAlarm")
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeAlarmsInput,
    paging: &Paging,
) -> Result<DescribeAlarmsOutput, Exception> {
    let candidates: Box<dyn Iterator<Item = Record<Alarm>>> = match (
        &request.alarm_names[..],
        request.alarm_name_prefix.or_empty(),
    ) {
        ([], prefix) => Box::new(Record::resumed(cx.state, prefix, paging)),
        (names, "") => Box::new(named(cx, names)?.into_iter()),
        _ => {
            return Err(validation(
                "AlarmNames and AlarmNamePrefix cannot be used together.",
            ));
        }
    };
    let found = candidates.map(|alarm| alarm.data).filter(|alarm| {
        wants_metric_alarms(&request.alarm_types)
            && request
                .state_value
                .given()
                .is_none_or(|state| alarm.status.state_value.as_str() == state)
            && request
                .action_prefix
                .given()
                .is_none_or(|prefix| alarm.actions().any(|one| one.starts_with(prefix)))
    });
    let page = paging.page_of(PAGE_DEFAULT, Order::Ascending, found, |alarm| {
        alarm.alarm_name.clone()
    })?;
    Ok(DescribeAlarmsOutput {
        metric_alarms: page.items,
        composite_alarms: Vec::new(),
        next_token: page.next_token,
    })
}

pub(super) fn describe_for_metric(
    cx: &Context<'_>,
    request: DescribeAlarmsForMetricInput,
) -> Result<DescribeAlarmsForMetricOutput, Exception> {
    let id = MetricId::new(
        &request.namespace,
        &request.metric_name,
        &request.dimensions,
    );
    let found = Record::<Alarm>::list(cx.state, "")
        .map(|alarm| alarm.data)
        .filter(|alarm| {
            MetricId::of(alarm) == id
                && request
                    .statistic
                    .given()
                    .is_none_or(|name| Some(name) == alarm.statistic.map(|it| it.as_str()))
                && (request.extended_statistic.is_none()
                    || request.extended_statistic == alarm.extended_statistic)
                && (request.period.is_none() || request.period == alarm.period)
                && (request.unit.is_none() || request.unit == alarm.unit)
        });
    Ok(DescribeAlarmsForMetricOutput {
        metric_alarms: found.collect(),
    })
}

pub(super) fn describe_history(
    cx: &Context<'_>,
    request: DescribeAlarmHistoryInput,
    paging: &Paging,
) -> Result<DescribeAlarmHistoryOutput, Exception> {
    let (name, kind) = (
        request.alarm_name.given(),
        request.history_item_type.given(),
    );
    let (times, mut found) = (
        request.start_date.unwrap_or(0.0)..=request.end_date.unwrap_or(f64::MAX),
        Vec::new(),
    );
    let alarms = Record::<Alarm>::list(cx.state, name.unwrap_or_default());
    for Record { data: alarm, .. } in alarms.filter(|alarm| {
        wants_metric_alarms(&request.alarm_types) && name.is_none_or(|name| name == alarm.id())
    }) {
        for (place, item) in alarm.status.history.into_iter().enumerate() {
            if times.contains(&item.timestamp)
                && kind.is_none_or(|kind| item.history_item_type == kind)
            {
                let key = format!("{:017.3} {place:02} {}", item.timestamp, alarm.alarm_name);
                found.push((
                    key,
                    DescribedItem {
                        alarm_name: alarm.alarm_name.clone(),
                        alarm_type: "MetricAlarm",
                        item,
                    },
                ));
            }
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    let order = if request.scan_by.given() == Some("TimestampAscending") {
        Order::Ascending
    } else {
        Order::Descending
    };
    if order == Order::Descending {
        found.reverse();
    }
    let page = paging.page(order, found.into_iter(), |(key, _)| key.clone())?;
    Ok(DescribeAlarmHistoryOutput {
        alarm_history_items: page.items.into_iter().map(|(_, item)| item).collect(),
        next_token: page.next_token,
    })
}
