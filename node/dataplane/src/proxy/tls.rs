//! TLS toward clients, with the certificate chosen by SNI, and toward targets.

use std::sync::{Arc, LazyLock};

use quorate_pki::{ServerConfigs, provider};
use quorate_proto::agent as wire;
use quorate_resources::elbv2::{TLS12_CIPHERS, TLS13_CIPHERS};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, ProtocolVersion, ServerConnection,
    SignatureAlgorithm, SignatureScheme,
};
use tokio_rustls::TlsConnector;

pub(super) const HTTP1: &[u8] = b"http/1.1";
pub(super) const HTTP2: &[u8] = b"h2";

#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) arn: String,
    pub(super) names: Vec<String>,
    pub(super) acme_thumbprint: String,
    acme_tokens: Vec<String>,
    not_after_s: i64,
    /// The loaded chain and key, or the reason why the certificate cannot be served.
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
                &provider(),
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
            acme_tokens: given.acme_tokens.clone(),
            not_after_s: given.not_after_s,
            key,
        }
    }

    /// Whether an ACME challenge belongs to this certificate's pending order.
    pub(super) fn has_challenge(&self, host: &str, token: &str) -> bool {
        self.names.iter().any(|name| name == host)
            && (self.acme_tokens.is_empty() || self.acme_tokens.iter().any(|own| own == token))
    }
}

/// The parameters negotiated in a client's TLS handshake.
#[derive(Clone, Copy)]
pub(super) struct Session {
    /// The token of the listener that SNI named.
    pub(super) named: Option<u64>,
    pub(super) is_tls13: bool,
    pub(super) cipher: &'static str,
}

impl Session {
    pub(super) fn of(connection: &ServerConnection, named: Option<u64>) -> Self {
        let number = connection
            .negotiated_cipher_suite()
            .map(|it| u16::from(it.suite()));
        let cipher = TLS13_CIPHERS
            .iter()
            .chain(&TLS12_CIPHERS)
            .find(|(known, _)| Some(*known) == number);
        Self {
            named,
            is_tls13: connection.protocol_version() == Some(ProtocolVersion::TLSv1_3),
            cipher: cipher.map_or("", |(_, name)| name),
        }
    }
}

/// Selects a certificate by SNI. The first certificate is the default.
#[derive(Debug)]
struct BySni(Vec<Certificate>);

impl ResolvesServerCert for BySni {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().unwrap_or_default();
        let wildcard = format!("*.{}", name.split_once('.').unwrap_or_default().1);
        let now_s = jiff::Timestamp::now().as_second();
        let usable = self
            .0
            .iter()
            .enumerate()
            .filter_map(|(position, one)| Some((position, one, one.key.as_ref().ok()?)));
        let matching = usable.clone().filter(|(_, one, key)| {
            one.names.iter().any(|own| own == name || *own == wildcard)
                && key.key.choose_scheme(hello.signature_schemes()).is_some()
        });
        // AWS's order, except that an expired certificate comes last whatever its key.
        let best = matching.max_by_key(|(position, one, key)| {
            (
                one.not_after_s > now_s,
                *position > 0,
                one.names.iter().any(|own| own == name),
                key.key.algorithm() == SignatureAlgorithm::ECDSA,
                key.key.public_key().map(|key| key.len()),
                one.not_after_s,
            )
        });
        best.or(usable.clone().next())
            .map(|(.., key)| Arc::clone(key))
    }
}

pub(super) fn server_config(
    certificates: Vec<Certificate>,
    is_tls13_only: bool,
    alpn: &[&[u8]],
) -> ServerConfigs {
    let versions = if is_tls13_only {
        &[&rustls::version::TLS13][..]
    } else {
        rustls::ALL_VERSIONS
    };
    ServerConfigs::new(Arc::new(BySni(certificates)), versions, alpn)
}

/// The TLS client for targets. Like ELB, it does not verify certificates, which cannot name an address that the scheduler chooses.
pub(super) fn connector(is_http2: bool) -> TlsConnector {
    static CONFIGS: LazyLock<[Arc<ClientConfig>; 2]> = LazyLock::new(|| {
        [None, Some(HTTP2)].map(|alpn| {
            let builder = ClientConfig::builder_with_provider(provider())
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

/// Accepts any certificate and signature. A signature by an unverified key proves nothing, and checking it would reject X.509 v1
/// certificates and short keys.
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
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = provider()
            .signature_verification_algorithms
            .supported_schemes();
        schemes.extend([
            SignatureScheme::ECDSA_NISTP521_SHA512,
            SignatureScheme::RSA_PKCS1_SHA1,
        ]);
        schemes
    }
}
