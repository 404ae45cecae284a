//! Records scaling activities, as parts of their target's row.

use quorate_core::{Millis, State};
use quorate_resources::autoscaling::{Activity, ActivityStatus, NotScaledReason};
use quorate_services::autoscaling::targets::Target;
use quorate_services::records::{Changes, Record};
use quorate_services::request::derived_id;

use super::decide::Decision;

/// The number of activities retained for each target.
const KEPT: u64 = 50;

fn part(number: u64) -> String {
    format!("{number:012}")
}

/// Records that the desired count changed from `from`, or that the maximum capacity prevented a change. The caller must write
/// `target` to `changes`.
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
