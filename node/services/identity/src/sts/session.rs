//! Stateless temporary credentials. The session token is the session's data, encrypted with the key file, and the secret key
//! derives from the token.
//!
//! Any node can therefore verify any session, and an expired session leaves nothing to clean up.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use quorate_aws::arn;
use quorate_aws::sigv4::{PROVIDER_PREFIX, SessionScope, TASK_PREFIX};
use quorate_core::{ArnScope, Millis, State};
use quorate_services_base::access::{KeyStamp, is_active};
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use crate::access_keys;
use crate::iam::task_roles::TaskRoles;
use crate::security::SecuritySettings;

/// The name that an encrypted session token is bound to.
const NAME: &str = "session";
const PASSWORD: &str = "registry password";
const PURPOSE: &str = "session secrets";

/// The content of a session token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// `ASIA` and sixteen letters and digits.
    #[serde(rename = "k")]
    pub access_key_id: String,
    /// `arn:aws:sts::ACCOUNT:assumed-role/ROLE/SESSION`.
    #[serde(rename = "a")]
    pub arn: String,
    /// `AROA...:SESSION`.
    #[serde(rename = "u")]
    pub user_id: String,
    /// The access key that started the session, directly or through other sessions. The session ends when that key does.
    #[serde(rename = "b")]
    pub begun_by: String,
    /// The stamp of the key `begun_by` when the session started. `None` if the key is not in the state.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyStamp>,
    /// When the session expires.
    #[serde(rename = "e")]
    pub expires_at: Millis,
    /// Its rights.
    #[serde(rename = "s", default)]
    pub scope: SessionScope,
}

impl Session {
    /// A session with a new key id, of the role with this name and unique id.
    pub fn new(
        arn_scope: &ArnScope,
        (role, role_id): (&str, &str),
        name: &str,
        begun_by: String,
        expires_at: Millis,
    ) -> Self {
        Self {
            access_key_id: access_keys::fresh().0.replacen("AKIA", "ASIA", 1),
            arn: arn::global(arn_scope, "sts", &format!("assumed-role/{role}/{name}")),
            user_id: format!("{role_id}:{name}"),
            begun_by,
            key: None,
            expires_at,
            scope: SessionScope::default(),
        }
    }

    /// Whether the stored key, the task or the provider that began it is still there.
    #[must_use]
    pub fn has_origin(&self, state: &State, now: Millis) -> bool {
        if self.begun_by.starts_with(TASK_PREFIX) {
            return is_active(state, &self.begun_by, now);
        }
        if self.begun_by.starts_with(PROVIDER_PREFIX) && self.key.is_none() {
            return false;
        }
        self.key
            .as_ref()
            .is_none_or(|key| key.is_current(state, now))
    }

    /// A password that authenticates the caller to the image registry only. It has no colon, because clients split credentials at a colon.
    pub fn registry_password(cx: &Context<'_>, expires_at: Millis) -> String {
        let caller = cx.caller.clone();
        let session = Self {
            access_key_id: String::new(),
            arn: caller.arn,
            user_id: caller.user_id,
            key: KeyStamp::of(cx.state, &caller.access_key_id),
            begun_by: caller.access_key_id,
            expires_at,
            scope: caller.context.session,
        };
        // The prefix prevents a leading dash, which would be mistaken for a command-line flag.
        format!("q{}", cx.keychain.seal_token(PASSWORD, &session))
    }

    /// Decrypts a registry password. Returns `None` if this deployment did not issue it.
    #[must_use]
    pub fn of_registry_password(keychain: &Keychain, password: &str) -> Option<Self> {
        keychain.open_token(PASSWORD, password.strip_prefix('q')?)
    }

    /// The token, which its holder sends with each request, and the secret.
    pub fn seal(&self, keychain: &Keychain) -> (String, String) {
        let token = keychain.seal_token(NAME, self);
        let secret = secret(keychain, &token);
        (token, secret)
    }

    /// Decrypts a session token. Returns `None` if this deployment did not issue it.
    pub fn open(keychain: &Keychain, token: &str) -> Option<Self> {
        keychain.open_token(NAME, token)
    }

    /// Decrypts a caller's session token. Only the credentials of tasks survive a rotation of the key file, because tasks cannot
    /// renew them early.
    pub fn accept(
        keychain: &Keychain,
        state: &State,
        arn_scope: &ArnScope,
        token: &str,
    ) -> Option<Self> {
        Self::open(keychain, token).or_else(|| {
            let (key, session) = keychain.open_token_with_any_key(NAME, token)?;
            let now = SecuritySettings::of(state).replaced_at(keychain, &key)?;
            let roles = TaskRoles {
                state,
                arn_scope,
                now,
            };
            roles.may_have_issued(&session).then_some(session)
        })
    }
}

/// The secret that belongs to a token.
pub fn secret(keychain: &Keychain, token: &str) -> String {
    let key = keychain.derive_for_token(NAME, token, PURPOSE);
    let mut mac: Hmac<Sha256> = Hmac::new_from_slice(&key).expect("HMAC takes a key of any length");
    mac.update(token.as_bytes());
    let mut secret = STANDARD_NO_PAD.encode(mac.finalize().into_bytes());
    secret.truncate(40);
    secret
}
