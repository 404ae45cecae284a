//! Sends one request to a target group and streams its response back.

use std::future::pending;
use std::net::SocketAddrV4;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Version};
use http_body::{Body, SizeHint};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use tokio::io::copy_bidirectional;
use tokio::time::{Instant, sleep};

use super::attempts::{Attempts, Exchange, can_be_declined};
use super::body::{BodyError, Payload, Polled, Upload};
use super::cookies::{GroupCookie, TargetCookie};
use super::dial::Options;
use super::frontend::{Forward, Frontend};
use super::group::{Affinity, Group, Lease, Settings};
use super::http::{Client, own};
use super::watched::Activity;
use super::{forwarding, headers};

/// A request body of this size fits any receive window.
const SMALL_BODY_BYTES: u64 = 16 << 10;

/// A request's activity and idle timeout. `None` for HTTP/1, which uses the connection's timer unless its target group has a timeout.
type StreamTimer = Option<(Arc<Activity>, Duration)>;

/// The client's end of a switch of protocols, and the protocol's name.
type Upgrade = (OnUpgrade, HeaderValue);

async fn idle(timer: &StreamTimer) {
    match timer {
        Some((activity, limit)) if !limit.is_zero() => Box::pin(activity.idle_for(*limit)).await,
        Some(_) | None => pending().await,
    }
}

/// Returns once a client has sent nothing of its body for `limit`, although the target may stay silent without a limit.
async fn stalled(upload: Option<&Arc<Upload>>, timer: &StreamTimer, limit: Duration) {
    let Some((upload, (activity, _))) = upload
        .zip(timer.as_ref())
        .filter(|(_, it)| it.1.is_zero() && !limit.is_zero())
    else {
        return pending().await;
    };
    loop {
        Box::pin(activity.idle_for(limit)).await;
        if upload.is_waiting_for_client() {
            return;
        }
    }
}

/// The body of a response. The target stays leased until it is dropped.
pub(super) struct Reply {
    /// A clone of `Activity::requests`, which counts the request as in flight until the body is dropped.
    pub(super) request: Option<Arc<()>>,
    body: Payload,
    exchange: Option<Exchange>,
    timer: StreamTimer,
    /// Fires at the idle timeout or at the end of the target's drain. It is created when the body first has to wait.
    deadline: Option<BoxFuture<'static, ()>>,
}

impl From<Payload> for Reply {
    fn from(body: Payload) -> Self {
        Self {
            body,
            exchange: None,
            timer: None,
            deadline: None,
            request: None,
        }
    }
}

impl Reply {
    pub(super) fn target(&self) -> Option<SocketAddrV4> {
        self.exchange
            .as_ref()
            .map(|exchange| exchange.lease.address)
    }

    fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(exchange) = &self.exchange else {
            return Poll::Pending;
        };
        let deadline = self.deadline.get_or_insert_with(|| {
            let (backend, timer) = (Arc::clone(&exchange.lease), self.timer.clone());
            Box::pin(async move {
                backend.expired.run_until_cancelled(idle(&timer)).await;
            })
        });
        deadline.as_mut().poll(cx).map(|()| self.deadline = None)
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
    type Error = BodyError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            return self
                .poll_deadline(cx)
                .map(|()| Some(Err("the response timed out".into())));
        };
        self.timer.iter().for_each(|(activity, _)| activity.touch());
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

pub(super) struct Received {
    pub(super) head: Parts,
    pub(super) body: Incoming,
    pub(super) began: Instant,
    pub(super) now: Timestamp,
}

/// Forwards a request to a target. Returns the request as the error if the action has no target for it.
#[expect(
    clippy::result_large_err,
    reason = "the caller goes on with the request"
)]
pub(super) async fn forward(
    client: &Client,
    frontend: &Frontend,
    action: &Forward,
    request: Received,
) -> Result<Response<Reply>, Received> {
    let sent = &request.head.headers;
    let Some((group, group_cookie)) = GroupCookie::choose(action, sent, request.now) else {
        return Err(request);
    };
    let settings = &*group.settings.load_full();
    let target_cookie = TargetCookie::read(&settings.stickiness, group.token, sent, request.now);
    let affinity = target_cookie
        .as_ref()
        .map_or(Affinity::None, TargetCookie::affinity);
    let Some(lease) = group.pick(settings, affinity, &[]) else {
        return Err(request);
    };
    let Received {
        mut head,
        body,
        began,
        ..
    } = request;
    let activity = match settings.idle_limit {
        Some(_) => Some(Activity::of_self_timed(&client.activity)),
        None => (head.version == Version::HTTP_2).then(|| Activity::of_stream(&client.activity)),
    };
    let (upgrade, how) = prepare(client, frontend, settings, &mut head, &body);
    let (upload, body) = (!body.is_end_stream())
        .then(|| Upload::new(body, can_be_declined(frontend, settings), activity.clone()))
        .unzip();
    let timer =
        activity.map(|activity| (activity, settings.idle_limit.unwrap_or(frontend.idle_limit)));
    let upload = upload.as_ref();
    let mut attempts = Attempts {
        connection: &client.connection,
        frontend,
        group,
        settings,
        how,
        upload,
        lease,
        tried: Vec::new(),
    };
    let answered = tokio::select! {
        biased;
        answered = attempts.send(head, body.unwrap_or_default()) => Some(answered),
        () = client.timed_out.notified() => None,
        () = idle(&timer) => None,
        () = stalled(upload, &timer, frontend.idle_limit), if !settings.is_http2 => None,
        () = request_timeout(upload, frontend.request_limit), if !frontend.request_limit.is_zero() => None,
    };
    let (mut response, exchange) = match answered {
        Some(Ok((response, sender))) => (response, attempts.into_exchange(sender)),
        Some(Err(status)) => return Ok(own(frontend, status)),
        // Blame a slow client only with HTTP/1. An HTTP/2 target may be expected to respond while the request is still open.
        None if !settings.is_http2 && upload.is_some_and(|it| it.is_waiting_for_client()) => {
            return Ok(own(frontend, StatusCode::REQUEST_TIMEOUT));
        }
        None => {
            attempts.record(true);
            return Ok(own(frontend, StatusCode::GATEWAY_TIMEOUT));
        }
    };
    let (status, headers) = (response.status(), response.headers_mut());
    count_response(frontend, group, status, began.elapsed());
    let upgrade =
        upgrade.map(|(upgrade, asked)| (upgrade, headers.get(UPGRADE).cloned().unwrap_or(asked)));
    headers::remove_hop_by_hop(headers);
    headers::repair_length(headers, status);
    target_cookie
        .inspect(|cookie| cookie.write(headers, exchange.lease.token, frontend.tls.is_some()));
    group_cookie.inspect(|cookie| cookie.write(headers, group.token));
    Ok(relay(client, frontend, response, upgrade, exchange, timer))
}

/// Counts a target's response in the metrics of its group and of the load balancer.
fn count_response(frontend: &Frontend, group: &Group, status: StatusCode, took: Duration) {
    group.metrics.count_response(status, took);
    if let Some(tally) = &frontend.tally {
        tally.count(&group.name, status.as_u16(), took);
    }
}

/// Converts the target's response into the response for the client, which streams the body or switches protocols.
fn relay(
    client: &Client,
    frontend: &Frontend,
    mut response: Response<Incoming>,
    upgrade: Option<Upgrade>,
    exchange: Exchange,
    timer: StreamTimer,
) -> Response<Reply> {
    *response.version_mut() = Version::HTTP_11;
    match (response.status(), upgrade) {
        (StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) => switch(
            client,
            timer.map_or(frontend.idle_limit, |(_, limit)| limit),
            upgrade,
            response,
            exchange.lease,
        ),
        (StatusCode::SWITCHING_PROTOCOLS, None) => own(frontend, StatusCode::BAD_GATEWAY),
        _ => response.map(|body| Reply {
            body: Payload::Streamed(body),
            exchange: Some(exchange),
            timer,
            deadline: None,
            request: None,
        }),
    }
}

/// Rewrites the request head for the target. Returns the client's upgrade, if any, and the connection options.
fn prepare(
    client: &Client,
    frontend: &Frontend,
    settings: &Settings,
    head: &mut Parts,
    body: &Incoming,
) -> (Option<Upgrade>, Options) {
    let protocol = headers::upgrade(&head.headers, settings.trusted_proxies.is_some());
    let upgrade = head
        .extensions
        .remove::<OnUpgrade>()
        .zip(protocol)
        .filter(|_| !settings.is_http2);
    let peer = client.connection.peer;
    let original = settings
        .trusted_proxies
        .as_ref()
        .map(|trusted| forwarding::take(&mut head.headers, *peer.ip(), trusted));
    headers::prepare(
        head,
        frontend,
        (&client.address, peer.port()),
        client.connection.tls,
    );
    if let Some(original) = original {
        original.write(&mut head.headers);
    }
    // HTTP/2 needs no length, and some HTTP/1 servers answer 411 without one.
    if head.version == Version::HTTP_2
        && body.is_end_stream()
        && matches!(head.method, Method::POST | Method::PUT | Method::PATCH)
    {
        head.headers.insert(CONTENT_LENGTH, 0.into());
    }
    headers::translate(head, settings.is_http2, settings.is_tls);
    if let Some((_, protocol)) = &upgrade {
        headers::set_upgrade(&mut head.headers, protocol.clone());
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
    (
        upgrade,
        Options {
            detects_dead_machine: is_small || settings.is_http2,
            ..Options::of(settings)
        },
    )
}

/// Waits for the request timeout. As in ECS, it starts at the end of the request body, so that a long upload is not cut off.
async fn request_timeout(upload: Option<&Arc<Upload>>, limit: Duration) {
    if let Some(upload) = upload {
        upload.ended.notified().await;
    }
    Box::pin(sleep(limit)).await;
}

/// Joins the two connections once the client has the response.
fn switch(
    client: &Client,
    idle_limit: Duration,
    (downstream, protocol): Upgrade,
    mut response: Response<Incoming>,
    lease: Lease,
) -> Response<Reply> {
    let (upstream, activity, permit) = (
        hyper::upgrade::on(&mut response),
        Arc::clone(&client.activity),
        Arc::clone(&client.connection.permit),
    );
    activity.is_upgraded.store(true, Ordering::Relaxed);
    tokio::spawn(async move {
        if let (Ok(downstream), Ok(upstream)) = tokio::join!(downstream, upstream) {
            let (mut downstream, mut upstream) = (TokioIo::new(downstream), TokioIo::new(upstream));
            tokio::select! {
                _ = copy_bidirectional(&mut downstream, &mut upstream) => {}
                () = activity.idle_for(idle_limit) => {}
                () = lease.expired.cancelled() => {}
            }
        }
        drop((permit, lease));
    });
    headers::set_upgrade(response.headers_mut(), protocol);
    response.map(|_| Reply::from(Payload::default()))
}
