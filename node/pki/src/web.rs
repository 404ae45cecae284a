//! TLS to servers outside the cluster. The client trusts the system's CAs, and any certificates pinned by thumbprint.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use sha1::{Digest as _, Sha1};

use crate::tls::{provider, signature_checks};

static SYSTEM_ROOTS: LazyLock<RootCertStore> = LazyLock::new(|| {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
});

/// Builds the client configuration. A thumbprint is the SHA-1 hash, in hex, of the server's certificate or of a CA certificate in
/// its chain.
#[must_use]
pub fn web_client_config(thumbprints: &[String]) -> ClientConfig {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(WebTrust(thumbprints.to_vec())))
        .with_no_client_auth()
}

#[derive(Debug)]
struct WebTrust(Vec<String>);

fn thumbprint(certificate: &CertificateDer<'_>) -> String {
    hex::encode(Sha1::digest(certificate))
}

impl ServerCertVerifier for WebTrust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = |one: &CertificateDer<'_>| {
            self.0
                .iter()
                .any(|pin| pin.eq_ignore_ascii_case(&thumbprint(one)))
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_name(&parsed, name)?;
        if !is_pinned(certificate) {
            // Anyone can send a pinned CA's certificate, so the chain has to lead to it.
            let mut roots = SYSTEM_ROOTS.clone();
            roots.add_parsable_certificates(rest.iter().filter(|one| is_pinned(one)).cloned());
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                rest,
                now,
                provider().signature_verification_algorithms.all,
            )
            .map_err(|why| {
                let last = thumbprint(rest.last().unwrap_or(certificate));
                Error::General(format!(
                    "{why}; the last certificate that the server sent has the thumbprint {last}; if you trust it, add that to the provider"
                ))
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}
