//! Cloud Map's asynchronous operations. Here an operation has already succeeded when its id is returned. Its record is kept for a day.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::cloudmap::{Operation, OperationTargets};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id, error};

use super::rows::{self, FilterSubject};
pub(super) use super::types::CreateHttpNamespaceResponse as Started;
use super::types::{
    GetOperationRequest, GetOperationResponse, ListOperationsRequest, ListOperationsResponse,
};

const KEPT_MS: u64 = 24 * 60 * 60 * 1000;
const FILTERS: [FilterSubject<Operation>; 4] = [
    ("NAMESPACE_ID", |one| one.targets.namespace.as_deref()),
    ("SERVICE_ID", |one| one.targets.service.as_deref()),
    ("STATUS", |one| Some(&one.status)),
    ("TYPE", |one| Some(&one.r#type)),
];

/// Stores an operation, and returns the response that names it.
pub(super) fn succeeded(
    cx: &Context<'_>,
    kind: &str,
    targets: OperationTargets,
    changes: &mut Changes,
) -> Started {
    let (id, now) = (derived_id("op", cx.request), cx.now.as_epoch_seconds());
    let data = Operation {
        id: id.clone(),
        r#type: kind.to_owned(),
        status: "SUCCESS".to_owned(),
        targets,
        create_date: now,
        update_date: now,
    };
    let mut operation = Record::new(&id, data);
    operation.expires_at = Some(cx.now.plus_ms(KEPT_MS));
    changes.put(&operation);
    Started { operation_id: id }
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetOperationRequest,
) -> Result<GetOperationResponse, Exception> {
    let id = request.operation_id.required("OperationId")?;
    let operation = Record::get(cx.state, id).ok_or_else(|| {
        error(
            "OperationNotFound",
            format!("No operation found with the ID {id}."),
        )
    })?;
    Ok(GetOperationResponse {
        operation: operation.data,
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListOperationsRequest,
    paging: &Paging,
) -> Result<ListOperationsResponse, Exception> {
    let page = rows::list(cx, &request.filters, &FILTERS, paging)?;
    Ok(ListOperationsResponse {
        operations: page.items.into_iter().map(|one| one.data).collect(),
        next_token: page.next_token,
    })
}
