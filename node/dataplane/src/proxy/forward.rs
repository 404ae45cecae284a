//! Sends one request to a target and streams its response back.

use std::io::ErrorKind;
use std::net::SocketAddrV4;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::header::TRANSFER_ENCODING;
use http::request::Parts;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use socket2::Type;
use tokio::time::{Instant, sleep};

use super::connection::tunnel;
use super::dial::{self, ATTEMPTS_MAX, Options};
use super::frontend::{Action, Forward, Frontend};
use super::group::{Affinity, Group, Lease, Settings, Stickiness};
use super::headers;
use super::http::{Client, own, route};
use super::pool::{Payload, Sender};

const TARGET_COOKIE: &str = "AWSALB";
const GROUP_COOKIE: &str = "AWSALBTG";
/// A request body of this size fits any receive window.
const SMALL_BODY_BYTES: u64 = 16 << 10;
/// A request that crashes its targets is sent to no more than this many.
const SENDS_MAX: usize = 3;

/// A target and a connection to it, for one request.
struct Exchange {
    lease: Lease,
    sender: Option<Sender>,
    detects_dead_machine: bool,
    has_request_body: bool,
}

impl Exchange {
    /// Keeps the connection for the next request.
    fn finish(&mut self) {
        let (Some(mut sender), detects) = (self.sender.take(), self.detects_dead_machine) else {
            return;
        };
        if !self.has_request_body {
            return self.lease.pool.put(sender, detects, Instant::now());
        }
        // The target may have answered before the client has sent everything.
        let backend = Arc::clone(&self.lease);
        tokio::spawn(async move {
            if sender.is_ready().await {
                backend.pool.put(sender, detects, Instant::now());
            }
        });
    }
}

/// The body of a response. The target stays leased until it is dropped.
pub(super) struct Reply {
    body: Payload,
    exchange: Option<Exchange>,
}

impl From<Payload> for Reply {
    fn from(body: Payload) -> Self {
        Self {
            body,
            exchange: None,
        }
    }
}

impl Reply {
    pub(super) fn target(&self) -> Option<SocketAddrV4> {
        self.exchange
            .as_ref()
            .map(|exchange| exchange.lease.address)
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if self.body.is_end_stream() {
            self.exchange.iter_mut().for_each(Exchange::finish);
        }
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() {
            self.body = Payload::default();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The first target of a request.
struct Choice<'a> {
    group: &'a Group,
    settings: Arc<Settings>,
    lease: Lease,
}

impl<'a> Choice<'a> {
    fn of(action: &'a Forward, head: &Parts) -> Option<Self> {
        let cookie = |name| headers::cookie(&head.headers, name);
        let group = action.choose(action.stickiness_s.and_then(|_| cookie(GROUP_COOKIE)))?;
        let settings = group.settings.load_full();
        let affinity = match settings.stickiness {
            Stickiness::Cookie(..) => cookie(TARGET_COOKIE).map_or(Affinity::None, Affinity::Token),
            Stickiness::None | Stickiness::SourceAddress => Affinity::None,
        };
        let lease = group.pick(&settings, affinity, &[])?;
        Some(Self {
            group,
            settings,
            lease,
        })
    }
}

pub(super) async fn forward(
    client: &Client,
    frontend: &Frontend,
    action: &Forward,
    (mut head, body): (Parts, Incoming),
    began: Instant,
) -> Response<Reply> {
    let newest;
    let chosen = match Choice::of(action, &head) {
        // The group may have lost its traffic and its targets since the request was routed.
        None => {
            newest = client.connection.frontend.load_full();
            match route(&newest, &head, client) {
                Some(Action::Forward(action)) if !std::ptr::eq(frontend, &raw const *newest) => {
                    Choice::of(action, &head)
                }
                _ => None,
            }
        }
        chosen => chosen,
    };
    let Some(Choice {
        group,
        settings,
        lease,
    }) = chosen
    else {
        return own(frontend, StatusCode::SERVICE_UNAVAILABLE);
    };
    let upgrade = std::mem::take(&mut head.extensions)
        .remove::<OnUpgrade>()
        .filter(|_| !settings.is_http2 && headers::is_websocket(&head.headers));
    headers::prepare(
        &mut head,
        frontend,
        (&client.address, client.connection.peer.port()),
    );
    headers::translate(&mut head, settings.is_http2, settings.is_tls);
    if upgrade.is_some() {
        headers::set_websocket(&mut head.headers);
    }
    // Without the header, hyper would leave out the body of a GET.
    if !settings.is_http2 && !body.is_end_stream() && body.size_hint().exact().is_none() {
        head.headers
            .insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    let is_small = upgrade.is_none()
        && body
            .size_hint()
            .upper()
            .is_some_and(|bytes| bytes <= SMALL_BODY_BYTES);
    let how = Options {
        detects_dead_machine: is_small || settings.is_http2,
        ..Options::of(&settings)
    };
    let request = Request::from_parts(
        head,
        if body.is_end_stream() {
            Payload::default()
        } else {
            Payload::Streamed(body)
        },
    );
    let attempts = Attempts {
        client,
        frontend,
        group,
        settings: &settings,
        how,
    };
    let answered = tokio::select! {
        biased;
        answered = attempts.send(request, lease) => answered,
        () = client.timed_out.notified() => Err(StatusCode::GATEWAY_TIMEOUT),
        () = async { Box::pin(sleep(frontend.request_limit)).await }, if !frontend.request_limit.is_zero() => Err(StatusCode::GATEWAY_TIMEOUT),
    };
    let (mut response, exchange) = match answered {
        Ok(answered) => answered,
        Err(status) => return own(frontend, status),
    };
    let took = began.elapsed();
    group.metrics.count_response(response.status(), took);
    if let Some(tally) = &frontend.tally {
        tally.count(&group.name, response.status().as_u16(), took);
    }
    *response.version_mut() = Version::HTTP_11;
    let headers = response.headers_mut();
    headers::remove_hop_by_hop(headers);
    if let Some(seconds) = action.stickiness_s {
        headers::set_cookie(headers, GROUP_COOKIE, group.token, seconds);
    }
    if let Stickiness::Cookie(seconds, of_application) = &settings.stickiness
        && of_application
            .as_ref()
            .is_none_or(|name| headers::sets_cookie(headers, name))
    {
        headers::set_cookie(headers, TARGET_COOKIE, exchange.lease.token, *seconds);
    }
    match (response.status(), upgrade) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) => {
            switch(client, frontend, upgrade, response, exchange.lease)
        }
        (StatusCode::SWITCHING_PROTOCOLS, None) => own(frontend, StatusCode::BAD_GATEWAY),
        _ => response.map(|body| Reply {
            body: Payload::Streamed(body),
            exchange: Some(exchange),
        }),
    }
}

/// Joins the two connections once the client has the response.
fn switch(
    client: &Client,
    frontend: &Frontend,
    downstream: OnUpgrade,
    mut response: Response<Incoming>,
    lease: Lease,
) -> Response<Reply> {
    let (upstream, idle_limit, seat) = (
        hyper::upgrade::on(&mut response),
        frontend.idle_limit,
        Arc::clone(&client.connection.seat),
    );
    tokio::spawn(async move {
        if let (Ok(downstream), Ok(upstream)) = tokio::join!(downstream, upstream) {
            tunnel(
                TokioIo::new(downstream),
                TokioIo::new(upstream),
                idle_limit,
                &lease,
            )
            .await;
        }
        drop(seat);
    });
    headers::set_websocket(response.headers_mut());
    response.map(|_| Reply::from(Payload::default()))
}

struct Attempts<'a> {
    client: &'a Client,
    frontend: &'a Frontend,
    group: &'a Group,
    settings: &'a Settings,
    how: Options,
}

impl Attempts<'_> {
    /// Tries another target if nothing was sent, or if the request is safe, has no body and got no response.
    async fn send(
        &self,
        mut request: Request<Payload>,
        first: Lease,
    ) -> Result<(Response<Incoming>, Exchange), StatusCode> {
        let (has_request_body, mut tried, mut status) = (
            !request.body().is_end_stream(),
            Vec::new(),
            StatusCode::SERVICE_UNAVAILABLE,
        );
        let (mut first, mut sends) = (Some(first), 0);
        for _ in 0..ATTEMPTS_MAX {
            let next = || self.group.pick(self.settings, Affinity::None, &tried);
            let lease = first.take().or_else(next).ok_or(status)?;
            let (mut sender, is_reused) = match self.connection_to(&lease).await {
                Ok(connected) => connected,
                Err(failure) => {
                    self.group.metrics.errors.increment(1);
                    tried.push(lease.token);
                    status = failure;
                    continue;
                }
            };
            let spare = (!has_request_body && request.method().is_safe()).then(|| {
                (
                    request.method().clone(),
                    request.uri().clone(),
                    request.version(),
                    request.headers().clone(),
                )
            });
            let mut error = match sender.send(request).await {
                Ok(response) => {
                    return Ok((
                        response,
                        Exchange {
                            lease,
                            sender: Some(sender),
                            detects_dead_machine: self.how.detects_dead_machine,
                            has_request_body,
                        },
                    ));
                }
                Err(error) => error,
            };
            self.group.metrics.errors.increment(1);
            status = StatusCode::BAD_GATEWAY;
            let cause = std::error::Error::source(error.error())
                .and_then(|cause| cause.downcast_ref::<std::io::Error>());
            if cause.is_some_and(|cause| {
                matches!(
                    cause.kind(),
                    ErrorKind::TimedOut
                        | ErrorKind::HostUnreachable
                        | ErrorKind::NetworkUnreachable
                )
            }) {
                lease.eject(ErrorKind::TimedOut);
            }
            // A connection that the target closed while it was idle says nothing against the target.
            if is_reused {
                lease.pool.clear();
            } else {
                tried.push(lease.token);
            }
            sends += usize::from(!is_reused);
            let again = spare
                .filter(|_| sends < SENDS_MAX && !error.error().is_parse())
                .map(|(method, uri, version, headers)| {
                    let mut again = Request::new(Payload::default());
                    (
                        *again.method_mut(),
                        *again.uri_mut(),
                        *again.version_mut(),
                        *again.headers_mut(),
                    ) = (method, uri, version, headers);
                    again
                });
            request = error.take_message().or(again).ok_or(status)?;
        }
        Err(status)
    }

    /// A connection, and whether it has been used before.
    async fn connection_to(&self, lease: &Lease) -> Result<(Sender, bool), StatusCode> {
        let (shared, origin) = (
            &self.client.connection.shared,
            self.client.connection.origin(self.frontend),
        );
        // Service Connect's clients share connections, and differ in their security groups.
        if self.frontend.ingress.is_none() {
            dial::check_groups(shared, lease.address, &origin, Type::STREAM)
                .map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
        }
        while let Some(mut sender) = lease.pool.take(self.how.detects_dead_machine) {
            if sender.is_ready().await {
                return Ok((sender, true));
            }
        }
        let opened = Box::pin(async {
            let stream = dial::connect(shared, lease.address, &origin, self.how)
                .await
                .map_err(|error| error.kind())?;
            Sender::handshake(stream, self.how.is_http2)
                .await
                .map_err(|_| ErrorKind::Other)
        });
        let sender = opened.await.map_err(|kind| {
            lease.eject(kind);
            if kind == ErrorKind::TimedOut {
                StatusCode::GATEWAY_TIMEOUT
            } else {
                StatusCode::BAD_GATEWAY
            }
        })?;
        self.group.metrics.connections.increment(1);
        lease.pool.share(&sender);
        Ok((sender, false))
    }
}
