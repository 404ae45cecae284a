//! A client's HTTP connection: its limits, the checks of each request, and the action of the rule that matches.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::Timestamp;
use percent_encoding::percent_decode_str;
use rand::RngExt as _;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::body::Payload;
use super::closing::{Ending, close};
use super::connection::{Connection, admit};
use super::forward::{Received, Reply, forward};
use super::frontend::{Action, Frontend};
use super::parking::Http1;
use super::pool::{HEADER_LIST_BYTES, STREAM_WINDOW_BYTES};
use super::redirect::{redirect, redirect_to_https};
use super::rules::{RequestFields, Router, normalized};
use super::stream::Stream;
use super::watched::{Activity, Watched};
use super::{headers, telemetry};
use crate::security::TCP;

/// The first bytes of the HTTP/2 connection preface.
const HTTP2_START: &[u8] = b"PRI ";
/// The limits on concurrent HTTP/2 streams, which match ALB and Service Connect's proxy.
const STREAMS_MAX: u32 = 128;
const ALIAS_STREAMS_MAX: u32 = 1024;
/// How many uploads on one connection can stall at their targets before they block the other uploads.
const STALLED_UPLOADS_MAX: u32 = 16;
/// How long after the idle timeout the connection stays open, for the 504 of a request that was waiting.
const LAST_RESPONSE_LIMIT: Duration = Duration::from_secs(1);
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";
/// ALB's status for too many addresses in `X-Forwarded-For`.
const TOO_MANY_HOPS: u16 = 463;

pub(super) struct Client {
    pub(super) connection: Connection,
    /// The client's address, formatted for `X-Forwarded-For`.
    pub(super) address: HeaderValue,
    /// Notifies waiting requests when the idle timeout fires.
    pub(super) timed_out: Notify,
    pub(super) activity: Arc<Activity>,
    /// The token of the last listener that admitted this client. That listener's timeouts apply.
    listener: AtomicU64,
    is_http2: AtomicBool,
    is_close_delimited: AtomicBool,
    opened_at: Instant,
}

fn new_client(connection: Connection) -> Client {
    Client {
        address: connection
            .peer
            .ip()
            .to_string()
            .parse()
            .expect("an address is a header value"),
        listener: connection.admitted_by.into(),
        connection,
        timed_out: Notify::new(),
        activity: Arc::default(),
        is_http2: false.into(),
        is_close_delimited: false.into(),
        opened_at: Instant::now(),
    }
}

pub(super) async fn serve(connection: Connection, stream: Stream) {
    let mut stream = BufReader::with_capacity(HTTP2_START.len(), stream);
    let client = Arc::new(new_client(connection));
    let is_http2 = tokio::select! {
        start = stream.fill_buf() => start.is_ok_and(|start| start == HTTP2_START),
        _ = client.until_ending() => return,
    };
    client.is_http2.store(is_http2, Ordering::Relaxed);
    let (stream, served) = (
        TokioIo::new(Watched::new(stream, &client.activity, is_http2)),
        Arc::clone(&client),
    );
    let service = service_fn(move |request: Request<Incoming>| {
        let (client, open) = (Arc::clone(&served), Arc::clone(&served.activity.requests));
        // Boxed, so that an idle connection does not hold the memory of a request.
        Box::pin(async move {
            let mut response = respond(&client, request).await;
            response.body_mut().request = Some(open);
            Ok::<_, !>(response)
        })
    });
    // Avoid hyper-util's automatic detection, which makes every HTTP/1 connection as large as an HTTP/2 connection.
    if is_http2 {
        let is_alias = client.frontend().ingress.is_none();
        let mut serving = Box::new(
            http2::Builder::new(TokioExecutor::new())
                .max_concurrent_streams(if is_alias {
                    ALIAS_STREAMS_MAX
                } else {
                    STREAMS_MAX
                })
                .initial_stream_window_size(2 * STREAM_WINDOW_BYTES)
                .initial_connection_window_size(2 * STREAM_WINDOW_BYTES * STALLED_UPLOADS_MAX)
                .max_header_list_size(HEADER_LIST_BYTES)
                .serve_connection(stream, service),
        );
        tokio::spawn(async move {
            drive(
                client,
                Pin::new(&mut *serving),
                http2::Connection::graceful_shutdown,
            )
            .await
        });
    } else {
        let mut serving = Box::new(Http1::new(stream, service, Arc::clone(&client.activity)));
        tokio::spawn(async move {
            let ending = drive(
                Arc::clone(&client),
                Pin::new(&mut *serving),
                Http1::shut_down,
            )
            .await;
            let is_close_delimited = client.is_close_delimited.load(Ordering::Relaxed);
            let closing = serving
                .take_stream()
                .map(|stream| Box::pin(close(stream, ending, is_close_delimited)));
            if let Some(closing) = closing {
                closing.await;
            }
        });
    }
}

/// Runs a connection until it ends, and shuts it down at its limits.
async fn drive<C: Future<Output = hyper::Result<()>>>(
    client: Arc<Client>,
    mut serving: Pin<&mut C>,
    shut_down: fn(Pin<&mut C>),
) -> Ending {
    let ended = |result: C::Output| result.map_or(Ending::Failed, |()| Ending::Complete);
    // The timers run in a separate task, so that requests do not poll them.
    let watching = Arc::clone(&client);
    let mut ending = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
        watching.until_ending().await
    }));
    let is_idle = tokio::select! {
        biased;
        result = serving.as_mut() => return ended(result),
        is_idle = &mut ending => is_idle.unwrap_or(true),
    };
    if is_idle && client.activity.is_in_head.load(Ordering::Relaxed) {
        return Ending::HeadTimedOut;
    }
    shut_down(serving.as_mut());
    let expired = async {
        if !is_idle {
            client.idle().await;
        }
        client.timed_out.notify_waiters();
        sleep(LAST_RESPONSE_LIMIT).await;
    };
    tokio::select! {
        result = serving => ended(result),
        () = Box::pin(expired) => Ending::Failed,
    }
}

impl Client {
    fn frontend(&self) -> Arc<Frontend> {
        let hosts = self.connection.served.hosts.load();
        Arc::clone(
            hosts
                .with_token(self.listener.load(Ordering::Relaxed))
                .unwrap_or(hosts.first()),
        )
    }

    async fn idle(&self) {
        let shortest = || {
            self.connection
                .served
                .hosts
                .load()
                .frontends
                .iter()
                .map(|one| one.idle_limit)
                .min()
        };
        self.activity
            .idle(|| (self.frontend().idle_limit, shortest().unwrap_or_default()))
            .await;
    }

    /// The listener that a request is meant for, unless the connection's TLS is too old for it.
    fn listener_for(&self, head: &Parts) -> Option<Arc<Frontend>> {
        let (hosts, tls) = (self.connection.served.hosts.load(), self.connection.tls);
        let chosen = hosts.choose(&head.headers, tls.and_then(|tls| tls.named), || {
            self.connection
                .shared
                .policy
                .read()
                .distance(*self.connection.peer.ip())
        });
        chosen
            .filter(|one| {
                hosts.frontends.len() == 1
                    || !one.is_tls13_only
                    || tls.is_some_and(|tls| tls.is_tls13)
            })
            .cloned()
    }

    /// Whether `frontend` admits this client. On a shared port, another balancer may have admitted the connection.
    async fn is_admitted_by(&self, frontend: &Frontend) -> bool {
        if self.listener.load(Ordering::Relaxed) == frontend.token {
            return true;
        }
        let admitted = admit(&self.connection.shared, |policy| {
            frontend
                .admits(policy, *self.connection.peer.ip(), TCP)
                .then_some(frontend.token)
        });
        admitted
            .await
            .inspect(|token| self.listener.store(*token, Ordering::Relaxed))
            .is_some()
    }

    /// Returns true at the idle timeout, and false when the connection is to close after its requests.
    async fn until_ending(&self) -> bool {
        let age_limit = self.frontend().age_limit;
        let is_replaced = async {
            tokio::select! {
                () = self.connection.shared.retired.cancelled() => {}
                () = sleep(age_limit), if !age_limit.is_zero() => {}
            }
            // Closing an idle HTTP/1 connection could race with a new request, so the next response closes it instead.
            if !self.is_http2.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = self.idle() => true,
            () = self.connection.served.closed.cancelled() => false,
            () = is_replaced => false,
        }
    }
}

/// Builds a plain-text response that the proxy generates itself.
pub(super) fn own(frontend: &Frontend, status: StatusCode) -> Response<Reply> {
    fixed(
        frontend,
        status,
        HeaderValue::from_static("text/plain; charset=utf-8"),
        Payload::fixed(format!("{status}\n")),
    )
}

fn fixed(
    frontend: &Frontend,
    status: StatusCode,
    content_type: HeaderValue,
    body: Payload,
) -> Response<Reply> {
    telemetry::count_own_response(&frontend.name, status);
    if let Some(tally) = &frontend.tally {
        tally.count("", status.as_u16(), Duration::ZERO);
    }
    let mut response = Response::new(Reply::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

async fn respond(client: &Client, request: Request<Incoming>) -> Response<Reply> {
    let (connection, (mut head, body)) = (&client.connection, request.into_parts());
    let (began, now) = (Instant::now(), Timestamp::now());
    let (version, is_head, has_body) = (
        head.version,
        head.method == Method::HEAD,
        !body.is_end_stream(),
    );
    client.activity.touch();
    client
        .activity
        .needs_hyper
        .store(has_body, Ordering::Relaxed);
    let is_valid = is_well_formed(&head, &client.activity)
        && headers::normalize_host(&mut head, connection.local);
    let chosen = client.listener_for(&head);
    let (is_misdirected, frontend) = (
        chosen.is_none(),
        chosen.unwrap_or_else(|| client.frontend()),
    );
    add_trace_id(&frontend, &mut head, now);
    let logged = frontend
        .ingress
        .as_ref()
        .filter(|ingress| ingress.logs)
        .map(|_| log_entry(connection, &frontend, &head));
    let mut response = if !is_valid {
        own(&frontend, StatusCode::BAD_REQUEST)
    } else if let Some(answer) = challenge(&frontend, &head) {
        let binary = HeaderValue::from_static("application/octet-stream");
        fixed(&frontend, StatusCode::OK, binary, Payload::fixed(answer))
    } else if is_misdirected {
        own(&frontend, StatusCode::MISDIRECTED_REQUEST)
    } else if !client.is_admitted_by(&frontend).await {
        own(&frontend, StatusCode::FORBIDDEN)
    } else if let Some(status) = refusal(connection, &frontend, &head) {
        own(&frontend, status)
    } else {
        act(
            client,
            Arc::clone(&frontend),
            Received {
                head,
                body,
                began,
                now,
            },
        )
        .await
    };
    client.activity.touch();
    if let Some(ingress) = frontend.ingress.as_ref().filter(|_| !is_misdirected) {
        for (name, value) in &ingress.response_headers {
            response.headers_mut().insert(name, value.clone());
        }
    }
    // hyper closes after a body that was not read, unless all of it has arrived.
    let is_last = !is_valid
        || has_body && response.body().target().is_none()
        || connection.shared.is_retired.load(Ordering::Relaxed)
        || !frontend.age_limit.is_zero() && began - client.opened_at >= frontend.age_limit;
    fit_to_client(client, &mut response, (version, is_head), is_last);
    if let Some(entry) = logged {
        log_response(connection, entry, &response, began);
    }
    response
}

/// Sets the trace header of a request to a load balancer. A request to an alias gets none.
fn add_trace_id(frontend: &Frontend, head: &mut Parts, now: Timestamp) {
    if frontend.ingress.is_some() {
        headers::trace(
            &mut head.headers,
            now.as_second(),
            crate::random::draw(|generator| generator.random()),
        );
    }
}

/// Adds the outcome to a request's entry, and writes the entry to the access log.
fn log_response(
    connection: &Connection,
    mut entry: serde_json::Value,
    response: &Response<Reply>,
    began: Instant,
) {
    (entry["status"], entry["target"], entry["seconds"]) = (
        response.status().as_u16().into(),
        json!(response.body().target()),
        began.elapsed().as_secs_f64().into(),
    );
    connection.shared.access_log.write(entry);
}

/// Adapts the response to the client's HTTP version, in the cases that hyper does not handle for HTTP/2 and HTTP/1.0.
fn fit_to_client(
    client: &Client,
    response: &mut Response<Reply>,
    (version, is_head): (Version, bool),
    is_last: bool,
) {
    let (status, length) = (response.status(), response.body().size_hint().exact());
    if version == Version::HTTP_2 {
        if response.body().target().is_none() && (is_head || status == StatusCode::NO_CONTENT) {
            *response.body_mut() = Payload::default().into();
            response.headers_mut().extend(
                length
                    .filter(|_| status != StatusCode::NO_CONTENT)
                    .map(|length| (CONTENT_LENGTH, length.into())),
            );
        }
        return;
    }
    let is_close_delimited = version == Version::HTTP_10 && length.is_none();
    if (is_last || is_close_delimited) && status != StatusCode::SWITCHING_PROTOCOLS {
        client
            .is_close_delimited
            .store(is_close_delimited, Ordering::Relaxed);
        client.activity.needs_hyper.store(true, Ordering::Relaxed);
        *response.version_mut() = version;
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
}

fn log_entry(connection: &Connection, frontend: &Frontend, head: &Parts) -> serde_json::Value {
    let text = |name| {
        head.headers
            .get(name)
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
    };
    json!({
        "balancer": frontend.name, "port": frontend.port, "client": connection.peer, "method": head.method.as_str(), "host": headers::host_name(&head.headers),
        "path": head.uri.path_and_query().map(|path| path.as_str()), "userAgent": text(USER_AGENT), "traceId": text(headers::TRACE_ID),
        "protocol": format!("{:?}", head.version), "isTls": connection.tls.is_some(), "s3": frontend.ingress.as_ref().and_then(|it| it.log_destination.as_ref()),
    })
}

/// The status of a request that a balancer does not route.
fn refusal(connection: &Connection, frontend: &Frontend, head: &Parts) -> Option<StatusCode> {
    frontend.ingress.as_ref()?;
    // With TLS, the handshake has already offered HTTP/2, so the request is accepted.
    if head.version == Version::HTTP_2 && !frontend.has_http2 && connection.tls.is_none() {
        Some(StatusCode::HTTP_VERSION_NOT_SUPPORTED)
    } else if head.method == Method::TRACE {
        Some(StatusCode::METHOD_NOT_ALLOWED)
    } else {
        StatusCode::from_u16(TOO_MANY_HOPS)
            .ok()
            .filter(|_| headers::has_too_many_hops(&head.headers))
    }
}

/// Takes the action of the rule that matches.
async fn act(
    client: &Client,
    mut frontend: Arc<Frontend>,
    mut request: Received,
) -> Response<Reply> {
    loop {
        request = match route(&frontend.router, &request.head, client) {
            None => return own(&frontend, StatusCode::BAD_REQUEST),
            Some(Action::Fixed(status, content_type, text)) => {
                return fixed(
                    &frontend,
                    *status,
                    content_type.clone(),
                    Payload::fixed(text.clone()),
                );
            }
            Some(Action::Redirect(to)) => return redirect(&frontend, to, &request.head),
            Some(Action::ToHttps(_)) => return redirect_to_https(&frontend, &request.head),
            Some(Action::Forward(action)) => {
                match forward(client, &frontend, action, request).await {
                    Ok(response) => return response,
                    Err(request) => request,
                }
            }
        };
        // Route again if the configuration has changed: the group may have lost its weight and its targets in the meantime.
        match client
            .connection
            .served
            .hosts
            .load()
            .with_token(frontend.token)
        {
            Some(newest) if !Arc::ptr_eq(newest, &frontend) => frontend = Arc::clone(newest),
            _ => return own(&frontend, StatusCode::SERVICE_UNAVAILABLE),
        }
    }
}

/// Validates the method, path and framing. The only allowed transfer coding is a single `chunked`, without `Content-Length`.
fn is_well_formed(head: &Parts, activity: &Activity) -> bool {
    let mut codings = head.headers.get_all(TRANSFER_ENCODING).iter();
    let is_framed = codings.next().is_none_or(|coding| {
        coding.as_bytes().eq_ignore_ascii_case(b"chunked")
            && codings.next().is_none()
            && !activity.is_ambiguous.load(Ordering::Relaxed)
    });
    is_framed
        && head.method != Method::CONNECT
        && (head.uri.path().starts_with('/') || head.uri.path() == "*")
}

/// Finds the request's action. Returns `None` if `..` leads the path out of a rule. Only some targets resolve `..`, so either
/// rule could be bypassed.
fn route<'a>(router: &'a Router<Action>, head: &Parts, client: &Client) -> Option<&'a Action> {
    let path = head.uri.path();
    if !router.has_rules() {
        return Some(&router.default);
    }
    let (host, resolved) = (headers::host_name(&head.headers), normalized(path));
    let action_of = |path| {
        router.route(&RequestFields {
            host: &host,
            path,
            query: head.uri.query().unwrap_or_default(),
            method: &head.method,
            headers: &head.headers,
            client: (*client.connection.peer.ip()).into(),
        })
    };
    let action = action_of(&resolved);
    if resolved != path && percent_decode_str(path).decode_utf8_lossy().contains("/..") {
        let literal = action_of(path);
        if !std::ptr::eq(literal, action) && !std::ptr::eq(literal, &raw const router.default) {
            return None;
        }
    }
    match action {
        Action::ToHttps(to) if to.has_arrived(*client.connection.peer.ip(), head) => {
            route(&to.router, head, client)
        }
        _ => Some(action),
    }
}

/// The response to an ACME HTTP-01 challenge for one of the cluster's certificates. Other challenges go to the application.
fn challenge(frontend: &Frontend, head: &Parts) -> Option<String> {
    let token = head
        .uri
        .path()
        .strip_prefix(CHALLENGE_PATH)
        .filter(|token| {
            token
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        })?;
    let host = headers::host_name(&head.headers);
    let ordered = frontend
        .ingress
        .as_ref()?
        .challenges
        .iter()
        .find(|one| one.has_challenge(&host, token))?;
    Some(format!("{token}.{}", ordered.acme_thumbprint))
}
