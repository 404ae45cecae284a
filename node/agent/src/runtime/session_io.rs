//! Copies between a session's frames and the streams of a command or a connection.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_proto::monitoring::session_frame::Body;
use quorate_proto::monitoring::{SessionFrame, TerminalSize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

const FRAME_BYTES: usize = 32 << 10;
/// The end-of-input character of a terminal.
const CONTROL_D: &[u8] = b"\x04";
/// After a command has exited, its children may keep its output open. Reading ends after waiting this long in total.
const DRAIN_WAIT: Duration = Duration::from_millis(200);

/// The agent's end of a session.
pub(crate) struct SessionIo {
    pub(crate) input: Input,
    pub(crate) output: Output,
}

/// The frames from the client. The stream is shared, so that it stays open until the session's last frame has been delivered.
pub(crate) struct Input(pub(crate) tokio::sync::OwnedMutexGuard<Streaming<SessionFrame>>);

#[derive(Clone)]
pub(crate) struct Output {
    pub(crate) frames: mpsc::Sender<SessionFrame>,
    /// Cancelled when the node says that the client has left.
    pub(crate) ended: CancellationToken,
}

impl Input {
    /// Copies the client's input to `writer` until the client disconnects. Input that the command does not accept is dropped.
    pub(crate) async fn copy_to<F: Future<Output = ()>>(
        mut self,
        writer: impl AsyncWrite + Unpin,
        is_terminal: bool,
        resize: impl Fn(TerminalSize) -> F,
    ) {
        let mut writer = Some(writer);
        while let Ok(Some(frame)) = self.0.message().await {
            let (bytes, open) = match (frame.body, &mut writer) {
                (Some(Body::Stdin(bytes)), Some(open)) => (bytes, open),
                (Some(Body::StdinEnd(_)), Some(open)) if is_terminal => {
                    (Bytes::from_static(CONTROL_D), open)
                }
                (Some(Body::StdinEnd(_)), Some(open)) => {
                    let _ = open.shutdown().await;
                    writer = None;
                    continue;
                }
                (Some(Body::Resize(size)), _) if is_terminal => {
                    resize(size).await;
                    continue;
                }
                _ => continue,
            };
            if open
                .write_all(&bytes)
                .await
                .and(open.flush().await)
                .is_err()
            {
                writer = None;
            }
        }
    }
}

impl Output {
    /// Sends a frame. Waits if the client is slow (backpressure).
    pub(crate) async fn send(&self, body: Body) {
        let _ = self.frames.send(SessionFrame { body: Some(body) }).await;
    }

    /// Returns when the client has left, even if input is stuck.
    pub(crate) async fn closed(&self) {
        self.ended.run_until_cancelled(self.frames.closed()).await;
    }

    /// Copies until the end of `reader`, or until shortly after `exited`.
    pub(crate) async fn copy_from(
        &self,
        mut reader: impl AsyncRead + Unpin,
        wrap: fn(Bytes) -> Body,
        exited: &CancellationToken,
    ) {
        let mut left = DRAIN_WAIT;
        loop {
            let (mut buffer, drains_since) = (
                BytesMut::with_capacity(FRAME_BYTES),
                exited.is_cancelled().then(Instant::now),
            );
            tokio::select! {
                biased;
                read = reader.read_buf(&mut buffer) => if !matches!(read, Ok(1..)) { return },
                () = async { exited.cancelled().await; sleep(left).await } => return,
            }
            left =
                left.saturating_sub(drains_since.map_or(Duration::ZERO, |since| since.elapsed()));
            self.send(wrap(buffer.freeze())).await;
        }
    }
}
