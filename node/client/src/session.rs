//! The client's end of an exec session or a forwarded port: a WebSocket with Quorate's own framing.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use http::header::{CONNECTION, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_VERSION, UPGRADE};
use http::{Request, StatusCode, Uri};
use http_body_util::Full;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::handshake::client::generate_key;
use tokio_tungstenite::tungstenite::protocol::Role;

use crate::client::Client;

/// The read timeout. A healthy node pings every ten seconds.
const SILENCE_LIMIT: Duration = Duration::from_secs(40);
const INPUT_BYTES_MAX: usize = 32 << 10;

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The size of a terminal in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TerminalSize {
    /// Its width.
    pub columns: u16,
    /// Its height.
    pub rows: u16,
}

impl TerminalSize {
    fn json(self) -> Value {
        json!({"cols": self.columns, "rows": self.rows})
    }
}

/// What a session delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEvent {
    /// Standard output, a terminal's output, or data from the port.
    Stdout(Bytes),
    /// Standard error of a command without a terminal.
    Stderr(Bytes),
    /// The exit code. Nothing follows it.
    Exit(i32),
}

/// Sends to the command or the port. The session ends when this and its [`SessionOutput`] are dropped.
pub struct SessionInput(SplitSink<Socket, Message>);

/// Receives from the command or the port.
pub struct SessionOutput(SplitStream<Socket>);

impl Client {
    /// Opens the `session` of a response of `ExecuteCommand` or `ForwardPort`. The command gets a terminal if its size is given.
    ///
    /// # Errors
    /// If the node that answered last does not accept the WebSocket.
    pub async fn open_session(
        &self,
        session: &Value,
        terminal: Option<TerminalSize>,
    ) -> io::Result<(SessionInput, SessionOutput)> {
        let url: Uri = session["streamUrl"]
            .as_str()
            .unwrap_or_default()
            .parse()
            .map_err(io::Error::other)?;
        let endpoint = &self.shared.endpoints[self.shared.preferred.load(Ordering::Relaxed)];
        let mut parts = endpoint.uri.clone().into_parts();
        parts.path_and_query = url.into_parts().path_and_query;
        let request = Request::get(Uri::from_parts(parts).map_err(io::Error::other)?)
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_KEY, generate_key())
            .body(Full::default());
        let response = timeout(
            self.shared.timeout,
            self.shared.http.request(request.map_err(io::Error::other)?),
        )
        .await?
        .map_err(io::Error::other)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(io::Error::other(format!(
                "{endpoint} refused the WebSocket with HTTP {}",
                response.status()
            )));
        }
        let upgraded = hyper::upgrade::on(response)
            .await
            .map_err(io::Error::other)?;
        let (mut sink, stream) =
            WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None)
                .await
                .split();
        let opening = json!({"TokenValue": session["tokenValue"], "Protocol": "quorate", "Terminal": terminal.map(TerminalSize::json)});
        sink.send(Message::text(opening.to_string()))
            .await
            .map_err(io::Error::other)?;
        Ok((SessionInput(sink), SessionOutput(stream)))
    }
}

impl SessionInput {
    async fn send(&mut self, kind: u8, data: &[u8]) -> io::Result<()> {
        self.0
            .send(Message::binary([&[kind], data].concat()))
            .await
            .map_err(io::Error::other)
    }

    /// Writes to standard input, and waits while the command does not read it.
    ///
    /// # Errors
    /// If the session has ended.
    pub async fn write(&mut self, data: &[u8]) -> io::Result<()> {
        for part in data.chunks(INPUT_BYTES_MAX) {
            self.send(0, part).await?;
        }
        Ok(())
    }

    /// Ends standard input.
    ///
    /// # Errors
    /// If the session has ended.
    pub async fn end(&mut self) -> io::Result<()> {
        self.send(0, &[]).await
    }

    /// Changes the size of the terminal.
    ///
    /// # Errors
    /// If the session has ended.
    pub async fn resize(&mut self, size: TerminalSize) -> io::Result<()> {
        self.send(4, size.json().to_string().as_bytes()).await
    }
}

impl SessionOutput {
    /// The next event.
    ///
    /// # Errors
    /// If the session ends without an exit code; the text says why.
    pub async fn next(&mut self) -> io::Result<SessionEvent> {
        let lost = || {
            io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection to the node was lost",
            )
        };
        loop {
            let received = timeout(SILENCE_LIMIT, self.0.next())
                .await
                .ok()
                .flatten()
                .and_then(Result::ok)
                .ok_or_else(lost)?;
            let Message::Binary(bytes) = received else {
                continue;
            };
            let text = || String::from_utf8_lossy(&bytes[1..]).into_owned();
            return match bytes.first() {
                Some(1) => Ok(SessionEvent::Stdout(bytes.slice(1..))),
                Some(2) => Ok(SessionEvent::Stderr(bytes.slice(1..))),
                Some(3) => text()
                    .parse()
                    .map(SessionEvent::Exit)
                    .map_err(io::Error::other),
                Some(5) => Err(io::Error::other(text())),
                _ => continue,
            };
        }
    }
}
