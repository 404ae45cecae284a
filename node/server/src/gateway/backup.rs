//! Streams a backup of the current state, encoded on its own thread at the reader's pace.

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_aws::exception::Exception;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::Gateway;

/// How many blocks are buffered between the writer and the connection. A block has up to 1 MiB.
const PIECES: usize = 4;
/// A client that reads nothing for this long is dropped, which frees the writer's thread.
const READER_TIMEOUT: Duration = Duration::from_secs(30);

/// A backup that is being streamed.
pub struct Saving {
    /// The backup's bytes, in order. Verifying the backup detects a stream that ended early.
    pub pieces: mpsc::Receiver<Bytes>,
    /// The future that encodes the backup. It must be polled for `pieces` to arrive.
    pub writing: BoxFuture<'static, ()>,
}

impl Gateway {
    /// Starts a backup of everything that was committed when the call began.
    ///
    /// # Errors
    /// Fails if no leader confirms the commit index before `deadline`.
    pub async fn save(&self, deadline: Instant) -> Result<Saving, Exception> {
        self.barrier(deadline).await?;
        let (consensus, backup) = (self.consensus.clone(), self.consensus.backup());
        let (send, pieces) = mpsc::channel(PIECES);
        let writing = async move {
            let mut pipe = Pipe {
                send,
                runtime: Handle::current(),
            };
            let index = backup.about().index;
            let written = consensus
                .spawn_blocking(move || backup.write(&mut pipe))
                .await;
            match written.flatten() {
                Ok(digest) => tracing::info!(index, %digest, "backup sent"),
                Err(error) => {
                    tracing::warn!(index, %error, "a backup could not be sent completely");
                }
            }
        };
        Ok(Saving {
            pieces,
            writing: writing.boxed(),
        })
    }
}

/// Lets a blocking thread write to an async channel.
struct Pipe {
    send: mpsc::Sender<Bytes>,
    runtime: Handle,
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = self.send.send(Bytes::copy_from_slice(bytes));
        match self.runtime.block_on(timeout(READER_TIMEOUT, piece)) {
            Ok(Ok(())) => Ok(bytes.len()),
            Ok(Err(_)) => Err(io::ErrorKind::BrokenPipe.into()),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
