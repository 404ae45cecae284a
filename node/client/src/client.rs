//! [`Client`], which signs and sends requests, and fails over to the next endpoint when that is safe.

use std::error::Error as StdError;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use crate::answer::Answer;
use crate::config::{ClientConfig, ConfigError, Endpoint};
use crate::error::ClientError;
use crate::identity::{self, Identity};
use crate::message::Message;
use crate::proxy::Connector;
use crate::sign::Signer;
use crate::tls::{self, Roots};

/// The connect timeout. A host that is down often drops packets silently, while a reachable host accepts within milliseconds.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// The client closes idle connections before the node does, so that a call rarely uses a connection that is being closed.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// The maximum response size. A description of a hundred tasks of the largest size is well below it.
pub(crate) const ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The pause before a call is repeated, doubled each time up to [`PAUSE_MAX`]: an election takes about a second.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(50);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The header that selects a point in the past to read from.
const AT: &str = "x-quorate-at";
/// In a request, this header asks for the API addresses of all nodes. In a response, it contains them.
const NODES: &str = "x-quorate-nodes";

/// A client of one cluster. Clones share connections; one is enough for hundreds of concurrent calls.
#[derive(Clone)]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    /// The point in the past that calls read from, or `None` for the present.
    at: Option<Arc<str>>,
    on_nodes: Option<Arc<OnNodes>>,
}

type OnNodes = dyn Fn(&[&str]) + Send + Sync;

pub(crate) struct Shared {
    pub(crate) http: legacy::Client<HttpsConnector<Connector>, Full<Bytes>>,
    pub(crate) endpoints: Vec<Endpoint>,
    /// The endpoint that answered last, where the next call begins.
    pub(crate) preferred: AtomicUsize,
    pub(crate) signer: Signer,
    pub(crate) timeout: Duration,
}

/// An operation's output, with the log index of the state that it reflects.
#[derive(Clone, Debug, PartialEq)]
pub struct Shown {
    /// The output.
    pub output: Value,
    /// The log index of the state that the output reflects. A lower index means an older state. `None` if the output does not
    /// come from the replicated state.
    pub index: Option<u64>,
}

/// How one endpoint failed.
enum SendError {
    /// No connection, so nothing was sent.
    Connect(Box<dyn StdError + Send + Sync>),
    /// Something may have been sent.
    Broken(Box<dyn StdError + Send + Sync>),
}

impl Client {
    /// A client that connects when it is first used. For `https://` it trusts the CAs in `AWS_CA_BUNDLE` or the profile's `ca_bundle`, else the system's.
    ///
    /// # Errors
    /// [`ConfigError`] says which endpoint or key cannot be used.
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let bundle = variable("AWS_CA_BUNDLE")
            .or_else(|| crate::with_profile(variable).ok()?("AWS_CA_BUNDLE"));
        Self::with_ca_bundle(config, bundle.as_deref().map(Path::new))
    }

    /// Creates a client that trusts the CAs in the PEM file `bundle`, or the system's CAs if `bundle` is `None`.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with_ca_bundle(
        config: ClientConfig,
        bundle: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let endpoints = config
            .endpoints
            .iter()
            .map(|text| Endpoint::parse(text))
            .collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(ConfigError::NoEndpoint);
        }
        let plain = |name, value: &str| {
            value
                .bytes()
                .all(|byte| byte.is_ascii_graphic())
                .then_some(())
                .ok_or(ConfigError::NotPlain(name))
        };
        plain("the access key id", &config.access_key_id)?;
        plain("the region", &config.region)?;
        let token = config.session_token.as_deref().unwrap_or_default();
        plain("the session token", token)?;

        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_LIMIT));
        let secure = endpoints
            .iter()
            .find(|endpoint| endpoint.uri.scheme_str() == Some("https"));
        let roots = secure.map_or(Roots::None, |_| bundle.map_or(Roots::System, Roots::Bundle));
        let connector = tls::connector(connector, &roots).map_err(|why| ConfigError::Endpoint {
            endpoint: secure.map(Endpoint::to_string).unwrap_or_default(),
            why,
        })?;
        let http = legacy::Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_LIMIT)
            .pool_timer(TokioTimer::new())
            .build(connector);
        let signer = Signer::new(
            config.access_key_id,
            &config.secret_access_key,
            config.session_token,
            config.region,
        );
        let preferred = AtomicUsize::new(0);
        Ok(Self {
            shared: Arc::new(Shared {
                http,
                endpoints,
                preferred,
                signer,
                timeout: config.timeout,
            }),
            at: None,
            on_nodes: None,
        })
    }

    /// Returns a client that reads the state at a point in the past: a log index, a time (RFC 3339), or an age (`10m`). Writes
    /// through that client are rejected.
    ///
    /// # Errors
    /// [`ConfigError::NotPlain`] if `moment` is empty or is not printable ASCII.
    pub fn at(&self, moment: &str) -> Result<Self, ConfigError> {
        let is_plain = moment.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if moment.trim().is_empty() || !is_plain {
            return Err(ConfigError::NotPlain("the point in time"));
        }
        Ok(Self {
            at: Some(moment.trim().into()),
            ..self.clone()
        })
    }

    /// Makes the client call `learn` with every node's API address (`HOST:PORT`) after each successful call. Older nodes do not
    /// send these addresses.
    #[must_use]
    pub fn on_nodes(self, learn: impl Fn(&[&str]) + Send + Sync + 'static) -> Self {
        Self {
            on_nodes: Some(Arc::new(learn)),
            ..self
        }
    }

    /// Calls an operation of ECS, by its name in the API: `client.call("RunTask", json!({...}))`.
    ///
    /// # Errors
    /// See [`ClientError`]; after a timeout the outcome is unknown.
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn call(&self, operation: &str, body: Value) -> Result<Value, ClientError> {
        self.exchange(&Message::ecs(operation, &body))
            .await?
            .into_json()
    }

    /// Like [`Client::call`], but also returns the log index of the state that the output reflects.
    ///
    /// # Errors
    /// As [`Client::call`].
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn look(&self, operation: &str, body: Value) -> Result<Shown, ClientError> {
        let answer = self.exchange(&Message::ecs(operation, &body)).await?;
        let index = answer.index;
        let output = answer.into_json()?;
        Ok(Shown { output, index })
    }

    /// Calls one of Quorate's own operations, such as `ListNodes`.
    ///
    /// # Errors
    /// See [`ClientError`]; after a timeout the outcome is unknown.
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn call_quorate(&self, operation: &str, body: Value) -> Result<Value, ClientError> {
        self.exchange(&Message::quorate(operation, &body))
            .await?
            .into_json()
    }

    /// Calls an operation of any service by its signing name, such as `elasticloadbalancing`. The call uses JSON even if the AWS
    /// service uses another protocol.
    ///
    /// # Errors
    /// See [`ClientError`]. Its code is the name of the error's shape in the service's model.
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn call_service(
        &self,
        service: &'static str,
        operation: &str,
        body: Value,
    ) -> Result<Value, ClientError> {
        self.exchange(&Message::of_service(service, operation, &body))
            .await?
            .into_json()
    }

    /// Calls an operation of Secrets Manager, such as `CreateSecret`.
    ///
    /// # Errors
    /// See [`ClientError`]; after a timeout the outcome is unknown.
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn call_secrets_manager(
        &self,
        operation: &str,
        body: Value,
    ) -> Result<Value, ClientError> {
        self.exchange(&Message::secrets_manager(operation, &body))
            .await?
            .into_json()
    }

    /// Like [`Client::call`], but retries until the outcome is known or the deadline passes. Use it only for idempotent calls:
    /// reads, deletions, and writes with a `clientToken`.
    ///
    /// # Errors
    /// A permanent error is returned at once. At the deadline, the last transient error is returned.
    ///
    /// # Panics
    /// If `operation` is not alphanumeric.
    pub async fn call_until(
        &self,
        operation: &str,
        body: Value,
        deadline: Instant,
    ) -> Result<Value, ClientError> {
        let message = Message::ecs(operation, &body);
        let mut pause = PAUSE_MIN;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let answer = self
                .exchange_within(&message, left.min(self.shared.timeout))
                .await;
            let result = answer.and_then(Answer::into_json);
            match result {
                Err(error) if error.is_passing() && Instant::now() + pause < deadline => {
                    sleep(pause).await;
                }
                result => return result,
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the identity of this client's credentials (STS GetCallerIdentity).
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn caller_identity(&self) -> Result<Identity, ClientError> {
        identity::parse(
            self.exchange(&Message::caller_identity(identity::FORM))
                .await?,
        )
    }

    async fn exchange(&self, message: &Message) -> Result<Answer, ClientError> {
        self.exchange_within(message, self.shared.timeout).await
    }

    /// Sends to the preferred endpoint, then tries the others in turn as long as the request cannot have changed anything.
    async fn exchange_within(
        &self,
        message: &Message,
        limit: Duration,
    ) -> Result<Answer, ClientError> {
        let Shared {
            endpoints,
            preferred,
            ..
        } = &*self.shared;
        let deadline = Instant::now() + limit;
        let first = preferred.load(Ordering::Relaxed);
        let (mut last_cause, mut first_refusal) = (None, None);
        for step in 0..endpoints.len() {
            let index = (first + step) % endpoints.len();
            let endpoint = &endpoints[index];
            match timeout_at(deadline, self.send(endpoint, message)).await {
                // This node may be partitioned, lagging or removed, so try the next endpoint.
                Ok(Ok(answer)) if answer.suits_another_node(message.is_read) => {
                    first_refusal.get_or_insert(answer);
                }
                Ok(Ok(answer)) => {
                    if step > 0 {
                        preferred.store(index, Ordering::Relaxed);
                    }
                    return Ok(answer);
                }
                // A node that is down must not hide another's certificate error.
                Ok(Err(SendError::Connect(cause))) if last_cause.is_some() && is_down(&*cause) => {}
                Ok(Err(SendError::Connect(cause))) => last_cause = Some(cause),
                // A read is safe to repeat, so try the next endpoint.
                Ok(Err(SendError::Broken(cause))) if message.is_read => {
                    self.leave(index);
                    last_cause = Some(cause);
                }
                Ok(Err(SendError::Broken(source))) => {
                    self.leave(index);
                    return Err(ClientError::Interrupted {
                        endpoint: endpoint.to_string(),
                        source,
                    });
                }
                Err(_elapsed) => {
                    self.leave(index);
                    return first_refusal.ok_or_else(|| ClientError::Timeout {
                        endpoint: endpoint.to_string(),
                        limit,
                    });
                }
            }
        }
        if let Some(answer) = first_refusal {
            return Ok(answer);
        }
        let tried = endpoints
            .iter()
            .map(Endpoint::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        Err(ClientError::Unreachable {
            tried,
            source: last_cause.expect("there is at least one endpoint"),
        })
    }

    /// Opens a streaming response, starting at the preferred endpoint. Returns the body and the endpoint's index. Tries the next
    /// endpoint after a transient error, or if `should_fail_over` returns true.
    ///
    /// # Errors
    /// A node's rejection if there was one, and otherwise the last error.
    pub(crate) async fn open_any(
        &self,
        message: &Message,
        deadline: Instant,
        should_fail_over: impl Fn(&ClientError) -> bool,
    ) -> Result<(Incoming, usize), ClientError> {
        let shared = &self.shared;
        let count = shared.endpoints.len();
        let first = shared.preferred.load(Ordering::Relaxed);
        let mut last: Option<ClientError> = None;
        // Split the timeout, so that an endpoint that hangs leaves time for the others.
        let share = shared.timeout / u32::try_from(count).unwrap_or(u32::MAX);
        for index in (first..first + count).map(|at| at % count) {
            let limit = deadline.min(Instant::now() + share);
            match self.open(index, message, limit).await {
                Ok(body) => {
                    shared.preferred.store(index, Ordering::Relaxed);
                    return Ok((body, index));
                }
                Err(ClientError::Unreachable { source, .. })
                    if last.is_some() && is_down(&*source) => {}
                Err(error) if error.is_passing() || should_fail_over(&error) => {
                    // A node's rejection is more informative than another node's transient error.
                    if last.as_ref().is_none_or(ClientError::is_passing) {
                        last = Some(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Err(last.expect("there is at least one endpoint"))
    }

    /// Opens a streaming response from one endpoint.
    async fn open(
        &self,
        index: usize,
        message: &Message,
        deadline: Instant,
    ) -> Result<Incoming, ClientError> {
        let shared = &self.shared;
        let endpoint = &shared.endpoints[index];
        let unreachable = |source: Box<dyn StdError + Send + Sync>| {
            let tried = endpoint.to_string();
            ClientError::Unreachable { tried, source }
        };
        let request = message.signed(endpoint, &shared.signer, &[]);
        let asked = timeout_at(deadline, shared.http.request(request)).await;
        let response = asked
            .map_err(|elapsed| unreachable(elapsed.into()))?
            .map_err(|error| unreachable(error.into()))?;
        let (head, body) = response.into_parts();
        if head.status == StatusCode::OK {
            return Ok(body);
        }
        let refused = timeout_at(deadline, Limited::new(body, ANSWER_BYTES_MAX).collect()).await;
        let refused = refused
            .map_err(|elapsed| unreachable(elapsed.into()))?
            .map_err(unreachable)?;
        let answer = Answer {
            endpoint: endpoint.to_string(),
            status: head.status,
            request_id: request_id(&head.headers),
            index: None,
            body: refused.to_bytes(),
        };
        Err(answer.into_refusal())
    }

    /// The endpoint that the next call tries first: after a call, the one that answered it.
    #[must_use]
    pub fn endpoint(&self) -> String {
        self.shared.endpoints[self.shared.preferred.load(Ordering::Relaxed)].to_string()
    }

    /// The region used to sign requests.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.shared.signer.region
    }

    /// The id of the access key used to sign requests.
    pub fn access_key_id(&self) -> &str {
        &self.shared.signer.access_key_id
    }

    /// Lets the next call begin at the endpoint after [`Client::endpoint`].
    pub fn skip_endpoint(&self) {
        self.leave(self.shared.preferred.load(Ordering::Relaxed));
    }

    /// Makes the next call start at the endpoint after `index`, unless a concurrent call has already switched endpoints.
    pub(crate) fn leave(&self, index: usize) {
        let next = (index + 1) % self.shared.endpoints.len();
        let _already_moved = self.shared.preferred.compare_exchange(
            index,
            next,
            Ordering::Relaxed,
            Ordering::Relaxed,
        );
    }

    async fn send(&self, endpoint: &Endpoint, message: &Message) -> Result<Answer, SendError> {
        let at = self.at.as_deref().map(|at| (AT, at));
        let nodes = self.on_nodes.as_ref().map(|_| (NODES, "1"));
        let own: Vec<_> = at.into_iter().chain(nodes).collect();
        let request = message.signed(endpoint, &self.shared.signer, &own);
        let response =
            self.shared
                .http
                .request(request)
                .await
                .map_err(|error| match error.is_connect() {
                    true => SendError::Connect(error.into()),
                    false => SendError::Broken(error.into()),
                })?;
        let (head, body) = response.into_parts();
        let nodes = head.headers.get(NODES).and_then(|list| list.to_str().ok());
        if let Some((learn, nodes)) = self.on_nodes.as_ref().zip(nodes) {
            learn(&nodes.split(',').collect::<Vec<_>>());
        }
        let body = Limited::new(body, ANSWER_BYTES_MAX)
            .collect()
            .await
            .map_err(SendError::Broken)?
            .to_bytes();
        Ok(Answer {
            endpoint: endpoint.to_string(),
            status: head.status,
            request_id: request_id(&head.headers),
            index: index(&head.headers),
            body,
        })
    }
}

/// The request id in a response's headers, or an empty string.
pub(crate) fn request_id(headers: &HeaderMap) -> String {
    let id = headers.get("x-amzn-requestid");
    id.and_then(|id| id.to_str().ok())
        .unwrap_or_default()
        .to_owned()
}

/// The log index in a response's headers, if any.
fn index(headers: &HeaderMap) -> Option<u64> {
    headers.get("x-quorate-index")?.to_str().ok()?.parse().ok()
}

fn is_down(error: &(dyn StdError + 'static)) -> bool {
    use std::io::ErrorKind::{ConnectionRefused, HostUnreachable, TimedOut};
    std::iter::successors(Some(error), |&it| it.source())
        .filter_map(|it| it.downcast_ref::<std::io::Error>())
        .any(|it| matches!(it.kind(), ConnectionRefused | HostUnreachable | TimedOut))
}
