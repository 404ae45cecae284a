//! Accesses a backup repository's files through a node, because the agent has no credentials for the backup destination.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::agent::RepositoryFile;
use quorate_proto::agent::volume_repositories_client::VolumeRepositoriesClient;
use quorate_volumes::{Progress, Storage};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response, Status};

use crate::connection::channel::Wire;
use crate::connection::transfers::Nodes;

/// Timeout for one call. It allows for one pack file at about 75 kbit/s.
const CALL_LIMIT: Duration = Duration::from_mins(30);
/// How long a failing call is retried. This exceeds the time for an election and a new session.
const RETRY_FOR: Duration = Duration::from_secs(90);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The response size limit. It fits the listing of a 10 TiB repository.
const RESPONSE_MAX_BYTES: usize = 64 << 20;

type Client = VolumeRepositoriesClient<Wire>;

pub(super) struct NodeStorage {
    pub(super) nodes: Arc<Nodes>,
    pub(super) runtime: Handle,
    pub(super) progress: Arc<Progress>,
    /// Names the step and the volume.
    pub(super) scope: RepositoryFile,
}

impl NodeStorage {
    fn file(&self, path: &str) -> RepositoryFile {
        RepositoryFile {
            path: path.to_owned(),
            ..self.scope.clone()
        }
    }

    fn call<T>(
        &self,
        call: impl AsyncFn(&mut Client) -> Result<Response<T>, Status>,
    ) -> io::Result<T> {
        let mut failing_since = None;
        loop {
            self.progress.check()?;
            let status = match self.runtime.block_on(self.attempt(&call)) {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            let is_final = matches!(
                status.code(),
                Code::NotFound
                    | Code::PermissionDenied
                    | Code::ResourceExhausted
                    | Code::InvalidArgument
                    | Code::OutOfRange
                    | Code::FailedPrecondition
                    | Code::Unimplemented
            );
            if is_final || failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_FOR {
                let kind = match status.code() {
                    Code::NotFound => io::ErrorKind::NotFound,
                    Code::PermissionDenied => io::ErrorKind::PermissionDenied,
                    Code::InvalidArgument | Code::Unimplemented => io::ErrorKind::Unsupported,
                    _ => io::ErrorKind::Other,
                };
                return Err(io::Error::new(kind, status.message().to_owned()));
            }
            *self.nodes.wire.blocking_lock() = None;
            self.runtime.block_on(async { sleep(RETRY_PAUSE).await });
        }
    }

    /// Makes one attempt, which is abandoned if the agent's session moves to another node.
    async fn attempt<T>(
        &self,
        call: &impl AsyncFn(&mut Client) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let current = || {
            self.nodes
                .contact
                .borrow()
                .as_ref()
                .map(|it| it.address.clone())
        };
        let address =
            current().ok_or_else(|| Status::unavailable("the agent is not connected to a node"))?;
        let mut client = Client::new(self.nodes.wire(address.clone()).await?)
            .max_decoding_message_size(RESPONSE_MAX_BYTES);
        let obsolete = async {
            while self.progress.check().is_ok() && current().is_none_or(|now| now == address) {
                sleep(RETRY_PAUSE).await;
            }
        };
        tokio::select! {
            result = Box::pin(call(&mut client)) => result,
            _ = timeout(CALL_LIMIT, obsolete) => Err(Status::unavailable("the node did not answer")),
        }
    }
}

impl Storage for NodeStorage {
    fn list(&self, path: &str) -> io::Result<BTreeMap<String, u64>> {
        Ok(self
            .call(async |client| client.list(self.file(path)).await)?
            .sizes)
    }

    fn set_aside(&self, path: &str) -> io::Result<bool> {
        Ok(self
            .call(async |client| client.set_aside(self.file(path)).await)?
            .is_damaged)
    }

    fn read(&self, path: &str, Range { start, end }: Range<u64>) -> io::Result<Bytes> {
        Ok(self
            .call(async |client| {
                client
                    .read(RepositoryFile {
                        start,
                        end,
                        ..self.file(path)
                    })
                    .await
            })?
            .data)
    }

    fn write(&self, path: &str, data: Bytes) -> io::Result<()> {
        self.call(async |client| {
            client
                .write(RepositoryFile {
                    data: data.clone(),
                    ..self.file(path)
                })
                .await
        })
        .map(drop)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.call(async |client| client.remove(self.file(path)).await)
            .map(drop)
    }
}
