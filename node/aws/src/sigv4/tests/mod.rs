//! Tests signature verification in three ways: with AWS's signing test suite, with AWS's signer as an oracle, and with one attack
//! for each known verification mistake.

#![allow(clippy::unwrap_used)]

mod attacks;
mod oracle;
mod signer;
mod suite;

use http::{HeaderValue, Request};

use self::signer::{ACCOUNT, KEY, NOW, REGION, SECRET, Signer, call};
use super::*;

fn now() -> Timestamp {
    Timestamp::from_second(NOW).unwrap()
}

fn verifier() -> Verifier {
    let key = AccessKey {
        id: KEY.into(),
        secret: SECRET.into(),
    };
    Verifier::new(
        REGION.into(),
        ACCOUNT.into(),
        &[key],
        std::sync::Arc::new(|_, _| None),
        ["ecs", "sts"],
    )
}

fn verify(request: &Request<Vec<u8>>) -> Result<Verified, Exception> {
    let (parts, body) = request.clone().into_parts();
    verifier().verify(&Head::of(&parts), &body, now())
}

fn refusal(request: &Request<Vec<u8>>) -> (Kind, String) {
    let exception = verify(request).unwrap_err();
    (exception.kind(), exception.message().to_owned())
}

/// A correctly signed `ListClusters` call.
fn signed_call() -> Request<Vec<u8>> {
    Signer::default().sign(call("ListClusters", "{}"))
}

/// Replaces text in the `Authorization` header.
fn tampered(mut request: Request<Vec<u8>>, from: &str, to: &str) -> Request<Vec<u8>> {
    let authorization = request.headers()["authorization"].to_str().unwrap();
    assert!(
        authorization.contains(from),
        "{from} is not in {authorization}"
    );
    let authorization = HeaderValue::from_str(&authorization.replace(from, to)).unwrap();
    request.headers_mut().insert("authorization", authorization);
    request
}

#[test]
fn a_signed_call_is_its_signers() {
    let verified = verify(&signed_call()).unwrap();
    assert_eq!(verified.service, "ecs");
    assert_eq!(
        verified.principal.arn,
        "arn:aws:iam::123456789012:user/AKIDEXAMPLE"
    );
    assert_eq!(verified.principal.account, ACCOUNT);
}

#[test]
fn verified_credentials_stay_valid_until_they_expire_or_are_revoked() {
    let key = KnownKey {
        secret: SECRET.into(),
        begun_by: KEY.into(),
        arn: String::new(),
        user_id: String::new(),
        expires_at: Some(Millis(u64::try_from(NOW + 3600).unwrap() * 1000)),
        session: SessionScope::default(),
    };
    let (parts, _) = signed_call().into_parts();
    let is_valid = |key: Option<KnownKey>, after_s| {
        let finder: KeyFinder = std::sync::Arc::new(move |_, _| key.clone());
        let at = Timestamp::from_second(NOW + after_s).unwrap();
        Verifier::new(REGION.into(), ACCOUNT.into(), &[], finder, ["ecs"])
            .is_still_valid(&Head::of(&parts), at)
    };
    assert!(is_valid(Some(key.clone()), 3599));
    assert!(!is_valid(Some(key), 3600));
    assert!(!is_valid(None, 0));
}
