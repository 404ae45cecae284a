//! The connector for `http://` and `https://` endpoints.

use std::path::Path;
use std::sync::Arc;

use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};

use crate::proxy::{self, Connector};

/// Which CAs are trusted.
pub(crate) enum Roots<'a> {
    /// No CAs, because no endpoint uses HTTPS.
    None,
    System,
    Bundle(&'a Path),
}

pub(crate) fn connector(
    mut http: HttpConnector,
    roots: &Roots<'_>,
) -> Result<HttpsConnector<Connector>, String> {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but aws-lc-rs adds a long C build to the gate"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    // Put X25519 first, because the client sends a key share for the first group.
    provider
        .kx_groups
        .sort_by_key(|it| it.name() != rustls::NamedGroup::X25519);
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions");
    let builder = match roots {
        Roots::None => builder.with_root_certificates(RootCertStore::empty()),
        Roots::System => builder.with_native_roots().map_err(|error| {
            format!("the system has no CA certificates ({error}); set AWS_CA_BUNDLE")
        })?,
        Roots::Bundle(path) => builder.with_root_certificates(
            bundle(path).map_err(|why| format!("the CA bundle {} {why}", path.display()))?,
        ),
    };
    http.enforce_http(false);
    Ok(HttpsConnectorBuilder::new()
        .with_tls_config(builder.with_no_client_auth())
        .https_or_http()
        .enable_http1()
        .wrap_connector(proxy::connector(http)))
}

fn bundle(path: &Path) -> Result<RootCertStore, String> {
    let certificates =
        CertificateDer::pem_file_iter(path).map_err(|error| format!("cannot be read: {error}"))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.flatten());
    Some(roots)
        .filter(|roots| !roots.is_empty())
        .ok_or_else(|| "holds no certificate in PEM".to_owned())
}
