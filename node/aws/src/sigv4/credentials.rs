//! Access keys, and the principals that they identify.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

use quorate_resources::Millis;
use serde::{Deserialize, Serialize};

/// A key pair that may call. Its secret is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    /// The public half.
    pub id: String,
    /// The secret half.
    pub secret: String,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessKey({}:...)", self.id)
    }
}

impl fmt::Display for AccessKey {
    /// With the secret: for handing the configuration on to a child process, never for a log.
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
        let (id, secret) = pair.ok_or("an access key is ID:SECRET")?;
        Ok(Self {
            id: id.into(),
            secret: secret.into(),
        })
    }
}

/// The verified identity behind a call. Only a listener that checked a signature makes one from outside data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    /// Who it is, as IAM would name it: `arn:aws:iam::ACCOUNT:user/NAME`.
    pub arn: String,
    /// The twelve digits of the account.
    pub account: String,
    /// The access key that signed, or by which the session was begun that did; not a secret.
    pub access_key_id: String,
    /// The unique id that `GetCallerIdentity` returns beside the ARN.
    pub user_id: String,
    /// What else authorization needs.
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
    /// It came over TLS.
    pub is_tls: bool,
    /// Empty unless temporary credentials signed it.
    pub session: SessionScope,
}

impl CallContext {
    /// Of a call that a node makes itself.
    #[must_use]
    pub fn internal() -> Self {
        Self {
            is_static: true,
            ..Self::default()
        }
    }
}

/// The rights of a session. Without a role and policies, they are those of the key that began it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionScope {
    /// The unique id of its role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_id: Option<String>,
    /// An inline policy that narrows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Managed policies that narrow it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub policy_arns: Vec<String>,
    /// When it began. Tokens of earlier releases do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issued_at: Option<Millis>,
    /// The condition keys that its identity provider gives it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub provider_keys: Vec<(String, String)>,
}

impl SessionScope {
    /// Whether policies narrow it.
    #[must_use]
    pub fn has_policies(&self) -> bool {
        self.policy.is_some() || !self.policy_arns.is_empty()
    }
}

/// In place of a key, the session of a task role is begun by this and the task's id. No key id has a slash.
pub const TASK_PREFIX: &str = "task/";

/// The same for a session from AssumeRoleWithWebIdentity, with the id of its provider.
pub const PROVIDER_PREFIX: &str = "oidc/";

/// Whether an access key began a session, and not a task or a provider.
#[must_use]
pub fn is_access_key(begun_by: &str) -> bool {
    !begun_by.starts_with(TASK_PREFIX) && !begun_by.starts_with(PROVIDER_PREFIX)
}

/// An access key that may sign, and whose it is.
#[derive(Clone, PartialEq, Eq)]
pub struct KnownKey {
    /// Its secret half.
    pub secret: String,
    /// Itself, or the key by which the session was begun whose key it is.
    pub begun_by: String,
    /// Who signs with it, as IAM or STS would name it.
    pub arn: String,
    /// The unique id that `GetCallerIdentity` returns beside the ARN.
    pub user_id: String,
    /// Temporary credentials are good before this.
    pub expires_at: Option<Millis>,
    /// The rights of temporary credentials.
    pub session: SessionScope,
}

impl fmt::Debug for KnownKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KnownKey of {}", self.arn)
    }
}

/// Finds an access key that may sign and does not stand in the settings, by its id and by the session token that came with it.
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
