//! Grants on KMS keys. Of the operations that a grant can allow, only decryption exists here.

use quorate_aws::exception::Exception;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;
use quorate_services_base::request::{Given as _, check_size, derived_uuid, error};
use serde::Serialize;

use super::rows::Grant;
use super::rows::{find, find_own};
use super::types::{ListGrantsRequest, RevokeGrantRequest};

/// The size limit of all grants of one key.
const BYTES_MAX: usize = 32 << 10;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Created {
    grant_id: String,
    grant_token: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct GrantList {
    grants: Vec<Grant>,
    truncated: bool,
}

/// A request that repeats a grant with a name gets that grant's id, so that a retry leaves no second grant.
pub(super) fn create(
    cx: &Context<'_>,
    mut grant: Grant,
    changes: &mut Changes,
) -> Result<Created, Exception> {
    let mut key = find_own(cx, &grant.key_id)?;
    grant.key_id.clone_from(&key.data.arn);
    let is_repeated = |old: &&Grant| {
        let again = Grant {
            id: old.id.clone(),
            creation_date: old.creation_date,
            ..grant.clone()
        };
        grant.name.is_some() && **old == again
    };
    let id = if let Some(old) = key.data.grants.iter().find(is_repeated) {
        old.id.clone()
    } else {
        let id = derived_uuid(cx.request).replace('-', "");
        grant.id.clone_from(&id);
        grant.creation_date = cx.now.as_epoch_seconds();
        key.data.grants.push(grant);
        id
    };
    check_size("The grants of a key", &key.data.grants, BYTES_MAX)?;
    changes.put(&key);
    Ok(Created {
        grant_id: id.clone(),
        grant_token: id,
    })
}

/// All grants fit on one page.
pub(super) fn list(
    cx: &Context<'_>,
    request: ListGrantsRequest,
    _: &quorate_aws::paging::Paging,
) -> Result<GrantList, Exception> {
    let passes = |filter: &Option<String>, value: Option<&str>| {
        filter.given().is_none_or(|wanted| value == Some(wanted))
    };
    let mut grants = find(cx, &request.key_id)?.data.grants;
    grants.retain(|grant| {
        passes(&request.grant_id, Some(&grant.id))
            && passes(
                &request.grantee_principal,
                grant.grantee_principal.as_deref(),
            )
            && passes(
                &request.grantee_service_principal,
                grant.grantee_service_principal.as_deref(),
            )
    });
    Ok(GrantList {
        grants,
        truncated: false,
    })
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
        .position(|grant| grant.id == request.grant_id);
    key.data.grants.remove(place.ok_or_else(|| {
        error(
            "NotFoundException",
            format!("Grant ID {} not found", request.grant_id),
        )
    })?);
    changes.put(&key);
    Ok(Empty {})
}
