//! Resolves the `valueFrom` of a task definition to a secret's value, and to the permission that reading it needs.

use quorate_aws::exception::Exception;
use quorate_core::{ArnScope, State};
use quorate_services_base::access::Need;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;

use crate::kms::decryption::Protected;
use crate::{secrets, ssm};

/// The prefix by which Parameter Store refers to Secrets Manager.
pub(crate) const REFERENCE: &str = "/aws/reference/secretsmanager/";
const GET_SECRET: &str = "secretsmanager:GetSecretValue";
const GET_PARAMETER: &str = "ssm:GetParameters";

/// The value of a Secrets Manager ARN with an optional `:json-key:version-stage:version-id`, or of a parameter's name or ARN.
/// A name that no parameter has is looked up in Secrets Manager. With the value comes the time of its last change.
pub fn resolve(
    state: &State,
    arn_scope: &ArnScope,
    keychain: &Keychain,
    reference: &str,
) -> Result<(String, quorate_core::Millis), Exception> {
    let reference = &AccountAliases::of(state, arn_scope).resolve(reference);
    match in_secrets_manager(state, arn_scope, reference) {
        Some(reference) => secrets::resolve(state, arn_scope, keychain, reference),
        None => ssm::resolve(state, arn_scope, keychain, reference),
    }
}

/// The permission for what [`resolve`] reads.
pub(crate) fn need(state: &State, arn_scope: &ArnScope, reference: &str) -> Need {
    let reference = &AccountAliases::of(state, arn_scope).resolve(reference);
    match in_secrets_manager(state, arn_scope, reference) {
        Some(reference) => secret_need(state, arn_scope, reference),
        None => ssm::need(state, arn_scope, GET_PARAMETER.to_owned(), reference),
    }
}

/// What [`resolve`] reads, as a value under a KMS key.
pub(crate) fn protected(state: &State, arn_scope: &ArnScope, reference: &str) -> Option<Protected> {
    let reference = &AccountAliases::of(state, arn_scope).resolve(reference);
    match in_secrets_manager(state, arn_scope, reference) {
        Some(reference) => secrets::rows::protected_by_reference(state, arn_scope, reference),
        None => ssm::rows::protected_by_reference(state, arn_scope, reference),
    }
}

/// The permission to read a secret, with the condition keys of the equivalent `GetSecretValue` call.
fn secret_need(state: &State, arn_scope: &ArnScope, reference: &str) -> Need {
    let (id, options) = secrets::split_reference(reference);
    let option = |place: usize| options.get(place).copied().filter(|text| !text.is_empty());
    let stage = option(1).or_else(|| option(2).is_none().then_some("AWSCURRENT"));
    let mut need = secrets::need(state, arn_scope, GET_SECRET.to_owned(), id);
    for (key, value) in [
        ("SecretId", Some(id)),
        ("VersionStage", stage),
        ("VersionId", option(2)),
    ] {
        if let Some(value) = value {
            need.keys.add(format!("secretsmanager:{key}"), value);
        }
    }
    need
}

/// The permissions that a launch needs for a reference. Its tasks may start much later, when a bare name may resolve to a secret
/// instead of a parameter.
pub fn needs_at_launch(state: &State, arn_scope: &ArnScope, reference: &str) -> Vec<Need> {
    let now = need(state, arn_scope, reference);
    let may_change = now.action == GET_PARAMETER
        && !reference.starts_with("arn:")
        && (secrets::exists(state, reference) || !ssm::exists(state, arn_scope, reference));
    let later = may_change.then(|| secret_need(state, arn_scope, reference));
    // A launch creates no secret, so a missing secret would not become the caller's.
    let decryption =
        protected(state, arn_scope, reference).and_then(|it| it.need(state, arn_scope));
    let needs = [now].into_iter().chain(later).chain(decryption);
    needs
        .map(|need| Need {
            is_absent: false,
            ..need
        })
        .collect()
}

/// The reference as Secrets Manager takes it, unless it means a parameter.
fn in_secrets_manager<'a>(
    state: &State,
    arn_scope: &ArnScope,
    reference: &'a str,
) -> Option<&'a str> {
    let is_arn =
        reference.starts_with("arn:") && reference.split(':').nth(2) == Some("secretsmanager");
    let is_secret =
        || is_arn || !ssm::exists(state, arn_scope, reference) && secrets::exists(state, reference);
    reference
        .strip_prefix(REFERENCE)
        .or_else(|| is_secret().then_some(reference))
}
