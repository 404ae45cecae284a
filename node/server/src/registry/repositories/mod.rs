//! The restic repositories of sticky volumes. A node passes their encrypted files between the destination and an agent that has a step.

mod directory;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use quorate_api::security::Machine;
use quorate_api::volumes::repository::{
    BucketAccess, CONFIG, DIRECTORIES, Location, Read, StoredFiles, check_room, from_layout, layout,
};
use quorate_api::volumes::rows::Phase;
use quorate_api::volumes::steps;
use quorate_api::{Caller, Operation};
use quorate_aws::exception::Exception;
use quorate_blobstore::{BlobError, Bucket, BucketSettings, sha256};
use quorate_core::State;
use quorate_proto::agent::volume_repositories_server::{
    VolumeRepositories, VolumeRepositoriesServer,
};
use quorate_proto::agent::{RepositoryData, RepositoryFile, RepositoryListing};
use quorate_responses::admin::VolumeRepositoryFiles;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use self::directory::Directory;
use super::{Registry, exception};
use crate::security::Connection;

/// Packs have 16 MiB, but the tree of one directory is never split. This allows about 800 GiB in it.
const FILE_MAX_BYTES: usize = 256 << 20;
const READ_MAX_BYTES: u64 = 2 << 20;
const CHECK_WAIT: Duration = Duration::from_secs(8);
const BUCKETS_KEPT: usize = 16;
/// A network file system that hangs must not take all blocking threads.
const DIRECTORY_CALLS_MAX: usize = 8;
const DIRECTORY_WAIT: Duration = Duration::from_secs(60);

type Reply<T> = Result<Response<T>, Status>;

pub(super) struct Repositories {
    registry: Arc<Registry>,
    /// Each keeps its connections.
    buckets: Mutex<Vec<(BucketAccess, Arc<Bucket>)>>,
    directory_calls: Arc<Semaphore>,
}

pub(super) fn service(registry: Arc<Registry>) -> VolumeRepositoriesServer<Repositories> {
    VolumeRepositoriesServer::new(Repositories {
        registry,
        buckets: Mutex::default(),
        directory_calls: Arc::new(Semaphore::new(DIRECTORY_CALLS_MAX)),
    })
    .max_decoding_message_size(FILE_MAX_BYTES)
}

fn status(error: Exception) -> Status {
    if error.kind() == quorate_aws::exception::Kind::LimitExceeded {
        Status::resource_exhausted(error.message())
    } else {
        Status::unavailable(error.message())
    }
}

fn open_bucket(access: &BucketAccess) -> Result<Bucket, String> {
    Bucket::new(&BucketSettings {
        url: &access.url,
        region: &access.region,
        access_key: (&access.access_key.0, &access.access_key.1),
    })
}

fn may_write(phase: Phase) -> bool {
    matches!(phase, Phase::Copying | Phase::BackingUp | Phase::Pruning)
}

fn no_such_path() -> Status {
    Status::invalid_argument("a repository has no such path")
}

impl Repositories {
    /// By the state of this node.
    fn known_access(
        &self,
        state: &State,
        request: &Request<RepositoryFile>,
    ) -> Option<(Location, Phase)> {
        let machine = Machine::find(state, &Connection::key(request)?.fingerprint())
            .filter(|it| !it.is_revoked(state))?;
        steps::access(
            state,
            self.registry.executor.keychain(),
            machine.instance,
            request.get_ref(),
        )
    }

    /// Linearizable, so that an agent whose step is over changes nothing.
    async fn access(
        &self,
        request: &Request<RepositoryFile>,
        is_allowed: fn(Phase) -> bool,
    ) -> Result<(Location, Phase), Status> {
        let state = self.registry.current_state().await.map_err(status)?;
        self.known_access(&state, request)
            .filter(|(_, phase)| is_allowed(*phase))
            .ok_or_else(|| Status::permission_denied("this agent has no step that allows that"))
    }

    fn bucket(&self, access: BucketAccess) -> Result<Arc<Bucket>, Status> {
        let mut buckets = self.buckets.lock();
        if let Some((_, bucket)) = buckets.iter().find(|it| it.0 == access) {
            return Ok(Arc::clone(bucket));
        }
        let bucket = Arc::new(open_bucket(&access).map_err(Status::failed_precondition)?);
        buckets.insert(0, (access, Arc::clone(&bucket)));
        buckets.truncate(BUCKETS_KEPT);
        Ok(bucket)
    }

    async fn in_directory<T: Send + 'static>(
        &self,
        directory: Directory,
        work: impl FnOnce(&Directory) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, Status> {
        let (consensus, shown) = (
            &self.registry.consensus,
            directory.root.display().to_string(),
        );
        let working = async {
            let turn = Arc::clone(&self.directory_calls).acquire_owned().await;
            consensus
                .spawn_blocking(move || (work(&directory), turn).0)
                .await?
        };
        let result = timeout(DIRECTORY_WAIT, working)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        result.map_err(|error| {
            Status::failed_precondition(format!(
                "the directory {shown} on node {}: {error}",
                consensus.node()
            ))
        })
    }
}

#[tonic::async_trait]
impl VolumeRepositories for Repositories {
    async fn list(&self, request: Request<RepositoryFile>) -> Reply<RepositoryListing> {
        let ((location, _), path) = (
            self.access(&request, |_| true).await?,
            request.into_inner().path,
        );
        if path != CONFIG && !DIRECTORIES.contains(&&*path) {
            return Err(no_such_path());
        }
        let sizes = match location {
            Location::BlobStore(files) => files.list(&self.registry.consensus.state(), &path),
            Location::Bucket(access, below) => {
                let found = self
                    .bucket(access)?
                    .sizes(&format!("{below}/{path}"), path != CONFIG)
                    .await?;
                found
                    .iter()
                    .filter_map(|(name, size)| {
                        Some((from_layout(name.get(below.len() + 1..)?)?, *size))
                    })
                    .collect()
            }
            Location::Directory(root, below) => {
                self.in_directory(Directory { root, below }, move |it| it.list(&path))
                    .await?
            }
        };
        Ok(Response::new(RepositoryListing { sizes }))
    }

    async fn read(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let (file, state) = (request.get_ref(), self.registry.consensus.state());
        let is_known = |location: &Location| !matches!(location, Location::BlobStore(files) if files.get(&state, &file.path).is_none());
        let (location, _) = match self
            .known_access(&state, &request)
            .filter(|(location, _)| is_known(location))
        {
            Some(known) => known,
            None => self.access(&request, |_| true).await?,
        };
        let (stored, range) = (
            layout(&file.path).ok_or_else(no_such_path)?,
            file.start
                ..file
                    .end
                    .clamp(file.start, file.start.saturating_add(READ_MAX_BYTES)),
        );
        let data = match location {
            Location::BlobStore(files) => {
                self.registry.read_stored(&files, &file.path, range).await?
            }
            Location::Bucket(access, below) => {
                self.bucket(access)?
                    .get(&format!("{below}/{stored}"), range)
                    .await?
            }
            Location::Directory(root, below) => {
                self.in_directory(Directory { root, below }, move |it| it.read(&stored, range))
                    .await?
            }
        };
        Ok(Response::new(RepositoryData { data }))
    }

    async fn write(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let (location, phase) = self.access(&request, may_write).await?;
        let (registry, RepositoryFile { path, data, .. }) = (&self.registry, request.into_inner());
        let stored = layout(&path).ok_or_else(no_such_path)?;
        let digest = match path.split_once('/') {
            Some((_, hash)) => format!("sha256:{hash}")
                .parse()
                .map_err(|_| no_such_path())?,
            None => sha256(&data),
        };
        match location {
            Location::BlobStore(files) => {
                if phase != Phase::Pruning {
                    check_room(&registry.consensus.state(), data.len() as u64)
                        .map_err(Status::resource_exhausted)?;
                }
                let blob = registry.store.put(&digest, data).await?;
                registry
                    .commit(&Caller::default(), |cx, changes| {
                        files.record(cx.state, &path, (&digest, &blob), changes)
                    })
                    .await
                    .map_err(status)?;
            }
            Location::Bucket(access, below) => {
                self.bucket(access)?
                    .put(&format!("{below}/{stored}"), data)
                    .await?;
            }
            Location::Directory(root, below) => {
                self.in_directory(Directory { root, below }, move |it| {
                    it.write(&stored, &data)
                })
                .await?;
            }
        }
        Ok(Response::new(RepositoryData::default()))
    }

    async fn remove(&self, request: Request<RepositoryFile>) -> Reply<RepositoryData> {
        let ((location, _), path) = (
            self.access(
                &request,
                if request.get_ref().path.starts_with("index/") {
                    may_write
                } else {
                    |phase| phase == Phase::Pruning
                },
            )
            .await?,
            request.into_inner().path,
        );
        let stored = layout(&path).ok_or_else(no_such_path)?;
        match location {
            Location::BlobStore(files) => self
                .registry
                .commit(&Caller::default(), |_, changes| {
                    files.remove(&path, changes);
                    Ok(())
                })
                .await
                .map_err(status)?,
            Location::Bucket(access, below) => {
                self.bucket(access)?
                    .remove(&format!("{below}/{stored}"))
                    .await?;
            }
            Location::Directory(root, below) => {
                self.in_directory(Directory { root, below }, move |it| it.remove(&stored))
                    .await?;
            }
        }
        Ok(Response::new(RepositoryData::default()))
    }
}

impl Registry {
    async fn read_stored(
        &self,
        files: &StoredFiles,
        path: &str,
        range: Range<u64>,
    ) -> Result<Bytes, BlobError> {
        let (digest, size) = files.get(&self.consensus.state(), path).ok_or_else(|| {
            BlobError::NotFound(format!("the file {path} of the repository is missing"))
        })?;
        let content = self
            .store
            .read(&digest, size, range.start.min(size)..range.end.min(size))
            .await?;
        Ok(content.try_collect::<Vec<_>>().await?.concat().into())
    }

    /// CheckBackupDestination: writes, lists and deletes a file.
    pub(super) async fn check_destination(
        &self,
        operation: &Operation,
        request: &crate::executor::Request,
    ) -> Result<Bytes, Exception> {
        let location = self.executor.authorized(
            operation,
            request,
            quorate_api::volumes::destinations::to_check,
        )?;
        let attempt = async {
            match location {
                Location::BlobStore(_) => {}
                Location::Bucket(access, name) => {
                    let bucket = open_bucket(&access)?;
                    bucket.put(&name, Bytes::new()).await?;
                    bucket.sizes(&name, true).await?;
                    bucket.remove(&name).await?;
                }
                Location::Directory(root, below) => {
                    self.consensus
                        .spawn_blocking(move || Directory { root, below }.check())
                        .await??;
                }
            }
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
        };
        let result = timeout(CHECK_WAIT, attempt)
            .await
            .unwrap_or_else(|late| Err(late.into()));
        result.map(|()| Bytes::from_static(b"{}")).map_err(|why| Exception::client(format!("Node {} cannot write to the destination. Check its URL or path, and the key. The cause: {:.600}", self.consensus.node(), why.to_string())))
    }

    /// ReadVolumeRepository.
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
        Ok(quorate_api::json_body(&response))
    }
}
