//! The text of a join token: `qrt1.ROLE.ID.SECRET.CA.EXPIRY.USES@ADDRESS,...`.
//!
//! The role, expiry and number of uses are only informational. The cluster enforces the values in its own record of the token.

use std::fmt;
use std::str::FromStr;

const PREFIX: &str = "qrt1";
const BYTES_MAX: usize = 4096;

/// The role in which a token lets a machine join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MachineRole {
    /// A member of the control plane.
    Node,
    /// An agent of this ECS cluster.
    Agent(String),
}

/// Everything that a machine needs to join.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The role of the joining machine.
    pub role: MachineRole,
    /// 16 hexadecimal digits; not a secret.
    pub id: String,
    /// 32 hexadecimal digits.
    pub secret: String,
    /// The fingerprint of the cluster's CA.
    pub authority: String,
    /// The expiry time, in seconds since 1970.
    pub expires_at_s: u64,
    /// How many machines it admits.
    pub uses: u32,
    /// Peer addresses of nodes.
    pub addresses: Vec<String>,
}

/// The text is not a valid token. The error omits the text, because it may contain a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a complete join token. A token is one word that starts with `qrt1.` and ends with a node's HOST:PORT. Copy it again from the output of `quorate init`, or create a new token with `quorate token create`"
)]
pub struct TokenError;

impl JoinToken {
    /// Whether `text` starts with the prefix of a join token.
    #[must_use]
    pub fn resembles(text: &str) -> bool {
        text.trim_start().starts_with(PREFIX)
    }

    fn parse(text: &str) -> Option<Self> {
        let (fields, addresses) = text.split_once('@')?;
        let [PREFIX, role, id, secret, authority, expiry, uses] =
            fields.split('.').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let hex = |text: &str, digits| {
            (text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit()))
                .then(|| text.to_ascii_lowercase())
        };
        let role = match role.strip_prefix("agent-") {
            Some(cluster) if is_of(cluster, "-_") => MachineRole::Agent(cluster.to_owned()),
            None if role == "node" => MachineRole::Node,
            _ => return None,
        };
        let address = |text: &str| {
            let (host, port) = text.rsplit_once(':')?;
            (is_of(host, "-_.:[]") && port.parse::<u16>().is_ok()).then(|| text.to_owned())
        };
        Some(Self {
            role,
            id: hex(id, 16)?,
            secret: hex(secret, 32)?,
            authority: hex(authority, 64)?,
            expires_at_s: expiry.parse().ok()?,
            uses: uses.parse().ok()?,
            addresses: addresses.split(',').map(address).collect::<Option<_>>()?,
        })
    }
}

/// Whether `text` is not empty and has only letters, digits and `others`.
fn is_of(text: &str, others: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        Some(text.trim())
            .filter(|text| text.len() <= BYTES_MAX)
            .and_then(Self::parse)
            .ok_or(TokenError)
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.role {
            MachineRole::Node => write!(f, "{PREFIX}.node")?,
            MachineRole::Agent(cluster) => write!(f, "{PREFIX}.agent-{cluster}")?,
        }
        let Self {
            id,
            secret,
            authority,
            expires_at_s,
            uses,
            ..
        } = self;
        write!(
            f,
            ".{id}.{secret}.{authority}.{expires_at_s}.{uses}@{}",
            self.addresses.join(",")
        )
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.id)
    }
}
