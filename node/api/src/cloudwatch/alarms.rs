//! Metric alarms. A row is the alarm as DescribeAlarms shows it, with its last state changes under `History`.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_core::monitoring::ALARM;
use quorate_core::table::RowKey;
use serde_json::{Map, Value, json};

use super::metric::{self, MetricId, Statistic};
use crate::access::{Need, each_named};
use crate::context::Context;
use crate::operation::Operation;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, items, items_mut, text, validation};

const HISTORY_MAX: usize = 20;
const PAGE_DEFAULT: usize = 50;
/// The list of actions for each state.
const ACTIONS: [(&str, &str); 3] = [
    ("OK", "OKActions"),
    ("ALARM", "AlarmActions"),
    ("INSUFFICIENT_DATA", "InsufficientDataActions"),
];
const REQUIRED: [&str; 7] = [
    "Namespace",
    "MetricName",
    "Statistic",
    "Period",
    "EvaluationPeriods",
    "Threshold",
    "ComparisonOperator",
];
/// `EvaluateLowSampleCountPercentile` concerns only percentiles, and Terraform sends it back.
const OPTIONAL: [&str; 5] = [
    "AlarmDescription",
    "Unit",
    "DatapointsToAlarm",
    "TreatMissingData",
    "EvaluateLowSampleCountPercentile",
];
const STATE: [&str; 6] = [
    "StateValue",
    "StateReason",
    "StateReasonData",
    "StateUpdatedTimestamp",
    "StateTransitionedTimestamp",
    "History",
];

pub(crate) type Alarm = Record<Value>;

fn alarm_arn(cx: &Context<'_>, name: &str) -> String {
    arn::regional(cx.arn_scope, super::NAME, &format!("alarm:{name}"))
}

fn find(cx: &Context<'_>, name: &str) -> Option<Alarm> {
    Record::at(cx.state, &RowKey::new(ALARM, name))
}

pub(crate) fn all<'a>(cx: &Context<'a>, prefix: &'a str) -> impl Iterator<Item = Alarm> + use<'a> {
    cx.state.table().resources(ALARM, prefix).map(Record::of)
}

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let start = alarm_arn(cx, "");
    each_named(operation, input, "*", |action, named| {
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
    let name = text(&input["ResourceARN"]).strip_prefix(&alarm_arn(cx, ""));
    name.and_then(|name| find(cx, name))
        .map(|alarm| alarm.key)
        .ok_or_else(|| Exception::new(Kind::ResourceNotFound, "The alarm does not exist."))
}

pub(super) fn put(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (name, tags) = (request.required("AlarmName")?, request.tags());
    let mut data = json!({
        "AlarmName": name, "AlarmArn": alarm_arn(cx, name), "AlarmConfigurationUpdatedTimestamp": cx.now.as_epoch_seconds(),
        "ActionsEnabled": *request.get("ActionsEnabled") != false,
    });
    for member in REQUIRED.into_iter().chain(OPTIONAL) {
        data[member] = request.get(member).clone();
    }
    for member in ACTIONS
        .map(|(_, member)| member)
        .into_iter()
        .chain(["Dimensions"])
    {
        data[member] = request.list(member).into();
    }
    request.refuse_unread()?;
    check(&data)?;
    // As in CloudWatch, an update keeps the state and the tags.
    let alarm = if let Some(old) = find(cx, name) {
        STATE
            .into_iter()
            .for_each(|member| data[member] = old.data[member].clone());
        old.replaced(data)
    } else {
        if cx.state.table().count(ALARM) >= crate::quotas::limit(cx.state, ALARM) {
            return Err(error(
                "LimitExceededFault",
                format!(
                    "An account can have at most {} alarms.",
                    crate::quotas::limit(cx.state, ALARM)
                ),
            ));
        }
        set(
            &mut data,
            "INSUFFICIENT_DATA",
            "Unchecked: Initial alarm creation",
            cx.now,
        );
        let mut alarm = Record::with_key(RowKey::new(ALARM, name), data);
        alarm.tag(tags)?;
        alarm
    };
    changes.put(&alarm);
    Ok(json!({}))
}

fn check(alarm: &Value) -> Result<(), Exception> {
    if let Some(member) = REQUIRED.into_iter().find(|member| alarm[member].is_null()) {
        return Err(validation(format!("The parameter {member} is required.")));
    }
    Statistic::parse(&alarm["Statistic"])?;
    let number = |member: &str| alarm[member].as_i64().unwrap_or(0);
    let (period_s, periods) = (
        metric::check_period(number("Period"))?,
        number("EvaluationPeriods"),
    );
    let (_, kept_s) = metric::tier(period_s, period_s * periods).expect("10 divides every period");
    Err(if period_s * periods > kept_s {
        validation(format!(
            "EvaluationPeriods * Period must be <= {kept_s} for this Period, because metrics are kept no longer."
        ))
    } else if number("DatapointsToAlarm") > periods {
        validation("DatapointsToAlarm must be less than or equal to EvaluationPeriods.")
    } else if !matches!(
        alarm["TreatMissingData"].as_str(),
        None | Some("breaching" | "notBreaching" | "ignore" | "missing")
    ) {
        validation("TreatMissingData must be breaching, notBreaching, ignore or missing.")
    } else if ["Upper", "Lower"]
        .iter()
        .any(|band| text(&alarm["ComparisonOperator"]).contains(band))
    {
        Exception::unsupported("Anomaly detection")
    } else {
        return Ok(());
    })
}

/// The ARNs of the enabled actions of the alarm's state.
pub(crate) fn current_actions(alarm: &Value) -> impl Iterator<Item = &str> {
    ACTIONS
        .iter()
        .filter(|(state, _)| alarm["ActionsEnabled"] == true && alarm["StateValue"] == *state)
        .flat_map(|(_, member)| items(&alarm[member]))
        .map(text)
}

/// Whether an action of any state is `arn`.
pub(crate) fn has_action(alarm: &Value, arn: &str) -> bool {
    ACTIONS
        .iter()
        .any(|(_, member)| items(&alarm[member]).iter().any(|one| one == arn))
}

/// Sets the state. A change is added to the history, with the actions that it does not run.
pub(super) fn set(alarm: &mut Value, state: &str, reason: &str, now: Millis) {
    let (old, time) = (alarm["StateValue"].clone(), now.as_epoch_seconds());
    (
        alarm["StateValue"],
        alarm["StateReason"],
        alarm["StateUpdatedTimestamp"],
    ) = (state.into(), reason.into(), time.into());
    alarm["StateReasonData"] = Value::Null;
    if old == state {
        return;
    }
    alarm["StateTransitionedTimestamp"] = time.into();
    let Some(old) = old.as_str() else { return };
    let data = json!({"version": "1.0", "oldState": {"stateValue": old}, "newState": {"stateValue": state, "stateReason": reason}});
    let mut added = vec![
        json!({"Timestamp": time, "HistoryItemType": "StateUpdate", "HistorySummary": format!("Alarm updated from {old} to {state}"), "HistoryData": data.to_string()}),
    ];
    if current_actions(alarm).any(|arn| !arn.contains(":scalingPolicy:")) {
        added.push(json!({"Timestamp": time, "HistoryItemType": "Action", "HistorySummary": "The actions were not executed: Quorate runs only those that are scaling policies"}));
    }
    let history = items_mut(&mut alarm["History"]);
    history.append(&mut added);
    history.drain(..history.len().saturating_sub(HISTORY_MAX));
}

pub(super) fn set_state(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut alarm = find(cx, request.required("AlarmName")?)
        .ok_or_else(|| error("ResourceNotFound", "The alarm does not exist."))?;
    let data = request.text("StateReasonData");
    if data.is_some_and(|data| serde_json::from_str::<Value>(data).is_err()) {
        return Err(error(
            "InvalidFormatFault",
            "StateReasonData is not valid JSON.",
        ));
    }
    set(
        &mut alarm.data,
        request.required("StateValue")?,
        text(request.get("StateReason")),
        cx.now,
    );
    alarm.data["StateReasonData"] = data.into();
    changes.put(&alarm);
    Ok(json!({}))
}

/// Those of the request's `AlarmNames` that exist.
fn named(cx: &Context<'_>, request: &Request) -> Vec<Alarm> {
    let names: std::collections::BTreeSet<&str> = request.texts("AlarmNames").into_iter().collect();
    names
        .into_iter()
        .filter_map(|name| find(cx, name))
        .collect()
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    named(cx, request)
        .iter()
        .for_each(|alarm| changes.delete(alarm));
    Ok(json!({}))
}

pub(super) fn switch_actions(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    for mut alarm in named(cx, request) {
        alarm.data["ActionsEnabled"] = (cx.operation == "EnableAlarmActions").into();
        changes.put(&alarm);
    }
    Ok(json!({}))
}

fn render(mut alarm: Alarm) -> Value {
    alarm.data["History"] = Value::Null;
    alarm.data
}

fn wants_metric_alarms(request: &Request) -> bool {
    let types = request.texts("AlarmTypes");
    types.is_empty() || types.contains(&"MetricAlarm")
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (prefix, state, action) = (
        text(request.get("AlarmNamePrefix")),
        request.text("StateValue"),
        request.text("ActionPrefix"),
    );
    let candidates: Box<dyn Iterator<Item = Alarm>> = match request.list("AlarmNames") {
        [] => Box::new(all(cx, prefix)),
        _ if prefix.is_empty() => Box::new(named(cx, request).into_iter()),
        _ => {
            return Err(validation(
                "AlarmNames and AlarmNamePrefix cannot be used together.",
            ));
        }
    };
    let is_wanted = wants_metric_alarms(request);
    let found = candidates.filter(|alarm| {
        let mut actions = ACTIONS
            .iter()
            .flat_map(|(_, member)| items(&alarm.data[member]));
        is_wanted
            && state.is_none_or(|state| alarm.data["StateValue"] == state)
            && action.is_none_or(|prefix| actions.any(|one| text(one).starts_with(prefix)))
    });
    let page = paging.page_of(PAGE_DEFAULT, Order::Ascending, found, |alarm| {
        alarm.id().to_owned()
    })?;
    Ok(
        json!({"MetricAlarms": page.items.into_iter().map(render).collect::<Vec<_>>(), "CompositeAlarms": [], "NextToken": page.next_token}),
    )
}

pub(super) fn describe_for_metric(cx: &Context<'_>, request: &Request) -> Response {
    let id = MetricId::new(
        request.get("Namespace"),
        request.get("MetricName"),
        request.get("Dimensions"),
    );
    let filters = ["Statistic", "Period", "Unit"].map(|member| (member, request.get(member)));
    let found = all(cx, "").filter(|alarm| {
        MetricId::of(&alarm.data) == id
            && filters
                .iter()
                .all(|(member, wanted)| wanted.is_null() || alarm.data[member] == **wanted)
    });
    Ok(json!({"MetricAlarms": found.map(render).collect::<Vec<_>>()}))
}

pub(super) fn describe_history(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (name, kind, is_wanted) = (
        request.text("AlarmName"),
        request.text("HistoryItemType"),
        wants_metric_alarms(request),
    );
    let times = request.get("StartDate").as_f64().unwrap_or(0.0)
        ..=request.get("EndDate").as_f64().unwrap_or(f64::MAX);
    let mut found = Vec::new();
    for alarm in all(cx, name.unwrap_or_default())
        .filter(|alarm| is_wanted && name.is_none_or(|name| name == alarm.id()))
    {
        for (place, mut item) in items(&alarm.data["History"]).iter().cloned().enumerate() {
            let time = item["Timestamp"].as_f64().unwrap_or(0.0);
            if times.contains(&time) && kind.is_none_or(|kind| item["HistoryItemType"] == kind) {
                (item["AlarmName"], item["AlarmType"]) = (alarm.id().into(), "MetricAlarm".into());
                found.push((format!("{time:017.3} {place:02} {}", alarm.id()), item));
            }
        }
    }
    found.sort_by(|(a, _), (b, _)| a.cmp(b));
    let order = if request.text("ScanBy") == Some("TimestampAscending") {
        Order::Ascending
    } else {
        Order::Descending
    };
    if order == Order::Descending {
        found.reverse();
    }
    let page = paging.page(order, found.into_iter(), |(key, _)| key.clone())?;
    Ok(
        json!({"AlarmHistoryItems": page.items.into_iter().map(|(_, item)| item).collect::<Vec<_>>(), "NextToken": page.next_token}),
    )
}
