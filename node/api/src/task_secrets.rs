//! Resolves the `valueFrom` of a task definition to a secret's value.

use quorate_aws::exception::Exception;
use quorate_core::{ArnScope, State};

use crate::keychain::Keychain;
use crate::{secrets, ssm};

/// The prefix by which Parameter Store refers to Secrets Manager.
const REFERENCE: &str = "/aws/reference/secretsmanager/";

/// The value of a Secrets Manager ARN with an optional `:json-key:version-stage:version-id`, or of a parameter's name or ARN.
/// A name that no parameter has is looked up in Secrets Manager. With the value comes the time of its last change.
pub fn resolve(
    state: &State,
    arn_scope: &ArnScope,
    keychain: &Keychain,
    reference: &str,
) -> Result<(String, quorate_core::Millis), Exception> {
    if reference.split(':').nth(2) == Some("secretsmanager") && reference.starts_with("arn:") {
        return secrets::resolve(state, arn_scope, keychain, reference);
    }
    if let Some(name) = reference.strip_prefix(REFERENCE) {
        return secrets::resolve(state, arn_scope, keychain, name);
    }
    ssm::resolve(state, arn_scope, keychain, reference).or_else(|error| {
        if secrets::exists(state, reference) {
            secrets::resolve(state, arn_scope, keychain, reference)
        } else {
            Err(error)
        }
    })
}
