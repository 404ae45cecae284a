//! Access keys, and the principals that they identify.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use quorate_core::Millis;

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
}

impl fmt::Debug for KnownKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KnownKey of {}", self.arn)
    }
}

/// Finds an access key that may sign and does not stand in the settings, by its id and by the session token that came with it.
pub type KeyFinder = Arc<dyn Fn(&str, Option<&str>) -> Option<KnownKey> + Send + Sync>;

impl serde::Serialize for AccessKey {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for AccessKey {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}
