//! Processes an alarm's change of state: sends messages to its topics, and an event to the EventBridge rules.
//!
//! The change is a row that is written in the same transaction as the alarm, and deleted in the same transaction as its effects.
//! So it is processed exactly once, even if the leader changes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::time::timestamp;
use quorate_core::Millis;
use quorate_resources::cloudwatch::{Alarm, AlarmStatus, MetricStat};
use quorate_resources::without_nulls;
use quorate_services_automation::automation::runs::RunHistory;
use quorate_services_automation::automation::timer::time_of;
use quorate_services_automation::events::pattern::Pattern;
use quorate_services_automation::events::rules::{self, Rule};
use quorate_services_base::context::Context;
use quorate_services_base::event::Envelope;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::derived_uuid;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::alarms::add_history;
use crate::sns::publish::{SUBJECT_CHARS_MAX, for_alarm};

const BURST_WAIT_MS: u64 = 60_000;
const FAILED: &str = "Failed to execute action";

/// A change of state that is not fully processed yet. The row's id is a log index and the alarm's name.
#[derive(Serialize, Deserialize)]
pub struct AlarmChange {
    alarm: Alarm,
    before: AlarmStatus,
    /// The last rule that got the event. `None` until the actions have run.
    after_rule: Option<String>,
}

impl Resource for AlarmChange {
    const KIND: &'static str = "cloudwatch:alarm-change";
}

/// Queues a change, unless the alarm's state is the same as in `before`. `place` is the applied index, which orders the changes.
pub fn queue(place: u64, mut before: AlarmStatus, alarm: &Alarm, changes: &mut Changes) {
    if before.state_value == alarm.status.state_value {
        return;
    }
    let mut alarm = alarm.clone();
    (alarm.status.history, before.history) = Default::default();
    let mut record = Record::new(
        &format!("{place:016} {}", alarm.alarm_name),
        AlarmChange {
            alarm,
            before,
            after_rule: None,
        },
    );
    record.due_at = Some(Millis(0));
    changes.put(&record);
}

/// Processes one step, which fits into a log entry. A step either runs the alarm's actions, or queues the runs of the next matching rule.
pub fn advance(cx: &Context<'_>, mut record: Record<AlarmChange>, changes: &mut Changes) {
    let Some(after) = record.data.after_rule.replace(String::new()) else {
        record.data.run_actions(cx, changes);
        return changes.put(&record);
    };
    let event = record.data.event(
        cx,
        &derived_uuid(format_args!("{} {}", cx.cluster_id, record.id())),
    );
    let matches = |text: &str| Pattern::parse(text).is_ok_and(|pattern| pattern.matches(&event));
    let Some(rule) = Record::<Rule>::list(cx.state, "")
        .find(|rule| rule.key.id > after && rule.data.active_pattern().is_some_and(matches))
    else {
        return changes.delete(&record);
    };
    let mut history = RunHistory::of(cx.state, &rules::source(rule.id()));
    // In a burst, wait for the rule's earlier runs, which have not been executed yet.
    if !history.has_room(rule.data.targets.len()) && record.due_at == Some(Millis(0)) {
        (record.data.after_rule, record.due_at) =
            (Some(after), Some(cx.now.plus_ms(BURST_WAIT_MS)));
        return changes.put(&record);
    }
    for invocation in rule.data.invocations(&event) {
        let run = history.add(cx.now, cx.now, invocation, changes);
        changes.put(&run);
    }
    changes.expect(&rule);
    record.data.after_rule = Some(rule.key.id);
    changes.put(&record);
}

/// The failed action of the alarm's last change, unless the alarm was reconfigured since.
pub fn failed_action(alarm: &Alarm) -> Option<&str> {
    let actions = alarm.status.history.iter().rev().take_while(|item| {
        item.history_item_type == "Action"
            && item.timestamp >= alarm.alarm_configuration_updated_timestamp
    });
    actions
        .map(|item| item.history_summary.as_str())
        .find(|summary| summary.starts_with(FAILED))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventDetail<'a> {
    alarm_name: &'a str,
    state: EventState<'a>,
    previous_state: EventState<'a>,
    configuration: EventConfiguration<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventState<'a> {
    value: String,
    reason: &'a str,
    reason_data: Option<&'a str>,
    timestamp: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventConfiguration<'a> {
    description: Option<&'a str>,
    metrics: Vec<EventQuery>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventQuery {
    id: String,
    return_data: bool,
    metric_stat: Option<EventStat>,
    expression: Option<String>,
    label: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventStat {
    metric: EventMetric,
    period: Option<i64>,
    stat: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EventMetric {
    namespace: Option<String>,
    name: Option<String>,
    dimensions: BTreeMap<String, String>,
}

impl<'a> From<&'a AlarmStatus> for EventState<'a> {
    fn from(status: &'a AlarmStatus) -> Self {
        Self {
            value: status.state_value.to_string(),
            reason: &status.state_reason,
            reason_data: status.state_reason_data.as_deref(),
            timestamp: time_text(status.state_transitioned_timestamp),
        }
    }
}

impl From<MetricStat> for EventStat {
    fn from(given: MetricStat) -> Self {
        let dimensions = given.metric.dimensions.into_iter();
        let metric = EventMetric {
            namespace: given.metric.namespace,
            name: given.metric.metric_name,
            dimensions: dimensions.map(|one| (one.name, one.value)).collect(),
        };
        Self {
            metric,
            period: given.period,
            stat: given.stat,
        }
    }
}

/// The condition of an alarm, in the message to a topic.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Trigger<'a> {
    metric_name: Option<&'a str>,
    namespace: Option<&'a str>,
    statistic_type: &'static str,
    statistic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extended_statistic: Option<&'a str>,
    unit: Option<&'a str>,
    period: i64,
    dimensions: Vec<TriggerDimension<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metrics: Option<Value>,
    evaluation_periods: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    datapoints_to_alarm: Option<i64>,
    comparison_operator: &'static str,
    threshold: f64,
    treat_missing_data: &'static str,
    evaluate_low_sample_count_percentile: &'static str,
}

#[derive(Serialize)]
struct TriggerDimension<'a> {
    name: &'a str,
    value: &'a str,
}

fn time_text(epoch_s: f64) -> String {
    format!("{:.3}", timestamp(time_of(epoch_s))).replace('Z', "+0000")
}

impl AlarmChange {
    /// Runs the alarm's actions. Scaling policies are left to the autoscaling controller.
    fn run_actions(&self, cx: &Context<'_>, changes: &mut Changes) {
        let (alarm, mut stored) = (
            &self.alarm,
            Record::<Alarm>::get(cx.state, &self.alarm.alarm_name),
        );
        let subject: String = format!(
            "{}: \"{}\" in {}",
            alarm.status.state_value, alarm.alarm_name, cx.arn_scope.region
        )
        .chars()
        .take(SUBJECT_CHARS_MAX)
        .collect();
        let actions = BTreeSet::from_iter(
            alarm
                .current_actions()
                .iter()
                .filter(|arn| !arn.contains(":scalingPolicy:")),
        );
        for arn in &actions {
            let result = match arn.split(':').nth(2) {
                Some("sns") => for_alarm(
                    cx,
                    (&alarm.alarm_arn, arn),
                    subject.clone(),
                    [self.message(cx).to_string(), self.mail()],
                    changes,
                ),
                _ => Err(Exception::unsupported(
                    "An action that is neither a topic nor a scaling policy",
                )),
            };
            let summary = result.map_or_else(
                |why| format!("{FAILED} {arn}: {}", why.message()),
                |()| format!("Successfully executed action {arn}"),
            );
            if let Some(stored) = &mut stored {
                add_history(&mut stored.data, "Action", summary, None, cx.now);
            }
        }
        if let Some(stored) = stored.filter(|_| !actions.is_empty()) {
            changes.put(&stored);
        }
    }

    fn mail(&self) -> String {
        let Alarm {
            alarm_name,
            alarm_description,
            status,
            ..
        } = &self.alarm;
        let dimensions = Vec::from_iter(
            self.alarm
                .dimensions
                .iter()
                .map(|it| format!("{}={}", it.name, it.value)),
        )
        .join(" ");
        let watched = match (&self.alarm.namespace, &self.alarm.metric_name) {
            (Some(namespace), Some(name)) => format!("{namespace} {name} {dimensions}"),
            _ => without_nulls(&self.alarm.metrics).to_string(),
        };
        format!(
            "The alarm \"{alarm_name}\" went from {} to {} at {}.\n\n{}\n\nMetric: {watched}\n{}",
            self.before.state_value,
            status.state_value,
            time_text(status.state_transitioned_timestamp),
            status.state_reason,
            alarm_description.as_deref().unwrap_or_default()
        )
    }

    fn message(&self, cx: &Context<'_>) -> Value {
        let (alarm, condition) = (&self.alarm, &self.alarm.condition);
        let dimensions = alarm.dimensions.iter().map(|one| TriggerDimension {
            name: &one.name,
            value: &one.value,
        });
        let trigger = Trigger {
            metric_name: alarm.metric_name.as_deref(),
            namespace: alarm.namespace.as_deref(),
            statistic_type: if alarm.extended_statistic.is_some() {
                "ExtendedStatistic"
            } else {
                "Statistic"
            },
            statistic: alarm
                .statistic
                .map(|one| one.as_str().replace("Count", "_Count").to_uppercase()),
            extended_statistic: alarm.extended_statistic.as_deref(),
            unit: alarm.unit.as_deref(),
            period: alarm.period_s(),
            dimensions: dimensions.collect(),
            metrics: alarm.metrics.as_ref().map(without_nulls),
            evaluation_periods: condition.evaluation_periods,
            datapoints_to_alarm: condition.datapoints_to_alarm,
            comparison_operator: condition.comparison_operator.as_str(),
            threshold: condition.threshold,
            treat_missing_data: condition.treat_missing_data.map_or("", |one| one.as_str()),
            evaluate_low_sample_count_percentile: "",
        };
        json!({
                    "AlarmName": alarm.alarm_name, "AlarmDescription": alarm.alarm_description, "AlarmArn": alarm.alarm_arn, "AWSAccountId": cx.arn_scope.account,
                    "AlarmConfigurationUpdatedTimestamp": time_text(alarm.alarm_configuration_updated_timestamp), "Region": cx.arn_scope.region,
                    "NewStateValue": alarm.status.state_value, "NewStateReason": alarm.status.state_reason, "OldStateValue": self.before.state_value,
                    "StateChangeTime": time_text(alarm.status.state_transitioned_timestamp), "Trigger": trigger,
                    "OKActions": alarm.ok_actions, "AlarmActions": alarm.alarm_actions, "InsufficientDataActions": alarm.insufficient_data_actions,
        })
    }

    fn event(&self, cx: &Context<'_>, id: &str) -> Value {
        let alarm = &self.alarm;
        let queries = alarm.queries().into_iter().map(|query| EventQuery {
            id: if alarm.metrics.is_some() {
                query.id
            } else {
                derived_uuid(&alarm.alarm_arn)
            },
            return_data: query.return_data != Some(false),
            metric_stat: query.metric_stat.map(EventStat::from),
            expression: query.expression,
            label: query.label,
        });
        let detail = EventDetail {
            alarm_name: &alarm.alarm_name,
            state: (&alarm.status).into(),
            previous_state: (&self.before).into(),
            configuration: EventConfiguration {
                description: alarm.alarm_description.as_deref(),
                metrics: queries.collect(),
            },
        };
        let event = Envelope {
            id,
            detail_type: "CloudWatch Alarm State Change",
            source: "aws.cloudwatch",
            at: time_of(alarm.status.state_transitioned_timestamp),
            resource: &alarm.alarm_arn,
            detail: without_nulls(&detail),
        };
        event.render(cx.arn_scope)
    }
}
