//! DescribeScalingActivities. Activities are parts of their target's row.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::autoscaling::Activity;
use quorate_services_base::context::Context;
use quorate_services_base::request::Given as _;

use super::targets;
use super::types::*;

/// Lists activities, newest first.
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
