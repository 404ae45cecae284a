//! A service's autoscaling: its limits, policies and activities.

use maud::{Markup, html};
use quorate_presentation::text;
use serde_json::{Value, json};

use crate::api::{Result, call};
use crate::context::Context;
use crate::ui::list::{Column, Kind, List};
use crate::ui::widgets::{begin, card, facts, shell};

const POLICIES: &[Column] = &[
    ("Policy", "/PolicyName", Kind::Text),
    ("Type", "/PolicyType", Kind::Text),
    ("Metric", "/metric", Kind::Text),
    (
        "Target",
        "/TargetTrackingScalingPolicyConfiguration/TargetValue",
        Kind::Number,
    ),
];
const SCHEDULED: &[Column] = &[
    ("Action", "/ScheduledActionName", Kind::Text),
    ("When", "/Schedule", Kind::Code),
    ("Minimum", "/ScalableTargetAction/MinCapacity", Kind::Number),
    ("Maximum", "/ScalableTargetAction/MaxCapacity", Kind::Number),
];
const ACTIVITIES: &[Column] = &[
    ("When", "/StartTime", Kind::Time),
    ("Status", "/StatusCode", Kind::Status),
    ("Activity", "/Description", Kind::Prose),
    ("Cause", "/Cause", Kind::Prose),
];

pub(super) async fn tab(cx: &Context, name: &str) -> Result<Markup> {
    let id = format!("service/{}/{name}", cx.cluster);
    let read = |operation, pointer| {
        cx.read_all(
            call(
                "application-autoscaling",
                operation,
                json!({"ServiceNamespace": "ecs", "ResourceId": id}),
            ),
            pointer,
        )
    };
    let targets = call(
        "application-autoscaling",
        "DescribeScalableTargets",
        json!({"ServiceNamespace": "ecs", "ResourceIds": [id]}),
    );
    let Some(target) = cx.read_all(targets, "/ScalableTargets").await?.pop() else {
        let line = shell(
            &cx.cluster,
            &[
                "quorate",
                "service",
                "autoscale",
                name,
                "--min",
                "2",
                "--max",
                "10",
                "--cpu",
                "60",
            ],
            &[],
        );
        return Ok(card(
            "Autoscaling",
            "",
            html! { div.empty { (begin("The service does not scale by itself. To follow its CPU use:", &line)) } },
        ));
    };
    let (mut policies, scheduled, activities) = futures::try_join!(
        read("DescribeScalingPolicies", "/ScalingPolicies"),
        read("DescribeScheduledActions", "/ScheduledActions"),
        read("DescribeScalingActivities", "/ScalingActivities"),
    )?;
    policies
        .iter_mut()
        .for_each(|policy| policy["metric"] = metric(policy).into());
    let suspended = target["SuspendedState"]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, is_suspended)| **is_suspended == true);
    let suspended: Vec<&str> = suspended
        .map(|(what, _)| what.trim_end_matches("Suspended"))
        .collect();
    Ok(html! {
        (card("Autoscaling", "", facts(&[("Tasks", &format!("{} to {}", target["MinCapacity"], target["MaxCapacity"])), ("Suspended", &suspended.join(", "))])))
        (List::new(cx, "Policies", POLICIES).prefix("policies.").show(policies, "It has no policy."))
        @if !scheduled.is_empty() { (List::new(cx, "Scheduled actions", SCHEDULED).prefix("scheduled.").show(scheduled, "")) }
        (List::new(cx, "Activities", ACTIVITIES).sorted("-when").show(activities, "It has not scaled yet."))
    })
}

fn metric(policy: &Value) -> String {
    let tracking = &policy["TargetTrackingScalingPolicyConfiguration"];
    text(
        tracking,
        "/PredefinedMetricSpecification/PredefinedMetricType",
    ) + &text(tracking, "/CustomizedMetricSpecification/MetricName")
}
