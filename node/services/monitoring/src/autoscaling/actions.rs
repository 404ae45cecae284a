//! Scheduled actions, which change the bounds of a target.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::Empty;
use quorate_resources::autoscaling::{Bounds, ScheduledAction};
use quorate_services_automation::automation::timer::{Timer, Timing, time_of};
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;
use quorate_services_base::request::{Given as _, check_size, error, validation};
use serde::{Deserialize, Serialize};

use super::targets::{self, name_in};
use super::types::*;

const ACTIONS_MAX: usize = 50;
const ACTION_BYTES_MAX: usize = 2048;

#[derive(Serialize, Deserialize)]
pub struct Action {
    #[serde(rename = "shown")]
    pub settings: ScheduledAction,
    pub timer: Timer,
}

/// Handles PutScheduledAction. As in AWS, an omitted schedule, time zone or action keeps its value, but an omitted start or end is removed.
pub(super) fn put(
    cx: &Context<'_>,
    request: PutScheduledActionRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (mut target, name) = (
        targets::find(cx, &name_in!(request))?,
        request.scheduled_action_name,
    );
    let (old, old_timer) = target
        .data
        .actions
        .remove(&name)
        .map(|old| (old.settings, old.timer))
        .unzip();
    let schedule = request
        .schedule
        .or_else(|| Some(old.as_ref()?.schedule.clone()));
    let bounds = request
        .scalable_target_action
        .or_else(|| Some(old.as_ref()?.bounds))
        .filter(|bounds| *bounds != Bounds::default());
    let (Some(schedule), Some(bounds)) = (schedule, bounds) else {
        return Err(validation(
            "A scheduled action needs a Schedule, and a minimum or a maximum capacity",
        ));
    };
    targets::check_bounds(cx, bounds, 0)?;
    let settings = ScheduledAction {
        target: target.data.settings.name.clone(),
        arn: target.data.arn_of(
            cx,
            "scheduledAction",
            &format!("scheduledActionName/{name}"),
        ),
        scheduled_action_name: name.clone(),
        creation_time: old
            .as_ref()
            .map_or(cx.now.as_epoch_seconds(), |old| old.creation_time),
        timezone: request.timezone.or_else(|| old?.timezone),
        start_time: request.start_time,
        end_time: request.end_time,
        schedule,
        bounds,
    };
    check_size("A scheduled action", &settings, ACTION_BYTES_MAX)?;
    let timing = Timing {
        expression: settings.schedule.clone(),
        zone: settings.timezone.clone(),
        start: settings.start_time.map(time_of),
        end: settings.end_time.map(time_of),
        window_ms: 0,
    };
    let timer = Timer::new(timing, true, old_timer.as_ref(), cx.wall)?;
    target.data.actions.insert(name, Action { settings, timer });
    if target.data.actions.len() > ACTIONS_MAX {
        return Err(error(
            "LimitExceededException",
            format!("A scalable target can have at most {ACTIONS_MAX} scheduled actions"),
        ));
    }
    changes.put(&target);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteScheduledActionRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = name_in!(request);
    let mut target = targets::find(cx, &name)?;
    target
        .data
        .actions
        .remove(&request.scheduled_action_name)
        .ok_or_else(|| targets::not_found("scheduled action", &name))?;
    changes.put(&target);
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeScheduledActionsRequest,
    paging: &Paging,
) -> Result<DescribeScheduledActionsResponse, Exception> {
    let names = &request.scheduled_action_names;
    let selected = targets::selected(
        cx,
        &request.service_namespace,
        request.scalable_dimension.given(),
        request.resource_id.given(),
    );
    let found = selected
        .flat_map(|target| target.data.actions)
        .filter(|(name, _)| names.is_empty() || names.contains(name))
        .map(|(_, action)| action.settings);
    let page = targets::page(paging, Order::Ascending, found, |action| {
        format!(
            "{} {}",
            action.target.resource_id, action.scheduled_action_name
        )
    })?;
    Ok(DescribeScheduledActionsResponse {
        scheduled_actions: page.items,
        next_token: page.next_token,
    })
}
