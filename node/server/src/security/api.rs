//! The certificate of the API listener: one of the cluster's CA, or the operator's own, which is reloaded when its files change.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_pki::{Authorities, Credential, PrivateKey, Subject};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WantsServerCert;
use rustls::{ConfigBuilder, ServerConfig};
use tokio_rustls::TlsAcceptor;

use super::{listener, since_epoch};
use crate::clock;
use crate::files::{Files as _, Fs};

/// Where the API's certificate comes from.
pub(crate) enum ApiIdentity {
    /// The cluster's CA issues it for these names and addresses.
    Names(Vec<String>),
    /// PEM files: the chain and its key.
    Files([PathBuf; 2]),
}

pub(crate) struct ApiCertificate {
    identity: ApiIdentity,
    config: Mutex<Arc<ServerConfig>>,
    /// The content of the files in use.
    loaded: Mutex<[Vec<u8>; 2]>,
}

impl ApiCertificate {
    pub(super) fn open(identity: ApiIdentity, authorities: &Authorities) -> Result<Self, String> {
        let (config, loaded) = match &identity {
            ApiIdentity::Names(names) => (issued(names, authorities), Default::default()),
            ApiIdentity::Files(paths) => {
                read(paths).and_then(|content| Ok((parsed(&content)?, content)))?
            }
        };
        Ok(Self {
            identity,
            config: Mutex::new(config),
            loaded: Mutex::new(loaded),
        })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.config.lock()).into()
    }

    /// That of the operator's certificate. One from the cluster's CA is renewed by the node.
    pub(crate) fn validity(&self) -> Option<quorate_proto::peer::Validity> {
        let (not_before_s, not_after_s) = quorate_pki::validity(&self.loaded.lock()[0])?;
        Some(quorate_proto::peer::Validity {
            not_before_s,
            not_after_s,
        })
    }

    /// Whether the certificate is valid for a name or an address.
    pub(crate) fn covers(&self, host: &str) -> bool {
        let in_file = || {
            let certificate = CertificateDer::from_pem_slice(&self.loaded.lock()[0]).ok()?;
            rustls::client::verify_server_name(
                &(&certificate).try_into().ok()?,
                &host.try_into().ok()?,
            )
            .ok()
        };
        match &self.identity {
            ApiIdentity::Names(names) => names.iter().any(|name| name == host),
            ApiIdentity::Files(_) => in_file().is_some(),
        }
    }

    pub(super) fn reissue(&self, authorities: &Authorities) {
        if let ApiIdentity::Names(names) = &self.identity {
            *self.config.lock() = issued(names, authorities);
        }
    }

    /// Keeps the certificate in use if the files are unusable, as they are while only one of them has been replaced.
    pub(super) fn reload(&self) {
        let ApiIdentity::Files(paths) = &self.identity else {
            return;
        };
        let reloaded = read(paths).and_then(|content| {
            if *self.loaded.lock() != content {
                *self.config.lock() = parsed(&content)?;
                *self.loaded.lock() = content;
                tracing::info!("the API's certificate was reloaded");
            }
            Ok(())
        });
        if let Err(why) = reloaded {
            listener::warn_rarely(&format!(
                "tls-cert: {why}; the previous certificate stays in use"
            ));
        }
    }
}

fn issued(names: &[String], authorities: &Authorities) -> Arc<ServerConfig> {
    let key = PrivateKey::from_seed(&PrivateKey::random_seed());
    let chain = authorities.issue(
        &key.public(),
        Subject::Api(names),
        since_epoch(clock::wall()),
    );
    finished(builder().with_cert_resolver(Credential::new(chain, &key).resolver()))
}

fn read(paths: &[PathBuf; 2]) -> Result<[Vec<u8>; 2], String> {
    let [chain, key] = paths.each_ref().map(|path| {
        Fs.read(path)
            .map_err(|error| format!("{} cannot be read: {error}", path.display()))
    });
    Ok([chain?, key?])
}

fn parsed([chain, key]: &[Vec<u8>; 2]) -> Result<Arc<ServerConfig>, String> {
    let chain = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|chain| !chain.is_empty());
    let chain = chain.ok_or("it holds no certificate in PEM")?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "tls-key holds no unencrypted private key in PEM")?;
    builder()
        .with_single_cert(chain, key)
        .map(finished)
        .map_err(|error| format!("it cannot be used with tls-key: {error}"))
}

fn builder() -> ConfigBuilder<ServerConfig, WantsServerCert> {
    // rustls would choose P-384 for every client, at the cost of a round trip and 2 ms. RFC 8446 requires P-256 of all.
    let mut provider = Arc::unwrap_or_clone(quorate_pki::provider());
    provider
        .kx_groups
        .retain(|it| it.name() != rustls::NamedGroup::secp384r1);
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions();
    builder
        .expect("the provider has the default versions")
        .with_no_client_auth()
}

fn finished(mut config: ServerConfig) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"h2".to_vec()];
    Arc::new(config)
}
