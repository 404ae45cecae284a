//! How a client's HTTP/1 connection is closed.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::stream::Stream;

/// The total time to discard input before closing. `LINGER_IDLE_LIMIT` ends the wait early if no input arrives.
const LINGER_LIMIT: Duration = Duration::from_secs(30);
const LINGER_IDLE_LIMIT: Duration = Duration::from_secs(2);
const HEAD_TIMED_OUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    HeadTimedOut,
    /// A response may be unfinished.
    Failed,
}

/// Closes the connection. `is_close_delimited` means that only the close marks the end of the last response.
pub(super) async fn close(mut stream: Stream, ending: Ending, is_close_delimited: bool) {
    if ending == Ending::Failed && is_close_delimited {
        return stream.reset();
    }
    // RFC 9112, section 9.6: a close with unread input is a reset, and a client that is still sending would lose the response.
    let linger = async {
        if ending == Ending::HeadTimedOut {
            stream.write_all(HEAD_TIMED_OUT).await?;
        }
        stream.shutdown().await?;
        let mut discarded = [0; 4096];
        while timeout(LINGER_IDLE_LIMIT, stream.read(&mut discarded)).await?? > 0 {}
        std::io::Result::Ok(())
    };
    let _ = timeout(LINGER_LIMIT, linger).await;
}
