//! The image registry: the OCI distribution API and the pulls of agents, over the blob store and the records of `quorate_services::ecr`.
//!
//! The node that receives a push stores the bytes, computes the change after a read barrier, and submits it as a transaction.
//! This module opens no sockets for that, so the simulation runs it too.

mod agents;
mod blobs;
mod destinations;
mod error;
mod manifests;
mod off_site;
mod repositories;
mod route;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use quorate_aws::exception::Exception;
use quorate_blobstore::{BlobError, BlobStore};
use quorate_core::{Item, State};
use quorate_raft::Consensus;
use quorate_services::ecr::images::{self, BatchGet};
use quorate_services::ecr::names::{ALIASES_MAX, is_known_host};
use quorate_services::ecr::push::Push;
use quorate_services::ecr::rows::{self, Image};
use quorate_services::records::Changes;
use quorate_services::{Caller, Context, Intent, Operation};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub(crate) use self::error::{RegistryError, exception};
pub use self::route::{Body, Response};
use crate::entropy;
use crate::executor::{Executor, Request};

/// The timeout of a barrier, or of all attempts at a commit. It is longer than an election.
const RAFT_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest random pause after a conflict with another push.
const CONFLICT_PAUSE_MS: u128 = 50;
/// Manifests that are held in memory at once, of up to 4 MiB each.
const MANIFESTS_MAX: usize = 32;

/// One node's registry.
pub struct Registry {
    consensus: Consensus,
    executor: Executor,
    pub(crate) store: Arc<BlobStore>,
    manifests: Semaphore,
    destinations: destinations::Destinations,
}

impl Registry {
    pub(crate) fn new(consensus: Consensus, executor: Executor, store: Arc<BlobStore>) -> Self {
        Self {
            consensus,
            executor,
            store,
            manifests: Semaphore::new(MANIFESTS_MAX),
            destinations: Default::default(),
        }
    }

    /// A state with every acknowledged write.
    pub(crate) async fn current_state(&self) -> Result<Arc<State>, Exception> {
        let passed = self.consensus.barrier(Instant::now() + RAFT_TIMEOUT).await;
        passed.map_err(|error| {
            Exception::server(format!(
                "The control plane cannot answer: {error}. Try again."
            ))
        })?;
        Ok(self.consensus.state())
    }

    /// Commits the changes that `decide` computes from the current state. After a conflict with another transaction, `decide` runs again.
    async fn commit(
        &self,
        caller: &Caller,
        decide: impl Fn(&Context<'_>, &mut Changes) -> Result<(), Exception>,
    ) -> Result<(), Exception> {
        let deadline = Instant::now() + RAFT_TIMEOUT;
        while Instant::now() < deadline {
            let (state, mut changes) = (self.current_state().await?, Changes::default());
            decide(&self.executor.context_of(&state, caller), &mut changes)?;
            if changes.is_empty() {
                return Ok(());
            }
            let command = changes.into_command();
            let intent = Intent::Change(command.clone());
            quorate_services::quotas::check(&state, &intent)?;
            // Quorate's own writes have no caller. They include backups, which must not depend on a cluster's other resources.
            if !caller.arn.is_empty() {
                quorate_services::quotas::check_shares(&state, &intent)?;
            }
            let item = Item {
                request: entropy::mint().request(),
                command,
                by: Some(caller.arn.as_str().into()),
            };
            let proposed = Box::pin(self.consensus.submit(vec![item], deadline)).await;
            let proposed = proposed.map_err(|error| {
                Exception::server(format!(
                    "The change may not have been made: {error}. Try again."
                ))
            })?;
            if proposed.outcomes.iter().all(Result::is_ok) {
                return Ok(());
            }
            sleep(Duration::from_millis(
                (entropy::number() % CONFLICT_PAUSE_MS) as u64,
            ))
            .await;
        }
        Err(Exception::throttled())
    }

    async fn push(&self, caller: &Caller, push: &Push) -> Result<(), Exception> {
        push.check(&self.executor.context_of(&self.consensus.state(), caller))?;
        let stored = self
            .store
            .put(&push.digest, push.bytes.clone())
            .await
            .map_err(exception)?;
        let architecture = self.architecture(push).await;
        self.commit(caller, |cx, changes| {
            push.record(cx, &stored, architecture.as_deref(), changes)
        })
        .await
    }

    /// Reads the CPU architecture from an image's configuration. Returns `None` for an index and for an artifact.
    async fn architecture(&self, push: &Push) -> Option<String> {
        const CONFIG_BYTES_MAX: u64 = 1 << 20;
        const NAME_BYTES_MAX: usize = 32;
        #[derive(serde::Deserialize)]
        struct Config {
            architecture: String,
        }
        let config = push
            .manifest
            .config
            .as_ref()
            .filter(|it| it.size <= CONFIG_BYTES_MAX)?;
        let content = self
            .store
            .read(&config.digest, config.size, 0..config.size)
            .await
            .ok()?;
        let bytes = content.try_collect::<Vec<_>>().await.ok()?.concat();
        let name = serde_json::from_slice::<Config>(&bytes).ok()?.architecture;
        let is_name = (1..=NAME_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|it| it.is_ascii_alphanumeric());
        is_name.then_some(name)
    }

    /// Reads a manifest and verifies its digest. A client that pulls by tag has no digest to verify it with.
    async fn manifest(&self, image: &Image) -> Result<Bytes, BlobError> {
        let content = self
            .store
            .read(&image.digest, image.manifest_bytes, 0..image.manifest_bytes)
            .await?;
        let bytes = content.try_collect::<Vec<_>>().await?.concat();
        if image.digest.is_sha256() && quorate_blobstore::sha256(&bytes) != image.digest {
            return Err(BlobError::Unavailable(format!(
                "this node's copy of {} is damaged; try again, or push the image again",
                image.digest
            )));
        }
        Ok(bytes.into())
    }

    /// Executes the operations of `Handler::Manifests`. The caller has waited for a barrier.
    pub(crate) async fn answer(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Bytes, Exception> {
        // A slow destination must not hold up the pulls of images.
        if operation.name == "RefreshVolumeBackups" {
            return Box::pin(self.refresh_backups(operation, request)).await;
        }
        let _turn = self.manifests.acquire().await;
        if operation.name == "ReadVolumeRepository" {
            return self.export(operation, request).await;
        }
        if operation.name == "CheckBackupDestination" {
            return Box::pin(self.check_destination(operation, request)).await;
        }
        if operation.name == "PutImage" {
            let (push, response) = self.executor.authorized(operation, request, images::put)?;
            return self.push(&request.caller, &push).await.map(|()| response);
        }
        let (batch, mut manifests) = (
            self.executor.authorized(operation, request, BatchGet::of)?,
            Vec::new(),
        );
        for image in &batch.images {
            manifests.push(self.manifest(image).await.map_err(exception)?);
        }
        Ok(batch.respond(&manifests))
    }

    /// The registry host to return to a client that used the host `called`. The result must also work in a task definition. So if
    /// `is_own` confirms that `called` names this node, it is recorded as an alias. Other unknown hosts are only the client's
    /// claim, and are ignored.
    pub(crate) async fn public_host(
        &self,
        called: &str,
        is_own: impl FnOnce() -> bool,
    ) -> Option<String> {
        let state = self.consensus.state();
        let add_alias = |cx: &Context<'_>, changes: &mut Changes| {
            let mut settings = rows::settings(cx.state);
            settings.data.aliases.insert(called.to_owned());
            changes.put(&settings);
            Ok(())
        };
        let settings = rows::settings(&state).data;
        let has_room = settings.aliases.len() < ALIASES_MAX / 2;
        let is_known = is_known_host(&state, self.executor.arn_scope(), called)
            || has_room && is_own() && self.commit(&Caller::default(), add_alias).await.is_ok();
        let own_address = || Some(state.node(self.consensus.node())?.api_address.clone());
        settings
            .host
            .or_else(|| is_known.then(|| called.to_owned()))
            .or_else(own_address)
    }
}
