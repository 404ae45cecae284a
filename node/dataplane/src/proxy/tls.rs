//! TLS toward clients, with the certificate chosen by SNI, and toward targets.

use std::sync::{Arc, LazyLock};

use quorate_proto::agent as wire;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use tokio_rustls::{TlsAcceptor, TlsConnector};

#[expect(
    deprecated,
    reason = "the provider of the whole project: see quorate-pki"
)]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

pub(super) const HTTP1: &[u8] = b"http/1.1";
pub(super) const HTTP2: &[u8] = b"h2";

#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) arn: String,
    pub(super) names: Vec<String>,
    pub(super) acme_thumbprint: String,
    /// Or why it cannot be served.
    pub(super) key: Result<Arc<CertifiedKey>, &'static str>,
}

impl Certificate {
    pub(super) fn new(given: &wire::Certificate) -> Self {
        let load = || {
            let chain = CertificateDer::pem_slice_iter(given.chain_pem.as_bytes())
                .collect::<Result<_, _>>()
                .ok()?;
            CertifiedKey::from_der(
                chain,
                PrivateKeyDer::from_pem_slice(given.key_pem.as_bytes()).ok()?,
                &PROVIDER,
            )
            .ok()
        };
        let key = match (given.chain_pem.is_empty(), given.key_pem.is_empty()) {
            (true, _) => Err("is not issued yet"),
            (_, true) => Err("has no key here, because the agent joined without a token"),
            _ => load().map(Arc::new).ok_or("cannot be loaded"),
        };
        Self {
            arn: given.arn.clone(),
            names: given.names.clone(),
            acme_thumbprint: given.acme_thumbprint.clone(),
            key,
        }
    }
}

/// The first is the default.
#[derive(Debug)]
struct BySni(Vec<Certificate>);

impl ResolvesServerCert for BySni {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let wildcard = format!("*.{}", name.split_once('.').unwrap_or_default().1);
        let usable = self
            .0
            .iter()
            .filter_map(|one| Some((&one.names, one.key.as_ref().ok()?)));
        let named = |wanted: &str| {
            usable
                .clone()
                .find(|(names, _)| names.iter().any(|one| one == wanted))
        };
        named(name)
            .or_else(|| named(&wildcard))
            .or(usable.clone().next())
            .map(|(_, key)| Arc::clone(key))
    }
}

/// A policy whose name allows only TLS 1.3 gets that. All others get 1.2 and 1.3 with forward secrecy.
pub(super) fn acceptor(
    certificates: Vec<Certificate>,
    policy: &str,
    alpn: &[&[u8]],
) -> TlsAcceptor {
    let versions = if policy.contains("TLS13-1-3") {
        &[&rustls::version::TLS13][..]
    } else {
        rustls::ALL_VERSIONS
    };
    let builder = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER))
        .with_protocol_versions(versions)
        .expect("ring has both versions");
    let mut config = builder
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(BySni(certificates)));
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config).into()
}

/// Like ELB, it encrypts without verifying the target's certificate, which cannot name an address that the scheduler chooses.
pub(super) fn connector(is_http2: bool) -> TlsConnector {
    static CONFIGS: LazyLock<[Arc<ClientConfig>; 2]> = LazyLock::new(|| {
        [None, Some(HTTP2)].map(|alpn| {
            let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
                .with_safe_default_protocol_versions()
                .expect("ring has both versions");
            let mut config = builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyCertificate))
                .with_no_client_auth();
            config.alpn_protocols.extend(alpn.map(<[u8]>::to_vec));
            Arc::new(config)
        })
    });
    Arc::clone(&CONFIGS[usize::from(is_http2)]).into()
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(
            message,
            certificate,
            signed,
            &PROVIDER.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &PROVIDER.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        PROVIDER
            .signature_verification_algorithms
            .supported_schemes()
    }
}
