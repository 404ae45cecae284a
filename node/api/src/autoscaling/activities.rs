//! Scaling activities, which are parts of their target's row.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::{Millis, State};
use quorate_resources::autoscaling::{Activity, ActivityStatus, NotScaledReason};

use super::decide::Decision;
use super::targets::{self, Target};
use super::types::*;
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::request::{Given as _, derived_id};

/// For each target.
const KEPT: u64 = 50;

fn part(number: u64) -> String {
    format!("{number:012}")
}

/// Records a change of the desired count from `from`, or that the maximum prevents one. The caller puts the target.
pub(super) fn add(
    target: &mut Record<Target>,
    from: u64,
    decision: &Decision,
    now: Millis,
    changes: &mut Changes,
) {
    target.data.activities += 1;
    let (number, to, time) = (
        target.data.activities,
        decision.desired,
        now.as_epoch_seconds(),
    );
    let mut activity = Activity {
        target: target.data.settings.name.clone(),
        activity_id: derived_id("activity", format!("{} {number} {now}", target.id())),
        cause: decision.cause.clone(),
        description: format!("Setting desired count to {to}."),
        start_time: time,
        end_time: None,
        status_code: ActivityStatus::InProgress,
        status_message: Some(format!(
            "Successfully set desired count to {to}, from {from}. Waiting for change to be fulfilled by ecs."
        )),
        not_scaled_reasons: None,
    };
    if to == from {
        let reason = NotScaledReason {
            code: "AlreadyAtMaxCapacity".to_owned(),
            max_capacity: target.data.settings.max_capacity,
            current_capacity: from,
        };
        activity = Activity {
            description: "Attempting to scale due to a policy.".to_owned(),
            end_time: Some(time),
            status_code: ActivityStatus::Failed,
            status_message: None,
            not_scaled_reasons: Some(vec![reason]),
            ..activity
        };
    } else {
        target.data.open_activity = Some(number);
    }
    changes.put_part(target, &part(number), &activity);
    if number > KEPT {
        changes.delete_part(target, &part(number - KEPT));
    }
}

/// Ends the activity that is in progress. Returns whether there was one.
pub(super) fn close(
    state: &State,
    target: &mut Record<Target>,
    is_fulfilled: bool,
    now: Millis,
    changes: &mut Changes,
) -> bool {
    let Some(name) = target.data.open_activity.take().map(part) else {
        return false;
    };
    if let Some(mut activity) = target.part::<Activity>(state, &name) {
        let (code, message) = if is_fulfilled {
            (
                ActivityStatus::Successful,
                "Change successfully fulfilled by ecs.",
            )
        } else {
            (
                ActivityStatus::Overridden,
                "The desired count was changed again before the change was fulfilled.",
            )
        };
        (
            activity.status_code,
            activity.status_message,
            activity.end_time,
        ) = (code, Some(message.to_owned()), Some(now.as_epoch_seconds()));
        changes.put_part(target, &name, &activity);
    }
    true
}

/// The newest first.
pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeScalingActivitiesRequest,
    paging: &Paging,
) -> Result<DescribeScalingActivitiesResponse, Exception> {
    let selected = targets::selected(
        cx,
        &request.service_namespace,
        request.scalable_dimension.given(),
        request.resource_id.given(),
    );
    let mut found = Vec::new();
    for row in selected.flat_map(|target| cx.state.table().parts(&target.key, "")) {
        let Some(activity) = row.read::<Activity>() else {
            continue;
        };
        if request.include_not_scaled_activities == Some(true)
            || activity.not_scaled_reasons.is_none()
        {
            found.push((
                format!(
                    "{:017.3} {} {}",
                    activity.start_time, row.key.id, row.key.part
                ),
                activity,
            ));
        }
    }
    found.sort_by(|(a, _), (b, _)| b.cmp(a));
    let page = targets::page(paging, Order::Descending, found.into_iter(), |(key, _)| {
        key.clone()
    })?;
    Ok(DescribeScalingActivitiesResponse {
        scaling_activities: page
            .items
            .into_iter()
            .map(|(_, activity)| activity)
            .collect(),
        next_token: page.next_token,
    })
}
