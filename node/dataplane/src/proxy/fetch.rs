//! One request to a listener, to see whether it serves a name.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use http::header::{HOST, USER_AGENT};
use http_body_util::BodyExt as _;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

use super::body::{BodyError, Payload};
use super::pool::Sender;
use super::stream::Stream;
use super::tls;

/// Gets `/` of `host` from `address`, and returns the status and the start of an error's body. A certificate is not verified.
pub async fn fetch(
    address: SocketAddr,
    host: &str,
    is_tls: bool,
) -> Result<(u16, Bytes), BodyError> {
    let stream = TcpStream::connect(address).await?;
    let stream = match is_tls {
        true => Stream::Tls(Box::new(
            tls::connector(false)
                .connect(ServerName::try_from(host.to_owned())?, stream)
                .await?
                .into(),
        )),
        false => Stream::Plain(stream),
    };
    let request = Request::get("/")
        .header(HOST, format!("{host}:{}", address.port()))
        .header(USER_AGENT, "quorate")
        .body(Payload::default())?;
    let mut sender = Sender::handshake(stream, false).await?;
    let (head, mut body) = sender
        .send(request)
        .await
        .map_err(|error| error.into_error())?
        .into_parts();
    let start = if head.status.is_success() {
        None
    } else {
        body.frame().await
    };
    Ok((
        head.status.as_u16(),
        start
            .and_then(|frame| frame.ok()?.into_data().ok())
            .unwrap_or_default(),
    ))
}
