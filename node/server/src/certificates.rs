//! Leader-only loop that issues and renews the certificates of load balancers, from the cluster's CA or an ACME directory.
//!
//! It holds only its back-off. An order that is lost with a leader is placed again by the next.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Identifier, Key, NewOrder, OrderStatus,
    RetryPolicy,
};
use quorate_api::acm::{AcmeDirectory, Order};
use quorate_api::keychain::Keychain;
use quorate_core::{Command, Item};
use quorate_pki::PrivateKey;
use quorate_raft::{Consensus, entropy};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::{Instant, sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Certificates are read again this often even if the table has not changed.
const RESCAN_EVERY: Duration = Duration::from_secs(600);
const ORDER_LIMIT: Duration = Duration::from_secs(120);
const COMMIT_LIMIT: Duration = Duration::from_secs(5);
/// How long proxies get to learn that they are to answer challenges.
const PROPAGATION: Duration = Duration::from_secs(2);
/// The pause after a failure grows fourfold up to an hour, which stays within Let's Encrypt's limit on failed validations.
const RETRY_FIRST: Duration = Duration::from_secs(15);
const RETRY_MAX: Duration = Duration::from_secs(3600);

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

pub(crate) struct Issuer {
    pub(crate) consensus: Consensus,
    pub(crate) keychain: Arc<Keychain>,
}

impl Issuer {
    pub(crate) async fn run(self) {
        // By certificate: when to try again, and the pause before that.
        let mut failed: BTreeMap<String, (Instant, Duration)> = BTreeMap::new();
        let (mut leadership, mut scanned) = (self.consensus.leadership(), None);
        while leadership.wait_for(|now| now.is_me).await.is_ok() {
            sleep(LOOK_EVERY).await;
            let (state, now) = (self.consensus.state(), Instant::now());
            let is_known = scanned.is_some_and(|(revision, at)| {
                revision == state.table().revision() && now < at + RESCAN_EVERY
            });
            if is_known && failed.values().all(|(at, _)| *at > now) {
                continue;
            }
            scanned = Some((state.table().revision(), now));
            let orders = Order::due(&state, self.consensus.clock().wall());
            drop(state);
            failed.retain(|id, _| orders.iter().any(|order| order.id == *id));
            for order in orders {
                if failed.get(&order.id).is_some_and(|(at, _)| *at > now) {
                    continue;
                }
                let Err(error) = timeout(ORDER_LIMIT, self.issue(&order))
                    .await
                    .unwrap_or_else(|elapsed| Err(elapsed.into()))
                else {
                    continue;
                };
                let why =
                    std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source())
                        .map(ToString::to_string)
                        .collect::<Vec<_>>()
                        .join(": ");
                let pause = failed
                    .get(&order.id)
                    .map_or(RETRY_FIRST, |(_, pause)| RETRY_MAX.min(*pause * 4));
                tracing::warn!(names = ?order.names, why, retry_in = ?pause, "a certificate was not issued");
                if let Ok(command) = order.fail(&self.consensus.state(), &why) {
                    let _ = self.commit(command).await;
                }
                failed.insert(order.id, (Instant::now() + pause, pause));
            }
        }
    }

    async fn commit(&self, command: Command) -> Outcome<()> {
        let item = Item {
            request: entropy::mint().request(),
            command,
            by: None,
        };
        let proposed = self
            .consensus
            .propose_owed(vec![item], Instant::now() + COMMIT_LIMIT)
            .await?;
        Ok(proposed
            .outcomes
            .into_iter()
            .try_for_each(|outcome| outcome.map(drop))?)
    }

    async fn issue(&self, order: &Order) -> Outcome<()> {
        let command = match &order.directory {
            None => order.renew(
                &self.consensus.state(),
                &self.keychain,
                self.consensus.clock().wall(),
            )?,
            Some(directory) => {
                let key = PrivateKey::from_seed(&PrivateKey::random_seed());
                let chain = Box::pin(self.order_from(directory, order, &key)).await?;
                order.complete(&self.consensus.state(), &self.keychain, &chain, &key)?
            }
        };
        self.commit(command).await
    }

    /// The chain in PEM.
    async fn order_from(
        &self,
        directory: &AcmeDirectory,
        order: &Order,
        key: &PrivateKey,
    ) -> Outcome<String> {
        let account = self.account(directory).await?;
        self.commit(order.begin(&self.consensus.state(), account.key_thumbprint())?)
            .await?;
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
        Ok(placed.poll_certificate(&RetryPolicy::default()).await?)
    }

    /// Its key is derived from the key file, so every leader finds the same account.
    async fn account(&self, directory: &AcmeDirectory) -> Outcome<Account> {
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
                connector
                    .with_tls_config(config.with_root_certificates(roots).with_no_client_auth())
            }
        };
        let client = Client::builder(TokioExecutor::new())
            .build(connector.https_only().enable_http1().build());
        let der = PrivatePkcs8KeyDer::from(
            PrivateKey::from_seed(&self.keychain.derive("acme account")).der(),
        );
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
        Ok(Account::builder_with_http(Box::new(client))
            .create_from_key(key, directory.url.clone())
            .await?
            .0)
    }
}
