//! TLS settings for the listeners that serve arbitrary clients: the API and load balancers.

use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::{NamedGroup, ServerConfig, SupportedProtocolVersion};

/// Two server configurations, with and without P-384 key exchange. rustls would choose P-384 for most clients, which costs a
/// round trip and 2 ms. So P-384 is enabled only for clients that offer no other supported group.
pub struct ServerConfigs {
    without_p384: Arc<ServerConfig>,
    with_p384: Arc<ServerConfig>,
}

impl ServerConfigs {
    /// Builds both configurations. `alpn` lists the protocols in order of preference.
    ///
    /// # Panics
    /// If `versions` is empty.
    #[must_use]
    pub fn new(
        certificates: Arc<dyn ResolvesServerCert>,
        versions: &[&'static SupportedProtocolVersion],
        alpn: &[&[u8]],
    ) -> Self {
        let config = |has_p384: bool, certificates| {
            let mut provider = Arc::unwrap_or_clone(crate::provider());
            provider
                .kx_groups
                .retain(|it| has_p384 || it.name() != NamedGroup::secp384r1);
            let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(versions)
                .expect("the provider has both versions")
                .with_no_client_auth()
                .with_cert_resolver(certificates);
            config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
            Arc::new(config)
        };
        Self {
            without_p384: config(false, Arc::clone(&certificates)),
            with_p384: config(true, certificates),
        }
    }

    /// The settings for this client.
    #[must_use]
    pub fn choose(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let offered = hello.named_groups().unwrap_or_default();
        let groups = &self.without_p384.crypto_provider().kx_groups;
        Arc::clone(if groups.iter().any(|it| offered.contains(&it.name())) {
            &self.without_p384
        } else {
            &self.with_p384
        })
    }
}
