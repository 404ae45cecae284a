//! Reads an off-site backup directly from its destination, with the key file and without a cluster.

use std::io;
use std::path::Path;

use clap::Args;
use quorate_operations::admin;
use quorate_raft::read_backup;
use quorate_server::backups::destination::DestinationClient;
use quorate_server::backups::destination::off_site::{OffSiteEntry, candidates};
use quorate_server::backups::disaster::Loaded;
use quorate_services::keychain::Keychain;
use quorate_services::volumes::off_site::DESTINATION;

use super::off_site::BucketArgs;
use crate::commands::workloads::volume::jobs::note;
use crate::failure::{Exit, Failure};

/// The most backups that an error message lists as alternatives.
const OFFERED_MAX: usize = 5;

/// The flags that apply only to an off-site backup.
#[derive(Args, Debug)]
pub(crate) struct SourceArgs {
    #[command(flatten)]
    bucket: BucketArgs,
    /// Name or name prefix of the off-site backup to read. `quorate backup inspect URL` lists the names [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
}

/// An open destination.
pub(crate) struct Source {
    pub(crate) destination: admin::DestinationRequest,
    pub(crate) store: DestinationClient,
    pub(crate) keychain: Keychain,
}

impl SourceArgs {
    /// Opens `place` if it is a URL or a directory. `None` if it is a backup file.
    pub(crate) fn open(
        &self,
        place: &Path,
        key_file: Option<&Path>,
    ) -> Result<Option<Source>, Failure> {
        if place.is_dir() || place.to_string_lossy().contains("://") {
            return Source::open(place, &self.bucket, key_file).map(Some);
        }
        if self.backup.is_some() || self.bucket.access_key.is_some() {
            return Err(Failure::new(
                Exit::Usage,
                format!(
                    "--backup and --access-key are for an off-site backup, and {} is neither a URL nor a directory",
                    place.display()
                ),
            ));
        }
        Ok(None)
    }

    /// Reads the chosen backup's state. Also returns a line for each backup, by cluster and with the newest first.
    pub(crate) async fn load(&self, source: &Source) -> Result<(Loaded, Vec<String>), Failure> {
        let Source {
            store, keychain, ..
        } = source;
        let all = store
            .off_site_backups(keychain)
            .await
            .map_err(|error| source.failed(error))?;
        let names = Vec::from_iter(all.iter().map(|it| it.name.clone()));
        let offer = format!(
            "choose a backup with --backup. The newest are: {}",
            names[..names.len().min(OFFERED_MAX)].join(", ")
        );
        let newest = candidates(&all);
        if self.backup.is_none() && newest.len() > 1 {
            let newest =
                Vec::from_iter(newest.into_iter().map(OffSiteEntry::description)).join(", ");
            return Err(Failure::new(
                Exit::Usage,
                "several clusters with this key file have backups there",
            )
            .next(format!(
                "choose a backup with --backup. The newest of each cluster are: {newest}"
            )));
        }
        let wanted = self.backup.as_deref().unwrap_or_default();
        let entry = all.iter().find(|it| it.name.starts_with(wanted));
        let entry = entry.ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("there is no off-site backup {wanted}"),
            )
            .next(offer.clone())
        })?;
        note(&format!("Reading the off-site backup {}.", entry.name));
        let read = async {
            let manifest = store.manifest(keychain, entry).await?;
            for problem in &manifest.problems {
                note(&format!(
                    "quorate: warning: this backup is incomplete: {problem}"
                ));
            }
            read_backup(&store.read_state(keychain, &manifest).await?[..]).map_err(io::Error::other)
        };
        let loaded = read.await.map_err(|error| {
            source.failed(error).next(format!(
                "if the key file was rotated, use the newest key file. Otherwise {offer}"
            ))
        })?;
        let is_of_one_cluster = all.iter().all(|it| it.folder == entry.folder);
        Ok((
            loaded,
            if is_of_one_cluster {
                names
            } else {
                all.iter().map(OffSiteEntry::description).collect()
            },
        ))
    }
}

impl Source {
    pub(crate) fn open(
        place: &Path,
        bucket: &BucketArgs,
        key_file: Option<&Path>,
    ) -> Result<Self, Failure> {
        let no_key = || {
            Failure::new(
                Exit::Config,
                "backups at a destination can be read only with the cluster's key file",
            )
            .next("name it with --key-file")
        };
        let keychain = Keychain::load(key_file.ok_or_else(no_key)?)
            .map_err(|error| no_key().because(error))?;
        let url = if place.is_dir() {
            std::path::absolute(place)?
        } else {
            place.to_owned()
        };
        let destination = bucket.destination(DESTINATION, &url.to_string_lossy())?;
        let address = quorate_services::volumes::destinations::address_of(&destination)
            .map_err(|why| Failure::new(Exit::Usage, why.message()))?;
        Ok(Self {
            store: DestinationClient::open(&address)?,
            destination,
            keychain,
        })
    }

    pub(crate) fn failed(&self, error: io::Error) -> Failure {
        let exit = if error.kind() == io::ErrorKind::NotFound {
            Exit::NotFound
        } else {
            Exit::Failed
        };
        Failure::new(exit, format!("cannot read from {}", self.destination.url)).because(error)
    }
}
