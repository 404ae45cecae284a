//! Serves the restic repositories that hold the backups of sticky volumes. A node relays their encrypted files between the
//! destination and an agent. The agent has access only while it runs a step of a volume job, such as a backup.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use base64::Engine as _;
use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_aws::exception::Exception;
use quorate_blobstore::{Blob, BlobError, sha256};
use quorate_core::State;
use quorate_operations::admin::VolumeRepositoryFiles;
use quorate_proto::agent::volume_repositories_server::{
    VolumeRepositories, VolumeRepositoriesServer,
};
use quorate_proto::agent::{FileCheck, RepositoryData, RepositoryFile, RepositoryListing};
use quorate_services::security::Machine;
use quorate_services::volumes::destinations::Address;
use quorate_services::volumes::repository::{
    CONFIG, DAMAGED, DIRECTORIES, LOCKS, Location, Read, StoredFiles, check_room, damaged_path,
    layout,
};
use quorate_services::volumes::rows::JobPhase;
use quorate_services::volumes::steps::{self, RepositoryAccess};
use quorate_services::{Caller, Operation};
use tonic::{Code, Request, Response, Status};

use super::{Registry, exception};
use crate::backups::destination::{
    DestinationClient, FILE_MAX_BYTES, TRANSIENT, blocking, if_present, io_error, is_intact,
};
use crate::security::Connection;

const READ_MAX_BYTES: u64 = 2 << 20;

type Reply<T> = Result<Response<T>, Status>;

pub(super) struct Repositories {
    registry: Arc<Registry>,
}

pub(super) fn service(registry: Arc<Registry>) -> VolumeRepositoriesServer<Repositories> {
    VolumeRepositoriesServer::new(Repositories { registry })
        .max_decoding_message_size(FILE_MAX_BYTES)
}

fn status(error: Exception) -> Status {
    if error.kind() == quorate_aws::exception::Kind::LimitExceeded {
        Status::resource_exhausted(error.message())
    } else {
        Status::unavailable(error.message())
    }
}

/// The path of a repository's file at its destination.
pub(super) fn stored_path(repository: &str, path: &str) -> io::Result<String> {
    Ok(format!(
        "{repository}/{}",
        layout(path).ok_or(ErrorKind::InvalidInput)?
    ))
}

fn no_such_path() -> Status {
    Status::invalid_argument("a repository has no such path")
}

impl Repositories {
    /// The agent's access according to `state`, which may be stale.
    fn known_access(
        &self,
        state: &State,
        request: &Request<RepositoryFile>,
    ) -> Option<RepositoryAccess> {
        let machine = Machine::find(state, &Connection::key(request)?.fingerprint())
            .filter(|it| !it.is_revoked(state))?;
        steps::access(
            state,
            self.registry.executor.keychain(),
            machine.instance,
            request.get_ref(),
        )
    }

    /// Checks the agent's access after a read barrier, so that an agent whose step has ended cannot change anything.
    async fn access(
        &self,
        request: &Request<RepositoryFile>,
        is_allowed: fn(&RepositoryAccess, &str) -> bool,
    ) -> Result<RepositoryAccess, Status> {
        let state = self.registry.current_state().await.map_err(status)?;
        self.known_access(&state, request)
            .filter(|access| is_allowed(access, &request.get_ref().path))
            .ok_or_else(|| Status::permission_denied("this agent has no step that allows that"))
    }

    fn failed(&self) -> impl Fn(io::Error) -> Status {
        |error| {
            let code = match error.kind() {
                ErrorKind::NotFound => Code::NotFound,
                ErrorKind::InvalidInput => Code::InvalidArgument,
                TRANSIENT => Code::Unavailable,
                _ => Code::FailedPrecondition,
            };
            Status::new(
                code,
                format!("on node {}, {error}", self.registry.consensus.node()),
            )
        }
    }
}

#[tonic::async_trait]
impl VolumeRepositories for Repositories {
    async fn list(&self, request: Request<RepositoryFile>) -> Reply<RepositoryListing> {
        let location = self.access(&request, |_, _| true).await?.location;
        let path = request.get_ref().path.as_str();
        if ![CONFIG, LOCKS, DAMAGED].contains(&path) && !DIRECTORIES.contains(&path) {
            return Err(no_such_path());
        }
        let state = self.registry.consensus.state();
        let mut sizes = self
            .registry
            .list_files(&state, &location, path)
            .await
            .map_err(self.failed())?;
        if let Location::BlobStore(files) = location
            && path == DAMAGED
        {
            let set_aside = self.registry.store.damaged_files().await?;
            sizes.extend(
                files
                    .lost_packs(&state)
                    .iter()
                    .filter_map(|(path, digest)| {
                        Some((damaged_path(path), *set_aside.get(digest)?))
                    }),
            );
        }
        Ok(Response::new(RepositoryListing { sizes }))
    }

    async fn read(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let file = request.get_ref();
        let state = self.registry.consensus.state();
        let is_known = |access: &RepositoryAccess| !matches!(&access.location, Location::BlobStore(files) if files.get(&state, &file.path).is_none());
        let access = match self.known_access(&state, &request).filter(is_known) {
            Some(known) => known,
            None => self.access(&request, |_, _| true).await?,
        };
        let range = file.start
            ..file
                .end
                .clamp(file.start, file.start.saturating_add(READ_MAX_BYTES));
        let data = self
            .registry
            .read_file(&access.location, &file.path, range)
            .await
            .map_err(self.failed())?;
        Ok(Response::new(RepositoryData { data }))
    }

    async fn write(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let access = self
            .access(&request, RepositoryAccess::allows_writing)
            .await?;
        let registry = &self.registry;
        let RepositoryFile { path, data, .. } = request.into_inner();
        layout(&path).ok_or_else(no_such_path)?;
        match &access.location {
            Location::BlobStore(files) => {
                let digest = match path.split_once('/') {
                    Some((_, hash)) => format!("sha256:{hash}")
                        .parse()
                        .map_err(|_| no_such_path())?,
                    None => sha256(&data),
                };
                if access.phase != JobPhase::Pruning {
                    check_room(&registry.consensus.state(), files, data.len() as u64)
                        .map_err(Status::resource_exhausted)?;
                    registry
                        .store
                        .check_room_for_backup(data.len() as u64)
                        .await?;
                }
                let blob = registry.store.put(&digest, data).await?;
                registry
                    .commit(&Caller::default(), |cx, changes| {
                        files.record(cx.state, &path, (&digest, &blob), changes)
                    })
                    .await
                    .map_err(status)?;
            }
            Location::External(address, repository) => {
                let written = async {
                    let store = registry.store_with(address, repository, &path).await?;
                    if path.starts_with("snapshots/") {
                        store.describe(&access.descriptor).await?;
                    }
                    store.write(&stored_path(repository, &path)?, data).await
                };
                written.await.map_err(self.failed())?;
            }
        }
        Ok(Response::new(RepositoryData::default()))
    }

    async fn remove(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let location = self
            .access(&request, RepositoryAccess::allows_removing)
            .await?
            .location;
        let path = &request.get_ref().path;
        layout(path).ok_or_else(no_such_path)?;
        match &location {
            Location::BlobStore(files) => self
                .registry
                .commit(&Caller::default(), |_, changes| {
                    files.remove(path, changes);
                    Ok(())
                })
                .await
                .map_err(status)?,
            Location::External(address, repository) => {
                let removed = async {
                    self.registry
                        .store_with(address, repository, path)
                        .await?
                        .remove(&stored_path(repository, path)?)
                        .await
                };
                if !removed.await.map_err(self.failed())? {
                    return Err(Status::permission_denied(format!(
                        "the destination does not allow deleting {path}"
                    )));
                }
            }
        }
        Ok(Response::new(RepositoryData::default()))
    }

    async fn set_aside(&self, request: Request<RepositoryFile>) -> Reply<FileCheck> {
        let is_content = |_: &RepositoryAccess, path: &str| {
            path.split_once('/')
                .is_some_and(|(directory, _)| DIRECTORIES.contains(&directory))
        };
        let access = self.access(&request, is_content).await?;
        let is_damaged = self
            .registry
            .set_aside_if_damaged(&access, &request.get_ref().path)
            .await
            .map_err(self.failed())?;
        Ok(Response::new(FileCheck { is_damaged }))
    }
}

impl Registry {
    /// Opens a repository's destination. A directory must already contain the repository: if the nodes had different directories,
    /// each would get only a part of it.
    async fn store_with(
        &self,
        address: &Address,
        repository: &str,
        path: &str,
    ) -> io::Result<Arc<DestinationClient>> {
        let store = self.destinations.open(address)?;
        if let Address::Directory(root) = address
            && path != CONFIG
            && store
                .size(&stored_path(repository, CONFIG)?)
                .await?
                .is_none()
        {
            return Err(io::Error::other(format!(
                "the directory {} lacks the repository; mount the same directory on every node",
                root.display()
            )));
        }
        Ok(store)
    }

    /// The sizes of a repository's `config`, or of the files in one of its directories.
    pub(super) async fn list_files(
        &self,
        state: &State,
        location: &Location,
        path: &str,
    ) -> io::Result<BTreeMap<String, u64>> {
        match location {
            Location::BlobStore(files) => Ok(files.list(state, path)),
            Location::External(address, repository) => {
                let store = self.store_with(address, repository, path).await?;
                match path {
                    CONFIG => Ok(BTreeMap::from_iter(
                        store
                            .size(&stored_path(repository, CONFIG)?)
                            .await?
                            .map(|size| (CONFIG.to_owned(), size)),
                    )),
                    _ => store.list_repository(repository, path).await,
                }
            }
        }
    }

    async fn read_file(
        &self,
        location: &Location,
        path: &str,
        range: Range<u64>,
    ) -> io::Result<Bytes> {
        match location {
            Location::BlobStore(files) => {
                self.read_stored(files, path, range).await.map_err(io_error)
            }
            Location::External(address, repository) => {
                self.store_with(address, repository, path)
                    .await?
                    .read(&stored_path(repository, path)?, range)
                    .await
            }
        }
    }

    /// A whole file of a repository, and whether it is intact.
    pub(super) async fn read_checked(
        &self,
        location: &Location,
        path: &str,
    ) -> io::Result<(bool, Bytes)> {
        let data = self
            .read_file(location, path, 0..FILE_MAX_BYTES as u64)
            .await?;
        let path = path.to_owned();
        blocking(move || Ok((is_intact(&path, &data), data))).await
    }

    /// Returns whether the file is damaged. The node decides that, so that no agent can take an intact file out of a repository.
    async fn set_aside_if_damaged(
        &self,
        access: &RepositoryAccess,
        path: &str,
    ) -> io::Result<bool> {
        let Some((false, data)) = if_present(self.read_checked(&access.location, path).await)?
        else {
            return Ok(false);
        };
        tracing::error!(
            repository = access.descriptor.path(),
            path,
            "a file of a volume's backups is damaged"
        );
        match &access.location {
            _ if !access.may_change => {}
            Location::External(address, repository) => {
                let store = self.destinations.open(address)?;
                store
                    .write(&stored_path(repository, &damaged_path(path))?, data)
                    .await?;
                store.remove(&stored_path(repository, path)?).await?;
            }
            // A node sets its own damaged file aside after serving it, and another node may have an intact copy.
            Location::BlobStore(files) => self
                .commit(&Caller::default(), |cx, changes| {
                    let blob = files
                        .get(cx.state, path)
                        .and_then(|(digest, _)| cx.state.table().read::<Blob>(digest.as_str()));
                    if blob.is_some_and(|it| it.is_in_bucket()) {
                        files.set_aside(cx.state, path, changes);
                    }
                    Ok(())
                })
                .await
                .map_err(|why| io::Error::new(TRANSIENT, why.message()))?,
        }
        Ok(true)
    }

    async fn read_stored(
        &self,
        files: &StoredFiles,
        path: &str,
        range: Range<u64>,
    ) -> Result<Bytes, BlobError> {
        let state = self.consensus.state();
        let Some((digest, size)) = files.get(&state, path) else {
            let lost = files
                .lost_packs(&state)
                .into_iter()
                .find(|(lost, _)| damaged_path(lost) == path);
            let (_, digest) = lost.ok_or_else(|| {
                BlobError::NotFound(format!("the file {path} of the repository is missing"))
            })?;
            return self.store.read_damaged(digest, range).await;
        };
        drop(state);
        let content = self
            .store
            .read(&digest, size, range.start.min(size)..range.end.min(size))
            .await?;
        Ok(content.try_collect::<Vec<_>>().await?.concat().into())
    }

    /// Implements `ReadVolumeRepository`.
    pub(super) async fn export(
        &self,
        operation: &Operation,
        request: &crate::executor::Request,
    ) -> Result<Bytes, Exception> {
        let response = match self.executor.authorized(operation, request, Read::of)? {
            Read::List(list) => list,
            Read::File { files, path, start } => VolumeRepositoryFiles {
                data: base64::engine::general_purpose::STANDARD.encode(
                    self.read_stored(&files, &path, start..start + READ_MAX_BYTES)
                        .await
                        .map_err(exception)?,
                ),
                ..VolumeRepositoryFiles::default()
            },
        };
        Ok(quorate_services::json_body(&response))
    }
}
