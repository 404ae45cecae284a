//! Scaling activities, which are parts of their target's row.

use quorate_aws::paging::{Order, Paging};
use quorate_core::{Millis, State};
use serde_json::{Value, json};

use super::decide::Decision;
use super::targets::{self, Target};
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, derived_id};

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
    let mut activity = target.data.owned(json!({
        "ActivityId": derived_id("activity", format!("{} {number} {now}", target.id())), "Cause": decision.cause, "StartTime": time,
        "Description": format!("Setting desired count to {to}."), "StatusCode": "InProgress",
        "StatusMessage": format!("Successfully set desired count to {to}, from {from}. Waiting for change to be fulfilled by ecs."),
    }));
    if to == from {
        (
            activity["Description"],
            activity["StatusCode"],
            activity["StatusMessage"],
        ) = (
            "Attempting to scale due to a policy.".into(),
            "Failed".into(),
            Value::Null,
        );
        (activity["EndTime"], activity["NotScaledReasons"]) = (
            time.into(),
            json!([{"Code": "AlreadyAtMaxCapacity", "MaxCapacity": target.data.bounds().1, "CurrentCapacity": from}]),
        );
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
    if let Some(mut activity) = target.part::<Value>(state, &name) {
        let (code, message) = if is_fulfilled {
            ("Successful", "Change successfully fulfilled by ecs.")
        } else {
            (
                "Overridden",
                "The desired count was changed again before the change was fulfilled.",
            )
        };
        (
            activity["StatusCode"],
            activity["StatusMessage"],
            activity["EndTime"],
        ) = (code.into(), message.into(), now.as_epoch_seconds().into());
        changes.put_part(target, &name, &activity);
    }
    true
}

/// The newest first.
pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let (wants_all, mut found) = (
        *request.get("IncludeNotScaledActivities") == true,
        Vec::new(),
    );
    for row in
        targets::selected(cx, request).flat_map(|target| cx.state.table().parts(&target.key, ""))
    {
        let activity = Record::<Value>::of(row).data;
        if wants_all || activity["NotScaledReasons"].is_null() {
            found.push((
                format!(
                    "{:017.3} {} {}",
                    activity["StartTime"].as_f64().unwrap_or(0.0),
                    row.key.id,
                    row.key.part
                ),
                activity,
            ));
        }
    }
    found.sort_by(|(a, _), (b, _)| b.cmp(a));
    targets::page(
        paging,
        "ScalingActivities",
        Order::Descending,
        found.into_iter(),
    )
}
