//! Resolves the `valueFrom` of a task definition to a secret's value.

use quorate_core::{Realm, State};

use super::exception::Exception;
use super::{secrets, ssm};
use crate::keychain::Keychain;

/// The prefix by which Parameter Store refers to Secrets Manager.
const REFERENCE: &str = "/aws/reference/secretsmanager/";

/// The value of a Secrets Manager ARN with an optional `:json-key:version-stage:version-id`, or of a parameter's name or ARN.
/// A name that no parameter has is looked up in Secrets Manager. With the value comes the time of its last change.
pub(crate) fn resolve(
    state: &State,
    realm: &Realm,
    keychain: &Keychain,
    reference: &str,
) -> Result<(String, quorate_core::Millis), Exception> {
    if reference.split(':').nth(2) == Some("secretsmanager") && reference.starts_with("arn:") {
        return secrets::resolve(state, realm, keychain, reference);
    }
    if let Some(name) = reference.strip_prefix(REFERENCE) {
        return secrets::resolve(state, realm, keychain, name);
    }
    ssm::resolve(state, realm, keychain, reference).or_else(|error| {
        if secrets::exists(state, reference) {
            secrets::resolve(state, realm, keychain, reference)
        } else {
            Err(error)
        }
    })
}
