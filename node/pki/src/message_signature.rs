//! The signatures of SNS's messages: RSA with PKCS #1 v1.5.

use rsa::Pkcs1v15Sign;
use rsa::pkcs8::DecodePrivateKey as _;
use sha1::Sha1;
use sha2::{Digest as _, Sha256};

use crate::server_certificate::SystemRandom;

/// Signs `text`. Returns `None` unless `key_der` is an RSA key in PKCS #8. The signature is deterministic; randomness is used
/// only for blinding against timing attacks.
#[must_use]
pub fn sign_message(key_der: &[u8], uses_sha256: bool, text: &str) -> Option<Vec<u8>> {
    let (scheme, digest) = if uses_sha256 {
        (Pkcs1v15Sign::new::<Sha256>(), Sha256::digest(text).to_vec())
    } else {
        (Pkcs1v15Sign::new::<Sha1>(), Sha1::digest(text).to_vec())
    };
    rsa::PrivateKey::from_pkcs8_der(key_der)
        .ok()?
        .sign_with_rng(&mut SystemRandom, scheme, &digest)
        .ok()
}
