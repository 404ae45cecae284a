//! Verifies a chain against the fingerprints of trusted CAs.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::NODE_NAME;
use crate::key::PublicKey;

/// Why a certificate is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
    /// No trusted CA signed it.
    #[error(
        "its certificate is not signed by this cluster's CA: it belongs to another cluster, has another key file, or predates a CA rotation"
    )]
    OtherAuthority,
    /// It is not valid at this machine's time.
    #[error(
        "its certificate {0}: the clocks of the two machines differ by more than a day; correct the clock that is wrong"
    )]
    Clock(&'static str),
    /// Anything else.
    #[error("its certificate is invalid: {0}")]
    Invalid(String),
}

impl From<webpki::Error> for VerifyError {
    fn from(error: webpki::Error) -> Self {
        match error {
            webpki::Error::UnknownIssuer | webpki::Error::CaUsedAsEndEntity => Self::OtherAuthority,
            webpki::Error::CertExpired { .. } => Self::Clock("has expired"),
            webpki::Error::CertNotValidYet { .. } => Self::Clock("is not valid yet"),
            other => Self::Invalid(other.to_string()),
        }
    }
}

/// Checks that the CA with this fingerprint has certified a client. `now` is the time since 1970.
pub fn verify_client(
    chain: &[CertificateDer<'_>],
    authority: &str,
    now: Duration,
) -> Result<(), VerifyError> {
    let (certificate, rest) = chain.split_first().ok_or(VerifyError::OtherAuthority)?;
    verify(
        certificate,
        rest,
        |fingerprint| fingerprint == authority,
        UnixTime::since_unix_epoch(now),
        KeyUsage::client_auth(),
    )
}

/// The node that a certificate names. The certificate is not verified.
#[must_use]
pub fn node_id(certificate: &CertificateDer<'_>) -> Option<u64> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let mut names = parsed.valid_dns_names();
    names.find_map(|name| {
        name.strip_prefix('n')?
            .strip_suffix(NODE_NAME)?
            .strip_suffix('.')?
            .parse()
            .ok()
    })
}

/// Checks that a trusted CA has certified a server as a node.
pub(crate) fn verify_node(
    certificate: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    trusted: &[String],
    now: UnixTime,
) -> Result<(), VerifyError> {
    verify(
        certificate,
        rest,
        |fingerprint| trusted.iter().any(|one| one == fingerprint),
        now,
        KeyUsage::server_auth(),
    )?;
    let not_a_node = || {
        VerifyError::Invalid(
            "it is not a node's peer certificate; check that this is not the API port".to_owned(),
        )
    };
    node_id(certificate).map(drop).ok_or_else(not_a_node)
}

fn verify(
    certificate: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    is_trusted: impl Fn(&str) -> bool,
    now: UnixTime,
    usage: KeyUsage,
) -> Result<(), VerifyError> {
    let trusted = rest
        .iter()
        .filter(|one| PublicKey::of(one).is_some_and(|key| is_trusted(&key.fingerprint())));
    let anchors: Vec<_> = trusted
        .filter_map(|one| webpki::anchor_from_trusted_cert(one).ok())
        .collect();
    if anchors.is_empty() {
        return Err(VerifyError::OtherAuthority);
    }
    let algorithms = [webpki::ring::ECDSA_P256_SHA256];
    EndEntityCert::try_from(certificate)?.verify_for_usage(
        &algorithms,
        &anchors,
        rest,
        now,
        usage,
        None,
        None,
    )?;
    Ok(())
}
