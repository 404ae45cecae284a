//! Orders certificates from an ACME directory, with http-01 challenges that the proxies answer or dns-01 challenges in a hosted zone.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{DATE, RETRY_AFTER};
use http::{Request, StatusCode};
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, CertificateIdentifier,
    ChallengeStatus, ChallengeType, HttpClient, Identifier, Key, NewOrder, OrderStatus,
    RetryPolicy,
};
use parking_lot::Mutex;
use quorate_controllers::certificates::{AcmeDirectory, CertificateOrder, Progress};
use quorate_controllers::renewal_advice::Advice;
use quorate_core::Millis;
use quorate_outbound::{Client, Options};
use quorate_pki::PrivateKey;
use quorate_services::keychain::Keychain;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The timeout of an order. It is long, because an order that is abandoned while the CA still works on it counts against the CA's
/// rate limits.
const TIMEOUT: Duration = Duration::from_secs(600);
const SILENCE_LIMIT: Duration = Duration::from_secs(15);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(TIMEOUT);
/// How long proxies get to learn the tokens.
const PROPAGATION: Duration = Duration::from_secs(2);
/// The pause after a rate-limit response that has no usable `Retry-After`.
const RATE_LIMIT_DEFAULT_MS: u64 = 3_600_000;
const RETRY_PAUSES_MS: [u64; 3] = [2000, 10_000, 60_000];
const NONCE_RETRIES: usize = 5;
const TOKEN_MAX_BYTES: usize = 255;

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;
/// The pause that the directory's last response asked for, in milliseconds.
type Pause = Arc<Mutex<Option<u64>>>;

fn challenge_type(order: &CertificateOrder) -> ChallengeType {
    if order.uses_dns {
        ChallengeType::Dns01
    } else {
        ChallengeType::Http01
    }
}

/// Leaves out the names that a wildcard among them covers, because Let's Encrypt refuses such an order.
fn without_covered(names: &[String]) -> Vec<String> {
    let is_covered = |name: &str| {
        name.split_once('.')
            .is_some_and(|(label, parent)| label != "*" && names.contains(&format!("*.{parent}")))
    };
    names
        .iter()
        .filter(|name| !is_covered(name))
        .cloned()
        .collect()
}

/// Creates the order, and returns the challenges that the proxies have to answer.
pub(super) async fn place(keychain: &Keychain, order: &CertificateOrder) -> Progress {
    let pause = Pause::default();
    let work = async {
        let account = account(keychain, order, &pause).await?;
        let names = Vec::from_iter(
            without_covered(&order.names)
                .into_iter()
                .map(Identifier::Dns),
        );
        let mut placed = new_order(&account, &names, order, &pause).await?;
        let (mut authorizations, mut tokens, mut dns_values) =
            (placed.authorizations(), Vec::new(), Vec::new());
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization
                    .challenge(challenge_type(order))
                    .filter(|one| one.token.len() <= TOKEN_MAX_BYTES)
                    .ok_or_else(|| {
                        format!(
                            "the directory offers no {:?} challenge",
                            challenge_type(order)
                        )
                    })?;
                match challenge.identifier().identifier {
                    Identifier::Dns(name) if order.uses_dns => {
                        dns_values.push((name.clone(), challenge.key_authorization().dns_value()));
                    }
                    _ => tokens.push(challenge.token.clone()),
                }
            }
        }
        tokens.truncate(names.len());
        dns_values.truncate(names.len());
        Ok(Progress::Placed {
            url: placed.url().to_owned(),
            thumbprint: account.key_thumbprint().to_owned(),
            tokens,
            dns_values,
        })
    };
    with_timeout(Box::pin(work), &pause).await
}

/// Names the certificate that the order replaces, which exempts the order from rate limits (RFC 9773, section 5). A CA refuses that
/// if it lacks the extension, or if an earlier order has named the certificate. The order is then placed without the name.
async fn new_order(
    account: &Account,
    names: &[Identifier],
    order: &CertificateOrder,
    pause: &Pause,
) -> Outcome<instant_acme::Order> {
    if let Some(current) = identifier(order) {
        let renewal = NewOrder::new(names).replaces(current);
        let placed = account.new_order(&renewal).await;
        if placed.is_ok() || pause.lock().is_some() {
            return Ok(placed?);
        }
    }
    Ok(account.new_order(&NewOrder::new(names)).await?)
}

fn identifier(order: &CertificateOrder) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(order.current.as_ref()?.as_bytes()).ok()?;
    Some(CertificateIdentifier::try_from(&der).ok()?.into_owned())
}

/// The account with which the node asks for advice, and its directory. A CA limits how often an account can be looked up.
#[derive(Default)]
pub(crate) struct Adviser(tokio::sync::Mutex<Option<(AcmeDirectory, Account)>>);

impl Adviser {
    async fn account(&self, keychain: &Keychain, order: &CertificateOrder) -> Option<Account> {
        let (directory, mut known) = (order.directory.as_ref()?, self.0.lock().await);
        if known.as_ref().is_none_or(|(of, _)| of != directory) {
            let found = account(keychain, order, &Pause::default()).await.ok()?;
            *known = Some((directory.clone(), found));
        }
        known.as_ref().map(|(_, account)| account.clone())
    }
}

/// Asks the CA when the order's current certificate should be renewed. `None` if the CA does not say.
pub(super) async fn ask_advice(
    adviser: &Adviser,
    keychain: &Keychain,
    order: &CertificateOrder,
) -> Option<Advice> {
    let current = identifier(order)?;
    let work = async {
        let account = adviser.account(keychain, order).await?;
        account.renewal_info(&current).await.ok()
    };
    let (info, holds_for) = timeout(TIMEOUT, Box::pin(work)).await.ok()??;
    let window = [info.suggested_window.start, info.suggested_window.end];
    Some(Advice {
        window: window.map(|it| Millis(it.unix_timestamp().max(0).unsigned_abs() * 1000)),
        holds_for_ms: holds_for.as_secs().saturating_mul(1000),
    })
}

/// Asks the CA to validate the order at `url` and to issue its certificate.
pub(super) async fn finish(keychain: &Keychain, order: &CertificateOrder, url: String) -> Progress {
    let pause = Pause::default();
    let work = async {
        let (key, ()) = tokio::join!(
            generate_key(order.key_algorithm.clone()),
            sleep(PROPAGATION)
        );
        let key = key?;
        let mut placed = account(keychain, order, &pause).await?.order(url).await?;
        let request = key.signing_request(&without_covered(&order.names))?;
        // The certificate may exist by now, and a new order would count as a duplicate.
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            let error = match advance(order, &mut placed, &request).await {
                Ok(chain) => return Ok(Progress::Issued(chain, key)),
                Err(error) => error,
            };
            let asked_ms = pause.lock().unwrap_or(0);
            let may_succeed =
                placed.state().status != OrderStatus::Invalid && asked_ms <= RETRY_PAUSES_MS[2];
            let own_ms = pauses.next().filter(|_| may_succeed).ok_or(error)?;
            sleep(Duration::from_millis(own_ms.max(asked_ms))).await;
        }
    };
    with_timeout(Box::pin(work), &pause).await
}

pub(super) async fn generate_key(algorithm: Option<String>) -> Outcome<PrivateKey> {
    let key = spawn_blocking(move || {
        PrivateKey::generate(algorithm.as_deref().unwrap_or(PrivateKey::ALGORITHMS[0]))
    });
    Ok(key
        .await?
        .ok_or("a key of that algorithm cannot be generated")?)
}

/// Runs `work` with a timeout. An error becomes `Progress::Failed`, with all of its causes in one text.
async fn with_timeout(work: BoxFuture<'_, Outcome<Progress>>, pause: &Pause) -> Progress {
    let result = timeout(TIMEOUT, work)
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()));
    result.unwrap_or_else(|error| {
        let causes = std::iter::successors(Some(&*error as &dyn Error), |error| (*error).source());
        Progress::Failed(
            Vec::from_iter(causes.map(ToString::to_string)).join(": "),
            *pause.lock(),
        )
    })
}

async fn validate(order: &CertificateOrder, placed: &mut instant_acme::Order) -> Outcome<()> {
    let mut authorizations = placed.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.refresh().await?.status == AuthorizationStatus::Pending
            && let Some(mut challenge) = authorization.challenge(challenge_type(order))
            && challenge.status == ChallengeStatus::Pending
        {
            challenge.set_ready().await?;
        }
    }
    let polled = placed.poll_ready(&POLLING).await;
    if placed.state().status != OrderStatus::Invalid {
        return Ok(polled.map(drop)?);
    }
    let (mut authorizations, mut why) = (placed.authorizations(), String::new());
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        why.extend(
            authorization
                .refresh()
                .await?
                .challenges
                .iter()
                .filter_map(|one| Some(format!(" {}", one.error.as_ref()?))),
        );
    }
    let need = if order.uses_dns {
        "the hosted zone must be delegated to this cluster"
    } else {
        "each name must lead to an HTTP listener on port 80"
    };
    Err(format!("validation failed ({need}):{why}").into())
}

/// Continues from the order's current status (RFC 8555, section 7.1.6), and returns the certificate chain.
async fn advance(
    order: &CertificateOrder,
    placed: &mut instant_acme::Order,
    signing_request: &[u8],
) -> Outcome<String> {
    if matches!(
        placed.refresh().await?.status,
        OrderStatus::Pending | OrderStatus::Invalid
    ) {
        validate(order, placed).await?;
    }
    if placed.state().status == OrderStatus::Ready {
        placed.finalize_csr(signing_request).await?;
    }
    Ok(placed.poll_certificate(&POLLING).await?)
}

/// An HTTP client that records `Retry-After`, which the library's errors leave out.
struct ObservedClient(Client<BodyWrapper<Bytes>>, Pause);

impl HttpClient for ObservedClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let (client, pause) = (self.0.clone(), Arc::clone(&self.1));
        Box::pin(async move {
            let response = client.send(request).await;
            let response = response.map_err(|it| instant_acme::Error::Other(it.into()))?;
            let mut response = BytesResponse::from(response);
            *pause.lock() = asked_pause_ms(&response.parts);
            // The library would mistake some server errors for malformed successes.
            if response.parts.status.is_server_error() {
                let body = response.body.into_bytes().await.unwrap_or_default();
                return Err(instant_acme::Error::Other(
                    format!(
                        "the directory answered {}: {:.300}",
                        response.parts.status,
                        String::from_utf8_lossy(&body)
                    )
                    .into(),
                ));
            }
            Ok(response)
        })
    }
}

/// The pause that an error response asks for (RFC 8555, section 6.6). A date is compared with the response's `Date` header, so
/// our clock does not matter.
fn asked_pause_ms(head: &http::response::Parts) -> Option<u64> {
    let text = |name| head.headers.get(name)?.to_str().ok();
    let date = |name| {
        Some(
            jiff::fmt::rfc2822::parse(text(name)?)
                .ok()?
                .timestamp()
                .as_second(),
        )
    };
    let stated = text(RETRY_AFTER)
        .and_then(|seconds| seconds.parse().ok())
        .or_else(|| u64::try_from(date(RETRY_AFTER)? - date(DATE)?).ok());
    let stated = stated
        .filter(|_| !head.status.is_success())
        .map(|seconds| seconds.saturating_mul(1000));
    stated.or((head.status == StatusCode::TOO_MANY_REQUESTS).then_some(RATE_LIMIT_DEFAULT_MS))
}

/// Finds the account, and retries if the nonce is rejected (RFC 8555, section 6.5). The library does this retry for every other request.
async fn account(keychain: &Keychain, order: &CertificateOrder, pause: &Pause) -> Outcome<Account> {
    for _ in 0..NONCE_RETRIES {
        match find_account(keychain, order, pause).await {
            Err(error) if error.to_string().contains("error:badNonce") => {}
            result => return result,
        }
    }
    find_account(keychain, order, pause).await
}

/// Finds or creates the ACME account. The account's key is derived from the key file, so every leader finds the same account.
async fn find_account(
    keychain: &Keychain,
    order: &CertificateOrder,
    pause: &Pause,
) -> Outcome<Account> {
    let directory = order
        .directory
        .as_ref()
        .ok_or("the certificate has no ACME directory")?;
    let tls = match &directory.roots {
        None => quorate_pki::web_client_config(&[]),
        Some(pem) => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(
                CertificateDer::pem_slice_iter(pem.as_bytes()).flatten(),
            );
            let config = ClientConfig::builder_with_provider(quorate_pki::provider())
                .with_safe_default_protocol_versions()?;
            config.with_root_certificates(roots).with_no_client_auth()
        }
    };
    let client = Client::new(Options {
        tls,
        requires_https: true,
        silence_limit: SILENCE_LIMIT,
    });
    let der =
        PrivatePkcs8KeyDer::from(PrivateKey::from_seed(&keychain.derive("acme account")).der());
    let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());
    Ok(
        Account::builder_with_http(Box::new(ObservedClient(client, Arc::clone(pause))))
            .create_from_key(key, directory.url.clone())
            .await?
            .0,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_under_a_wildcard_is_not_ordered() {
        let names = [
            "*.a.test",
            "www.a.test",
            "a.test",
            "x.y.a.test",
            "*.y.a.test",
        ]
        .map(str::to_owned);
        assert_eq!(
            without_covered(&names),
            ["*.a.test", "a.test", "*.y.a.test"]
        );
    }

    #[test]
    fn an_error_asks_for_a_pause_in_seconds_or_by_date() {
        for (status, value, expected) in [
            (429, "7", Some(7000)),
            (503, "Thu, 01 Jan 2026 00:01:00 GMT", Some(60_000)),
            (429, "soon", Some(RATE_LIMIT_DEFAULT_MS)),
            (200, "7", None),
        ] {
            let response = http::Response::builder()
                .status(status)
                .header(DATE, "Thu, 01 Jan 2026 00:00:00 GMT")
                .header(RETRY_AFTER, value);
            assert_eq!(
                asked_pause_ms(&response.body(()).expect("it is valid").into_parts().0),
                expected,
                "{value}"
            );
        }
    }
}
