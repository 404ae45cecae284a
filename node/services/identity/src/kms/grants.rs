//! Grants on KMS keys. Of the operations that a grant can allow, only decryption exists here.

use quorate_aws::exception::Exception;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::json::text;
use quorate_services_base::records::Changes;
use quorate_services_base::request::{Given as _, check_size, derived_uuid, error};
use serde_json::{Value, json};

use super::rows::{find, find_own};
use super::types::{ListGrantsRequest, RevokeGrantRequest};

/// The size limit of all grants of one key.
const BYTES_MAX: usize = 32 << 10;

pub(super) fn create(
    cx: &Context<'_>,
    mut grant: Value,
    changes: &mut Changes,
) -> Result<Value, Exception> {
    let mut key = find_own(cx, text(&grant["KeyId"]))?;
    let id = derived_uuid(cx.request).replace('-', "");
    grant["GrantId"] = id.as_str().into();
    grant["KeyId"] = key.data.arn.as_str().into();
    grant["CreationDate"] = cx.now.as_epoch_seconds().into();
    key.data.grants.push(grant);
    check_size("The grants of a key", &key.data.grants, BYTES_MAX)?;
    changes.put(&key);
    Ok(json!({"GrantId": id, "GrantToken": id}))
}

/// All grants fit on one page.
pub(super) fn list(
    cx: &Context<'_>,
    request: ListGrantsRequest,
    _: &quorate_aws::paging::Paging,
) -> Result<Value, Exception> {
    let wanted = [
        ("GrantId", &request.grant_id),
        ("GranteePrincipal", &request.grantee_principal),
        (
            "GranteeServicePrincipal",
            &request.grantee_service_principal,
        ),
    ];
    let mut grants = find(cx, &request.key_id)?.data.grants;
    grants.retain(|grant| {
        wanted
            .iter()
            .all(|(member, value)| value.given().is_none_or(|it| grant[member] == it))
    });
    Ok(json!({"Grants": grants, "Truncated": false}))
}

pub(super) fn revoke(
    cx: &Context<'_>,
    request: RevokeGrantRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut key = find(cx, &request.key_id)?;
    let place = key
        .data
        .grants
        .iter()
        .position(|it| it["GrantId"] == request.grant_id);
    key.data.grants.remove(place.ok_or_else(|| {
        error(
            "NotFoundException",
            format!("Grant ID {} not found", request.grant_id),
        )
    })?);
    changes.put(&key);
    Ok(Empty {})
}
