//! Tests `GET /backup` over real sockets. A signed request gets the whole backup, and other requests are refused like any call.

use futures::FutureExt as _;
use tokio::sync::mpsc;

use super::*;
use crate::gateway::Saving;

/// A fake backup of two pieces.
pub(super) async fn save() -> Result<Saving, Exception> {
    let (send, pieces) = mpsc::channel(1);
    let writing = async move {
        for piece in ["whole", " state"] {
            send.send(Bytes::from_static(piece.as_bytes()))
                .await
                .unwrap();
        }
    };
    Ok(Saving {
        pieces,
        writing: writing.boxed(),
    })
}

#[tokio::test]
async fn a_backup_is_sent_to_a_signed_request() {
    let server = Server::start().await;
    let request = Request::get("/backup").header("host", "127.0.0.1:6570");
    let mut request = signed(request.body(Vec::new()).unwrap());
    let mut stream = server.connect().await;
    stream.write_all(&wire(&request)).await.unwrap();
    let mut text = String::new();
    while !text.ends_with("\r\n0\r\n\r\n") {
        text.push(char::from(stream.read_u8().await.unwrap()));
    }
    assert!(text.starts_with("HTTP/1.1 200 OK"), "{text}");
    assert!(text.contains("application/octet-stream"), "{text}");
    assert!(
        text.contains("whole\r\n") && text.contains(" state\r\n"),
        "{text}"
    );

    request.headers_mut().remove("authorization");
    let refused = server.send(&request).await;
    assert_eq!(refused.exception(), "MissingAuthenticationTokenException");
}
