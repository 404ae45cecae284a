//! Scheduled actions, which change the bounds of a target.

use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::targets::{self, Target};
use crate::automation::timer::{Timer, Timing, time_of};
use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, check_size, error, text, validation};

const ACTIONS_MAX: usize = 50;
const ACTION_BYTES_MAX: usize = 2048;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ScheduledAction {
    shown: Value,
    timer: Timer,
}

/// As in AWS, an update keeps the schedule, the zone and the action that it leaves out, and drops the start and the end.
pub(super) fn put(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut target, name) = (
        targets::find(cx, request)?,
        text(request.get("ScheduledActionName")),
    );
    let old = target.data.actions.remove(name).unwrap_or_default();
    let mut shown = target.data.owned(request.pick(&[
        "ScheduledActionName",
        "Schedule",
        "Timezone",
        "StartTime",
        "EndTime",
        "ScalableTargetAction",
    ]));
    for member in ["Schedule", "Timezone", "ScalableTargetAction"]
        .into_iter()
        .filter(|member| request.get(member).is_null())
    {
        shown[member] = old.shown[member].clone();
    }
    shown["ScheduledActionARN"] = target
        .data
        .arn_of(
            cx,
            "scheduledAction",
            &format!("scheduledActionName/{name}"),
        )
        .into();
    shown["CreationTime"] = old.shown["CreationTime"]
        .as_f64()
        .unwrap_or(cx.now.as_epoch_seconds())
        .into();
    let bounds = &shown["ScalableTargetAction"];
    if shown["Schedule"].is_null()
        || bounds["MinCapacity"].is_null() && bounds["MaxCapacity"].is_null()
    {
        return Err(validation(
            "A scheduled action needs a Schedule, and a minimum or a maximum capacity",
        ));
    }
    targets::check_bounds(cx, bounds, 0)?;
    check_size("A scheduled action", &shown, ACTION_BYTES_MAX)?;
    let timing = Timing {
        expression: text(&shown["Schedule"]).to_owned(),
        zone: shown["Timezone"].as_str().map(str::to_owned),
        start: time_of(&shown["StartTime"]),
        end: time_of(&shown["EndTime"]),
        window_ms: 0,
    };
    let timer = Timer::new(timing, true, Some(&old.timer), cx.wall)?;
    target
        .data
        .actions
        .insert(name.to_owned(), ScheduledAction { shown, timer });
    if target.data.actions.len() > ACTIONS_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A scalable target can have at most {ACTIONS_MAX} scheduled actions"),
        ));
    }
    changes.put(&target);
    Ok(json!({}))
}

/// Sets the bounds of the actions that are due, in the order of their times. Returns whether any was due.
pub(super) fn apply_due(target: &mut Target, now: Millis) -> bool {
    let actions = target.actions.iter_mut();
    let mut due: Vec<_> = actions
        .filter_map(|(name, action)| {
            Some((
                action.timer.take(name, now)?.last,
                name.clone(),
                action.shown["ScalableTargetAction"].clone(),
            ))
        })
        .collect();
    due.sort_by_key(|(at, ..)| *at);
    let is_suspended = target.is_suspended("ScheduledScalingSuspended");
    for (_, name, bounds) in due.iter().filter(|_| !is_suspended) {
        // A single new bound takes the other along where they would cross.
        let (old, min, max) = (
            target.bounds(),
            bounds["MinCapacity"].as_u64(),
            bounds["MaxCapacity"].as_u64(),
        );
        target.shown["MinCapacity"] = min.unwrap_or(old.0.min(max.unwrap_or(u64::MAX))).into();
        target.shown["MaxCapacity"] = max.unwrap_or(old.1.max(min.unwrap_or(0))).into();
        target.bounds_changed_by = Some(format!("scheduled action {name}"));
    }
    !due.is_empty()
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut target = targets::find(cx, request)?;
    target
        .data
        .actions
        .remove(text(request.get("ScheduledActionName")))
        .ok_or_else(|| targets::not_found("scheduled action", request))?;
    changes.put(&target);
    Ok(json!({}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let names = request.texts("ScheduledActionNames");
    let actions = targets::selected(cx, request).flat_map(|target| target.data.actions);
    let found = actions.filter(|(name, _)| names.is_empty() || names.contains(&name.as_str()));
    targets::page(
        paging,
        "ScheduledActions",
        Order::Ascending,
        found.map(|(name, action)| {
            (
                format!("{} {name}", text(&action.shown["ResourceId"])),
                action.shown,
            )
        }),
    )
}
