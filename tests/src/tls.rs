//! gRPC over TLS, to a node's peer port or to etcd.

use futures::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use quorate_pki::{Credential, Trust};
use tonic::transport::{Channel, Endpoint};

/// Connects when it is first used, and accepts any server.
///
/// # Panics
/// If `address` is not a host and a port.
#[must_use]
pub fn channel(address: &str, credential: Option<Credential>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a host and a port");
    let address = address.to_owned();
    endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
        let (address, credential) = (address.clone(), credential.clone());
        async move {
            quorate_pki::connect(&address, Trust::Anyone, credential.as_ref())
                .map_ok(TokioIo::new)
                .await
        }
    }))
}
