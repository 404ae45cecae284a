//! CloudWatch alarms: what each watches, its graph and its changes.

use maud::{Markup, html};
use quorate_operations::cloudwatch;
use quorate_operations::cloudwatch::{DescribeAlarmsOutput, MetricAlarm, MetricDataQuery};

use super::service::charts::points;
use crate::api::Result;
use crate::context::Context;
use crate::ui::chart::{Window, with_threshold};
use crate::ui::format::duration;
use crate::ui::layout::Page;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{Tone, badge, card, empty_state, facts, moment, notice, section};

const PERIODS_SHOWN: i64 = 60;

pub(super) fn link(cx: &Context, name: &str) -> String {
    cx.url(&["alarms", "alarm"]).with("name", name).to_string()
}

fn condition(alarm: &MetricAlarm) -> String {
    let statistic = match &*alarm.statistic {
        "Sum" => "total",
        "Minimum" => "lowest",
        "Maximum" => "highest",
        "SampleCount" => "number of samples of",
        "" => &alarm.extended_statistic,
        _ => "average",
    };
    let comparison = match &*alarm.comparison_operator {
        "GreaterThanThreshold" => "above",
        "LessThanThreshold" => "below",
        "LessThanOrEqualToThreshold" => "at most",
        _ => "at least",
    };
    let (period, all) = (duration(period_s(alarm) as f64), alarm.evaluation_periods);
    let span = match alarm.datapoints_to_alarm.unwrap_or(all) {
        _ if all == 1 => format!("over {period}"),
        needed if needed == all => format!("in {all} periods of {period} in a row"),
        needed => format!("in {needed} of the last {all} periods of {period}"),
    };
    let of = Vec::from_iter(alarm.dimensions.iter().map(|it| it.value.as_str())).join("/");
    let watched = match returned(alarm) {
        Some(query) => name_of(query).to_owned(),
        None => format!(
            "the {statistic} {}{}{of}",
            alarm.metric_name,
            if of.is_empty() { "" } else { " of " }
        ),
    };
    format!("{watched} is {comparison} {} {span}", alarm.threshold)
}

/// The query whose result an alarm with metric math watches.
fn returned(alarm: &MetricAlarm) -> Option<&MetricDataQuery> {
    alarm
        .metrics
        .iter()
        .find(|it| it.return_data != Some(false))
}

fn name_of(query: &MetricDataQuery) -> &str {
    [&query.label, &query.expression]
        .into_iter()
        .find(|it| !it.is_empty())
        .unwrap_or(&query.id)
}

fn period_s(alarm: &MetricAlarm) -> i64 {
    let of_queries = alarm
        .metrics
        .iter()
        .map(|it| it.period.unwrap_or(0).max(it.metric_stat.period));
    of_queries
        .chain([alarm.period])
        .find(|it| *it > 0)
        .unwrap_or(60)
}

pub(crate) async fn page(cx: &Context) -> Result<Page> {
    let rows = cx.read_all(cloudwatch::DescribeAlarms::default()).await?;
    let columns = Columns::of(&rows)
        .with("Alarm", Kind::Text, |it| &it.alarm_name)
        .with("State", Kind::Status, |it| &it.state_value)
        .with("Since", Kind::Time, |it| it.state_updated_timestamp)
        .with("Fires when", Kind::Prose, |it| condition(it))
        .link(|it| link(cx, &it.alarm_name));
    let empty = empty_state(
        "An alarm watches a metric. To be notified of failing services without creating an alarm:",
        "quorate alerts add URL",
    );
    Ok(Page::new(
        "alarms",
        "Alarms",
        List::new(cx, "All alarms", columns)
            .sorted("alarm")
            .show_read(empty),
    ))
}

async fn graph(cx: &Context, alarm: &MetricAlarm) -> Markup {
    let window = Window {
        start_s: cx.clock_s
            - (period_s(alarm) * PERIODS_SHOWN.max(alarm.evaluation_periods)).min(86_400) as f64,
        end_s: cx.clock_s,
        period_s: period_s(alarm) as f64,
    };
    let metric = cloudwatch::Metric {
        namespace: alarm.namespace.clone(),
        metric_name: alarm.metric_name.clone(),
        dimensions: alarm.dimensions.clone(),
    };
    let stat = format!("{}{}", alarm.statistic, alarm.extended_statistic);
    let own = vec![MetricDataQuery {
        id: "m".into(),
        metric_stat: cloudwatch::MetricStat {
            metric: metric.clone(),
            period: alarm.period,
            stat: stat.clone(),
            unit: alarm.unit.clone(),
        },
        ..Default::default()
    }];
    let (queries, id, name) = match returned(alarm) {
        Some(query) => (&alarm.metrics, query.id.as_str(), name_of(query)),
        None => (&own, "m", alarm.metric_name.as_str()),
    };
    let data = cx
        .send_if_allowed(cloudwatch::GetMetricData {
            metric_data_queries: queries.clone(),
            start_time: Some(window.start_s),
            end_time: Some(window.end_s),
        })
        .await;
    section("Graph", data, |data| {
        let chart = with_threshold(name, "", window, &points(&data, id), Some(alarm.threshold));
        card(
            "Graph",
            "The dashed line is the threshold.",
            html! { div.charts.large { (chart) } },
        )
    })
}

pub(crate) async fn detail(cx: &Context) -> Result<Page> {
    let name = cx.param("name");
    let alarm = cx
        .read_one(
            cloudwatch::DescribeAlarms {
                alarm_names: vec![name.to_owned()],
                ..Default::default()
            },
            |it: DescribeAlarmsOutput| it.metric_alarms,
            "such alarm",
        )
        .await?;
    let history = cx
        .read_all(cloudwatch::DescribeAlarmHistory {
            alarm_name: name.to_owned(),
            ..Default::default()
        })
        .await;
    let graph = graph(cx, &alarm).await;
    let now = match &*alarm.state_value {
        "ALARM" => "It is firing.",
        "OK" => "It is not firing.",
        _ => "It has too little data to tell.",
    };
    let missing = match &*alarm.treat_missing_data {
        "breaching" => "Count as bad",
        "notBreaching" => "Count as good",
        "ignore" => "Leave the state as it is",
        _ => "Are left out",
    };
    let actions = if alarm.actions_enabled && !alarm.alarm_actions.is_empty() {
        alarm.alarm_actions.join(", ")
    } else {
        "None".to_owned()
    };
    let details = facts(&[
        ("Description", &alarm.alarm_description),
        ("Changed", &moment(cx, alarm.state_updated_timestamp)),
        ("Reason", &alarm.state_reason),
        ("Namespace", &alarm.namespace),
        ("Periods without data", &missing),
        ("Actions", &actions),
    ]);
    let history = section("Changes", history, |items| {
        List::new(
            cx,
            "Changes",
            Columns::of(&items)
                .with("When", Kind::Time, |it| it.timestamp)
                .with("Change", Kind::Prose, |it| &it.history_summary),
        )
        .show("The alarm has not changed.")
    });
    let summary = notice(
        Tone::of(&alarm.state_value),
        html! { strong { (now) } " It fires when " (condition(&alarm)) "." },
    );
    Ok(Page::new(
        "alarms",
        name,
        html! { (summary) (graph) (card("Details", "", details)) (history) },
    )
    .badge(badge(&alarm.state_value)))
}
