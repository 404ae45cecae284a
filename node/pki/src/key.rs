//! P-256 keys. A private key is stored as the 32 bytes that it is derived from.

use p256::pkcs8::EncodePrivateKey as _;
use rcgen::{
    CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha2::{Digest as _, Sha256};

use crate::Chain;

/// An uncompressed point, which ends the key's SubjectPublicKeyInfo.
const POINT_BYTES: usize = 65;

/// The secret that a private key is derived from.
pub type Seed = [u8; 32];

/// The key of a machine or a CA.
pub struct PrivateKey {
    pub(crate) pair: KeyPair,
}

impl Clone for PrivateKey {
    fn clone(&self) -> Self {
        let der = PrivatePkcs8KeyDer::from(self.pair.serialized_der());
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(&der, self.pair.algorithm());
        Self {
            pair: pair.expect("it was read from these bytes"),
        }
    }
}

impl PrivateKey {
    /// The same seed always gives the same key.
    #[must_use]
    pub fn from_seed(seed: &Seed) -> Self {
        // One seed in 2^32 is not a scalar of the curve.
        let Ok(secret) = p256::SecretKey::from_slice(seed) else {
            return Self::from_seed(&Sha256::digest(seed).into());
        };
        let der = secret.to_pkcs8_der().expect("a valid key can be encoded");
        let pair = KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(der.as_bytes()),
            &PKCS_ECDSA_P256_SHA256,
        );
        Self {
            pair: pair.expect("it is a P-256 key"),
        }
    }

    /// A new seed from the operating system's generator.
    #[must_use]
    pub fn random_seed() -> Seed {
        let mut seed = Seed::default();
        crate::provider()
            .secure_random
            .fill(&mut seed)
            .expect("the operating system has entropy");
        seed
    }

    /// The matching public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.pair.der_bytes().to_vec(), self.pair.algorithm())
    }

    /// A self-signed certificate that only presents the key, for a machine that has no certificate from the CA yet.
    #[must_use]
    pub fn self_signed(&self) -> Chain {
        let certificate = CertificateParams::default().self_signed(&self.pair);
        vec![certificate.expect("default parameters are valid").into()]
    }
}

/// A public key. Nodes and agents use P-256.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>, &'static SignatureAlgorithm);

impl PublicKey {
    /// The key of a certificate, which is not verified. `None` if it is malformed or has another kind of key.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let info = webpki::EndEntityCert::try_from(certificate)
            .ok()?
            .subject_public_key_info();
        let key = Self(
            info.last_chunk::<POINT_BYTES>()?.to_vec(),
            &PKCS_ECDSA_P256_SHA256,
        );
        (key.subject_public_key_info() == *info).then_some(key)
    }

    /// SHA-256 of its SubjectPublicKeyInfo, in hexadecimal.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex::encode(Sha256::digest(self.subject_public_key_info()))
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.1
    }
}
