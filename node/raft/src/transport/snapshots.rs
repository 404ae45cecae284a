//! Transfers a snapshot file in pieces. The receiver verifies the file's own checksums before it installs it. openraft restarts an interrupted
//! transfer, which resumes after what the receiver already has.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::alias;
use quorate_proto::peer;
use quorate_proto::peer::raft_client::RaftClient;
use quorate_proto::peer::snapshot_chunk::Part;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

use super::{Address, Wire};
use crate::convert::{from_log_id, from_stored_membership, from_vote};
use crate::files::{File, Open};
use crate::storage::disk::Disk;
use crate::storage::snapshot::{Incoming, IncomingTransfer, checksum};
use crate::types::{SnapshotFile, Types, Vote};

/// The size of one piece. It is much smaller than the HTTP/2 window, so that a slow receiver causes backpressure.
const PIECE_BYTES: u64 = 512 << 10;
/// Pieces read ahead of the connection.
const PIECES_AHEAD: usize = 4;
/// The timeout for sending or receiving each piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends `snapshot` and waits until it is installed, at most `install` after its last piece went out.
pub(super) async fn send(
    mut client: RaftClient<Wire>,
    to: Address,
    disk: Disk,
    vote: Vote,
    snapshot: alias::SnapshotOf<Types, SnapshotFile>,
    install: Duration,
) -> Result<peer::SnapshotReply, Status> {
    let mut header = peer::SnapshotHeader {
        vote: Some(from_vote(vote)),
        last: snapshot.meta.last_log_id.map(from_log_id),
        membership: Some(from_stored_membership(&snapshot.meta.last_membership)),
        length: snapshot.snapshot.length,
        cluster_id: to.cluster,
        target: to.node,
        offset: 0,
    };
    let mut file = Outgoing::open(disk, snapshot.snapshot).await?;
    let held = ask_for_held(&mut client, &header).await?;
    header.offset = file.skip(held).await?;
    let (pieces, body) = mpsc::channel(PIECES_AHEAD);
    let mut call = std::pin::pin!(client.snapshot(ReceiverStream::new(body)));
    let mut feeding = std::pin::pin!(feed(file, header, pieces));
    tokio::select! {
        biased;
        reply = &mut call => return reply.map(tonic::Response::into_inner),
        fed = &mut feeding => fed?,
    }
    timeout(install, call)
        .await
        .map_err(|_| Status::deadline_exceeded("the snapshot was not installed in time"))?
        .map(tonic::Response::into_inner)
}

/// How much of this snapshot the receiver has from an earlier attempt.
async fn ask_for_held(
    client: &mut RaftClient<Wire>,
    header: &peer::SnapshotHeader,
) -> Result<peer::SnapshotHeldReply, Status> {
    let mut request = Request::new(header.clone());
    request.set_timeout(PIECE_TIMEOUT);
    let held = client.snapshot_held(request).await?;
    Ok(held.into_inner())
}

async fn feed(
    mut file: Outgoing,
    header: peer::SnapshotHeader,
    pieces: mpsc::Sender<peer::SnapshotChunk>,
) -> Result<(), Status> {
    let mut part = Part::Header(header);
    loop {
        let sent = timeout(
            PIECE_TIMEOUT,
            pieces.send(peer::SnapshotChunk { part: Some(part) }),
        )
        .await;
        match sent {
            Err(_) => {
                return Err(Status::deadline_exceeded(
                    "the receiver stopped reading the snapshot",
                ));
            }
            // The call has ended, and `send` returns its error.
            Ok(Err(_)) => return std::future::pending().await,
            Ok(Ok(())) => {}
        }
        match file.next().await? {
            Some(piece) => part = Part::Data(piece),
            None => return Ok(()),
        }
    }
}

/// A snapshot that is read piece by piece.
struct Outgoing {
    disk: Disk,
    file: Arc<dyn File>,
    length: u64,
    position: u64,
}

impl Outgoing {
    async fn open(disk: Disk, snapshot: SnapshotFile) -> io::Result<Self> {
        let files = Arc::clone(&disk.files);
        let file = disk.spawn_blocking(move || files.open(&snapshot.path, Open::Read));
        Ok(Self {
            file: file.await??.into(),
            disk,
            length: snapshot.length,
            position: 0,
        })
    }

    /// Skips the bytes that the receiver already has, if their checksum matches this file. Returns the offset at which to resume.
    async fn skip(&mut self, held: peer::SnapshotHeldReply) -> io::Result<u64> {
        let peer::SnapshotHeldReply { bytes, crc } = held;
        if bytes == 0 || bytes > self.length {
            return Ok(0);
        }
        let file = Arc::clone(&self.file);
        let own = self.disk.spawn_blocking(move || checksum(&*file, bytes));
        if own.await?? == crc {
            self.position = bytes;
            tracing::info!(bytes, of = self.length, "resuming a snapshot transfer");
        }
        Ok(self.position)
    }

    /// The next piece; none at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let (file, at) = (Arc::clone(&self.file), self.position);
        let bytes = (self.length - at).min(PIECE_BYTES);
        if bytes == 0 {
            return Ok(None);
        }
        let piece = self.disk.spawn_blocking(move || {
            let length = usize::try_from(bytes).expect("a piece fits in memory");
            let mut piece = BytesMut::zeroed(length);
            file.read_exact_at(&mut piece, at).map(|()| piece.freeze())
        });
        let piece = piece.await?.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                Status::data_loss("the snapshot file is shorter than it was")
            }
            _ => error.into(),
        })?;
        self.position += bytes;
        Ok(Some(piece))
    }
}

/// Appends the incoming pieces to the partial file until it has `length` bytes, then fsyncs it.
pub(super) async fn receive(
    pieces: &mut Streaming<peer::SnapshotChunk>,
    length: u64,
    mut arriving: IncomingTransfer,
) -> Result<Incoming, Status> {
    while arriving.position() < length {
        let piece = timeout(PIECE_TIMEOUT, pieces.message())
            .await
            .map_err(|_| Status::deadline_exceeded("the sender stopped sending the snapshot"))??;
        let Some(peer::SnapshotChunk {
            part: Some(Part::Data(data)),
        }) = piece
        else {
            return Err(Status::invalid_argument(
                "the snapshot transfer was interrupted",
            ));
        };
        if data.is_empty() || arriving.position() + data.len() as u64 > length {
            return Err(Status::invalid_argument(
                "the snapshot's length differs from its header",
            ));
        }
        arriving.add(data).await?;
    }
    Ok(arriving.finish().await?)
}
