//! The API listener's certificate. Either the cluster's CA issues it, or the operator supplies it in files that are reloaded when
//! they change.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_pki::{Authorities, Credential, PrivateKey, ServerConfigs, Subject};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{Acceptor, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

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
    config: Mutex<ServerConfigs>,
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

    pub(crate) async fn accept(&self, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = self.config.lock().choose(&start.client_hello());
        start.into_stream(config).await
    }

    /// The validity period of the operator's certificate. `None` for a certificate from the cluster's CA, which the node renews itself.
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

    /// Reloads the operator's certificate if its files changed. The current certificate stays if the files are unusable, for
    /// example while only one of them has been replaced.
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

fn issued(names: &[String], authorities: &Authorities) -> ServerConfigs {
    let key = PrivateKey::from_seed(&PrivateKey::random_seed());
    let chain = authorities.issue(
        &key.public(),
        Subject::Api(names),
        since_epoch(clock::wall()),
    );
    configs(Credential::new(chain, &key).resolver())
}

fn read(paths: &[PathBuf; 2]) -> Result<[Vec<u8>; 2], String> {
    let [chain, key] = paths.each_ref().map(|path| {
        Fs.read(path)
            .map_err(|error| format!("{} cannot be read: {error}", path.display()))
    });
    Ok([chain?, key?])
}

fn parsed([chain, key]: &[Vec<u8>; 2]) -> Result<ServerConfigs, String> {
    let chain = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<Vec<_>, _>>()
        .ok()
        .filter(|chain| !chain.is_empty());
    let chain = chain.ok_or("the file holds no certificate in PEM format")?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "tls-key holds no unencrypted private key in PEM")?;
    CertifiedKey::from_der(chain, key, &quorate_pki::provider())
        .map(|it| configs(Arc::new(SingleCertAndKey::from(it))))
        .map_err(|error| format!("the certificate cannot be used with tls-key: {error}"))
}

fn configs(certificate: Arc<dyn ResolvesServerCert>) -> ServerConfigs {
    ServerConfigs::new(certificate, rustls::ALL_VERSIONS, &[b"http/1.1", b"h2"])
}
