//! Joins a client's TCP connection to a target's, so that each end sees the other's close, reset and keepalives.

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
use super::watched::look_interval;

const BUFFER_BYTES: usize = 64 << 10;
/// Ends a connection whose other machine has been silent for 90 s.
const PROBES: TcpKeepalive = TcpKeepalive::new()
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

/// Copies until both ends have closed. Any other ending resets both.
pub(super) async fn run(client: Stream, target: Stream, idle_limit: Duration, lease: &Lease) {
    let mut tunnel = Tunnel {
        client,
        target,
        up: Direction::default(),
        down: Direction::default(),
    };
    let (mut idleness, every) = (Idleness::default(), look_interval(idle_limit));
    let mut looks = interval_at(Instant::now() + every, every);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut expired, mut failed) = (
        pin!(lease.expired.cancelled()),
        pin!(lease.failed.notified()),
    );
    loop {
        tokio::select! {
            biased;
            () = &mut expired => break,
            () = &mut failed => break,
            _ = looks.tick() => if idleness.look(&mut tunnel, lease) * every >= idle_limit && !idle_limit.is_zero() {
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

/// The kernel answers a keepalive itself, so one shows only as a segment that brought no data.
#[derive(Default)]
struct Idleness {
    /// From the client and from the target, at the last look without data.
    segments: Option<[u32; 2]>,
    quiet_looks: u32,
    /// For each end, whether the proxy sends it keepalives. Its answers then say nothing.
    is_probed: [bool; 2],
}

impl Idleness {
    /// Returns the number of looks in a row that found neither data nor a keepalive.
    fn look(&mut self, tunnel: &mut Tunnel, lease: &Lease) -> u32 {
        if std::mem::take(&mut tunnel.up.has_moved) | std::mem::take(&mut tunnel.down.has_moved) {
            (self.segments, self.quiet_looks) = (None, 0);
            return 0;
        }
        let ends = [&tunnel.client, &tunnel.target];
        let now = ends.map(segments_received);
        let before = self.segments.replace(now).unwrap_or(now);
        // While an end does not read, the segments are probes of its window.
        let is_stalled = !tunnel.up.buffer.is_empty() || !tunnel.down.buffer.is_empty();
        let has_keepalive =
            [0, 1].map(|end| !is_stalled && now[end] != before[end] && !self.is_probed[end]);
        // An end that sends keepalives wants to learn of the other's death, and so does the client of a target that has failed.
        let is_suspect = lease.removed.is_cancelled() || !lease.is_routable();
        for (end, is_wanted) in [has_keepalive[1], has_keepalive[0] || is_suspect]
            .into_iter()
            .enumerate()
        {
            if is_wanted && !std::mem::replace(&mut self.is_probed[end], true) {
                probe(ends[end]);
            }
        }
        // Once both are probed, a keepalive was seen and no further one can be.
        let is_kept = has_keepalive.contains(&true) || self.is_probed == [true; 2];
        self.quiet_looks = if is_kept { 0 } else { self.quiet_looks + 1 };
        self.quiet_looks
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
        // Both copy before an error counts, so that what an end sent before its reset arrives. A failed write takes the socket's error, and
        // a read then looks like a close, so no close is passed on before that.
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
    /// It has no capacity while there is nothing to read, so that an idle connection is small.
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

    /// If the other end is gone, its own direction says how.
    fn poll_close(&mut self, cx: &mut Context<'_>, to: &mut Stream) -> Poll<()> {
        if !self.is_closed {
            let _ = ready!(Pin::new(to).poll_shutdown(cx));
            self.is_closed = true;
        }
        Poll::Ready(())
    }
}
