//! Validates imported load balancer certificates, and generates keys and signing requests for new certificates.

use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rsa::pkcs8::EncodePrivateKey as _;
use rsa::rand_core::{TryCryptoRng, TryRng, utils::next_word_via_fill};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

use crate::{NODE_NAME, PrivateKey, provider};

/// The details of a chain's leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerCertificate {
    /// Its DNS names, or else its common name.
    pub names: Vec<String>,
    /// The subject's distinguished name.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// The serial number in hex, with colons.
    pub serial: String,
    /// The start of the validity period, in epoch seconds.
    pub not_before_s: i64,
    /// The end of the validity period, in epoch seconds.
    pub not_after_s: i64,
    /// The key algorithm as ACM names it, such as `RSA_2048`.
    pub key_algorithm: String,
    /// The chain in PEM, without anything else that the input held.
    pub chain_pem: Vec<String>,
}

/// Why a certificate cannot be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The certificate is not PEM, or not X.509.
    #[error("The certificate or its chain is not in PEM format.")]
    Certificate,
    /// The key is not PEM, is encrypted, or has a type that rustls cannot sign with.
    #[error(
        "The private key is not supported. Use an unencrypted PEM key: RSA of 2048 to 4096 bits, P-256 or P-384."
    )]
    Key,
    /// The key does not match the certificate.
    #[error("The private key does not match the public key in the certificate.")]
    Mismatch,
}

impl ServerCertificate {
    /// Checks that a proxy can serve the chain with the key.
    pub fn parse(chain_pem: &str, key_pem: &str) -> Result<Self, CertificateError> {
        let chain: Vec<_> = CertificateDer::pem_slice_iter(chain_pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| CertificateError::Certificate)?;
        let parsed: Vec<_> = chain
            .iter()
            .map(|der| X509Certificate::from_der(der))
            .collect::<Result<_, _>>()
            .map_err(|_| CertificateError::Certificate)?;
        let (_, leaf) = parsed.first().ok_or(CertificateError::Certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|_| CertificateError::Key)?;
        let key = provider()
            .key_provider
            .load_private_key(key)
            .map_err(|_| CertificateError::Key)?;
        CertifiedKey::new(chain.clone(), key)
            .keys_match()
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => CertificateError::Mismatch,
                _ => CertificateError::Certificate,
            })?;
        let key_algorithm = match leaf
            .public_key()
            .parsed()
            .map(|key| (matches!(key, PublicKey::RSA(_)), key.key_size()))
        {
            Ok((true, bits @ (2048 | 3072 | 4096))) => format!("RSA_{bits}"),
            Ok((false, 256)) => "EC_prime256v1".to_owned(),
            Ok((false, 384)) => "EC_secp384r1".to_owned(),
            _ => return Err(CertificateError::Key),
        };
        Ok(Self {
            names: names(leaf),
            subject: leaf.subject().to_string(),
            issuer: leaf.issuer().to_string(),
            serial: leaf.raw_serial_as_string(),
            not_before_s: leaf.validity().not_before.timestamp(),
            not_after_s: leaf.validity().not_after.timestamp(),
            key_algorithm,
            chain_pem: chain.iter().map(to_pem).collect(),
        })
    }
}

/// `notBefore` and `notAfter` of the first certificate in a PEM file, in Unix seconds.
#[must_use]
pub fn validity(chain_pem: &[u8]) -> Option<(i64, i64)> {
    let der = CertificateDer::from_pem_slice(chain_pem).ok()?;
    let (_, leaf) = X509Certificate::from_der(&der).ok()?;
    Some((
        leaf.validity().not_before.timestamp(),
        leaf.validity().not_after.timestamp(),
    ))
}

fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let mut names: Vec<String> = extension
        .iter()
        .flat_map(|one| &one.value.general_names)
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_lowercase()),
            _ => None,
        })
        .collect();
    if names.is_empty() {
        names.extend(
            certificate
                .subject()
                .iter_common_name()
                .filter_map(|name| name.as_str().ok())
                .map(str::to_lowercase),
        );
    }
    names
}

/// A certificate in PEM.
#[must_use]
pub fn to_pem(certificate: &CertificateDer<'_>) -> String {
    pem::encode_config(
        &pem::Pem::new("CERTIFICATE", certificate.to_vec()),
        pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF),
    )
}

/// Whether a certificate for this name could be used to impersonate a node.
#[must_use]
pub fn is_reserved_name(name: &str) -> bool {
    name.rsplit('.').next() == NODE_NAME.rsplit('.').next()
}

/// Adapts the TLS library's random number generator to the RSA library's traits.
pub(crate) struct SystemRandom;

impl TryRng for SystemRandom {
    type Error = rustls::Error;

    fn try_next_u32(&mut self) -> Result<u32, Self::Error> {
        next_word_via_fill(self)
    }

    fn try_next_u64(&mut self) -> Result<u64, Self::Error> {
        next_word_via_fill(self)
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Self::Error> {
        Ok(provider().secure_random.fill(bytes)?)
    }
}

impl TryCryptoRng for SystemRandom {}

impl PrivateKey {
    /// The kinds of key that [`Self::generate`] makes, as ACM names them. The first is the default.
    pub const ALGORITHMS: [&str; 3] = ["EC_prime256v1", "EC_secp384r1", "RSA_2048"];

    /// Generates a key for a load balancer. An RSA key can take seconds.
    #[must_use]
    pub fn generate(algorithm: &str) -> Option<Self> {
        let pair = match algorithm {
            "EC_prime256v1" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256),
            "EC_secp384r1" => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
            "RSA_2048" => KeyPair::try_from(
                rsa::PrivateKey::new(&mut SystemRandom, 2048)
                    .ok()?
                    .to_pkcs8_der()
                    .ok()?
                    .as_bytes(),
            ),
            _ => return None,
        };
        pair.ok().map(|pair| Self { pair })
    }

    /// PKCS#8 in PEM.
    #[must_use]
    pub fn pem(&self) -> String {
        self.pair.serialize_pem()
    }

    /// PKCS#8 in DER.
    #[must_use]
    pub fn der(&self) -> Vec<u8> {
        self.pair.serialize_der()
    }

    /// A certificate signing request in DER.
    pub fn signing_request(&self, names: &[String]) -> Result<Vec<u8>, rcgen::Error> {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&self.pair)?.der().to_vec())
    }
}
