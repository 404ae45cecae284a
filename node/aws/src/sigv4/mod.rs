//! Verifies AWS Signature Version 4, which proves who sent a request and that it was not altered.
//!
//! The checks are ordered so that they leak nothing:
//!
//! 1. Problems in the request itself (format, scope, time, signed headers, body) are rejected with a helpful message.
//! 2. The signature is computed, with a dummy key if the access key is unknown, and compared in constant time.
//! 3. Only then is an unknown key distinguished from a wrong signature, with AWS's messages.
//!
//! There is no replay cache, because it would break honest clients. Two equal calls in the same second have the same signature,
//! and HTTP libraries resend a signed request when a pooled connection turns out to be dead. A cache on each node would also not
//! stop a replay at another node. Replays are limited by the time window, by TLS, and because operations are idempotent or carry
//! a client token.

mod canonical;
mod claim;
mod credentials;
mod keys;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use quorate_resources::Millis;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

pub use self::canonical::{Head, canonical_path};
pub use self::claim::single;
use self::claim::{ALGORITHM, BODY_HASH, Claim, SECURITY_TOKEN, invalid};
pub use self::credentials::{
    AccessKey, CallContext, KeyFinder, KnownKey, PROVIDER_PREFIX, Principal, SessionScope,
    SessionTag, TASK_PREFIX, is_access_key,
};
use self::keys::KeyRing;
use crate::exception::{Exception, Kind};

/// How far a signature's time may be from ours, either way. AWS's own window.
const WINDOW: SignedDuration = SignedDuration::from_mins(5);

const MISMATCH: &str = "The request signature we calculated does not match the signature you provided. Check your AWS Secret \
                        Access Key and signing method. Consult the service documentation for details.";

/// The result of a successful verification.
#[derive(Debug)]
pub struct Verified {
    /// Who signed it.
    pub principal: Principal,
    /// The service in its credential scope.
    pub service: &'static str,
}

/// Verifies requests against one set of keys in one region.
pub struct Verifier {
    keys: KeyRing,
    services: BTreeSet<&'static str>,
}

impl Verifier {
    /// `services` are the names that a request may be signed for.
    pub fn new(
        region: String,
        account: String,
        keys: &[AccessKey],
        finder: KeyFinder,
        services: impl IntoIterator<Item = &'static str>,
    ) -> Self {
        Self {
            keys: KeyRing::new(region, account, keys, finder),
            services: services.into_iter().collect(),
        }
    }

    /// Verifies a request with its whole body, at time `now`.
    pub fn verify(
        &self,
        head: &Head<'_>,
        body: &[u8],
        now: Timestamp,
    ) -> Result<Verified, Exception> {
        let claim = Claim::parse(head)?;
        let service = check_scope(&claim, self.keys.region(), &self.services)?;
        check_time(&claim, now)?;
        claim.check_signed(head)?;
        let body_hash = check_body(head, body)?;

        let mut hasher = Sha256::new();
        head.write_canonical(claim.signed(), &body_hash, &mut |piece| {
            hasher.update(piece);
        });
        let request_hash = hex::encode(hasher.finalize());
        let string_to_sign = [
            ALGORITHM,
            "\n",
            claim.stamp,
            "\n",
            claim.scope,
            "\n",
            &request_hash,
        ];
        let string_to_sign = string_to_sign.map(str::as_bytes);
        let token = single(head.headers, &SECURITY_TOKEN)?;
        let who = (claim.key_id, token);
        let (expected, found) =
            self.keys
                .sign(who, (claim.day, claim.region), service, &string_to_sign);
        let is_equal = bool::from(expected.ct_eq(&claim.signature));

        match found {
            None => Err(Exception::new(
                Kind::UnrecognizedClient,
                "The security token included in the request is invalid.",
            )),
            Some(_) if !is_equal => Err(invalid(MISMATCH)),
            Some((_, Some(end))) if is_over(end, now) => Err(Exception::new(
                Kind::ExpiredToken,
                "The security token included in the request is expired",
            )),
            Some((principal, _)) => Ok(Verified { principal, service }),
        }
    }

    /// Whether the credentials of a request that was verified earlier are neither revoked nor expired. The signature is not checked again.
    pub fn is_still_valid(&self, head: &Head<'_>, now: Timestamp) -> bool {
        match (Claim::parse(head), single(head.headers, &SECURITY_TOKEN)) {
            (Ok(claim), Ok(token)) => self.keys.is_valid(claim.key_id, token, now),
            _ => false,
        }
    }

    /// The current owner of a long-term access key. This authenticates nobody: the caller must know by other means that the key may be used.
    pub fn holder(&self, key_id: &str) -> Option<Principal> {
        self.keys.holder(key_id)
    }

    /// Verifies a long-term access key whose secret the client sent instead of a signature.
    pub fn verify_secret(
        &self,
        key_id: &str,
        secret: &str,
        service: &'static str,
    ) -> Result<Verified, Exception> {
        let principal = self.keys.owner(key_id, secret);
        let principal = principal.ok_or_else(|| {
            Exception::new(
                Kind::UnrecognizedClient,
                "The access key id or its secret is wrong.",
            )
        })?;
        Ok(Verified { principal, service })
    }
}

fn is_over(end: Millis, now: Timestamp) -> bool {
    now.as_millisecond() >= i64::try_from(end.0).unwrap_or(i64::MAX)
}

fn check_scope(
    claim: &Claim<'_>,
    region: &str,
    services: &BTreeSet<&'static str>,
) -> Result<&'static str, Exception> {
    if claim.day != &claim.stamp[..8] {
        return Err(invalid(format!(
            "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP: '{}' != '{}', \
             from '{}'.",
            claim.day,
            &claim.stamp[..8],
            claim.stamp
        )));
    }
    // Terraform signs Route 53 calls for us-east-1, the region of the global endpoint, regardless of its configured region.
    if claim.region != region && (claim.service, claim.region) != ("route53", "us-east-1") {
        return Err(invalid(format!(
            "Credential should be scoped to a valid region: this endpoint serves '{region}'."
        )));
    }
    services.get(claim.service).copied().ok_or_else(|| {
        let names = services.iter().map(|name| format!("'{name}'"));
        invalid(format!(
            "Credential should be scoped to correct service: {}.",
            Vec::from_iter(names).join(", ")
        ))
    })
}

/// Checks the signature's time. SDKs recognise these messages as clock skew, and then correct their time from our `Date` header.
fn check_time(claim: &Claim<'_>, now: Timestamp) -> Result<(), Exception> {
    let stamp = |time: Timestamp| time.strftime("%Y%m%dT%H%M%SZ").to_string();
    let (sent, minutes) = (claim.stamp, WINDOW.as_mins());
    let offset = claim.time.duration_since(now);
    if offset < -WINDOW {
        let earliest = stamp(now - WINDOW);
        let message = format!(
            "Signature expired: {sent} is now earlier than {earliest} ({} - {minutes} min.)",
            stamp(now)
        );
        return Err(invalid(message));
    }
    if offset > WINDOW {
        let latest = stamp(now + WINDOW);
        let message = format!(
            "Signature not yet current: {sent} is still later than {latest} ({} + {minutes} min.)",
            stamp(now)
        );
        return Err(invalid(message));
    }
    Ok(())
}

/// Returns the hash of the received body, in hex. If the client states a hash, it must match. Unsigned bodies
/// (`UNSIGNED-PAYLOAD`) and bodies signed in chunks (`STREAMING-...`) are rejected.
fn check_body(head: &Head<'_>, body: &[u8]) -> Result<String, Exception> {
    let hash = hex::encode(Sha256::digest(body));
    match single(head.headers, &BODY_HASH)? {
        Some(stated) if stated.starts_with("UNSIGNED-") || stated.starts_with("STREAMING-") => {
            Err(invalid(
                "The body must be signed: x-amz-content-sha256 must be the SHA-256 of the body.",
            ))
        }
        Some(stated) if stated != hash => Err(invalid(
            "The provided 'x-amz-content-sha256' header does not match what was computed.",
        )),
        _ => Ok(hash),
    }
}
