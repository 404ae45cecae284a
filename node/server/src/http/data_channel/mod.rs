//! The WebSocket of exec sessions and forwarded ports. The client's first message is JSON with the session's token.
//!
//! After it the client speaks the Session Manager protocol, or Quorate's own if that message has `"Protocol": "quorate"`.

mod native;
mod ssm;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{FutureExt as _, OptionFuture};
use futures::{Sink, SinkExt as _, StreamExt as _};
use http::header::{
    CONNECTION, HOST, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE,
};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body_util::Full;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use quorate_aws::exception::Exception;
use quorate_proto::monitoring::TerminalSize;
use quorate_services::ecs::execute::DATA_CHANNEL_PATH;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::body::busy;
use super::response_body::ResponseBody;
use crate::monitoring::Monitor;

/// The most sessions on one node. The same number of connections may be waiting to send their token.
const SESSIONS_MAX: usize = 256;
const MESSAGE_BYTES_MAX: usize = 256 << 10;
const READ_BUFFER_BYTES: usize = 16 << 10;
const TOKEN_WAIT: Duration = Duration::from_secs(5);
/// A client that takes no output for this long is dropped.
const STALL_LIMIT: Duration = Duration::from_secs(30);

const REVOCATION_GRACE: Duration = Duration::from_secs(2);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Opening {
    token_value: String,
    protocol: Option<String>,
    terminal: Option<Size>,
}

/// A terminal's size, in the JSON form of both protocols.
#[derive(Clone, Copy, Deserialize)]
struct Size {
    cols: u16,
    rows: u16,
}

impl From<Size> for TerminalSize {
    fn from(size: Size) -> Self {
        Self {
            columns: size.cols.into(),
            rows: size.rows.into(),
        }
    }
}

pub(super) struct DataChannels {
    monitor: Arc<Monitor>,
    opening: Arc<Semaphore>,
    sessions: Arc<Semaphore>,
}

pub(super) fn handles(parts: &Parts) -> bool {
    parts.method == Method::GET && parts.uri.path().starts_with(DATA_CHANNEL_PATH)
}

/// Puts the address that the client has used before the path in `session.streamUrl`.
pub(super) fn complete_url(output: &[u8], parts: &Parts, is_tls: bool) -> Bytes {
    let mut output: Value = serde_json::from_slice(output).unwrap_or_default();
    let host = parts
        .uri
        .authority()
        .map(|one| one.as_str())
        .or_else(|| parts.headers.get(HOST)?.to_str().ok())
        .unwrap_or_default();
    let is_tls = is_tls
        || parts
            .headers
            .get("x-forwarded-proto")
            .is_some_and(|scheme| scheme == "https");
    if let Some(Value::String(url)) = output.pointer_mut("/session/streamUrl") {
        *url = format!("{}://{host}{url}", if is_tls { "wss" } else { "ws" });
    }
    output.to_string().into()
}

impl DataChannels {
    pub(super) fn new(monitor: Arc<Monitor>) -> Self {
        Self {
            monitor,
            opening: Arc::new(Semaphore::new(SESSIONS_MAX)),
            sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
        }
    }

    /// The response that switches to WebSocket.
    pub(super) fn upgrade(&self, parts: &mut Parts) -> Result<Response<ResponseBody>, Exception> {
        let (Some(key), Some(upgrade)) = (
            parts.headers.get(SEC_WEBSOCKET_KEY),
            parts.extensions.remove::<OnUpgrade>(),
        ) else {
            return Err(Exception::client(
                "The data channel needs a WebSocket upgrade over HTTP/1.1.",
            ));
        };
        let (opening, monitor, sessions) = (
            Arc::clone(&self.opening)
                .try_acquire_owned()
                .map_err(busy)?,
            Arc::clone(&self.monitor),
            Arc::clone(&self.sessions),
        );
        self.monitor.spawn(async move {
            let Ok(Some((socket, first))) = timeout(TOKEN_WAIT, Box::pin(open(upgrade))).await
            else {
                return;
            };
            let seated = monitor
                .grant(&first.token_value)
                .ok_or("the token is invalid or has expired")
                .and_then(|grant| {
                    Ok((
                        grant,
                        sessions
                            .try_acquire_owned()
                            .map_err(|_| "this node has too many sessions")?,
                    ))
                });
            // A refused client keeps its `opening` permit until it disconnects.
            let (allowed, _seat) = match seated {
                Ok((grant, seat)) => (Ok(grant), (seat, drop(opening)).0),
                Err(why) => (Err(why), opening),
            };
            // The session itself tells its client of a revocation, unless the client has stopped reading.
            let revoked = OptionFuture::from(allowed.as_ref().ok().map(|grant| {
                monitor
                    .until_revoked(grant)
                    .then(|()| tokio::time::sleep(REVOCATION_GRACE))
            }));
            let serving = async {
                match first.protocol.as_deref() {
                    Some("quorate") => {
                        Box::pin(native::serve(
                            socket,
                            &monitor,
                            allowed,
                            first.terminal.map(Into::into),
                        ))
                        .await;
                    }
                    _ => Box::pin(ssm::serve(socket, &monitor, allowed)).await,
                }
            };
            tokio::select! {
                () = serving => {}
                Some(()) = revoked => {}
            }
        });
        let mut response = Response::new(ResponseBody::Whole(Full::default()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let accept = HeaderValue::from_str(&derive_accept_key(key.as_bytes()))
            .expect("base64 is a header value");
        response.headers_mut().extend([
            (CONNECTION, HeaderValue::from_static("Upgrade")),
            (UPGRADE, HeaderValue::from_static("websocket")),
            (SEC_WEBSOCKET_ACCEPT, accept),
        ]);
        Ok(response)
    }
}

async fn open(upgrade: OnUpgrade) -> Option<(Socket, Opening)> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_write_buffer_size(8 * MESSAGE_BYTES_MAX)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX));
    let mut socket = WebSocketStream::from_raw_socket(
        TokioIo::new(upgrade.await.ok()?),
        Role::Server,
        Some(config),
    )
    .await;
    loop {
        if let Message::Text(text) = socket.next().await?.ok()? {
            return Some((socket, serde_json::from_str(&text).ok()?));
        }
    }
}

/// Sends a message. Returns `None` if the client has disconnected or stopped reading.
async fn send(sink: &mut (impl Sink<Message> + Unpin), message: Message) -> Option<()> {
    timeout(STALL_LIMIT, sink.send(message)).await.ok()?.ok()
}

/// Waits for the client to close. Closing first, with input unread, would reset the connection and could discard the last output.
async fn linger(mut socket: Socket) {
    let _ = timeout(STALL_LIMIT, async {
        while let Some(Ok(_)) = socket.next().await {}
    })
    .await;
}
