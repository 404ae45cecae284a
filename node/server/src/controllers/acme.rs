//! Orders certificates from an ACME directory, with http-01 challenges that the proxies answer.

use std::error::Error;
use std::time::Duration;

use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, Key, NewOrder, OrderStatus,
    RetryPolicy,
};
use quorate_api::keychain::Keychain;
use quorate_controllers::certificates::Order;
use quorate_pki::PrivateKey;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(120);
/// How long proxies get to learn that they are to answer challenges.
const PROPAGATION: Duration = Duration::from_secs(2);

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The thumbprint of the account's key.
pub(super) async fn find_account(keychain: &Keychain, order: &Order) -> Result<String, String> {
    Ok(limited(account(keychain, order))
        .await?
        .key_thumbprint()
        .to_owned())
}

/// The chain in PEM, and its key.
pub(super) async fn issue(
    keychain: &Keychain,
    order: &Order,
) -> Result<(String, PrivateKey), String> {
    limited(place(keychain, order)).await
}

/// With the timeout, and the error's causes as one text.
async fn limited<T>(work: impl Future<Output = Outcome<T>>) -> Result<T, String> {
    let result = timeout(TIMEOUT, Box::pin(work))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.map_err(|error| {
        let causes = std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
        causes
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(": ")
    })
}

async fn place(keychain: &Keychain, order: &Order) -> Outcome<(String, PrivateKey)> {
    let (account, key) = (
        account(keychain, order).await?,
        PrivateKey::from_seed(&PrivateKey::random_seed()),
    );
    sleep(PROPAGATION).await;
    let names: Vec<Identifier> = order.names.iter().cloned().map(Identifier::Dns).collect();
    let mut placed = account.new_order(&NewOrder::new(&names)).await?;
    let mut authorizations = placed.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status == AuthorizationStatus::Pending {
            authorization
                .challenge(ChallengeType::Http01)
                .ok_or("the directory offers no http-01 challenge")?
                .set_ready()
                .await?;
        }
    }
    if placed.poll_ready(&RetryPolicy::default()).await? != OrderStatus::Ready {
        let (mut authorizations, mut why) = (placed.authorizations(), String::new());
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            why.extend(
                authorization
                    .refresh()
                    .await?
                    .challenges
                    .iter()
                    .filter_map(|one| Some(format!("{} ", one.error.as_ref()?))),
            );
        }
        return Err(format!(
            "validation failed: {why}(each name must lead to an HTTP listener on port 80)"
        )
        .into());
    }
    placed
        .finalize_csr(&key.signing_request(&order.names)?)
        .await?;
    Ok((placed.poll_certificate(&RetryPolicy::default()).await?, key))
}

/// Its key is derived from the key file, so every leader finds the same account.
async fn account(keychain: &Keychain, order: &Order) -> Outcome<Account> {
    let directory = order
        .directory
        .as_ref()
        .ok_or("the certificate has no ACME directory")?;
    let connector = hyper_rustls::HttpsConnectorBuilder::new();
    let connector = match &directory.roots {
        None => connector.with_provider_and_native_roots(quorate_pki::provider())?,
        Some(pem) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(
                CertificateDer::pem_slice_iter(pem.as_bytes()).flatten(),
            );
            let config = ClientConfig::builder_with_provider(quorate_pki::provider())
                .with_safe_default_protocol_versions()?;
            connector.with_tls_config(config.with_root_certificates(roots).with_no_client_auth())
        }
    };
    let client =
        Client::builder(TokioExecutor::new()).build(connector.https_only().enable_http1().build());
    let der =
        PrivatePkcs8KeyDer::from(PrivateKey::from_seed(&keychain.derive("acme account")).der());
    let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
    Ok(Account::builder_with_http(Box::new(client))
        .create_from_key(key, directory.url.clone())
        .await?
        .0)
}
