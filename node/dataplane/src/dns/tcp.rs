//! DNS over TCP (RFC 7766).

use std::io;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The timeout for reading a query or writing a response.
pub(super) const IDLE_LIMIT: Duration = Duration::from_secs(10);
const PIPELINED_MAX: usize = 16;

/// Answers pipelined queries concurrently, so that a slow query does not block others. Closes the connection if a query gets no response.
pub(super) async fn serve<F: Future<Output = Option<Vec<u8>>>>(
    stream: TcpStream,
    respond: impl Fn(Vec<u8>) -> F,
) {
    let (_, (reader, mut writer)) = (stream.set_nodelay(true), stream.into_split());
    let queries = stream::unfold(reader, |mut reader| async move {
        Some((
            timeout(IDLE_LIMIT, read_message(&mut reader))
                .await
                .ok()?
                .ok()?,
            reader,
        ))
    });
    let mut responses = std::pin::pin!(queries.map(respond).buffer_unordered(PIPELINED_MAX));
    while let Some(Some(response)) = responses.next().await
        && let Ok(Ok(())) = timeout(IDLE_LIMIT, write_message(&mut writer, &response)).await
    {}
}

/// Reads one length-prefixed message.
pub(super) async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &[u8],
) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), message].concat())
        .await
}
