//! Calls OpenID Connect providers: discovery, keys and the exchange of a code. Each node caches what it has fetched.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, USER_AGENT};
use http::request::Builder;
use http_body_util::{BodyExt as _, Full, Limited};
use parking_lot::Mutex;
use quorate_aws::exception::{Exception, Kind};
use quorate_core::{Millis, State};
use quorate_outbound::{Client, Options};
use quorate_services::identity::provider::Provider;
use quorate_services::outbound::Guard;
use quorate_services::records::Record;
use quorate_services::sts::token::{Claims, DOCUMENT_BYTES_MAX, KeySet, UnverifiedToken};
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout};

use crate::outbound::Connector;

/// The timeout of one request to a provider, as in STS.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long fetched keys are cached. A key that its provider has withdrawn works this much longer.
const FRESH: Duration = Duration::from_mins(5);
/// How long cached keys stay usable while the provider cannot be reached.
const STALE: Duration = Duration::from_hours(1);
/// The least time between fetches. Anyone can send a token with an unknown key, so both the fetches and the calls that wait for
/// them are limited.
const FETCH_EVERY: Duration = Duration::from_secs(1);
const WAITING_MAX: usize = 256;
/// The cache is cleared beyond this size, which drops the entries of deleted or changed providers.
const CACHED_MAX: usize = 256;

/// A provider's `openid-configuration`. A provider that only issues tokens to pipelines has no endpoints.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Discovery {
    issuer: String,
    jwks_uri: String,
    pub(crate) authorization_endpoint: String,
    pub(crate) token_endpoint: String,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

pub(crate) struct Published {
    pub(crate) discovery: Discovery,
    keys: KeySet,
    fetched_at: Instant,
}

/// One fetch of a provider's configuration and keys.
struct FetchAttempt {
    began_at: Instant,
    /// `None` once the fetch has succeeded.
    failure: Option<String>,
}

#[derive(Default)]
struct Entry {
    published: Mutex<Option<Arc<Published>>>,
    /// The last fetch. The lock is held during a fetch.
    attempt: tokio::sync::Mutex<Option<FetchAttempt>>,
}

#[derive(Default)]
pub(crate) struct Providers {
    /// The cache, by provider id and thumbprints.
    entries: Mutex<BTreeMap<String, Arc<Entry>>>,
}

pub(crate) fn unreachable(why: impl std::fmt::Display) -> Exception {
    Exception::new(
        Kind::Modeled("IDPCommunicationErrorException"),
        format!("The identity provider could not be used: {why}"),
    )
}

impl Providers {
    pub(crate) async fn verify(
        &self,
        state: &State,
        token: UnverifiedToken,
        now: Millis,
    ) -> Result<Claims, Exception> {
        if let Some(text) = &token.provider.data.keys {
            let keys = KeySet::parse(text.as_bytes()).map_err(unreachable)?;
            return token.verify(&keys, now);
        }
        let published = self
            .published(state, &token.provider, |keys| token.is_signed_by(keys))
            .await?;
        token.verify(&published.keys, now)
    }

    /// A provider's configuration and keys. They come from the cache if it is fresh and `suffice` accepts its keys, and are fetched otherwise.
    pub(crate) async fn published(
        &self,
        state: &State,
        provider: &Record<Provider>,
        suffice: impl Fn(&KeySet) -> bool,
    ) -> Result<Arc<Published>, Exception> {
        let entry = self.entry(provider);
        let asked_at = Instant::now();
        let latest = || entry.published.lock().clone();
        let cached = |age| latest().filter(|it| it.fetched_at.elapsed() < age && suffice(&it.keys));
        // Only one call at a time waits for a provider that may be down.
        let is_fetching = entry.attempt.try_lock().is_err();
        let age_max = if is_fetching { STALE } else { FRESH };
        if let Some(published) = cached(age_max) {
            return Ok(published);
        }
        // Every waiting call holds a reference to the entry.
        if Arc::strong_count(&entry) > WAITING_MAX {
            return Err(Exception::throttled());
        }
        let mut attempt = entry.attempt.lock().await;
        let last_began_at = attempt.as_ref().map(|last| last.began_at);
        // Calls that waited for the lock share the result of any fetch that began after they asked.
        let needs_fetch = last_began_at.is_none_or(|began_at| began_at < asked_at);
        if needs_fetch {
            sleep_until(last_began_at.map_or(asked_at, |began_at| began_at + FETCH_EVERY)).await;
            // The failure is recorded first, so that it remains if this future is dropped during the fetch.
            let current = attempt.insert(FetchAttempt {
                began_at: Instant::now(),
                failure: Some("the request was interrupted".to_owned()),
            });
            match Box::pin(fetch(state, provider)).await {
                Ok(published) => {
                    *entry.published.lock() = Some(Arc::new(published));
                    current.failure = None;
                }
                Err(why) => current.failure = Some(why),
            }
        }
        let failure = attempt.as_ref().and_then(|last| last.failure.as_deref());
        let usable = if failure.is_some() {
            cached(STALE)
        } else {
            latest()
        };
        usable.ok_or_else(|| unreachable(failure.unwrap_or_default()))
    }

    fn entry(&self, provider: &Record<Provider>) -> Arc<Entry> {
        let mut entries = self.entries.lock();
        if entries.len() > CACHED_MAX {
            entries.clear();
        }
        Arc::clone(
            entries
                .entry(format!("{} {:?}", provider.id(), provider.data.thumbprints))
                .or_default(),
        )
    }
}

async fn fetch(state: &State, provider: &Record<Provider>) -> Result<Published, String> {
    let issuer = format!("https://{}", provider.id());
    let get = |url: &str| send(state, &provider.data, http::Request::get(url), Bytes::new());
    let url = format!(
        "{}/.well-known/openid-configuration",
        issuer.trim_end_matches('/')
    );
    let discovery: Discovery = serde_json::from_slice(&get(&url).await?)
        .map_err(|_| format!("{url} is not a valid OpenID configuration"))?;
    if discovery.issuer != issuer {
        return Err(format!(
            "{url} names the issuer {:.255}, not {issuer}",
            discovery.issuer
        ));
    }
    let keys = KeySet::parse(&get(&discovery.jwks_uri).await?)
        .map_err(|why| format!("its key set cannot be used: {why}"))?;
    Ok(Published {
        discovery,
        keys,
        fetched_at: Instant::now(),
    })
}

/// Sends a request to a provider, and returns the body of a 200 response. It uses only HTTPS, and follows no redirect.
pub(crate) async fn send(
    state: &State,
    provider: &Provider,
    head: Builder,
    body: Bytes,
) -> Result<Bytes, String> {
    #[derive(Default, Deserialize)]
    struct Refusal {
        error: String,
    }
    let url = head.uri_ref().map(ToString::to_string).unwrap_or_default();
    let exchange = async {
        let options = Options {
            tls: quorate_pki::web_client_config(&provider.thumbprints),
            requires_https: true,
            silence_limit: REQUEST_TIMEOUT,
        };
        let connector = Connector(provider.is_guarded.then(|| Guard::of(state)));
        let request = head
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "quorate")
            .body(Full::new(body))?;
        let client = Client::through(connector, options);
        let (head, body) = client.send(request).await?.into_parts();
        Ok::<_, Box<dyn Error + Send + Sync>>((
            head.status,
            Limited::new(body, DOCUMENT_BYTES_MAX)
                .collect()
                .await?
                .to_bytes(),
        ))
    };
    match timeout(REQUEST_TIMEOUT, Box::pin(exchange)).await {
        Ok(Ok((status, body))) if status == 200 => Ok(body),
        Ok(Ok((status, body))) => Err(format!(
            "{url:.512} answered {status} {:.64}",
            serde_json::from_slice::<Refusal>(&body)
                .unwrap_or_default()
                .error
        )),
        Ok(Err(error)) => Err(format!("{url:.512}: {error}")),
        Err(_) => Err(format!(
            "{url:.512} did not answer within {} s",
            REQUEST_TIMEOUT.as_secs()
        )),
    }
}
