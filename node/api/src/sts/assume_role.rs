//! STS AssumeRole: temporary credentials under a role's name. There are no roles and no policies: whoever may call may do everything, under this name
//! too, so that tools that insist on a role work, and the log says which one it was.

use quorate_aws::arn;
use quorate_aws::exception::Exception;

use super::session::{self, Session};
use super::types::{AssumeRoleRequest, AssumeRoleResponse, AssumedRoleUser, Credentials};
use crate::admin::access_keys;
use crate::context::Context;

/// STS: the default length of a session. The model has its limits.
const SECONDS_DEFAULT: u64 = 3_600;

/// AssumeRole, of a role of this account. ExternalId, policies and tags of the session are not looked at: there is nothing that they could narrow.
pub(super) fn assume_role(
    cx: &Context<'_>,
    request: AssumeRoleRequest,
) -> Result<AssumeRoleResponse, Exception> {
    let (role, name) = (role(cx, &request.role_arn)?, request.role_session_name);
    if !access_keys::is_iam_name(&name, 2..=64) {
        return Err(Exception::invalid_parameter(
            "roleSessionName must have 2 to 64 letters, digits and characters of +=,.@_-",
        ));
    }
    let seconds = request
        .duration_seconds
        .map_or(SECONDS_DEFAULT, i64::unsigned_abs);
    let (id, _) = access_keys::fresh();
    let session = Session {
        access_key_id: id.replacen("AKIA", "ASIA", 1),
        arn: arn::global(cx.arn_scope, "sts", &format!("assumed-role/{role}/{name}")),
        user_id: format!("{}:{name}", role_id(&role)),
        begun_by: cx.caller.access_key_id.clone(),
        expires_at: cx.now.plus_ms(seconds * 1000),
    };
    let token = session.token(cx.keychain);
    Ok(AssumeRoleResponse {
        credentials: Some(Credentials {
            access_key_id: session.access_key_id,
            secret_access_key: session::secret(cx.keychain, &token),
            session_token: token,
            expiration: session.expires_at.as_epoch_seconds().floor(),
        }),
        assumed_role_user: Some(AssumedRoleUser {
            arn: session.arn,
            assumed_role_id: session.user_id,
        }),
    })
}

/// The role's name: what stands last in its ARN, behind a path.
fn role(cx: &Context<'_>, arn: &str) -> Result<String, Exception> {
    let ours = arn::global(cx.arn_scope, "iam", "role/");
    let name = arn
        .strip_prefix(&ours)
        .and_then(|path| path.rsplit('/').next());
    let name = name.filter(|name| access_keys::is_iam_name(name, 1..=64));
    name.map(str::to_owned).ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "roleArn must be a role of this account: {ours}NAME"
        ))
    })
}

/// Always the same for a role.
fn role_id(role: &str) -> String {
    access_keys::user_id(role).replacen("AIDA", "AROA", 1)
}
