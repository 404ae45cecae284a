//! A client's HTTP connection: its limits, the checks of each request, and the action of the rule that matches.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{CONNECTION, CONTENT_TYPE, LOCATION, TRANSFER_ENCODING, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::forward::{Reply, forward};
use super::frontend::{Action, Frontend};
use super::pool::{BUFFER_BYTES, Payload};
use super::rules::{Facts, normalized};
use super::watched::{Activity, Watched};
use super::{headers, telemetry};

/// The first bytes of the connection preface.
const HTTP2_START: &[u8] = b"PRI ";
const STREAMS_MAX: u32 = 128;
/// How long after the idle timeout the connection stays open, for the 504 of a request that was waiting.
const LAST_RESPONSE_LIMIT: Duration = Duration::from_secs(1);
const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

pub(super) struct Client {
    pub(super) connection: Connection,
    /// Its address, ready for `X-Forwarded-For`.
    pub(super) address: HeaderValue,
    /// Tells waiting requests of the idle timeout.
    pub(super) timed_out: Notify,
    activity: Arc<Activity>,
    is_http2: AtomicBool,
    opened_at: Instant,
}

pub(super) async fn serve(
    connection: Connection,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) {
    let (stream, activity) = Watched::new(stream, true);
    let mut stream = BufReader::with_capacity(HTTP2_START.len(), stream);
    let (idle_limit, has_http2) = {
        let frontend = connection.frontend.load();
        (frontend.idle_limit, frontend.has_http2)
    };
    let address = connection
        .peer
        .ip()
        .to_string()
        .parse()
        .expect("an address is a header value");
    let client = Arc::new(Client {
        connection,
        address,
        timed_out: Notify::new(),
        activity,
        is_http2: false.into(),
        opened_at: Instant::now(),
    });
    let is_http2 = tokio::select! {
        start = stream.fill_buf() => start.is_ok_and(|start| start == HTTP2_START),
        _ = client.until_ending() => return,
    };
    let (stream, served) = (TokioIo::new(stream), Arc::clone(&client));
    let service = service_fn(move |request: Request<Incoming>| {
        let client = Arc::clone(&served);
        // Boxed, so that an idle connection does not hold the memory of a request.
        Box::pin(async move { Ok::<_, Infallible>(respond(&client, request, has_http2).await) })
    });
    // Not hyper-util's automatic choice, with which every HTTP/1 connection is as large as one of HTTP/2.
    if is_http2 {
        let serving = http2::Builder::new(TokioExecutor::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(BUFFER_BYTES as u32)
            .serve_connection(stream, service);
        tokio::spawn(drive(
            client,
            Box::pin(serving),
            http2::Connection::graceful_shutdown,
        ));
    } else {
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(Some(idle_limit).filter(|limit| !limit.is_zero()))
            .max_buf_size(BUFFER_BYTES)
            .writev(false)
            .serve_connection(stream, service)
            .with_upgrades();
        tokio::spawn(drive(
            client,
            Box::pin(serving),
            http1::UpgradeableConnection::graceful_shutdown,
        ));
    }
}

/// Runs a connection until it ends, and shuts it down at its limits.
async fn drive<C: Future>(
    client: Arc<Client>,
    mut serving: Pin<Box<C>>,
    shut_down: fn(Pin<&mut C>),
) {
    // A task of its own, so that a request does not poll the timers.
    let watching = Arc::clone(&client);
    let mut ending = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
        watching.until_ending().await
    }));
    let is_idle = tokio::select! {
        biased;
        _ = serving.as_mut() => return,
        is_idle = &mut ending => is_idle.unwrap_or(true),
    };
    shut_down(serving.as_mut());
    let expired = async {
        if !is_idle {
            client.idle().await;
        }
        client.timed_out.notify_waiters();
        sleep(LAST_RESPONSE_LIMIT).await;
    };
    tokio::select! {
        _ = serving => {}
        () = Box::pin(expired) => {}
    }
}

impl Client {
    async fn idle(&self) {
        self.activity
            .idle(|| self.connection.frontend.load().idle_limit)
            .await;
    }

    /// Returns true at the idle timeout, and false when the connection is to close after its requests.
    async fn until_ending(&self) -> bool {
        let age_limit = self.connection.frontend.load().age_limit;
        let is_replaced = async {
            tokio::select! {
                () = self.connection.shared.retired.cancelled() => {}
                () = sleep(age_limit), if !age_limit.is_zero() => {}
            }
            // Closing an idle HTTP/1 connection could meet a request on its way. Its next response closes it instead.
            if !self.is_http2.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = self.idle() => true,
            () = self.connection.closed.cancelled() => false,
            () = is_replaced => false,
        }
    }
}

/// A response of the proxy itself.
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

async fn respond(client: &Client, request: Request<Incoming>, has_http2: bool) -> Response<Reply> {
    let (connection, began, (mut head, body)) =
        (&client.connection, Instant::now(), request.into_parts());
    let (frontend, is_http2) = (
        connection.frontend.load_full(),
        head.version == Version::HTTP_2,
    );
    client.is_http2.store(is_http2, Ordering::Relaxed);
    let is_valid = is_well_formed(&head, &client.activity)
        && headers::settle_host(&mut head, connection.local);
    let logged = frontend.ingress.as_ref().filter(|ingress| ingress.logs).map(|_| json!({
        "balancer": frontend.name, "port": frontend.port, "client": connection.peer, "method": head.method.as_str(), "host": headers::host_name(&head.headers),
        "path": head.uri.path_and_query().map(|path| path.as_str()), "userAgent": head.headers.get(USER_AGENT).map(|value| String::from_utf8_lossy(value.as_bytes())),
    }));
    let mut response = match route(&frontend, &head, client) {
        _ if !is_valid => own(&frontend, StatusCode::BAD_REQUEST),
        None => own(&frontend, StatusCode::BAD_REQUEST),
        _ if is_http2 && !has_http2 => own(&frontend, StatusCode::HTTP_VERSION_NOT_SUPPORTED),
        _ if let Some(answer) = challenge(&frontend, &head) => fixed(
            &frontend,
            StatusCode::OK,
            HeaderValue::from_static("application/octet-stream"),
            Payload::fixed(answer),
        ),
        Some(Action::Forward(action)) => {
            forward(client, &frontend, action, (head, body), began).await
        }
        Some(Action::Fixed(status, content_type, text)) => fixed(
            &frontend,
            *status,
            content_type.clone(),
            Payload::fixed(text.clone()),
        ),
        Some(Action::Redirect(redirect)) => headers::location(redirect, &head, &frontend)
            .map_or_else(
                || own(&frontend, StatusCode::BAD_REQUEST),
                |location| {
                    let mut response = own(
                        &frontend,
                        if redirect.status_code == "HTTP_301" {
                            StatusCode::MOVED_PERMANENTLY
                        } else {
                            StatusCode::FOUND
                        },
                    );
                    response.headers_mut().insert(LOCATION, location);
                    response
                },
            ),
    };
    let is_last = !is_valid
        || connection.shared.is_retired.load(Ordering::Relaxed)
        || !frontend.age_limit.is_zero() && began - client.opened_at >= frontend.age_limit;
    if is_last && !is_http2 && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(mut entry) = logged {
        (entry["status"], entry["target"], entry["seconds"]) = (
            response.status().as_u16().into(),
            json!(response.body().target()),
            began.elapsed().as_secs_f64().into(),
        );
        connection.shared.access_log.write(entry);
    }
    response
}

/// The only transfer coding is a single `chunked`, without a length beside it.
fn is_well_formed(head: &Parts, activity: &Activity) -> bool {
    let mut codings = head.headers.get_all(TRANSFER_ENCODING).iter();
    let is_framed = codings.next().is_none_or(|coding| {
        coding.as_bytes().eq_ignore_ascii_case(b"chunked")
            && codings.next().is_none()
            && !activity.is_ambiguous()
    });
    is_framed
        && head.method != Method::CONNECT
        && (head.uri.path().starts_with('/') || head.uri.path() == "*")
}

/// `None` if `..` leads the path out of a rule. Targets differ in whether they resolve it, so either rule could be bypassed.
pub(super) fn route<'a>(
    frontend: &'a Frontend,
    head: &Parts,
    client: &Client,
) -> Option<&'a Action> {
    let (router, path) = (&frontend.router, head.uri.path());
    if !router.has_rules() {
        return Some(&router.default);
    }
    let (host, resolved) = (headers::host_name(&head.headers), normalized(path));
    let action_of = |path| {
        router.route(&Facts {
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
        return (std::ptr::eq(literal, action) || std::ptr::eq(literal, &raw const router.default))
            .then_some(action);
    }
    Some(action)
}

/// The answer to an HTTP-01 challenge. It follows from the token and the account, so no challenge has to be replicated.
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
    Some(format!(
        "{token}.{}",
        frontend
            .ingress
            .as_ref()?
            .challenges
            .get(&*headers::host_name(&head.headers))?
    ))
}
