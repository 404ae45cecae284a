//! The HTTP client with which nodes and agents call outside services: buckets, ACME directories, identity providers and webhooks.
//!
//! No request waits for a silent server without end, and no redirect is followed.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use hyper::{Request, Response};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use tokio::time::{Sleep, sleep, timeout};

/// Whom a client trusts, and how long it waits.
pub struct Options {
    /// The certificates to trust.
    pub tls: ClientConfig,
    /// Whether `http` URLs are refused.
    pub requires_https: bool,
    /// How long a response's body may be silent. Its head may take twice as long, which includes sending the request.
    pub silence_limit: Duration,
}

/// Why a request or its response's body failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The server sent nothing for this long.
    #[error("the server was silent for {0:?}")]
    Silent(Duration),
    /// The connection failed. The text is the innermost cause, because the outer ones only name a step.
    #[error("{0}")]
    Broken(String),
}

impl Failure {
    fn broken(error: &(dyn Error + 'static)) -> Self {
        let causes = std::iter::successors(Some(error), |error| (*error).source());
        Self::Broken(causes.last().unwrap_or(error).to_string())
    }
}

/// Sends requests with bodies of type `B`, over the connections that `C` opens. Clones share their connections.
#[derive(Debug)]
pub struct Client<B, C = HttpConnector> {
    pool: legacy::Client<HttpsConnector<C>, B>,
    silence_limit: Duration,
}

impl<B, C: Clone> Clone for Client<B, C> {
    fn clone(&self) -> Self {
        Self {
            pool: self.pool.clone(),
            silence_limit: self.silence_limit,
        }
    }
}

impl<B> Client<B>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
{
    /// A client that connects to any address.
    #[must_use]
    pub fn new(options: Options) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        Self::through(connector, options)
    }
}

impl<B, C> Client<B, C>
where
    B: Body<Data: Send, Error: Into<Box<dyn Error + Send + Sync>>> + Send + Unpin + 'static,
    HttpsConnector<C>: Connect + Clone + Send + Sync + 'static,
{
    /// A client whose TCP connections come from `connector`, which may refuse addresses.
    pub fn through(connector: C, options: Options) -> Self {
        let builder = HttpsConnectorBuilder::new().with_tls_config(options.tls);
        let builder = if options.requires_https {
            builder.https_only()
        } else {
            builder.https_or_http()
        };
        Self {
            pool: legacy::Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .build(builder.enable_http1().wrap_connector(connector)),
            silence_limit: options.silence_limit,
        }
    }

    /// Sends the request, and waits for the head of its response.
    ///
    /// # Errors
    /// If the connection fails, or the server stays silent.
    pub async fn send(&self, request: Request<B>) -> Result<Response<LimitedSilence>, Failure> {
        let (limit, head_limit) = (self.silence_limit, 2 * self.silence_limit);
        let response = timeout(head_limit, self.pool.request(request))
            .await
            .map_err(|_| Failure::Silent(head_limit))?
            .map_err(|error| Failure::broken(&error))?;
        Ok(response.map(|body| LimitedSilence {
            body,
            limit,
            deadline: None,
        }))
    }
}

/// A body that fails once its reader has waited too long for the next frame.
pub struct LimitedSilence {
    body: Incoming,
    limit: Duration,
    /// Set while the reader waits, so that a slow reader is not taken for a silent server.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Body for LimitedSilence {
    type Data = Bytes;
    type Error = Failure;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Failure>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.deadline = None;
            return Poll::Ready(frame.map(|it| it.map_err(|error| Failure::broken(&error))));
        }
        let limit = self.limit;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(deadline.as_mut().poll(cx));
        Poll::Ready(Some(Err(Failure::Silent(limit))))
    }
}
