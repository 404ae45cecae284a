//! Reads a request's body into memory. It limits each body's size and time, and the memory of all bodies together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body;
use quorate_aws::exception::{Exception, Kind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError};
use tokio::time::{Instant, timeout_at};

/// The size limit of a body. The largest valid input, a task definition, has 64 KiB.
pub(super) const BODY: usize = 1024 * 1024;
/// The size limit for `PutImage`, and for `PutLogEvents`, whose 1 MiB of messages is larger as JSON.
pub(super) const LARGE_BODY: usize = 4 * BODY;
/// How much of an oversized body is read and discarded, so that the client gets to read the error.
const DISCARDED: usize = 32 * BODY;
/// The timeout for reading a body. It allows a body of the maximum size at 100 KiB/s.
const BODY_TIME: Duration = Duration::from_secs(10);
/// The memory for all bodies together, in KiB. This limit, not the number of connections, bounds memory use under a flood of requests.
const BODIES_KIB: usize = 128 * 1024;
/// The unit in which memory is reserved.
const KIB: usize = 1024;

/// The memory budget of all bodies. Memory is reserved as bytes arrive, because announcing a large `Content-Length` costs a client nothing.
pub(super) struct Bodies {
    memory: Arc<Semaphore>,
    /// How many bodies were refused for lack of memory.
    refused: AtomicU64,
}

/// A body and its share of the memory.
pub(super) struct BufferedBody {
    pub(super) bytes: Bytes,
    _share: Option<OwnedSemaphorePermit>,
}

impl Default for Bodies {
    fn default() -> Self {
        Self {
            memory: Arc::new(Semaphore::new(BODIES_KIB)),
            refused: AtomicU64::new(0),
        }
    }
}

/// The bytes of a body that have arrived so far. They are copied, because each chunk is a slice of the connection's read buffer:
/// a single byte would keep 8 KiB in memory.
#[derive(Default)]
struct PartialBody {
    bytes: Vec<u8>,
    /// The memory that is reserved for the buffer's capacity.
    share: Option<OwnedSemaphorePermit>,
}

impl Bodies {
    /// Reads a whole body of up to [`BODY`] bytes.
    pub(super) async fn read(
        &self,
        body: impl Body<Data = Bytes> + Unpin,
        deadline: Instant,
    ) -> Result<BufferedBody, Exception> {
        self.read_up_to(BODY, body, deadline).await
    }

    /// Reads a whole body of up to `limit` bytes.
    pub(super) async fn read_up_to(
        &self,
        limit: usize,
        mut body: impl Body<Data = Bytes> + Unpin,
        deadline: Instant,
    ) -> Result<BufferedBody, Exception> {
        let deadline = deadline.min(Instant::now() + BODY_TIME);
        let (mut arrived, mut size) = (PartialBody::default(), 0);
        let refused = self.refused.load(Ordering::Relaxed);
        let late = |_| self.late(refused);
        while let Some(piece) = timeout_at(deadline, next(&mut body))
            .await
            .map_err(late)??
        {
            size += piece.len();
            if size > DISCARDED {
                break;
            } else if size > limit {
                arrived = PartialBody::default();
            } else {
                self.put(&mut arrived, &piece)?;
            }
        }
        if size > limit {
            let message = format!("The request body is larger than {limit} bytes.");
            return Err(Exception::new(Kind::RequestEntityTooLarge, message));
        }
        Ok(BufferedBody {
            bytes: arrived.bytes.into(),
            _share: arrived.share,
        })
    }

    /// The error for a body that timed out. If other requests were refused for load since it began, this node may have been too busy to read it, so
    /// the error makes SDKs back off for longer.
    fn late(&self, refused_before: u64) -> Exception {
        if self.refused.load(Ordering::Relaxed) > refused_before {
            Exception::throttled()
        } else {
            Exception::new(
                Kind::RequestTimeout,
                "The request body did not arrive in time.",
            )
        }
    }

    /// Appends a chunk to the buffer. If the buffer has to grow, the memory is reserved first.
    fn put(&self, arrived: &mut PartialBody, piece: &[u8]) -> Result<(), Exception> {
        let size = arrived.bytes.len();
        let share = arrived.share.as_ref();
        let has_kib = share.map_or(0, OwnedSemaphorePermit::num_permits);
        let needs_kib = (size + piece.len()).div_ceil(KIB);
        if needs_kib > has_kib {
            // Double the capacity, so that the buffer is not reallocated for every chunk.
            let kib = needs_kib.max((2 * has_kib).min(
                if needs_kib > BODY / KIB {
                    LARGE_BODY
                } else {
                    BODY
                } / KIB,
            ));
            self.grow(&mut arrived.share, kib - has_kib)?;
            arrived.bytes.reserve_exact(kib * KIB - size);
        }
        arrived.bytes.extend_from_slice(piece);
        Ok(())
    }

    fn grow(&self, share: &mut Option<OwnedSemaphorePermit>, kib: usize) -> Result<(), Exception> {
        let kib = u32::try_from(kib).expect("no more than a body may have");
        let more = Arc::clone(&self.memory).try_acquire_many_owned(kib);
        let more = more.map_err(|error| {
            self.refused.fetch_add(1, Ordering::Relaxed);
            busy(error)
        })?;
        match share {
            Some(share) => share.merge(more),
            None => *share = Some(more),
        }
        Ok(())
    }
}

async fn next(body: &mut (impl Body<Data = Bytes> + Unpin)) -> Result<Option<Bytes>, Exception> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Exception::client("The request body ended early."))?;
        // A frame that is not data is a trailer, which is unsigned and ignored.
        if let Ok(piece) = frame.into_data() {
            return Ok(Some(piece));
        }
    }
    Ok(None)
}

/// The error when the memory for bodies is used up.
pub(super) fn busy(_: TryAcquireError) -> Exception {
    Exception::throttled()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    /// The least size of a connection's read buffer.
    const READ_INTO: usize = 8 * KIB;

    #[tokio::test]
    async fn a_byte_that_dribbles_in_keeps_no_buffer_of_its_connection() {
        const BYTES: usize = 3000;
        let mut before: Option<Bytes> = None;
        let pieces = (0..BYTES).map(move |_| {
            let is_free = before.take().is_none_or(|buffer| buffer.is_unique());
            assert!(is_free, "the piece before keeps what it was read into");
            let buffer = Bytes::from(vec![b'x'; READ_INTO]);
            let piece = buffer.slice(..1);
            before = Some(buffer);
            Ok::<_, !>(Frame::data(piece))
        });
        let body = StreamBody::new(stream::iter(pieces));
        let deadline = Instant::now() + BODY_TIME;
        let whole = Bodies::default().read(body, deadline).await.unwrap();
        assert_eq!(whole.bytes, vec![b'x'; BYTES]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_body_is_its_senders_fault_unless_the_node_was_overloaded_meanwhile() {
        let bodies = Bodies::default();
        let never_arrives = async || {
            let body = StreamBody::new(stream::pending::<Result<Frame<Bytes>, !>>());
            let read = bodies.read(body, Instant::now() + BODY_TIME).await;
            read.err().unwrap().kind()
        };
        let overload = async { bodies.grow(&mut None, BODIES_KIB + 1).unwrap_err() };
        let (told, _) = tokio::join!(never_arrives(), overload);
        assert_eq!(told, Kind::Throttling);
        assert_eq!(never_arrives().await, Kind::RequestTimeout);
    }

    #[test]
    fn a_body_takes_as_much_memory_as_it_holds_and_gives_it_back() {
        const PIECE: [u8; 500] = [b'x'; 500];
        let (bodies, mut arrived) = (Bodies::default(), PartialBody::default());
        let taken = |bodies: &Bodies| (BODIES_KIB - bodies.memory.available_permits()) * KIB;
        for count in 1..=BODY / PIECE.len() {
            bodies.put(&mut arrived, &PIECE).unwrap();
            let (size, taken) = (arrived.bytes.len(), taken(&bodies));
            assert_eq!(size, count * PIECE.len());
            assert!(
                arrived.bytes.capacity() <= taken && taken <= BODY.min(2 * size + KIB),
                "{size} bytes took {taken}"
            );
        }
        drop(arrived);
        assert_eq!(taken(&bodies), 0);
    }
}
