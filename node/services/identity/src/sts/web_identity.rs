//! Sessions from a provider's token: AssumeRoleWithWebIdentity, and the sign-in of people. Only the role's trust policy authorizes them.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_aws::policy::{Decision, FEDERATED, GOOGLE, Keys, Policy, Request, evaluate};
use quorate_aws::sigv4::{PROVIDER_PREFIX, SessionScope};
use quorate_services_base::access::{KeyStamp, Need, add_environment};
use quorate_services_base::context::Context;
use quorate_services_base::identity::provider::provider_arn;
use quorate_services_base::identity::rows::{Entity, EntityKind, last_name};

use super::assume_role::{
    SECONDS_DEFAULT, check_duration, check_session_name, role_name, session_policies, shown,
};
use super::guard;
use super::session::Session;
use super::token::Claims;
use super::types::{AssumeRoleWithWebIdentityRequest, AssumeRoleWithWebIdentityResponse};

/// The IAM action of AssumeRoleWithWebIdentity.
pub const ACTION: &str = "sts:AssumeRoleWithWebIdentity";

/// AssumeRoleWithWebIdentity, once its token is verified.
pub fn assume_role(cx: &Context<'_>, input: Input, claims: &Claims) -> Result<Bytes, Exception> {
    quorate_services_base::typed::read(
        cx,
        input,
        |cx, request: AssumeRoleWithWebIdentityRequest| {
            let _verified_by_the_caller = &request.web_identity_token;
            check_session_name(&request.role_session_name)?;
            let role = trusting_role(
                cx,
                claims,
                role_name(cx, &request.role_arn)?,
                &request.role_session_name,
            )?;
            let seconds = request
                .duration_seconds
                .map_or(SECONDS_DEFAULT, i64::unsigned_abs);
            check_duration(&role, seconds)?;
            let scope = session_policies(cx, request.policy, &request.policy_arns)?;
            let response = shown(
                cx,
                session(
                    cx,
                    claims,
                    &role,
                    &request.role_session_name,
                    seconds,
                    scope,
                ),
            );
            Ok(AssumeRoleWithWebIdentityResponse {
                assumed_role_user: response.assumed_role_user,
                audience: Some(claims.audience.clone()),
                credentials: response.credentials,
                provider: Some(provider_arn(cx.arn_scope, claims.provider.id())),
                subject_from_web_identity_token: Some(claims.subject.clone()),
            })
        },
    )
}

/// A person's session, for as long as the role allows. The role is `wanted`, or else the first that the claim maps to.
pub fn sign_in(cx: &Context<'_>, claims: &Claims, wanted: &str) -> Result<Session, Exception> {
    let denied = |why: String| Exception::new(Kind::AccessDenied, why);
    let settings =
        claims.provider.data.sign_in.as_ref().filter(|it| {
            claims.audience == it.client_id && claims.get("aud").contains(&it.client_id)
        });
    let settings = settings
        .ok_or_else(|| denied("The token was not issued for this cluster's sign-in.".to_owned()))?;
    // OpenID Connect Core, section 3.1.3.7.
    let trusted = &claims.provider.data.client_ids;
    if let Some(other) = claims.get("aud").iter().find(|it| !trusted.contains(it)) {
        return Err(denied(format!(
            "The token is also for the audience {other:.255}, which is not among the provider's client ids. An administrator can add it: aws iam add-client-id-to-open-id-connect-provider"
        )));
    }
    if claims.is_withheld(&settings.claim) {
        return Err(denied(format!(
            "The provider left your claim {} out of the token, usually because you are in too many groups. Have the provider send only the groups that are assigned to this application.",
            settings.claim
        )));
    }
    if settings.claim == "email" && claims.get("email").is_empty() {
        return Err(denied(
            "The provider has not verified the email address.".to_owned(),
        ));
    }
    let values = claims.get(&settings.claim);
    let mapped = settings.roles.iter().find(|(value, role)| {
        values.contains(value)
            && (wanted.is_empty() || role.eq_ignore_ascii_case(last_name(wanted)))
    });
    let which = if wanted.is_empty() { "a role" } else { wanted };
    let (_, role) = mapped.ok_or_else(|| {
        denied(format!(
            "No value of your claim {} is mapped to {which}. Its values are: [{:.512}]",
            settings.claim,
            values.join(", ")
        ))
    })?;
    let name = session_name(claims);
    let role = trusting_role(cx, claims, role, &name)?;
    Ok(session(
        cx,
        claims,
        &role,
        &name,
        role.max_session_s.unwrap_or(SECONDS_DEFAULT),
        SessionScope::default(),
    ))
}

/// The name of a person's session, which the audit log shows.
fn session_name(claims: &Claims) -> String {
    // Microsoft Entra, whose tokens have `tid`, rarely verifies addresses. A user name can change, so the subject follows it.
    let in_entra = || {
        claims.get("tid").pop()?;
        let user = claims.get("preferred_username").pop()?;
        Some(format!("{user:.47},{}", claims.subject))
    };
    let name = claims.get("email").pop().or_else(in_entra);
    format!("{:-<2.64}", name.as_ref().unwrap_or(&claims.subject)).replace(
        |it: char| !it.is_ascii_alphanumeric() && !"+=,.@_".contains(it),
        "-",
    )
}

/// Whether the user would get a role of the sign-in only through a trust policy that admits strangers. Such a policy can come
/// from an earlier release, or from a change at the same moment as the mapping.
fn evades_mapping(claims: &Claims, role: &str, trust: &Policy) -> bool {
    claims
        .provider
        .data
        .sign_in
        .as_ref()
        .is_some_and(|sign_in| {
            let mapped = guard::mapped_values(sign_in, role);
            !mapped.is_empty()
                && !claims
                    .get(&sign_in.claim)
                    .iter()
                    .any(|it| mapped.contains(&it))
                && guard::check_mapped_role(trust, role, claims.provider.id(), &sign_in.claim)
                    .is_err()
        })
}

/// Whether a trust policy admits the user. A claim that is withheld or unverified cannot help the user to avoid an exclusion.
fn admits(mut trust: Policy, claims: &Claims, keys: &Keys, arns: &[String]) -> bool {
    let prefix = format!("{}:", claims.provider.id());
    let is_withheld = |key: &str| {
        key.split_at_checked(prefix.len())
            .is_some_and(|(start, claim)| {
                start.eq_ignore_ascii_case(&prefix) && claims.is_withheld(claim)
            })
    };
    if trust
        .keys_of_denials()
        .any(|(statement, key)| statement.has_action(ACTION) && is_withheld(key))
    {
        return false;
    }
    trust.remove_allows_on(is_withheld);
    // A Deny for everyone applies. An Allow for everyone means the principals of AWS accounts.
    let names: Vec<&str> = ["*"]
        .into_iter()
        .chain(arns.iter().map(String::as_str))
        .collect();
    let allows = |keys: &Keys| {
        [&names[1..], &names[..]].into_iter().all(|principals| {
            let request = Request {
                action: ACTION,
                resource: "*",
                keys,
                principals,
            };
            matches!(evaluate([("", &trust)], &request), Decision::Allowed(..))
        })
    };
    allows(keys)
        && claims.unverified_email.as_ref().is_none_or(|email| {
            let mut with_email = keys.clone();
            with_email.add(format!("{prefix}email"), email);
            allows(&with_email)
        })
}

/// Finds the role, and checks that it trusts the token. The error does not reveal whether the role exists.
fn trusting_role(
    cx: &Context<'_>,
    claims: &Claims,
    name: &str,
    session_name: &str,
) -> Result<Entity, Exception> {
    let provider = provider_arn(cx.arn_scope, claims.provider.id());
    let mut keys = claims.condition_keys();
    add_environment(&mut keys, cx.arn_scope, cx.now);
    keys.add("aws:FederatedProvider", &provider);
    keys.add("aws:SecureTransport", cx.caller.context.is_tls.to_string());
    keys.add("sts:RoleSessionName", session_name);
    cx.caller
        .context
        .source_ip
        .inspect(|address| keys.add("aws:SourceIp", address.to_string()));
    let aliases = quorate_services_base::shared_rows::image_rows::settings(cx.state)
        .data
        .aliases;
    let accounts = aliases.iter().chain([&cx.arn_scope.account]);
    let arns: Vec<String> = accounts
        .map(|account| {
            format!(
                "{FEDERATED}arn:aws:iam::{account}:oidc-provider/{}",
                claims.provider.id()
            )
        })
        .chain((claims.provider.id() == GOOGLE).then(|| format!("{FEDERATED}{GOOGLE}")))
        .collect();
    let role = EntityKind::Role.get(cx.state, name).filter(|role| {
        keys.extend(&Need::new("iam:", "").tagged(Some(&role.tags)).keys);
        role.trust().is_some_and(|trust| {
            !evades_mapping(claims, &role.data.name, &trust) && admits(trust, claims, &keys, &arns)
        })
    });
    role.map(|it| it.data).ok_or_else(|| {
        let text = format!("Not authorized to perform {ACTION}: there is no role {name} that trusts {provider} with sub {:.255} and aud {}", claims.subject, claims.audience);
        Exception::new(Kind::AccessDenied, text)
    })
}

fn session(
    cx: &Context<'_>,
    claims: &Claims,
    role: &Entity,
    name: &str,
    seconds: u64,
    scope: SessionScope,
) -> Session {
    let begun_by = format!("{PROVIDER_PREFIX}{}", claims.provider.id());
    let id = claims.provider.id();
    let mut provider_keys = vec![
        (
            "aws:FederatedProvider".to_owned(),
            provider_arn(cx.arn_scope, id),
        ),
        (format!("{id}:sub"), claims.subject.clone()),
        (format!("{id}:aud"), claims.audience.clone()),
    ];
    for (key, claim) in [("amr", "amr"), ("oaud", "aud")] {
        let values = claims.get(claim).into_iter();
        provider_keys.extend(values.map(|value| (format!("{id}:{key}"), value)));
    }
    Session {
        key: KeyStamp::of(cx.state, &begun_by),
        scope: SessionScope {
            sign_in: Some(hex::encode(quorate_services_base::entropy::bytes::<12>())),
            provider_keys,
            role_id: Some(role.id.clone()),
            issued_at: Some(cx.now),
            ..scope
        },
        ..Session::new(
            cx.arn_scope,
            (&role.name, &role.id),
            name,
            begun_by,
            cx.now.plus_ms(seconds * 1000),
        )
    }
}
