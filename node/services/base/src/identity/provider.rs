//! An OpenID Connect provider as it is stored.

use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_core::{ArnScope, Millis, State};
use serde::{Deserialize, Serialize};

use super::rows::no_such_entity;
use crate::keychain::Keychain;
use crate::records::{Encrypted, Record, Resource};

/// The default of `is_guarded`. A row from before state version 14 does not record who set its URL.
pub const fn guards_unknown_author() -> bool {
    true
}

/// An OpenID Connect provider. The row's id is its URL without `https://`, which is also the prefix of its condition keys.
#[derive(Clone, Serialize, Deserialize)]
pub struct Provider {
    pub created_at: Millis,
    /// The audiences that its tokens may have.
    pub client_ids: Vec<String>,
    /// The thumbprints of certificates that are trusted in addition to the machine's CAs.
    pub thumbprints: Vec<String>,
    /// A JSON Web Key Set, used in place of the provider's.
    pub keys: Option<String>,
    /// Set if people sign in through it.
    pub sign_in: Option<SignIn>,
    /// Whether the provider's URLs must pass the outbound guard, because its creator was not an administrator.
    #[serde(default = "guards_unknown_author")]
    pub is_guarded: bool,
}

/// How people sign in.
#[derive(Clone, Serialize, Deserialize)]
pub struct SignIn {
    /// The cluster's client id at the provider.
    pub client_id: String,
    pub client_secret: Option<Encrypted>,
    /// Separated by spaces.
    pub scopes: String,
    pub claim: String,
    /// Pairs of a claim value and a role name. The first matching pair applies.
    pub roles: Vec<(String, String)>,
}

impl Resource for Provider {
    const KIND: &'static str = "iam:oidc-provider";
}

pub fn provider_arn(arn_scope: &ArnScope, id: &str) -> String {
    arn::global(arn_scope, "iam", &format!("oidc-provider/{id}"))
}

/// The id in an ARN or a URL.
pub fn provider_id<'a>(arn_scope: &ArnScope, text: &'a str) -> &'a str {
    text.strip_prefix(&provider_arn(arn_scope, ""))
        .or(text.strip_prefix("https://"))
        .unwrap_or(text)
}

impl Record<Provider> {
    /// Finds a provider by ARN, URL or id.
    pub fn find_provider(
        state: &State,
        arn_scope: &ArnScope,
        text: &str,
    ) -> Result<Self, Exception> {
        Self::get(state, provider_id(arn_scope, text)).ok_or_else(|| {
            no_such_entity(format!("OpenIDConnect Provider not found for {text:.512}"))
        })
    }

    /// Decrypts the client secret. Returns `None` for a public client.
    pub fn client_secret(&self, keychain: &Keychain) -> Result<Option<String>, Exception> {
        let secret = self
            .data
            .sign_in
            .as_ref()
            .and_then(|it| it.client_secret.as_ref());
        secret.map(|it| it.decrypt(keychain, &self.key)).transpose()
    }
}
