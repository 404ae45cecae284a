//! STS AssumeRole. The role's trust policy is checked with the caller's permissions, before the handler runs.

use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::PolicyKind;
use quorate_aws::sigv4::{SessionScope, SessionTag};
use quorate_services_base::access::{KeyStamp, Need, each_named};
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::{Entity, EntityKind, default_document};
use quorate_services_base::operation::Operation;
use serde_json::{Map, Value};

use super::session::Session;
use super::types::{
    AssumeRoleRequest, AssumeRoleResponse, AssumedRoleUser, Credentials, PolicyDescriptorType,
};
use crate::access_keys;
use crate::iam::documents::parse_policy;
use crate::security::SecuritySettings;

/// The default length of a session. The model has its limits.
pub(super) const SECONDS_DEFAULT: u64 = 3_600;
/// The maximum duration of a session that another session starts (role chaining).
const CHAINED_SECONDS_MAX: u64 = 3_600;
/// Limits session policies, because they are embedded in the token, which must fit into an HTTP header.
const SESSION_POLICY_BYTES_MAX: usize = 2048;
/// Session tags are embedded in the token too.
const SESSION_TAGS_BYTES_MAX: usize = 2048;

pub(super) fn needs(
    cx: &Context<'_>,
    operation: &Operation,
    input: &Map<String, Value>,
) -> Vec<Need> {
    let need = |action: &str, arn: &str| match role_name(cx, arn)
        .ok()
        .and_then(|name| EntityKind::Role.get(cx.state, name))
    {
        Some(role) => Need {
            trust: role.trust_with(
                &quorate_services_base::shared_rows::account_aliases::AccountAliases::of(
                    cx.state,
                    cx.arn_scope,
                ),
            ),
            ..Need::new(action, role.arn(cx.arn_scope)).tagged(Some(&role.tags))
        },
        None => Need::new(action, arn),
    };
    let mut needs = each_named(operation, input, "*", |action, arn| need(&action, arn));
    let inherits_tags = cx
        .caller
        .context
        .session
        .tags
        .iter()
        .any(|it| it.is_transitive);
    if inherits_tags
        || input
            .get("Tags")
            .and_then(Value::as_array)
            .is_some_and(|it| !it.is_empty())
    {
        let transitive = quorate_services_base::access::values_at(input, "TransitiveTagKeys");
        needs.extend(each_named(operation, input, "*", |_, arn| {
            let tagging = need("sts:TagSession", arn);
            transitive.iter().fold(tagging, |need, key| {
                need.with_key("sts:TransitiveTagKeys", key)
            })
        }));
    }
    needs
}

pub(super) fn assume_role(
    cx: &Context<'_>,
    request: AssumeRoleRequest,
) -> Result<AssumeRoleResponse, Exception> {
    let _checked_by_the_trust_policy = &request.external_id;
    let name = role_name(cx, &request.role_arn)?;
    check_session_name(&request.role_session_name)?;
    let seconds = request
        .duration_seconds
        .map_or(SECONDS_DEFAULT, i64::unsigned_abs);
    if cx.caller.is_session() && seconds > CHAINED_SECONDS_MAX {
        return Err(Exception::invalid_parameter(
            "The requested DurationSeconds exceeds the 1 hour session limit for roles assumed by role chaining.",
        ));
    }
    let mut scope = session_policies(cx, request.policy.clone(), &request.policy_arns)?;
    scope.tags = session_tags(cx, &request)?;
    let (name, id) = match EntityKind::Role.get(cx.state, name).map(|role| role.data) {
        Some(role) => {
            check_duration(&role, seconds)?;
            scope.role_id = Some(role.id.clone());
            (role.name, role.id)
        }
        None => {
            // The session has the rights of the caller's user, so its tags would replace that user's tags, with no trust policy to limit them.
            scope.tags.clear();
            (
                name.to_owned(),
                id_of_missing_role(cx, &request.role_arn, name)?,
            )
        }
    };
    let session = Session {
        scope,
        key: KeyStamp::of(cx.state, &cx.caller.access_key_id),
        ..Session::new(
            cx.arn_scope,
            (&name, &id),
            &request.role_session_name,
            cx.caller.access_key_id.clone(),
            cx.now.plus_ms(seconds * 1000),
        )
    };
    Ok(shown(cx, session))
}

/// The tags of a new session: the transitive tags of the caller's session, and those of the request.
fn session_tags(
    cx: &Context<'_>,
    request: &AssumeRoleRequest,
) -> Result<Vec<SessionTag>, Exception> {
    let inherited = cx
        .caller
        .context
        .session
        .tags
        .iter()
        .filter(|it| it.is_transitive);
    let mut tags: Vec<SessionTag> = inherited.cloned().collect();
    for tag in &request.tags {
        if tags.iter().any(|it| it.key.eq_ignore_ascii_case(&tag.key)) {
            return Err(Exception::invalid_parameter(format!(
                "The session tag {} is given twice, or is a transitive tag of the calling session.",
                tag.key
            )));
        }
        tags.push(SessionTag {
            key: tag.key.clone(),
            value: tag.value.clone(),
            is_transitive: false,
        });
    }
    for key in &request.transitive_tag_keys {
        let tag = tags.iter_mut().find(|it| it.key.eq_ignore_ascii_case(key));
        tag.ok_or_else(|| {
            Exception::invalid_parameter(format!(
                "The transitive tag key {key} is not among the session tags."
            ))
        })?
        .is_transitive = true;
    }
    if tags
        .iter()
        .map(|it| it.key.len() + it.value.len())
        .sum::<usize>()
        > SESSION_TAGS_BYTES_MAX
    {
        return Err(Exception::new(
            Kind::Modeled("PackedPolicyTooLargeException"),
            format!(
                "The keys and values of session tags can have at most {SESSION_TAGS_BYTES_MAX} bytes together."
            ),
        ));
    }
    Ok(tags)
}

pub(super) fn check_session_name(name: &str) -> Result<(), Exception> {
    if !quorate_services_base::identity::is_iam_name(name, 2..=64) {
        return Err(Exception::invalid_parameter(
            "roleSessionName must have 2 to 64 letters, digits and characters of +=,.@_-",
        ));
    }
    Ok(())
}

pub(super) fn check_duration(role: &Entity, seconds: u64) -> Result<(), Exception> {
    if role.max_session_s.is_some_and(|max| seconds > max) {
        return Err(Exception::invalid_parameter(
            "The requested DurationSeconds exceeds the MaxSessionDuration set for this role.",
        ));
    }
    Ok(())
}

pub(super) fn shown(cx: &Context<'_>, session: Session) -> AssumeRoleResponse {
    let (session_token, secret_access_key) = session.seal(cx.keychain);
    AssumeRoleResponse {
        credentials: Some(Credentials {
            access_key_id: session.access_key_id,
            secret_access_key,
            session_token,
            expiration: session.expires_at.as_epoch_seconds().floor(),
        }),
        assumed_role_user: Some(AssumedRoleUser {
            arn: session.arn,
            assumed_role_id: session.user_id,
        }),
    }
}

/// Unless the cluster requires roles, a role that does not exist gives a session with the rights of the caller's key.
/// A caller with fewer rights than its key cannot get such a session.
fn id_of_missing_role(cx: &Context<'_>, arn: &str, name: &str) -> Result<String, Exception> {
    let session = &cx.caller.context.session;
    if SecuritySettings::of(cx.state).requires_roles
        || session.role_id.is_some()
        || session.has_policies()
    {
        let text = format!(
            "User: {} is not authorized to perform: sts:AssumeRole on resource: {arn} because the role does not exist",
            cx.caller.arn
        );
        return Err(Exception::new(Kind::AccessDenied, text));
    }
    Ok(access_keys::user_id(name).replacen("AIDA", "AROA", 1))
}

pub(super) fn session_policies(
    cx: &Context<'_>,
    policy: Option<String>,
    arns: &[PolicyDescriptorType],
) -> Result<SessionScope, Exception> {
    let policy_arns = arns.iter().filter_map(|one| one.arn.clone()).collect();
    let scope = SessionScope {
        sign_in: cx.caller.context.session.sign_in.clone(),
        role_id: None,
        policy,
        policy_arns,
        issued_at: Some(cx.now),
        ..SessionScope::default()
    };
    if scope
        .policy
        .iter()
        .chain(&scope.policy_arns)
        .map(String::len)
        .sum::<usize>()
        > SESSION_POLICY_BYTES_MAX
    {
        let text = format!(
            "Policy and PolicyArns can have at most {SESSION_POLICY_BYTES_MAX} bytes together."
        );
        return Err(Exception::new(
            Kind::Modeled("PackedPolicyTooLargeException"),
            text,
        ));
    }
    scope
        .policy
        .as_ref()
        .map(|text| parse_policy(text, PolicyKind::Identity))
        .transpose()?;
    match scope
        .policy_arns
        .iter()
        .find(|arn| default_document(cx.state, cx.arn_scope, arn).is_none())
    {
        Some(arn) => Err(Exception::invalid_parameter(format!(
            "The policy {arn} does not exist."
        ))),
        None => Ok(scope),
    }
}

/// The role name in an ARN, whose account must be this account.
pub(super) fn role_name<'a>(cx: &Context<'_>, arn: &'a str) -> Result<&'a str, Exception> {
    let ours = arn::global(cx.arn_scope, "iam", "role/");
    let parts = arn
        .strip_prefix("arn:aws:iam::")
        .and_then(|rest| rest.split_once(":role/"));
    let name = parts
        .filter(|(account, _)| *account == cx.arn_scope.account)
        .and_then(|(_, path)| path.rsplit('/').next());
    let name = name.filter(|name| quorate_services_base::identity::is_iam_name(name, 1..=64));
    name.ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "roleArn must be a role of this account: {ours}NAME"
        ))
    })
}
