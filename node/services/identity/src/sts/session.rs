//! Temporary credentials without a table: the session token is the session, sealed with the deployment's key file; the secret follows from the token.
//! So any node knows any session, and none outlives its time.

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
use crate::security::Settings;

/// What a token is sealed for.
const NAME: &str = "session";
const PASSWORD: &str = "registry password";
const PURPOSE: &str = "session secrets";

/// What a session token says.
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
    /// The access key whose holder began it, be it by way of other sessions: with that it ends.
    #[serde(rename = "b")]
    pub begun_by: String,
    /// That key as it was then; `None` if it is not in the state.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyStamp>,
    /// It is good before this.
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

    /// A password that stands for the caller, in the registry only. It has no colon, where clients would cut it.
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
        // A password that began with a dash would pass for a flag.
        format!("q{}", cx.keychain.seal_token(PASSWORD, &session))
    }

    /// What such a password says, if this deployment made it.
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

    /// What the token says, if this deployment made it.
    pub fn open(keychain: &Keychain, token: &str) -> Option<Self> {
        keychain.open_token(NAME, token)
    }

    /// The same for a caller. Tasks cannot ask for new credentials early, so those outlast a rotation of the key file; no others do.
    pub fn accept(
        keychain: &Keychain,
        state: &State,
        arn_scope: &ArnScope,
        token: &str,
    ) -> Option<Self> {
        Self::open(keychain, token).or_else(|| {
            let (key, session) = keychain.open_token_with_any_key(NAME, token)?;
            let now = Settings::of(state).replaced_at(keychain, &key)?;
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
