//! Operations. Each has succeeded by the time its id is returned, and is kept for a day.

use quorate_aws::paging::Paging;
use quorate_core::table::RowKey;
use serde_json::{Value, json};

use super::rows;
use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, derived_id, error, pick};

pub(super) const KIND: &str = "servicediscovery:operation";
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;
const FILTERS: [(&str, &str); 4] = [
    ("NAMESPACE_ID", "/Targets/NAMESPACE"),
    ("SERVICE_ID", "/Targets/SERVICE"),
    ("STATUS", "/Status"),
    ("TYPE", "/Type"),
];

/// Stores an operation, and returns the response that names it.
pub(super) fn succeeded(
    cx: &Context<'_>,
    kind: &str,
    targets: Value,
    changes: &mut Changes,
) -> Response {
    let (id, now) = (derived_id("op", cx.request), cx.now.as_epoch_seconds());
    let data = json!({"Id": id, "Type": kind, "Status": "SUCCESS", "Targets": targets, "CreateDate": now, "UpdateDate": now});
    let mut operation = Record::with_key(RowKey::new(KIND, &id), data);
    operation.expires_at = Some(cx.now.plus_ms(KEPT_MS));
    changes.put(&operation);
    Ok(json!({"OperationId": id}))
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    let id = request.required("OperationId")?;
    let operation = Record::<Value>::at(cx.state, &RowKey::new(KIND, id));
    Ok(
        json!({"Operation": operation.ok_or_else(|| error("OperationNotFound", format!("No operation found with the ID {id}.")))?.data}),
    )
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    rows::list(
        cx,
        (request, paging),
        (KIND, "Operations"),
        &FILTERS,
        |one| pick(&one.data, &["Id", "Status"]),
    )
}
