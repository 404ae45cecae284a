//! A client's stream, watched for idleness and for ambiguous framing.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::sleep;

/// An idle timeout fires at most this fraction of its length late. One timer a connection is cheaper than one a request.
const LOOKS_PER_TIMEOUT: u32 = 8;
const LENGTH: &[u8] = b"content-length:";
const ENCODING: &[u8] = b"transfer-encoding:";

#[derive(Default)]
pub(super) struct Activity {
    has_moved: AtomicBool,
    is_ambiguous: AtomicBool,
}

impl Activity {
    /// Returns when no byte has moved in either direction for `limit`, which is read again as time passes. Zero is no limit.
    pub(super) async fn idle(&self, limit: impl Fn() -> Duration) {
        let mut idle = Duration::ZERO;
        while limit().is_zero() || idle < limit() {
            let pause = if limit().is_zero() {
                Duration::from_secs(60)
            } else {
                limit() / LOOKS_PER_TIMEOUT
            };
            sleep(pause).await;
            idle = if self.has_moved.swap(false, Ordering::Relaxed) {
                Duration::ZERO
            } else {
                idle + pause
            };
        }
    }

    /// Whether a head had both `Content-Length` and `Transfer-Encoding`. hyper drops the former, so a handler cannot tell.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.is_ambiguous.load(Ordering::Relaxed)
    }
}

/// Looks for both headers between two empty lines. It cannot tell a head from a body, so only chunked requests are refused on its word.
#[derive(Default)]
struct FramingScanner {
    /// The start of the current line.
    line: [u8; ENCODING.len()],
    length: usize,
    has_length: bool,
    has_encoding: bool,
}

impl FramingScanner {
    fn scan(&mut self, bytes: &[u8]) -> bool {
        let mut is_found = false;
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let kept = piece.len().min(self.line.len() - self.length);
            self.line[self.length..][..kept].copy_from_slice(&piece[..kept]);
            self.length += kept;
            if piece.ends_with(b"\n") {
                let line = &self.line[..std::mem::take(&mut self.length)];
                let (is_empty, names) = (matches!(line, b"\n" | b"\r\n"), |name: &[u8]| {
                    line.get(..name.len())
                        .is_some_and(|start| start.eq_ignore_ascii_case(name))
                });
                (self.has_length, self.has_encoding) = (
                    !is_empty && self.has_length || names(LENGTH),
                    !is_empty && self.has_encoding || names(ENCODING),
                );
                is_found |= self.has_length && self.has_encoding;
            }
        }
        is_found
    }
}

pub(super) struct Watched<S> {
    stream: S,
    activity: Arc<Activity>,
    scanner: Option<FramingScanner>,
}

impl<S> Watched<S> {
    pub(super) fn new(stream: S, is_http: bool) -> (Self, Arc<Activity>) {
        let activity = Arc::<Activity>::default();
        (
            Self {
                stream,
                activity: Arc::clone(&activity),
                scanner: is_http.then(FramingScanner::default),
            },
            activity,
        )
    }

    fn moved<T>(&self, result: T) -> Poll<T> {
        self.activity.has_moved.store(true, Ordering::Relaxed);
        Poll::Ready(result)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buffer));
        if self
            .scanner
            .as_mut()
            .is_some_and(|scanner| scanner.scan(&buffer.filled()[before..]))
        {
            self.activity.is_ambiguous.store(true, Ordering::Relaxed);
        }
        self.moved(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.moved(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, slices));
        self.moved(result)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_headers_are_found_in_one_head_however_it_is_split() {
        let found = |text: &str| {
            let in_pieces = |size| {
                let mut scanner = FramingScanner::default();
                text.as_bytes()
                    .chunks(size)
                    .fold(false, |is_found, piece| scanner.scan(piece) | is_found)
            };
            [1, 7, 1000].map(in_pieces)
        };
        assert_eq!(
            found(
                "POST / HTTP/1.1\r\nTRANSFER-encoding: chunked\r\nA: b\nContent-Length:1\r\n\r\n"
            ),
            [true; 3]
        );
        assert_eq!(
            found(
                "POST / HTTP/1.1\r\nContent-Length: 0\r\n\r\nPOST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n"
            ),
            [false; 3]
        );
    }
}
