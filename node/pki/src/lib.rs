//! Machine identity: keys, the cluster's certificate authority, mutual TLS on the peer port, and join tokens.
//!
//! A CA is identified by the fingerprint of its public key. Every chain carries its CA's certificate, so a machine stores only
//! fingerprints. Each rotation of the CA's key starts a new **generation**.
//!
//! Start reading at `authority.rs`, which issues certificates. `tls.rs` and `verify.rs` use and check them.

mod authority;
mod key;
mod listener;
mod message_signature;
mod server_certificate;
#[cfg(test)]
mod tests;
mod tls;
mod token;
mod verify;
mod web;

pub use self::authority::{Authorities, Subject};
pub use self::key::{PrivateKey, PublicKey, Seed};
pub use self::listener::ServerConfigs;
pub use self::server_certificate::{
    CertificateError, ServerCertificate, is_reserved_name, to_pem, validity,
};
pub use self::tls::{
    BULK_PROTOCOL, Credential, Traffic, Trust, connect, connect_for, handshake, is_untrusted,
    peer_server_config, provider,
};
pub use self::token::{JoinToken, MachineRole, TokenError};
pub use self::verify::{VerifyError, node_id, verify_client};
pub use self::web::web_client_config;
pub use message_signature::sign_message;

/// A leaf certificate, followed by its CA certificates.
pub type Chain = Vec<rustls::pki_types::CertificateDer<'static>>;

/// The DNS name in every node's certificate. Node N also has `nN.` in front of it.
const NODE_NAME: &str = "node.quorate";
