//! Access keys, and the principals that they identify.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use quorate_resources::Millis;
use serde::{Deserialize, Serialize};

/// An access key. Its `Debug` output omits the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The access key id.
    pub id: String,
    /// The secret access key.
    pub secret: String,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKey({}:...)", self.id)
    }
}

impl fmt::Display for AccessKey {
    /// Includes the secret. Use it to pass the settings to a child process, and never for a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.id, self.secret)
    }
}

impl FromStr for AccessKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let pair = text
            .split_once(':')
            .filter(|(id, secret)| !id.is_empty() && !secret.is_empty());
        let (id, secret) = pair.ok_or("an access key must have the form ID:SECRET")?;
        Ok(Self {
            id: id.into(),
            secret: secret.into(),
        })
    }
}

/// The verified identity of a caller. Only a listener that has checked a signature may build it from external data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// The caller's ARN, such as `arn:aws:iam::ACCOUNT:user/NAME`.
    pub arn: String,
    /// The twelve digits of the account.
    pub account: String,
    /// The id of the access key that signed the call. For a session, it is the key that started the session. It is not secret.
    pub access_key_id: String,
    /// The unique id that `GetCallerIdentity` returns beside the ARN.
    pub user_id: String,
    /// Further facts that authorization needs.
    pub context: CallContext,
}

/// How a call was made. It travels with a forwarded write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CallContext {
    /// The key is in a node's settings, or the node itself calls. Both are administrators.
    pub is_static: bool,
    /// The client's address.
    pub source_ip: Option<IpAddr>,
    /// Whether the call came over TLS.
    pub is_tls: bool,
    /// The session's permissions. Empty unless temporary credentials signed the call.
    pub session: SessionScope,
    /// The cluster that owns what the call creates. Only the steps of a larger request set it, so it is never sent or stored.
    #[serde(skip)]
    pub owner: Option<String>,
}

impl CallContext {
    /// The context of a call that a node makes itself.
    #[must_use]
    pub fn internal() -> Self {
        Self {
            is_static: true,
            ..Self::default()
        }
    }
}

/// The permissions of a session. Without a role and policies, a session has the permissions of the key that started it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionScope {
    /// The unique id of its role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_id: Option<String>,
    /// An inline policy that restricts the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Managed policies that restrict the session.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policy_arns: Vec<String>,
    /// The sign-in, at the console or with `quorate login`, whose end also ends the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<String>,
    /// When the session started. Tokens of earlier releases lack this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issued_at: Option<Millis>,
    /// The condition keys from the session's identity provider.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub provider_keys: Vec<(String, String)>,
    /// Session tags, which override the role's tags.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<SessionTag>,
}

/// A tag of a session. Its members have short names in a session token, which must fit into an HTTP header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionTag {
    /// The tag's key.
    #[serde(rename = "k")]
    pub key: String,
    /// The tag's value.
    #[serde(rename = "v")]
    pub value: String,
    /// Whether the sessions that this session starts inherit the tag.
    #[serde(rename = "t", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_transitive: bool,
}

impl SessionScope {
    /// Whether any policy restricts the session.
    #[must_use]
    pub fn has_policies(&self) -> bool {
        self.policy.is_some() || !self.policy_arns.is_empty()
    }
}

/// A task role's session has this prefix and the task's id in `begun_by`. It cannot be confused with a key id, which has no slash.
pub const TASK_PREFIX: &str = "task/";

/// A session from `AssumeRoleWithWebIdentity` has this prefix and its provider's id in `begun_by`.
pub const PROVIDER_PREFIX: &str = "oidc/";

/// Whether an access key began a session, and not a task or a provider.
#[must_use]
pub fn is_access_key(begun_by: &str) -> bool {
    !begun_by.starts_with(TASK_PREFIX) && !begun_by.starts_with(PROVIDER_PREFIX)
}

/// A valid access key, with its owner.
#[derive(Clone, PartialEq, Eq)]
pub struct KnownKey {
    /// The secret access key.
    pub secret: String,
    /// For a long-term key, its own id. For temporary credentials, the id of the key that started the session.
    pub begun_by: String,
    /// The owner's IAM or STS ARN.
    pub arn: String,
    /// The unique id that `GetCallerIdentity` returns beside the ARN.
    pub user_id: String,
    /// When temporary credentials expire.
    pub expires_at: Option<Millis>,
    /// The rights of temporary credentials.
    pub session: SessionScope,
}

impl fmt::Debug for KnownKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KnownKey of {}", self.arn)
    }
}

/// Looks up a valid access key by its id and the optional session token. Keys from the node's settings are not looked up this way.
pub type KeyFinder = Arc<dyn Fn(&str, Option<&str>) -> Option<KnownKey> + Send + Sync>;

impl Serialize for AccessKey {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AccessKey {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
