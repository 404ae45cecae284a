//! What Quorate adds to an OpenID Connect provider: keys given by hand, and sign-in for people.

use quorate_aws::exception::Exception;
use quorate_operations::admin;
use quorate_operations::admin::ConfigureIdentityProvider;
use quorate_operations::admin::SignInRequest;
use quorate_services_base::context::Context;
use quorate_services_base::identity::provider::{Provider, SignIn};
use quorate_services_base::identity::rows::{Entity, EntityKind, last_name};
use quorate_services_base::records::{Changes, Encrypted, Record};
use quorate_services_base::request::check_size;
use quorate_services_identity::sts::guard;
use quorate_services_identity::sts::token::KeySet;
use quorate_services_identity::sts::web_identity::ACTION;
use serde::de::IgnoredAny;

const SIGN_IN_BYTES_MAX: usize = 32 << 10;

/// Handles ConfigureIdentityProvider.
pub(super) fn configure(
    cx: &Context<'_>,
    request: ConfigureIdentityProvider,
    changes: &mut Changes,
) -> Result<admin::IdentityProviderList, Exception> {
    let mut record = Record::find_provider(cx.state, cx.arn_scope, &request.provider)?;
    record.data.keys.take_if(|_| request.remove_keys);
    record.data.sign_in.take_if(|_| request.remove_sign_in);
    if let Some(keys) = request.keys {
        let keys = KeySet::parse(keys.to_string().as_bytes()).map_err(|why| {
            Exception::invalid_parameter(format!("The key set cannot be used: {why}."))
        })?;
        record.data.keys = Some(keys.public_text());
    }
    if let Some(SignInRequest {
        client_id,
        client_secret,
        scopes,
        claim,
        mut roles,
    }) = request.sign_in
    {
        if !record.data.client_ids.contains(&client_id) {
            return Err(Exception::invalid_parameter(format!(
                "{client_id:.255} is not among the provider's client ids. Add it: aws iam add-client-id-to-open-id-connect-provider"
            )));
        }
        if roles.is_empty() || claim.is_empty() || !scopes.split(' ').any(|scope| scope == "openid")
        {
            return Err(Exception::invalid_parameter(
                "Sign-in needs a claim, at least one role, and the scope openid.",
            ));
        }
        for (_, role) in &mut roles {
            let found = EntityKind::Role.find(cx.state, last_name(role))?;
            check_trust(&found, record.id(), &claim)?;
            *role = found.data.name;
        }
        let client_secret =
            client_secret.map(|secret| Encrypted::new(cx.keychain, &record.key, &secret));
        check_size(
            "signIn",
            record.data.sign_in.insert(SignIn {
                client_id,
                client_secret,
                scopes,
                claim,
                roles,
            }),
            SIGN_IN_BYTES_MAX,
        )?;
    }
    changes.put(&record);
    Ok(admin::IdentityProviderList {
        providers: vec![shown(record)],
    })
}

/// Checks that a role trusts the provider, and keeps out the provider's other users.
fn check_trust(role: &Record<Entity>, provider: &str, claim: &str) -> Result<(), Exception> {
    let name = &role.data.name;
    let trust = role.trust().filter(|trust| {
        trust.federated().any(|(principal, statement)| {
            guard::issuer_of(principal) == provider
                && statement.allows()
                && statement.has_action(ACTION)
        })
    });
    let trust = trust.ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "The trust policy of the role {name} does not allow {ACTION} for {provider}."
        ))
    })?;
    guard::check_mapped_role(&trust, name, provider, claim).map_err(Exception::invalid_parameter)
}

/// Handles DescribeIdentityProviders.
pub(super) fn describe(
    cx: &Context<'_>,
    _: IgnoredAny,
) -> Result<admin::IdentityProviderList, Exception> {
    Ok(admin::IdentityProviderList {
        providers: Record::list(cx.state, "").map(shown).collect(),
    })
}

fn shown(Record { key, data, .. }: Record<Provider>) -> admin::IdentityProvider {
    admin::IdentityProvider {
        url: format!("https://{}", key.id),
        audiences: data.client_ids,
        stored_key_count: data
            .keys
            .and_then(|text| KeySet::parse(text.as_bytes()).ok())
            .map_or(0, |it| it.count()),
        sign_in_roles: data
            .sign_in
            .iter()
            .flat_map(|it| &it.roles)
            .map(|(value, role)| format!("{value}={role}"))
            .collect(),
        sign_in_claim: data.sign_in.map(|it| it.claim),
    }
}
