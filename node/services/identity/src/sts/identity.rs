//! GetCallerIdentity, which SDKs and Terraform call to learn the account.

use quorate_aws::exception::Exception;
use quorate_services_base::context::Context;

use super::types::{GetCallerIdentityRequest, GetCallerIdentityResponse};

pub(super) fn get(
    cx: &Context<'_>,
    _: GetCallerIdentityRequest,
) -> Result<GetCallerIdentityResponse, Exception> {
    let caller = cx.caller.clone();
    Ok(GetCallerIdentityResponse {
        account: Some(caller.account),
        arn: Some(caller.arn),
        user_id: Some(caller.user_id),
    })
}
