//! CloudWatch dashboards. They are only stored, and never displayed.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_services_base::access::Need;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, check_json, check_size, error};
use quorate_services_base::tags::pairs;
use serde::{Deserialize, Serialize};

use super::metric::invalid;
use super::types::*;

const BODY_BYTES_MAX: usize = 256 << 10;

/// A stored dashboard. The row's id is its name.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Dashboard {
    dashboard_arn: String,
    dashboard_name: String,
    dashboard_body: String,
    last_modified: f64,
    size: usize,
}

impl Resource for Dashboard {
    const KIND: &'static str = "cloudwatch:dashboard";
}

fn arn_of(cx: &Context<'_>, name: &str) -> String {
    arn::global(cx.arn_scope, super::NAME, &format!("dashboard/{name}"))
}

pub(super) fn name_in<'a>(cx: &Context<'_>, arn: &'a str) -> Option<&'a str> {
    arn.strip_prefix(&arn_of(cx, ""))
}

pub(super) fn find(cx: &Context<'_>, name: &str) -> Result<Record<Dashboard>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        error(
            "DashboardNotFoundError",
            format!("Dashboard {name:.255} does not exist"),
        )
    })
}

pub(super) fn need(cx: &Context<'_>, action: String, name: &str) -> Need {
    Need::new(action, arn_of(cx, name)).tagged(find(cx, name).ok().as_ref().map(|it| &it.tags))
}

pub(super) fn put(
    cx: &Context<'_>,
    request: PutDashboardInput,
    changes: &mut Changes,
) -> Result<PutDashboardOutput, Exception> {
    let (name, body) = (request.dashboard_name, request.dashboard_body);
    if !(1..=255).contains(&name.len())
        || !name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    {
        return Err(invalid(
            "DashboardName can have up to 255 letters, digits, hyphens and underscores.",
        ));
    }
    check_size("DashboardBody", &body, BODY_BYTES_MAX)?;
    check_json("DashboardInvalidInputError", "DashboardBody", &body)?;
    let mut record = Record::upsert(
        cx.state,
        &name,
        Dashboard {
            dashboard_arn: arn_of(cx, &name),
            dashboard_name: name.clone(),
            size: body.len(),
            dashboard_body: body,
            last_modified: cx.now.as_epoch_seconds(),
        },
    );
    record.tag(pairs(&request.tags))?;
    changes.put(&record);
    Ok(Default::default())
}

pub(super) fn get(cx: &Context<'_>, request: GetDashboardInput) -> Result<Dashboard, Exception> {
    Ok(find(cx, &request.dashboard_name)?.data)
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListDashboardsInput,
    paging: &Paging,
) -> Result<ListDashboardsOutput, Exception> {
    let found = Record::<Dashboard>::list(cx.state, request.dashboard_name_prefix.or_empty())
        .map(|it| it.data);
    let page = paging.page(Order::Ascending, found, |it| it.dashboard_name.clone())?;
    Ok(ListDashboardsOutput {
        dashboard_entries: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteDashboardsInput,
    changes: &mut Changes,
) -> Result<DeleteDashboardsOutput, Exception> {
    quorate_aws::input::check_list("DashboardNames", &request.dashboard_names, 100)?;
    for name in &request.dashboard_names {
        changes.delete(&find(cx, name)?);
    }
    Ok(DeleteDashboardsOutput {})
}
