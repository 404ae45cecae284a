//! Relays a TCP connection between a client and a target, and propagates closes, resets and keepalives between them.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use nix::libc;
use nix::sys::socket::{getsockopt, sockopt::GetStruct};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWrite as _;
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tokio_util::io::poll_read_buf;

use super::group::Lease;
use super::stream::Stream;
use super::watched::check_interval;

const BUFFER_BYTES: usize = 64 << 10;
/// Keepalive settings that close a connection after its peer has been unresponsive for 90 s.
pub(super) const PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// Linux's `tcp_info`, up to `tcpi_segs_in`.
#[derive(Clone, Copy)]
struct TcpInfo;
nix::getsockopt_impl!(
    TcpInfo,
    libc::IPPROTO_TCP,
    libc::TCP_INFO,
    [u32; 36],
    GetStruct<[u32; 36]>
);

fn segments_received(stream: &Stream) -> u32 {
    getsockopt(stream.tcp(), TcpInfo).map_or(0, |[.., segments]| segments)
}

fn probe(stream: &Stream) {
    let _ = SockRef::from(stream.tcp()).set_tcp_keepalive(&PROBES);
}

/// Copies data until both ends have closed. After an error or a timeout, both connections are reset. Without an idle timeout,
/// keepalives find a dead peer. A relay has no `lease`.
pub(super) async fn run(
    client: Stream,
    target: Stream,
    idle_limit: Duration,
    lease: Option<&Lease>,
) {
    if idle_limit.is_zero() {
        probe(&client);
        probe(&target);
    }
    let mut tunnel = Tunnel {
        client,
        target,
        up: Direction::default(),
        down: Direction::default(),
    };
    let (mut idleness, every) = (Idleness::default(), check_interval(idle_limit));
    let mut checks = interval_at(Instant::now() + every, every);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ended = pin!(async {
        match lease {
            Some(lease) => {
                _ = lease
                    .expired
                    .run_until_cancelled(lease.failed.notified())
                    .await;
            }
            None => std::future::pending().await,
        }
    });
    loop {
        tokio::select! {
            biased;
            () = &mut ended => break,
            _ = checks.tick(), if !idle_limit.is_zero() => if idleness.check(&mut tunnel, lease) * every >= idle_limit {
                break;
            },
            copied = poll_fn(|cx| tunnel.poll(cx)) => match copied {
                Ok(()) => return,
                Err(_) => break,
            },
        }
    }
    tunnel.client.reset();
    tunnel.target.reset();
}

/// Detects an idle tunnel. The kernel answers keepalives itself, so they are visible only as received segments without data.
#[derive(Default)]
struct Idleness {
    /// The segment counts of the client and the target at the last check that saw no data.
    segments: Option<[u32; 2]>,
    idle_checks: u32,
    /// For each end, whether the proxy sends it keepalives. If so, its segments may be mere replies, and are ignored.
    is_probed: [bool; 2],
}

impl Idleness {
    /// Checks for activity. Returns the number of consecutive checks that saw neither data nor a keepalive.
    fn check(&mut self, tunnel: &mut Tunnel, lease: Option<&Lease>) -> u32 {
        if std::mem::take(&mut tunnel.up.has_moved) | std::mem::take(&mut tunnel.down.has_moved) {
            (self.segments, self.idle_checks) = (None, 0);
            return 0;
        }
        let ends = [&tunnel.client, &tunnel.target];
        let now = ends.map(segments_received);
        let before = self.segments.replace(now).unwrap_or(now);
        // While an end is not reading, empty segments are window probes and not keepalives.
        let is_stalled = !tunnel.up.buffer.is_empty() || !tunnel.down.buffer.is_empty();
        let has_keepalive =
            [0, 1].map(|end| !is_stalled && now[end] != before[end] && !self.is_probed[end]);
        // Probe an end if the other end sends keepalives, and so wants to detect a dead peer. Also probe a failed or removed target.
        let is_suspect = lease.is_some_and(|it| it.removed.is_cancelled() || !it.is_routable());
        for (end, is_wanted) in [has_keepalive[1], has_keepalive[0] || is_suspect]
            .into_iter()
            .enumerate()
        {
            if is_wanted && !std::mem::replace(&mut self.is_probed[end], true) {
                probe(ends[end]);
            }
        }
        // If both ends are probed, keepalives were seen but can no longer be detected, so assume that they continue.
        let is_kept = has_keepalive.contains(&true) || self.is_probed == [true; 2];
        self.idle_checks = if is_kept { 0 } else { self.idle_checks + 1 };
        self.idle_checks
    }
}

struct Tunnel {
    client: Stream,
    target: Stream,
    up: Direction,
    down: Direction,
}

impl Tunnel {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Copy in both directions before handling errors, so that data sent before a reset is delivered. Handle errors before
        // forwarding a close: a failed write consumes the socket's error, and the next read then looks like a normal close.
        let up = self.up.poll_copy(cx, &mut self.client, &mut self.target);
        let down = self.down.poll_copy(cx, &mut self.target, &mut self.client);
        let (up, down) = (up?.is_ready(), down?.is_ready());
        let up = up && self.up.poll_close(cx, &mut self.target).is_ready();
        let down = down && self.down.poll_close(cx, &mut self.client).is_ready();
        if up && down {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }
}

#[derive(Default)]
struct Direction {
    /// The buffer is freed while there is nothing to read, so that an idle connection uses little memory.
    buffer: Vec<u8>,
    written: usize,
    has_moved: bool,
    is_read: bool,
    is_closed: bool,
}

impl Direction {
    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Stream,
        to: &mut Stream,
    ) -> Poll<io::Result<()>> {
        while !self.is_read {
            while self.written < self.buffer.len() {
                match ready!(Pin::new(&mut *to).poll_write(cx, &self.buffer[self.written..]))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    length => (self.written, self.has_moved) = (self.written + length, true),
                }
            }
            ready!(Pin::new(&mut *to).poll_flush(cx))?;
            let mut buffer = std::mem::take(&mut self.buffer);
            buffer.clear();
            buffer.reserve(BUFFER_BYTES);
            self.is_read = ready!(poll_read_buf(Pin::new(&mut *from), cx, &mut buffer))? == 0;
            (self.buffer, self.written) = (buffer, 0);
        }
        Poll::Ready(Ok(()))
    }

    /// Forwards the close to `to`. Errors are ignored, because the opposite direction reports them.
    fn poll_close(&mut self, cx: &mut Context<'_>, to: &mut Stream) -> Poll<()> {
        if !self.is_closed {
            let _ = ready!(Pin::new(to).poll_shutdown(cx));
            self.is_closed = true;
        }
        Poll::Ready(())
    }
}
