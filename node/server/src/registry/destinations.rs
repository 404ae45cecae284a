//! Checks a new destination, and lists the backups at the existing destinations.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_aws::exception::Exception;
use quorate_controllers::destinations::Work;
use quorate_core::State;
use quorate_core::restoration::Mode;
use quorate_operations::admin;
use quorate_services::records::{Changes, Record};
use quorate_services::volumes::destinations::{self, Address, Destination};
use quorate_services::volumes::listing::{self, Listed};
use quorate_services::volumes::off_site;
use quorate_services::volumes::ownership::Descriptor;
use quorate_services::volumes::rows::{Backup, Volume};
use quorate_services::{Caller, Operation};
use tokio::time::timeout;

use super::Registry;
use crate::backups::destination::{DestinationClient, SMALL_FILE_MAX_BYTES, if_present};
use crate::executor::Request;

/// The timeout of work that an API caller waits for.
const CALL_LIMIT: Duration = Duration::from_secs(8);
const LISTING_LIMIT: Duration = Duration::from_mins(10);
/// The next attempt does not send again what has arrived, so even a slow first backup completes.
const WORK_LIMIT: Duration = Duration::from_hours(6);
const STORES_KEPT: usize = 16;
/// The most cached snapshots, which take about 50 MiB. At a destination that forbids deletion, snapshots accumulate forever.
const SNAPSHOTS_KEPT: usize = 100_000;

/// What a node remembers about destinations, to save requests.
#[derive(Default)]
pub(super) struct Destinations {
    /// The clients of recently used destinations. Each client keeps its connections open.
    stores: Mutex<Vec<(Address, Arc<DestinationClient>)>>,
    /// The decoded snapshots, by their paths. A snapshot never changes.
    snapshots: Mutex<BTreeMap<String, Backup>>,
}

impl Destinations {
    pub(super) fn open(&self, address: &Address) -> io::Result<Arc<DestinationClient>> {
        let mut stores = self.stores.lock();
        if let Some((_, store)) = stores.iter().find(|it| it.0 == *address) {
            return Ok(Arc::clone(store));
        }
        let store = Arc::new(DestinationClient::open(address)?);
        stores.insert(0, (address.clone(), Arc::clone(&store)));
        stores.truncate(STORES_KEPT);
        Ok(store)
    }

    /// Reads and decodes a restic snapshot. Returns `None` if the file is gone, is damaged, or was not written by a backup job.
    async fn snapshot(
        &self,
        store: &DestinationClient,
        path: String,
        password: &str,
    ) -> io::Result<Option<Backup>> {
        if let Some(known) = self.snapshots.lock().get(&path) {
            return Ok(Some(known.clone()));
        }
        let file = if_present(store.read(&path, 0..SMALL_FILE_MAX_BYTES).await)?;
        let backup = file
            .and_then(|it| quorate_volumes::read_snapshot(password, &it))
            .and_then(listing::backup_of);
        let mut known = self.snapshots.lock();
        if known.len() >= SNAPSHOTS_KEPT {
            known.pop_first();
        }
        known.extend(backup.clone().map(|it| (path, it)));
        Ok(backup)
    }
}

pub(super) fn failed(why: Exception) -> io::Error {
    io::Error::other(why.message())
}

impl Registry {
    /// Carries out a call of the controller `destinations`, as long as this node leads.
    pub(crate) async fn work_at_destination(&self, work: &Work) {
        let working = async {
            match work {
                Work::List(name) => self.list_destination(name, None).await,
                Work::SendOffSite => Box::pin(self.send_off_site()).await,
            }
        };
        let mut leadership = self.consensus.leadership();
        tokio::select! {
            result = Box::pin(working) => if let Err(error) = result {
                tracing::warn!(?work, error = error.message(), "the result of work at a destination was not recorded");
            },
            _ = leadership.wait_for(|now| !now.is_me) => {}
            () = tokio::time::sleep(WORK_LIMIT) => tracing::warn!(?work, "work at a destination took too long, and will start again"),
        }
    }

    pub(super) fn open_destination(
        &self,
        state: &State,
        name: &str,
    ) -> io::Result<Arc<DestinationClient>> {
        let row = Record::<Destination>::get(state, name)
            .ok_or_else(|| io::Error::other(format!("there is no destination {name}")))?;
        self.destinations
            .open(&row.address(self.executor.keychain()).map_err(failed)?)
    }

    /// Lists the repositories of one ECS cluster or of all, and records what was found or why that failed.
    pub(super) async fn list_destination(
        &self,
        name: &str,
        cluster: Option<&str>,
    ) -> Result<(), Exception> {
        let state = self.current_state().await?;
        let result = timeout(
            LISTING_LIMIT,
            Box::pin(self.list_volumes(&state, name, cluster)),
        )
        .await
        .unwrap_or_else(|late| Err(late.into()));
        let failure = result.err().map(|why| {
            format!(
                "on node {}, {:.600}",
                self.consensus.node(),
                why.to_string()
            )
        });
        self.commit(&Caller::default(), |cx, changes| {
            if destinations::is_unchanged(&state, cx.state, name) {
                destinations::record_listing(
                    cx.state,
                    name,
                    failure.clone(),
                    cluster.is_none(),
                    changes,
                );
            }
            Ok(())
        })
        .await
    }

    async fn list_volumes(
        &self,
        state: &State,
        destination: &str,
        cluster: Option<&str>,
    ) -> io::Result<()> {
        let store = self.open_destination(state, destination)?;
        if destination == off_site::DESTINATION {
            let found = store.find_related(state, self.executor.keychain()).await?;
            self.commit(&Caller::default(), |cx, changes| {
                if destinations::is_unchanged(state, cx.state, destination) {
                    found.record(state, cx.state, changes);
                }
                Ok(())
            })
            .await
            .map_err(failed)?;
        }
        let mut by_volume =
            listing::repositories(state, destination, store.repositories(cluster).await?);
        by_volume.retain(|volume, _| cluster.is_none() || volume.split('/').next() == cluster);
        for (volume, repositories) in by_volume {
            let before = Record::<Volume>::get(state, &volume)
                .map(|it| it.data)
                .unwrap_or_default();
            let mut listings = Vec::new();
            for repository in repositories {
                listings.extend(self.list_snapshots(&store, repository, &before).await?);
            }
            // Most listings find nothing new, and a commit would wait for a read barrier for each volume.
            let mut found = Changes::default();
            listing::record(
                &self.consensus.state(),
                destination,
                &before,
                &listings,
                &mut found,
            );
            if found.is_empty() {
                continue;
            }
            self.commit(&Caller::default(), |cx, changes| {
                if destinations::is_unchanged(state, cx.state, destination) {
                    listing::record(cx.state, destination, &before, &listings, changes);
                }
                Ok(())
            })
            .await
            .map_err(failed)?;
        }
        Ok(())
    }

    /// Lists a repository's snapshots. Returns `None` if the repository belongs to a deployment with another key file.
    async fn list_snapshots(
        &self,
        store: &DestinationClient,
        repository: Descriptor,
        known: &Volume,
    ) -> io::Result<Option<Listed>> {
        let Some(password) = repository.password(self.executor.keychain()) else {
            return Ok(None);
        };
        let folder = repository.path();
        let files = store.list_repository(&folder, "snapshots").await?;
        let snapshots = BTreeSet::from_iter(
            files
                .keys()
                .filter_map(|path| Some(path.split_once('/')?.1.to_owned())),
        );
        let mut decoded = Vec::new();
        for id in &snapshots {
            if known.backups.iter().all(|it| it.saved.snapshot != *id) {
                decoded.extend(
                    self.destinations
                        .snapshot(store, format!("{folder}/snapshots/{id}"), &password)
                        .await?,
                );
            }
        }
        Ok(Some(Listed {
            repository,
            snapshots,
            decoded,
        }))
    }

    /// RefreshVolumeBackups. The response names the destinations that did not answer in time.
    pub(super) async fn refresh_backups(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Bytes, Exception> {
        let mut late = Vec::new();
        let cluster = self
            .executor
            .authorized(operation, request, listing::to_refresh)?;
        let names = Vec::from_iter(
            Record::<Destination>::list(&self.consensus.state(), "").map(|it| it.key.id),
        );
        let listings = names.iter().map(|name| {
            timeout(
                CALL_LIMIT,
                self.list_destination(name, Some(cluster.as_str())),
            )
        });
        for (result, name) in futures::future::join_all(listings)
            .await
            .into_iter()
            .zip(&names)
        {
            match result {
                Ok(recorded) => recorded?,
                Err(_) => late.push(name.clone()),
            }
        }
        Ok(quorate_services::json_body(&admin::RefreshedBackups {
            late_destinations: late,
        }))
    }

    /// CheckBackupDestination: lists the destination, and writes and deletes a file. A drill only lists.
    pub(super) async fn check_destination(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Bytes, Exception> {
        let address = self
            .executor
            .authorized(operation, request, destinations::to_check)?;
        let attempt = async {
            let store = self.destinations.open(&address)?;
            if self.consensus.state().mode() == Mode::Drill {
                return store.folders("").await.map(|_| None);
            }
            store.adopt().await?;
            store.folders("").await?;
            let name = format!(".quorate-check-{:x}", crate::entropy::number());
            store.write(&name, Bytes::new()).await?;
            store.remove(&name).await.map(Some)
        };
        let may_delete = timeout(CALL_LIMIT, attempt).await.unwrap_or_else(|late| Err(late.into())).map_err(|why| {
            Exception::client(format!("Node {} cannot write to the destination. Check its URL or path, and the key. The cause: {:.600}", self.consensus.node(), why.to_string()))
        })?;
        Ok(quorate_services::json_body(&admin::CheckedDestination {
            may_delete,
        }))
    }
}
