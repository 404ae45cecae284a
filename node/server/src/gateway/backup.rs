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

/// Pieces between the writer and the connection; one is a block of up to 1 MiB.
const PIECES: usize = 4;
/// A reader who takes nothing for so long is gone, and holds up a thread no longer.
const READER_TIMEOUT: Duration = Duration::from_secs(30);

/// A backup on its way.
pub struct Saving {
    /// Its bytes, in order. Verification detects an early end.
    pub pieces: mpsc::Receiver<Bytes>,
    /// The work behind it.
    pub writing: BoxFuture<'static, ()>,
}

impl Gateway {
    /// Begins a backup of all that was committed when the call began.
    ///
    /// # Errors
    /// If no leader confirms in time how far that is.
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
                Err(error) => tracing::warn!(index, %error, "a backup was not sent to its end"),
            }
        };
        Ok(Saving {
            pieces,
            writing: writing.boxed(),
        })
    }
}

/// The way from a thread that writes to those who read.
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
