//! The console's sign-in links and session cookies.
//!
//! Both are encrypted tokens that name an access key, so any node can check them, also without a quorum. Only a token that was used up has a row.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_resources::Empty;
use quorate_services_base::access::KeyStamp;
use quorate_services_base::context::Context;
use quorate_services_base::entropy;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_identity::sts::Session;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

const SEALED_AS: &str = "console token";
/// The maximum number of revoked tokens per access key. Any key can add such rows, and each row stays until its token expires.
const REVOKED_MAX: usize = 1000;
/// A row outlives its token by this much, for nodes whose clocks are behind.
const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// What a token is good for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Starts one session.
    Link,
    /// Identifies a browser.
    Session,
}

impl Purpose {
    /// How long a new token is valid.
    #[must_use]
    pub const fn lifetime_ms(self) -> u64 {
        match self {
            Self::Link => 15 * 60_000,
            Self::Session => 12 * 3_600_000,
        }
    }
}

/// The content of a link or a cookie.
#[derive(Debug, Serialize, Deserialize)]
pub struct ConsoleToken {
    /// A random id. A session's id is also its CSRF token.
    pub id: String,
    /// The access key whose permissions the token carries.
    pub access_key_id: String,
    #[serde(default)]
    key: Option<KeyStamp>,
    /// Set for a person who signed in through a provider. `access_key_id` is then its user id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<Session>,
    purpose: Purpose,
    expires_at: Millis,
}

impl ConsoleToken {
    /// The text of a new token.
    #[must_use]
    pub fn issue(
        keychain: &Keychain,
        state: &State,
        purpose: Purpose,
        access_key_id: &str,
        now: Millis,
    ) -> String {
        let token = Self {
            id: hex::encode(entropy::bytes::<16>()),
            access_key_id: access_key_id.to_owned(),
            key: KeyStamp::of(state, access_key_id),
            session: None,
            purpose,
            expires_at: now.plus_ms(purpose.lifetime_ms()),
        };
        keychain.seal_token(SEALED_AS, &token)
    }

    /// The text of a cookie that ends with the session.
    #[must_use]
    pub fn of_session(keychain: &Keychain, session: Session) -> String {
        let token = Self {
            id: hex::encode(entropy::bytes::<16>()),
            access_key_id: session.user_id.clone(),
            key: None,
            purpose: Purpose::Session,
            expires_at: session.expires_at,
            session: Some(session),
        };
        keychain.seal_token(SEALED_AS, &token)
    }

    /// The token, if it was issued for `purpose` and is neither expired nor revoked.
    #[must_use]
    pub fn check(
        keychain: &Keychain,
        state: &State,
        purpose: Purpose,
        text: &str,
        now: Millis,
    ) -> Option<Self> {
        Self::open(keychain, state, text, now).filter(|token| token.purpose == purpose)
    }

    /// The id of the row that ends the token.
    #[must_use]
    pub fn row_id(&self) -> String {
        format!("{}/{}", self.access_key_id, self.id)
    }

    fn open(keychain: &Keychain, state: &State, text: &str, now: Millis) -> Option<Self> {
        let token: Self = keychain.open_token(SEALED_AS, text)?;
        let is_revoked = state
            .table()
            .get(&RowKey::new(Revoked::KIND, &token.row_id()))
            .is_some();
        let has_key = token
            .key
            .as_ref()
            .is_none_or(|key| key.is_current(state, now));
        (now < token.expires_at && has_key && !is_revoked).then_some(token)
    }
}

#[derive(Serialize, Deserialize)]
struct Revoked {}

impl Resource for Revoked {
    const KIND: &'static str = quorate_services_base::access::ENDED_SIGN_IN;
}

/// CreateConsoleLink. It needs no permission, because the caller could sign in with the key itself.
pub(super) fn create_link(
    cx: &Context<'_>,
    _: IgnoredAny,
) -> Result<admin::ConsoleLink, Exception> {
    if !cx.caller.arn.starts_with("arn:aws:iam:") {
        return Err(Exception::invalid_parameter(
            "The console does not accept temporary credentials. Use an access key, or open a node's address and sign in with your provider.",
        ));
    }
    let code = ConsoleToken::issue(
        cx.keychain,
        cx.state,
        Purpose::Link,
        &cx.caller.access_key_id,
        cx.now,
    );
    let expires_at = cx.now.plus_ms(Purpose::Link.lifetime_ms());
    Ok(admin::ConsoleLink {
        path: format!("/console/enter?code={code}"),
        expires_at: expires_at.as_epoch_seconds(),
    })
}

#[derive(Deserialize)]
pub(super) struct RevokeRequest {
    /// Wrapped in an object, because the audit log masks objects.
    token: TokenText,
}

#[derive(Deserialize)]
struct TokenText {
    text: String,
}

/// RevokeConsoleToken. It succeeds once for a token, and holding the token is the permission.
pub(super) fn revoke(
    cx: &Context<'_>,
    request: RevokeRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let token = ConsoleToken::open(cx.keychain, cx.state, &request.token.text, cx.now);
    let token =
        token.ok_or_else(|| Exception::invalid_parameter("The token has expired or was used."))?;
    if cx
        .state
        .table()
        .resources(Revoked::KIND, &format!("{}/", token.access_key_id))
        .count()
        >= REVOKED_MAX
    {
        let message = format!(
            "This access key has used {REVOKED_MAX} console links and sessions in the last hours. Retry later."
        );
        return Err(Exception::new(Kind::LimitExceeded, message));
    }
    let mut row = Record::new(&token.row_id(), Revoked {});
    row.expires_at = Some(token.expires_at.plus_ms(CLOCK_MARGIN_MS));
    changes.put(&row);
    Ok(Empty {})
}

/// SignOut ends the caller's own sign-in, with everything that runs under it.
pub(super) fn sign_out(
    cx: &Context<'_>,
    _: IgnoredAny,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let id = cx.caller.context.session.sign_in.as_ref().ok_or_else(|| {
        Exception::invalid_parameter("These credentials do not come from a sign-in. To revoke an access key, disable or delete it.")
    })?;
    let mut row = Record::upsert(cx.state, id, Revoked {});
    // A role that was assumed at the end of the sign-in can last as long again.
    row.expires_at = Some(
        cx.now
            .plus_ms(2 * Purpose::Session.lifetime_ms() + CLOCK_MARGIN_MS),
    );
    changes.put(&row);
    Ok(Empty {})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_good_for_one_purpose_one_key_file_and_its_lifetime() {
        let (keychain, state) = (Keychain::new([1; 32]), State::default());
        let text = ConsoleToken::issue(&keychain, &state, Purpose::Link, "AK", Millis(0));
        let check = |keychain, purpose, now| {
            ConsoleToken::check(keychain, &state, purpose, &text, Millis(now))
                .map(|token| token.access_key_id)
        };
        assert_eq!(
            check(&keychain, Purpose::Link, 899_999).as_deref(),
            Some("AK")
        );
        assert_eq!(check(&keychain, Purpose::Link, 900_000), None);
        assert_eq!(check(&keychain, Purpose::Session, 0), None);
        let other = Keychain::new([2; 32]);
        assert_eq!(check(&other, Purpose::Link, 0), None);
    }
}
