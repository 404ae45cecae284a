//! A service's autoscaling: its limits, policies and activities.

use maud::{Markup, html};
use quorate_operations::WithJson;
use quorate_operations::autoscaling;
use quorate_presentation::scaling::tracked;

use crate::api::Result;
use crate::context::Context;
use crate::ui::list::{Columns, Kind, List};
use crate::ui::widgets::{card, empty_state, facts, shell};

pub(super) async fn tab(cx: &Context, name: &str) -> Result<Markup> {
    let id = format!("service/{}/{name}", cx.cluster);

    let targets = autoscaling::DescribeScalableTargets {
        service_namespace: "ecs".into(),
        resource_ids: vec![id.clone()],
        ..Default::default()
    };
    let targets: autoscaling::DescribeScalableTargetsResponse = cx.read_if_allowed(targets).await?;
    let Some(target) = targets.scalable_targets.first() else {
        return Ok(no_scaling_card(cx, name));
    };
    let (policies, scheduled, activities) = futures::try_join!(
        cx.read_all(autoscaling::DescribeScalingPolicies {
            service_namespace: "ecs".into(),
            resource_id: id.clone(),
            ..Default::default()
        }),
        cx.read_all(autoscaling::DescribeScheduledActions {
            service_namespace: "ecs".into(),
            resource_id: id.clone(),
            ..Default::default()
        }),
        cx.read_all(autoscaling::DescribeScalingActivities {
            service_namespace: "ecs".into(),
            resource_id: id.clone(),
            ..Default::default()
        }),
    )?;
    let state = &target.suspended_state;
    let suspended = [
        ("DynamicScalingIn", state.dynamic_scaling_in_suspended),
        ("DynamicScalingOut", state.dynamic_scaling_out_suspended),
        ("ScheduledScaling", state.scheduled_scaling_suspended),
    ];
    let suspended: Vec<&str> = suspended
        .into_iter()
        .filter_map(|(what, is_suspended)| is_suspended.then_some(what))
        .collect();
    let policies = Columns::of(&policies)
        .with("Policy", Kind::Text, |it| &it.policy_name)
        .with("Type", Kind::Text, |it| &it.policy_type)
        .with("Metric", Kind::Text, |it| {
            tracked(it).map(|(metric, _)| metric)
        })
        .with("Target", Kind::Text, |it| {
            tracked(it).map(|(_, target)| target)
        });
    let actions = action_columns(&scheduled);
    let activities = Columns::of(&activities)
        .with("When", Kind::Time, |it| it.start_time)
        .with("Status", Kind::Status, |it| &it.status_code)
        .with("Activity", Kind::Prose, |it| &it.description)
        .with("Cause", Kind::Prose, |it| &it.cause);
    Ok(html! {
        (card("Autoscaling", "", facts(&[("Tasks", &format!("{} to {}", target.min_capacity, target.max_capacity)), ("Suspended", &suspended.join(", "))])))
        (List::new(cx, "Policies", policies).prefix("policies.").show( "The service has no scaling policy."))
        @if !scheduled.is_empty() { (List::new(cx, "Scheduled actions", actions).prefix("scheduled.").show( "")) }
        (List::new(cx, "Activities", activities).sorted("-when").show( "The service has not scaled yet."))
    })
}

fn no_scaling_card(cx: &Context, name: &str) -> Markup {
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
    card(
        "Autoscaling",
        "",
        html! { div.empty { (empty_state("The service does not scale by itself. To scale it by CPU use:", &line)) } },
    )
}

fn action_columns(
    scheduled: &[WithJson<autoscaling::ScheduledAction>],
) -> Columns<'_, WithJson<autoscaling::ScheduledAction>> {
    Columns::of(scheduled)
        .with("Action", Kind::Text, |it| &it.scheduled_action_name)
        .with("When", Kind::Code, |it| {
            format!("{} {}", it.schedule, it.timezone)
                .trim_end()
                .to_owned()
        })
        .with("Minimum", Kind::Number, |it| {
            it.scalable_target_action.min_capacity
        })
        .with("Maximum", Kind::Number, |it| {
            it.scalable_target_action.max_capacity
        })
}
