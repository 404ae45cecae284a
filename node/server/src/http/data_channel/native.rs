//! Quorate's own session protocol. Each binary message is a type byte and its data.
//!
//! | byte | from | data |
//! | --- | --- | --- |
//! | 0 | client | standard input; empty at its end |
//! | 1, 2 | node | standard output, standard error |
//! | 3 | node | the exit code in decimal; the last message |
//! | 4 | client | the terminal's size: `{"cols": 80, "rows": 24}` |
//! | 5 | node | an error; the last message |

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use quorate_proto::monitoring::session_frame::Body;
use quorate_proto::monitoring::{Empty, TerminalSize};
use quorate_services::ecs::execute::Grant;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use super::{Size, Socket, linger, send};
use crate::monitoring::{Monitor, Session};

/// How often a silent session is pinged, so that each side notices if the other has disappeared.
const PING_EVERY: Duration = Duration::from_secs(10);

fn message(kind: u8, data: &[u8]) -> Message {
    Message::Binary([&[kind], data].concat().into())
}

pub(super) async fn serve(
    mut socket: Socket,
    monitor: &Arc<Monitor>,
    allowed: Result<Grant, &str>,
    terminal: Option<TerminalSize>,
) {
    let opened = match &allowed {
        Ok(grant) => monitor.open_session(grant, terminal).await,
        Err(why) => Err((*why).to_owned()),
    };
    let last = match opened {
        Ok(session) => relay(&mut socket, session).await,
        Err(why) => Some(message(5, why.as_bytes())),
    };
    if let Some(last) = last
        && send(&mut socket, last).await.is_some()
    {
        linger(socket).await;
    }
}

/// Returns the last message, or `None` if the client has left.
async fn relay(socket: &mut Socket, Session { input, mut output }: Session) -> Option<Message> {
    let (mut sink, mut stream) = socket.split();
    let inward = async {
        while let Some(Ok(received)) = stream.next().await {
            let Message::Binary(bytes) = received else {
                continue;
            };
            input
                .send(match &bytes[..] {
                    [0] => Body::StdinEnd(Empty {}),
                    [0, ..] => Body::Stdin(bytes.slice(1..)),
                    [4, size @ ..] if let Ok(size) = serde_json::from_slice::<Size>(size) => {
                        Body::Resize(size.into())
                    }
                    _ => return Some(message(5, b"the client sent a malformed message")),
                })
                .await;
        }
        None
    };
    let outward = async {
        loop {
            let next = match timeout(PING_EVERY, output.next()).await {
                Ok(Body::Stdout(bytes)) => message(1, &bytes),
                Ok(Body::Stderr(bytes)) => message(2, &bytes),
                Ok(Body::Exit(code)) => return Some(message(3, code.to_string().as_bytes())),
                Ok(Body::Error(why)) => return Some(message(5, why.as_bytes())),
                Ok(_) => continue,
                Err(_) => Message::Ping(bytes::Bytes::new()),
            };
            send(&mut sink, next).await?;
        }
    };
    tokio::select! {
        last = inward => last,
        last = outward => last,
    }
}
