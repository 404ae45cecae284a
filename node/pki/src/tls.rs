//! Both ends of a TLS connection to the peer port.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::kx_group;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError, ServerConfig,
    SignatureScheme,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::key::PrivateKey;
use crate::verify::verify_node;
use crate::{Chain, NODE_NAME};

/// A node that does not accept a connection within this time is treated as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The cryptography of every TLS connection.
#[must_use]
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but aws-lc-rs adds a long C build to the gate"
)]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        Arc::new(CryptoProvider {
            // The order matters: a client sends a key share for the first group.
            kx_groups: vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
            ..rustls::crypto::ring::default_provider()
        })
    });
    Arc::clone(&PROVIDER)
}

/// Offers only X25519. A rustls server chooses P-384 whenever it is offered, which would dominate the cost of reconnecting a fleet.
fn peer_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: vec![kx_group::X25519],
        ..CryptoProvider::clone(&provider())
    })
}

/// A chain with its private key.
#[derive(Clone, Debug)]
pub struct Credential(Arc<CertifiedKey>);

impl Credential {
    /// `chain` starts with a certificate of `key`.
    #[must_use]
    pub fn new(chain: Chain, key: &PrivateKey) -> Self {
        let der = PrivatePkcs8KeyDer::from(key.pair.serialize_der());
        let signer = provider()
            .key_provider
            .load_private_key(der.into())
            .expect("it is a P-256 key");
        Self(Arc::new(CertifiedKey::new(chain, signer)))
    }

    /// The credential as a rustls certificate resolver.
    #[must_use]
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(Arc::clone(&self.0).into())
    }
}

/// Which servers a client accepts.
#[derive(Clone, Debug)]
pub enum Trust {
    /// Nodes certified by a CA with one of these fingerprints.
    Authorities(Vec<String>),
    /// Any server. Only for an exchange that authenticates itself.
    Anyone,
}

/// Connects to the peer port at `address`. A failed handshake has the kind `InvalidData`, unless it timed out.
pub async fn connect(
    address: &str,
    trust: Trust,
    credential: Option<&Credential>,
) -> io::Result<TlsStream<TcpStream>> {
    connect_for(Traffic::Control, address, trust, credential).await
}

/// What a connection to the peer port carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Anything but blobs.
    Control,
    /// Blobs. The client offers [`BULK_PROTOCOL`], so that the node can serve it on other threads than Raft's.
    Bulk,
}

/// The ALPN name of bulk connections. They use HTTP/2, like all peer connections.
pub const BULK_PROTOCOL: &[u8] = b"quorate-bulk";

/// Like [`connect`], for the given kind of traffic.
pub async fn connect_for(
    traffic: Traffic,
    address: &str,
    trust: Trust,
    credential: Option<&Credential>,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    let handshake = timeout(
        HANDSHAKE_TIMEOUT,
        handshake(stream, traffic, address, trust, credential),
    )
    .await;
    handshake.map_err(|_| {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("the TLS handshake with {address} timed out"),
        )
    })?
}

/// Starts TLS on a connection to the peer port at `address`. The caller limits the time.
pub async fn handshake(
    stream: TcpStream,
    traffic: Traffic,
    address: &str,
    trust: Trust,
    credential: Option<&Credential>,
) -> io::Result<TlsStream<TcpStream>> {
    let builder =
        ClientConfig::builder_with_provider(peer_provider()).with_safe_default_protocol_versions();
    let builder = builder
        .expect("the provider has the default versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match credential {
        Some(credential) => builder.with_client_cert_resolver(credential.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    config
        .alpn_protocols
        .extend((traffic == Traffic::Bulk).then(|| BULK_PROTOCOL.to_vec()));
    stream.set_nodelay(true)?;
    let name = ServerName::try_from(NODE_NAME).expect("it is a DNS name");
    let handshake = TlsConnector::from(Arc::new(config))
        .connect(name, stream)
        .await;
    handshake.map_err(|error| {
        let kind = io::ErrorKind::InvalidData;
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(Error::Other(why)) => io::Error::new(kind, UntrustedNode { address: address.to_owned(), why: why.clone() }),
            _ => io::Error::new(kind, format!("the TLS handshake with {address} failed ({error}); check that it is the peer port of a current node")),
        }
    })
}

#[derive(Debug, thiserror::Error)]
#[error("{address} is not trusted: {why}")]
struct UntrustedNode {
    address: String,
    why: OtherError,
}

/// Whether `error` or one of its sources is a handshake that rejected the server's certificate. Retrying does not help then.
#[must_use]
pub fn is_untrusted(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>()?.get_ref())
        .any(|cause| cause.is::<UntrustedNode>())
}

/// The server configuration for the peer port. The handshake accepts any client certificate whose key the client holds, so that a
/// later rejection can state its cause. The caller must pass the chain to [`verify_client`](crate::verify_client).
#[must_use]
pub fn peer_server_config(credential: &Credential) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13]);
    let builder = builder
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(Arc::new(ProofOfPossession));
    let mut config = builder.with_cert_resolver(credential.resolver());
    config.alpn_protocols = vec![BULK_PROTOCOL.to_vec(), b"h2".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

/// The methods that check a handshake's signature, which both verifier traits have.
macro_rules! signature_checks {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(
                message,
                certificate,
                signature,
                &provider().signature_verification_algorithms,
            )
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(
                message,
                certificate,
                signature,
                &provider().signature_verification_algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider()
                .signature_verification_algorithms
                .supported_schemes()
        }
    };
}

pub(crate) use signature_checks;

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Self::Authorities(trusted) = self {
            verify_node(certificate, rest, trusted, now)
                .map_err(|why| OtherError(Arc::new(why)))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_checks!();
}

#[derive(Debug)]
struct ProofOfPossession;

impl ClientCertVerifier for ProofOfPossession {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signature_checks!();
}
