//! Processes an alarm's change of state: sends messages to its topics, and an event to the EventBridge rules.
//!
//! The change is a row that is written in the same transaction as the alarm, and deleted in the same transaction as its effects.
//! So it is processed exactly once, even if the leader changes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_aws::exception::Exception;
use quorate_aws::time::timestamp;
use quorate_core::Millis;
use quorate_resources::cloudwatch::{Alarm, AlarmStatus};
use quorate_resources::without_nulls;
use quorate_services_automation::automation::runs::RunHistory;
use quorate_services_automation::automation::timer::time_of;
use quorate_services_automation::events::pattern::Pattern;
use quorate_services_automation::events::rules::{self, Rule};
use quorate_services_base::context::Context;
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
        let mut trigger = json!({
                    "MetricName": alarm.metric_name, "Namespace": alarm.namespace, "StatisticType": "Statistic", "Unit": alarm.unit, "Period": alarm.period_s(),
                    "Statistic": alarm.statistic.map(|it| it.as_str().replace("Count", "_Count").to_uppercase()),
                    "Dimensions": Value::from_iter(alarm.dimensions.iter().map(|it| json!({"name": it.name, "value": it.value}))),
                    "EvaluationPeriods": condition.evaluation_periods, "ComparisonOperator": condition.comparison_operator, "Threshold": condition.threshold,
                    "TreatMissingData": condition.treat_missing_data.map_or("", |it| it.as_str()), "EvaluateLowSampleCountPercentile": "",
        });
        if let Some(percentile) = &alarm.extended_statistic {
            trigger["StatisticType"] = "ExtendedStatistic".into();
            trigger["ExtendedStatistic"] = percentile.as_str().into();
        }
        if alarm.metrics.is_some() {
            trigger["Metrics"] = without_nulls(&alarm.metrics);
        }
        if let Some(count) = condition.datapoints_to_alarm {
            trigger["DatapointsToAlarm"] = count.into();
        }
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
        let state = |it: &AlarmStatus| json!({"value": it.state_value, "reason": it.state_reason, "reasonData": it.state_reason_data, "timestamp": time_text(it.state_transitioned_timestamp)});
        let queries = alarm.queries().into_iter().map(|query| {
let stat = query.metric_stat.map(|quorate_resources::cloudwatch::MetricStat { metric, period, stat, .. }| {
let dimensions = BTreeMap::from_iter(metric.dimensions.iter().map(|it| (&it.name, &it.value)));
json!({"metric": {"namespace": metric.namespace, "name": metric.metric_name, "dimensions": dimensions}, "period": period, "stat": stat})
});
let id = if alarm.metrics.is_some() { query.id } else { derived_uuid(&alarm.alarm_arn) };
json!({"id": id, "returnData": query.return_data != Some(false), "metricStat": stat, "expression": query.expression, "label": query.label})
});
        without_nulls(&json!({
                    "version": "0", "id": id, "detail-type": "CloudWatch Alarm State Change", "source": "aws.cloudwatch", "account": cx.arn_scope.account,
                    "time": format!("{:.0}", timestamp(time_of(alarm.status.state_transitioned_timestamp))), "region": cx.arn_scope.region, "resources": [alarm.alarm_arn],
                    "detail": {
                        "alarmName": alarm.alarm_name, "state": state(&alarm.status), "previousState": state(&self.before),
                        "configuration": {"description": alarm.alarm_description, "metrics": Vec::from_iter(queries)},
                    },
        }))
    }
}
