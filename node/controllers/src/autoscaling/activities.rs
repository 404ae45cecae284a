//! Records scaling activities, as parts of their target's row.

use quorate_core::{Millis, State};
use quorate_resources::autoscaling::{Activity, ActivityStatus, NotScaledReason};
use quorate_services::autoscaling::targets::ScalableTargetRow;
use quorate_services::records::{Changes, Record};
use quorate_services::request::derived_id;

use super::decide::Decision;

/// The number of activities retained for each target.
const KEPT: u64 = 50;

/// The cause of the activity that tells the user why a stateful service is not scaled.
const STATEFUL_CAUSE: &str = "the service is stateful, so autoscaling does not change its count; deregister the scalable target";

fn part(number: u64) -> String {
    format!("{number:012}")
}

/// Records that the desired count changed from `from`, or that the maximum capacity prevented a change. The caller must write
/// `target` to `changes`.
pub(super) fn add(
    target: &mut Record<ScalableTargetRow>,
    from: u64,
    decision: &Decision,
    now: Millis,
    changes: &mut Changes,
) {
    let (to, time) = (decision.desired, now.as_epoch_seconds());
    let mut activity = Activity {
        description: format!("Setting desired count to {to}."),
        end_time: None,
        status_code: ActivityStatus::InProgress,
        status_message: Some(format!(
            "Successfully set desired count to {to}, from {from}. Waiting for change to be fulfilled by ecs."
        )),
        ..next(target, &decision.cause, now)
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
        target.data.open_activity = Some(target.data.activities);
    }
    store(target, &activity, changes);
}

/// Records that the service is not scaled because it is stateful. Returns `None` if the last activity already says so. Otherwise
/// the caller must write `target` to `changes`.
pub(super) fn add_stateful_refusal(
    state: &State,
    target: &mut Record<ScalableTargetRow>,
    now: Millis,
    changes: &mut Changes,
) -> Option<()> {
    let last = target.part::<Activity>(state, &part(target.data.activities));
    if last.is_some_and(|it| it.cause == STATEFUL_CAUSE) {
        return None;
    }
    close(state, target, false, now, changes);
    let activity = next(target, STATEFUL_CAUSE, now);
    store(target, &activity, changes);
    Some(())
}

/// Takes the target's next activity number, and returns a failed activity with that number.
fn next(target: &mut Record<ScalableTargetRow>, cause: &str, now: Millis) -> Activity {
    target.data.activities += 1;
    let number = target.data.activities;
    Activity {
        target: target.data.settings.name.clone(),
        activity_id: derived_id("activity", format!("{} {number} {now}", target.id())),
        cause: cause.to_owned(),
        description: "Leaving the desired count unchanged.".to_owned(),
        start_time: now.as_epoch_seconds(),
        end_time: Some(now.as_epoch_seconds()),
        status_code: ActivityStatus::Failed,
        status_message: None,
        not_scaled_reasons: None,
    }
}

/// Stores the target's newest activity, and deletes the activity that is no longer retained.
fn store(target: &Record<ScalableTargetRow>, activity: &Activity, changes: &mut Changes) {
    let number = target.data.activities;
    changes.put_part(target, &part(number), activity);
    if number > KEPT {
        changes.delete_part(target, &part(number - KEPT));
    }
}

/// Ends the activity that is in progress. Returns whether there was one.
pub(super) fn close(
    state: &State,
    target: &mut Record<ScalableTargetRow>,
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
